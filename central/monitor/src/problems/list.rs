//! Keeps this member's list current, and reports its changes to the log, the gauge and the webhooks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Epoch, Mono};
use central_api::{AttentionItem, AttentionKind, AttentionSeverity, ProblemsResponse};
use central_core::ReplicatedState;
use central_core::access::Reach;
use central_core::events::{FIRST_UNQUEUED_NUMBER, QueuedEvent, WebhookState};
use runtime::{JoinError, StopToken};
use telemetry::metrics::EventMetrics;

use super::finding::{Component, label};
use super::records;
use super::tracker::{MemberRole, ProblemTracker, ProblemUpdate};
use crate::live::{LiveView, MeshSnapshot, first_problems};
use crate::status::StatusCollector;
use crate::webhooks::Webhooks;

const INTERVAL: Duration = Duration::from_secs(2);
/// Readers share a list for this long, unless the configuration changes.
const MAX_AGE: Duration = Duration::from_millis(500);
/// Maximum number of closed problems in a response.
const MAX_CLOSED: usize = 200;

/// This member's list of problems.
#[derive(Debug)]
pub struct ProblemList {
    mesh: StatusCollector,
    live: Arc<LiveView>,
    webhooks: Arc<Webhooks>,
    metrics: EventMetrics,
    state: tokio::sync::Mutex<ListState>,
}

#[derive(Debug, Default)]
struct ListState {
    tracker: ProblemTracker,
    updated: Option<(Mono, Epoch)>,
    /// The series of the gauge, which stay at zero after their problems.
    counts: BTreeMap<(AttentionKind, AttentionSeverity), u64>,
    /// The loss of the majority that this node announced past the queue, until its end is queued.
    announced: Option<AttentionItem>,
}

