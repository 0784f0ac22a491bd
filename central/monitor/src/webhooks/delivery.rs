//! The leader's delivery of queued events to one endpoint: in order, one at a time, and retried until they expire.
//!
//! Progress is committed after each delivery. So an event arrives twice only if its response is lost, or if the leader is
//! lost between the response and the commit.

use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use central_core::Command;
use central_core::events::{EventCommand, QueuedEvent};

use super::request::SendError;
use super::{WebhookConfig, Webhooks, pending};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a new leader waits, so that one that handed over can commit the delivery that it had in flight.
const TAKEOVER_DELAY: Duration = Duration::from_secs(2);
const BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), cap: Duration::from_secs(60) };
/// The longest `Retry-After` that is followed.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);

/// The state of an endpoint that is local to this node, and not replicated.
#[derive(Debug, Default)]
struct LocalProgress {
    /// This node has delivered the events before this one, although the commit may have failed.
    next: u64,
    /// Attempts that failed in a row.
    failures: u32,
    /// The endpoint's count of lost events when it was last logged.
    lost: u64,
    /// The last event that this node delivered past the queue.
    unqueued: Option<QueuedEvent>,
}

impl Webhooks {
    /// Never returns.
    pub(super) async fn deliver(self: Arc<Self>, endpoint: WebhookConfig) {
        for problem in endpoint.file_problems(&self.mesh.host).await {
            tracing::warn!("{problem}");
        }
        let mut local = LocalProgress::default();
        let mut was_leader = false;
        loop {
            self.deliver_unqueued(&endpoint, &mut local).await;
            let is_leader = self.mesh.consensus.is_leader();
            let pause = match (std::mem::replace(&mut was_leader, is_leader), is_leader) {
                (true, true) => self.deliver_next(&endpoint, &mut local).await,
                (false, true) => TAKEOVER_DELAY,
                (_, false) => {
                    self.metrics.set_webhook_queue(&endpoint.name, 0, 0);
                    POLL_INTERVAL
                }
            };
            self.mesh.host.sleep(pause).await;
        }
    }

    async fn deliver_unqueued(&self, endpoint: &WebhookConfig, local: &mut LocalProgress) {
        let Some(event) = self.unqueued.lock().clone() else { return };
        if local.unqueued.as_ref() == Some(&event) || !endpoint.receives(&event.content) {
            return;
        }
        let sent = self.send(endpoint, &event).await;
        self.metrics.record_webhook_attempt(&endpoint.name, sent.is_ok());
        match sent {
            Ok(()) => (local.unqueued, local.failures) = (Some(event), 0),
            Err(why) => {
                tracing::warn!(webhook = %endpoint.name, id = event.id(), %why, "an event was not delivered; retrying");
                self.mesh.host.sleep(self.retry_delay(local, &why)).await;
            }
        }
    }

    /// Returns the time until the next call.
    async fn deliver_next(&self, endpoint: &WebhookConfig, local: &mut LocalProgress) -> Duration {
        let consensus = &self.mesh.consensus;
        let name = &endpoint.name;
        let state = consensus.read(|state| state.events().webhooks.clone());
        let Some(progress) = state.endpoints.get(name) else { return POLL_INTERVAL };
        let from = progress.next.max(local.next);
        self.metrics.set_webhook_queue(name, pending(&state, endpoint, from).count() as u64, progress.lost);
        if std::mem::replace(&mut local.lost, progress.lost) < progress.lost {
            tracing::error!(webhook = %name, total = progress.lost, "events expired before they were delivered");
        }
        let event = pending(&state, endpoint, from).next();
        let next = event.map_or_else(|| state.next_number(), |event| event.number);
        if next > progress.next && !self.commit(endpoint, next, None).await {
            return POLL_INTERVAL;
        }
        let Some(event) = event else { return POLL_INTERVAL };
        // A leader that is cut off may not know yet that its successor has delivered the event.
        let is_due = consensus.read_index().await.is_ok()
            && consensus.is_leader()
            && consensus.read(|state| {
                state.events().webhooks.endpoints.get(name).is_some_and(|now| now.next <= next)
            });
        if !is_due {
            return POLL_INTERVAL;
        }
        self.attempt(endpoint, event, local, progress.failure.as_deref()).await
    }

    /// `known_failure` is the one in the replicated state, which is not committed again.
    async fn attempt(
        &self,
        endpoint: &WebhookConfig,
        event: &QueuedEvent,
        local: &mut LocalProgress,
        known_failure: Option<&str>,
    ) -> Duration {
        let sent = self.send(endpoint, event).await;
        self.metrics.record_webhook_attempt(&endpoint.name, sent.is_ok());
        let Some(error) = sent.err().filter(|_error| !base::mutant!(FailedWebhookSkipped)) else {
            tracing::info!(webhook = %endpoint.name, id = event.id(), kind = event.content.kind, "an event was delivered");
            (local.next, local.failures) = (event.number.saturating_add(1), 0);
            self.commit(endpoint, local.next, None).await;
            return Duration::ZERO;
        };
        let why = error.to_string();
        if known_failure != Some(why.as_str()) {
            tracing::warn!(webhook = %endpoint.name, id = event.id(), why, "an event was not delivered; it stays queued");
            self.commit(endpoint, event.number, Some(why)).await;
        }
        self.retry_delay(local, &error)
    }

    /// Counts a failure.
    fn retry_delay(&self, local: &mut LocalProgress, error: &SendError) -> Duration {
        let delay = BACKOFF.delay(local.failures, self.mesh.host.random_u64());
        local.failures = local.failures.saturating_add(1);
        match error {
            SendError::Refused { retry_after: Some(wait), .. } => delay.max(MAX_RETRY_AFTER.min(*wait)),
            _other => delay,
        }
    }

    /// Returns whether the progress is committed.
    async fn commit(&self, endpoint: &WebhookConfig, next: u64, failure: Option<String>) -> bool {
        if base::mutant!(WebhookProgressNotCommitted) {
            return true;
        }
        let progress = EventCommand::Progress { endpoint: endpoint.name.clone(), next, failure };
        self.mesh.consensus.propose(Command::Events(Box::new(progress))).await.is_ok()
    }
}
