//! Webhooks: the leader compares the mesh with the recorded conditions, queues an event for each new one through the log,
//! and delivers the queue to each endpoint in order.
//!
//! Nothing here runs unless there is a webhook. The replicated part is [`central_core::events`].

mod conditions;
mod config;
mod delivery;
mod observer;
mod request;
#[cfg(test)]
mod tests;
mod thresholds;
mod users;

pub use config::{WEBHOOK, WebhookConfig, WebhookUrl, read_config};
pub use wire::catalog::integration::WebhookFormat;

use std::sync::Arc;

use base::Name;
use central_api as api;
use central_core::events::{EventContent, QueuedEvent, WebhookState};
use runtime::{AbortOnDrop, Lock};
use telemetry::metrics::EventMetrics;
use tokio::sync::watch;

use crate::status::StatusCollector;

/// The number of events that the admin API lists.
const LISTED_EVENTS: u64 = 50;

/// The webhooks in effect at this node.
#[derive(Debug)]
pub struct Webhooks {
    mesh: StatusCollector,
    endpoints: watch::Receiver<Vec<WebhookConfig>>,
    metrics: EventMetrics,
    /// The event about a lost majority, which the log cannot take. This node sends it for as long as it is set.
    pub(crate) unqueued: Lock<Option<QueuedEvent>>,
}

impl Webhooks {
    pub fn new(
        mesh: &StatusCollector,
        endpoints: watch::Receiver<Vec<WebhookConfig>>,
        metrics: EventMetrics,
    ) -> Arc<Self> {
        Arc::new(Self { mesh: mesh.clone(), endpoints, metrics, unqueued: Lock::default() })
    }

    /// Runs the observer, and one delivery task for each endpoint, so that a slow or changed one disturbs no other.
    pub async fn run(self: Arc<Self>) {
        let host = &self.mesh.host;
        let mut changes = self.endpoints.clone();
        let mut deliveries: Vec<(WebhookConfig, AbortOnDrop<()>)> = Vec::new();
        let mut observer: Option<AbortOnDrop<()>> = None;
        loop {
            let endpoints = changes.borrow_and_update().clone();
            for (outdated, _task) in deliveries.iter().filter(|(running, _task)| !endpoints.contains(running))
            {
                self.metrics.set_webhook_queue(&outdated.name, 0, 0);
            }
            deliveries.retain(|(running, _task)| endpoints.contains(running));
            for endpoint in endpoints {
                if deliveries.iter().all(|(running, _task)| *running != endpoint) {
                    let task = host.spawn("webhook", Arc::clone(&self).deliver(endpoint.clone()));
                    deliveries.push((endpoint, task.abort_on_drop()));
                }
            }
            if deliveries.is_empty() {
                observer = None;
            } else if observer.is_none() {
                observer = Some(host.spawn("webhook-observer", Arc::clone(&self).observe()).abort_on_drop());
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn current(&self) -> Vec<WebhookConfig> {
        self.endpoints.borrow().clone()
    }

    /// The state of delivery, and the last events.
    pub fn status(&self) -> api::WebhooksResponse {
        let state = self.mesh.consensus.read(|state| state.events().webhooks.clone());
        let row = |endpoint: &WebhookConfig| {
            let progress = state.endpoints.get(&endpoint.name);
            api::WebhookRow {
                name: endpoint.name.clone(),
                events: endpoint.events.iter().map(|kind| (*kind).to_owned()).collect(),
                pending: progress.map(|progress| pending(&state, endpoint, progress.next).count() as u64),
                lost: progress.map_or(0, |progress| progress.lost),
                failure: progress.and_then(|progress| progress.failure.clone()),
            }
        };
        let event_row = |event: &QueuedEvent| api::WebhookEventRow {
            id: event.id(),
            kind: event.content.kind.clone(),
            at: event.at,
            text: event.content.text.clone(),
        };
        let mut events: Vec<_> =
            state.events_from(state.next_number().saturating_sub(LISTED_EVENTS)).map(event_row).collect();
        events.reverse();
        api::WebhooksResponse { webhooks: self.current().iter().map(row).collect(), events }
    }

    /// Sends an event of the type `test` from this node, once and past the queue. `None` if there is no such webhook.
    pub async fn send_test(&self, name: &Name) -> Option<api::WebhookTestResponse> {
        let endpoint = self.current().into_iter().find(|endpoint| endpoint.name == *name)?;
        let text = format!("This is a test of webhook {name}.");
        let content = EventContent { kind: "test".to_owned(), text, data: "{}".to_owned() };
        let event = QueuedEvent { number: self.mesh.host.random_u64(), at: self.mesh.host.wall(), content };
        let failure = self.send(&endpoint, &event).await.err().map(|error| error.to_string());
        Some(api::WebhookTestResponse { id: event.id(), failure })
    }
}

/// The events from `number` on that an endpoint receives.
fn pending<'a>(
    state: &'a WebhookState,
    endpoint: &'a WebhookConfig,
    number: u64,
) -> impl Iterator<Item = &'a QueuedEvent> {
    state.events_from(number).filter(|event| endpoint.receives(&event.content))
}