impl ProblemList {
    pub fn new(
        mesh: &StatusCollector,
        live: &Arc<LiveView>,
        webhooks: &Arc<Webhooks>,
        metrics: EventMetrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            mesh: mesh.clone(),
            live: Arc::clone(live),
            webhooks: Arc::clone(webhooks),
            metrics,
            state: tokio::sync::Mutex::default(),
        })
    }

    /// Ends at `stop`, because a node that drains no longer hears the mesh.
    pub async fn run(self: Arc<Self>, stop: StopToken) {
        let host = &self.mesh.host;
        while !stop.is_requested() {
            self.current().await;
            // The next round finds again whatever was not committed.
            let recording = host.timeout(INTERVAL * 2, Box::pin(self.record()));
            let (_late, ()) = futures_util::future::join(recording, host.sleep(INTERVAL)).await;
        }
    }

    /// The open problems of the whole mesh.
    pub async fn current(&self) -> Arc<[AttentionItem]> {
        let mut state = self.state.lock().await;
        let now = self.mesh.host.now();
        let epoch = self.mesh.consensus.read(ReplicatedState::epoch);
        if state.updated.is_none_or(|(then, known)| known != epoch || now.since(then) >= MAX_AGE) {
            Box::pin(self.update(&mut state)).await;
            state.updated = Some((self.mesh.host.now(), epoch));
        }
        self.listed()
    }

    /// The problems that concern a caller with `reach`.
    pub async fn response(&self, reach: Reach, has_history: bool) -> Result<ProblemsResponse, JoinError> {
        let open = self.current().await;
        let at = self.mesh.consensus.wall();
        let node = self.mesh.links.endpoint().identity().node;
        let has_majority = self.mesh.sessions.has_quorum();
        let catalog = self.mesh.consensus.read(ReplicatedState::shared_catalog);
        let events = if has_history { self.events() } else { WebhookState::default() };
        let respond = move || {
            let show = |item: &AttentionItem| records::shown(item, &reach, &catalog);
            let (problems, omitted) = first_problems(&open.iter().filter_map(show).collect::<Vec<_>>());
            let closed =
                records::closed(&events, at).filter_map(|item| show(&item)).take(MAX_CLOSED).collect();
            ProblemsResponse { at, node, has_majority, problems, omitted, closed }
        };
        self.mesh.host.compute(respond).await
    }

    fn listed(&self) -> Arc<[AttentionItem]> {
        Arc::clone(&self.live.problems.lock())
    }

    fn events(&self) -> WebhookState {
        self.mesh.consensus.read(|state| state.events().webhooks.clone())
    }

    async fn update(&self, state: &mut ListState) {
        let mut mesh = self.live.snapshot();
        mesh.setup.webhooks = self.webhooks.status().webhooks;
        let Ok((findings, mesh)) = self.mesh.host.compute(move || (super::find(&mesh), mesh)).await else {
            return;
        };
        let role = match mesh.leader() {
            None => MemberRole::Isolated,
            Some(leader) if leader.node.name == mesh.node => MemberRole::Leader,
            Some(_other) => MemberRole::Follower,
        };
        let recorded: Vec<_> = records::open(&self.events()).map(|(_condition, item)| item).collect();
        let update = state.tracker.update(findings, &recorded, role, (mesh.now, mesh.at));
        for item in update.closed.iter().chain(update.opened.iter().map(|finding| &finding.item)) {
            log(item);
        }
        self.announce(state, &mesh, &update);
        state.counts.values_mut().for_each(|count| *count = 0);
        for item in &update.listed {
            *state.counts.entry((item.kind, item.severity)).or_default() += 1;
        }
        for ((kind, severity), count) in &state.counts {
            self.metrics.set_problems(&label(kind), &label(severity), *count);
        }
        *self.live.problems.lock() = update.listed.into();
    }

    /// Sends the cause of a lost majority past the queue. Of the members that hear each other, the first does.
    fn announce(&self, state: &mut ListState, mesh: &MeshSnapshot, update: &ProblemUpdate) {
        let first = mesh.checks.members.as_ref().and_then(|check| check.findings.keys().next());
        let cause = update.opened.iter().find(|finding| finding.explains.contains(&Component::Majority));
        let is_announced = state.announced.as_ref().is_some_and(|item| item.until.is_none());
        if let Some(cause) = cause.filter(|_cause| !is_announced && first == Some(&mesh.node)) {
            let number = FIRST_UNQUEUED_NUMBER | self.mesh.host.random_u64();
            let event = QueuedEvent { number, at: mesh.at, content: records::event(&cause.item) };
            *self.webhooks.unqueued.lock() = Some(event);
            state.announced = Some(cause.item.clone());
        }
        if let Some(ended) = update.closed.iter().find(|item| state.is_announced(item)) {
            *self.webhooks.unqueued.lock() = None;
            state.announced = Some(ended.clone());
        }
    }

    async fn record(&self) {
        let consensus = &self.mesh.consensus;
        if !self.mesh.sessions.has_quorum() {
            return;
        }
        let events = self.events();
        let mut state = self.state.lock().await;
        state.announced.take_if(|item| {
            item.until.is_some()
                && records::closed(&events, consensus.wall())
                    .any(|one| one.id == item.id && one.since == item.since)
        });
        if let Some(ended) = state.announced.as_ref().filter(|item| item.until.is_some()) {
            let changes = vec![records::change(ended)];
            drop(state);
            self.webhooks.queue(&events, changes).await;
        } else if consensus.is_leader() {
            let listed = self.listed();
            let changes = records::changes(
                &events,
                &state.tracker,
                listed
                    .iter()
                    .filter(|item| item.kind != AttentionKind::NoMajority && !state.is_announced(item)),
            );
            drop(state);
            self.webhooks.commit_changes(&events, changes).await;
        }
    }
}

impl ListState {
    fn is_announced(&self, item: &AttentionItem) -> bool {
        self.announced.as_ref().is_some_and(|announced| announced.id == item.id)
    }
}

fn log(item: &AttentionItem) {
    let kind = label(item.kind);
    let AttentionItem { id, subject, message: cause, .. } = item;
    if item.until.is_some() {
        tracing::info!(%kind, %subject, %id, cause, "problem closed");
    } else {
        tracing::warn!(%kind, %subject, %id, cause, "problem opened");
    }
}
