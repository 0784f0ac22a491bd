//! Control sessions with edges: tracks which edges are attached to this node and what each has been sent.
//!
//! The newest session represents an edge. An edge receives updates in log order and never twice. A session is dropped
//! when its edge stops reading or another session replaces it. An edge's name and region come from its certificate,
//! never from its messages. Every ledger change is proposed to the log, and an edge is sent only what is committed.

mod inbox;
mod recovery;
mod reports;
mod serve;
mod table;
mod update;

use std::sync::Arc;
use std::time::Duration;

use base::{BudgetId, Epoch, Era, Name, Stamp, TenantId};
use central_consensus::{Consensus, ProposeError};
use central_core::{Command, CommandReply, ReplicatedState};
use mesh::{FrameReceiver, FrameSender, MeshError};
use runtime::{Host, Lock, StopToken};
use tokio::sync::watch;
use wire::catalog::Change;
use wire::control::{ToEdge, Welcome};
use wire::exchange;
use wire::idempotency::{ClaimRequest, ClaimResponse, MAX_CONCLUSIONS};
use wire::ledger::ReceiptBatch;
use wire::spend::{AccountSpend, MAX_ACCOUNTS, SpendReply};

use crate::key_sets::KeySetRequests;
use crate::usage::{ClickHouseStore, UsageService};
use reports::ReportBatcher;
use table::{OutgoingItem, SessionTable};
use update::{ConfigDelta, ConfigUpdate};

pub use table::AttachedEdge;

/// How long an edge may take to send its `Hello`, and its registration to commit.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Capacity of a session's outgoing queue. An edge that falls further behind is dropped; it reattaches and gets the
/// full configuration.
const QUEUE_CAPACITY: usize = 1_024;

/// How long a quorum confirmation is valid, from when it was requested. It outlasts a pause or a usual election. Edges are
/// bound to a configuration for a minute or more.
pub const CONFIRMATION_TTL: Duration = Duration::from_secs(4);

/// The reason for redirecting edges when no confirmation is recent. A large change can take a node seconds to apply.
pub const NOT_CONFIRMED: &str =
    "this central node has no contact with a majority, or has not applied the newest changes yet";

/// The sessions of the edges attached to this node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct EdgeSessions {
    shared: Arc<SessionsInner>,
}

/// State that all control sessions of this node share.
#[derive(Debug)]
struct SessionsInner {
    host: Host,
    consensus: Consensus,
    table: Lock<SessionTable>,
    inboxes: inbox::ReceiptInboxes,
    reports: ReportBatcher,
    /// Present if ClickHouse is configured as the usage store.
    clickhouse: Option<Arc<ClickHouseStore>>,
    key_set_requests: KeySetRequests,
    /// Whether this node is in contact with a quorum. It may serve sessions only then.
    has_quorum: watch::Sender<bool>,
    /// When an edge that knows more than central was last logged as refused.
    refusal_logged: Lock<Option<base::Mono>>,
    /// Since when strict budgets have waited for edges' reports.
    awaiting_since: Lock<Option<base::Mono>>,
    stop: StopToken,
}

impl EdgeSessions {
    /// Creates an empty session table. `stop` ends all sessions.
    pub fn new(host: &Host, consensus: &Consensus, usage: &UsageService, stop: StopToken) -> Self {
        let reports = ReportBatcher::start(host, consensus);
        let (has_quorum, _seen) = watch::channel(false);
        Self {
            shared: Arc::new(SessionsInner {
                host: host.clone(),
                consensus: consensus.clone(),
                table: Lock::default(),
                inboxes: Lock::default(),
                reports,
                clickhouse: usage.clickhouse().cloned(),
                key_set_requests: KeySetRequests::default(),
                has_quorum,
                refusal_logged: Lock::default(),
                awaiting_since: Lock::default(),
                stop,
            }),
        }
    }

    /// Starts a session whose registration has committed by sending the terms, the nodes, then the configuration. An
    /// edge accepts calls as soon as it has a configuration, so it must know the nodes first.
    pub fn welcome(&self, edge: &Name, boot: u64, welcome: Welcome) {
        // The configuration below is read from the current state, whose level may be above the registration's.
        let level = self.shared.consensus.read(ReplicatedState::level);
        if self.shared.table.lock().supported(edge, boot).is_some_and(|supported| supported < level) {
            let last = encoded(&unavailable(&too_old(level))).unwrap_or_default();
            return self.shared.table.lock().end(edge, boot, last);
        }
        let Some(have) = self.shared.table.lock().initial_version(edge, boot) else { return };
        let (update, sent) = self.shared.consensus.read(|state| {
            let sent = table::SentVersions {
                catalog: state.catalog_stamp(),
                epoch: state.epoch(),
                nodes: state.nodes_stamp(),
            };
            (first_update(state, have), sent)
        });
        let nodes = self.shared.consensus.read(nodes_message);
        let messages = [encoded(&ToEdge::Welcome(welcome)), encoded(&nodes)].into_iter().flatten();
        let messages = messages.map(OutgoingItem::Message).chain(update.map(OutgoingItem::Update));
        self.shared.table.lock().begin(edge, boot, sent, messages);
    }

    /// Announces the mesh's format level to the edges attached here, and ends the sessions of those that do not support it.
    pub fn level_raised(&self, level: u16) {
        self.shared.host.formats().raise(level);
        if let Some(announcement) = encoded(&ToEdge::Level(level))
            && let Some(refusal) = encoded(&unavailable(&too_old(level)))
        {
            self.shared.table.lock().level_raised(level, &announcement, &refusal);
        }
    }

    /// Notifies an edge process that another process took its identity, and ends its session.
    pub fn supersede(&self, edge: &Name, boot: u64) {
        if let Some(last) = encoded(&ToEdge::Superseded) {
            self.shared.table.lock().end(edge, boot, last);
        }
    }

    /// Ends the session of a process that expired or was declared lost, so that it registers again.
    pub fn end_lost_session(&self, edge: &Name, boot: u64) {
        if let Some(last) = encoded(&unavailable(
            "this edge has expired or was declared lost, or the ledger was set back; attach again",
        )) {
            self.shared.table.lock().end(edge, boot, last);
        }
    }

    /// The requests to fetch an issuer's keys that have reached this node.
    pub fn key_set_requests(&self) -> &KeySetRequests {
        &self.shared.key_set_requests
    }

    /// Whether an edge is attached to this node.
    pub fn is_attached(&self, edge: &Name) -> bool {
        self.shared.table.lock().is_live(edge)
    }

    /// Queues a message for an edge, if it is attached to this node.
    pub fn send(&self, edge: &Name, message: &ToEdge) {
        if self.shared.table.lock().is_live(edge)
            && let Some(payload) = encoded(message)
        {
            self.shared.table.lock().send(edge, &payload);
        }
    }

    /// Queues a configuration change for every attached edge.
    pub fn published(&self, stamp: Stamp, from: Epoch, epoch: Epoch, changes: Vec<Change>) {
        let (catalog, whole_stamp) =
            self.shared.consensus.read(|state| (state.shared_catalog(), state.catalog_stamp()));
        let result = Arc::clone(&catalog);
        let delta =
            ConfigDelta { stamp, from, epoch, steps: vec![Arc::new(changes)], minted: Vec::new(), result };
        self.shared.table.lock().published(&delta, &ConfigUpdate::Whole(catalog, whole_stamp));
    }

    /// Queues the node list for every attached edge.
    pub fn nodes_changed(&self) {
        let nodes = self.shared.consensus.read(nodes_message);
        let stamp = message_stamp(&nodes);
        if let Some(payload) = encoded(&nodes) {
            self.shared.table.lock().nodes_changed(stamp, &payload);
        }
    }

    /// Sends every edge the full state after a snapshot install, which skips the effects of the entries that it covers.
    pub fn resync(&self) {
        let (catalog, stamp, boots) = self.shared.consensus.read(|state| {
            let edges = state.registry().edges.iter().map(|(name, edge)| (name.clone(), edge.boot));
            (state.shared_catalog(), state.catalog_stamp(), edges.collect())
        });
        let superseded = encoded(&ToEdge::Superseded);
        let unavailable = encoded(&unavailable("this node caught up from a snapshot; attach again"));
        if let (Some(superseded), Some(unavailable)) = (superseded, unavailable) {
            self.shared.table.lock().end_outdated(&boots, &superseded, &unavailable);
        }
        let edges = self.shared.consensus.read(|state| state.registry().edges.clone());
        for (name, edge) in edges.iter().filter(|(_name, edge)| edge.expiry.is_some()) {
            self.end_lost_session(name, edge.boot);
        }
        self.shared.table.lock().send_full_config(&ConfigUpdate::Whole(catalog, stamp));
        self.nodes_changed();
    }

    /// Sends a heartbeat to every attached edge that is up to date.
    pub fn heartbeat(&self, newest: Stamp) {
        self.shared.has_quorum.send_replace(true);
        self.announce_paused_grants();
        if let Some(payload) = encoded(&ToEdge::Current { stamp: newest }) {
            self.shared.table.lock().heartbeat(newest, &payload);
        }
    }

    /// Stops serving edges for the reason `why`: attached edges move to another node, and none may attach.
    pub fn stop_serving(&self, why: &str) {
        if self.shared.has_quorum.send_replace(false)
            && let Some(last) = encoded(&unavailable(why))
        {
            self.shared.table.lock().end_all(&last);
        }
    }

    /// Whether this node is in contact with a quorum.
    pub fn has_quorum(&self) -> bool {
        *self.shared.has_quorum.borrow()
    }

    /// The attached edges and their last reported status.
    pub fn attached(&self) -> Vec<AttachedEdge> {
        self.shared.table.lock().attached()
    }

    /// The number of attached edges.
    pub fn count(&self) -> usize {
        self.shared.table.lock().count()
    }

    /// Commits the receipts that an edge has delivered. After an error, the edge sends them again.
    async fn commit_receipts(&self, edge: &Name, batch: ReceiptBatch) -> Result<(), ProposeError> {
        let unstaged = match &self.shared.clickhouse {
            Some(store) => Box::pin(store.commit(&self.shared.consensus, edge, batch)).await?,
            None => Some(batch),
        };
        let Some(batch) = unstaged else { return Ok(()) };
        self.shared.consensus.propose_receipts(edge, batch).await
    }
}

/// The update from the configuration that an edge has to the current one; `None` if it is up to date.
fn first_update(state: &ReplicatedState, have: Option<(Stamp, Epoch)>) -> Option<ConfigUpdate> {
    let stamp = state.catalog_stamp();
    let epoch = state.epoch();
    let catalog = state.shared_catalog();
    let since = |(stamp, epoch): (Stamp, Epoch)| {
        Some((epoch, state.delta(stamp, epoch)?, state.key_records().changed_since(stamp)?))
    };
    match have.and_then(since) {
        Some((have, _none, minted)) if have == epoch && minted.is_empty() => None,
        Some((from, steps, minted)) => {
            let steps = if base::mutant!(RevocationLost) { Vec::new() } else { steps };
            let minted = if base::mutant!(MintedChangesLost) { Vec::new() } else { minted };
            Some(ConfigUpdate::Delta(ConfigDelta { stamp, from, epoch, steps, minted, result: catalog }))
        }
        None => Some(ConfigUpdate::Whole(catalog, stamp)),
    }
}

fn nodes_message(state: &ReplicatedState) -> ToEdge {
    let directory = state.edge_directory();
    ToEdge::Nodes { stamp: state.nodes_stamp(), nodes: state.nodes(), directory }
}

const fn message_stamp(message: &ToEdge) -> Stamp {
    match message {
        ToEdge::Nodes { stamp, .. } | ToEdge::Snapshot { stamp, .. } | ToEdge::Delta { stamp, .. } => *stamp,
        ToEdge::Welcome(_)
        | ToEdge::Grants(_)
        | ToEdge::ReceiptsApplied { .. }
        | ToEdge::Closed { .. }
        | ToEdge::Superseded
        | ToEdge::Level(_)
        | ToEdge::GrantsPaused(_)
        | ToEdge::Part(_)
        | ToEdge::Unavailable { .. } => Stamp { era: Era(0), revision: base::Revision(0) },
        ToEdge::Current { stamp } => *stamp,
    }
}

/// The reason given to an edge that does not support the mesh's format level.
fn too_old(level: u16) -> String {
    format!("the mesh uses format level {level}, which this edge does not support; upgrade the edge")
}

fn unavailable(why: &str) -> ToEdge {
    ToEdge::Unavailable { reason: why.to_owned() }
}

/// Encodes a message. A failure indicates a bug.
pub(crate) fn encoded(message: &ToEdge) -> Option<bytes::Bytes> {
    match wire::codec::encode(message) {
        Ok(bytes) => Some(bytes.into()),
        Err(error) => {
            tracing::error!(%error, "failed to encode a message for an edge");
            None
        }
    }
}

/// Tells an edge whose content it may erase.
pub async fn serve_erasure(
    host: &Host,
    consensus: &Consensus,
    sender: FrameSender,
    receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let handle = |(era, epoch, mut tenants): (Era, Epoch, Vec<TenantId>)| async move {
        // A member that lags may lack the change that began a grace period.
        let is_confirmed = consensus.read_index().await.is_ok();
        let now = consensus.wall().min(host.retention_wall());
        Some(consensus.read(|state| {
            tenants.retain(|id| state.may_erase(id, now));
            (is_confirmed && state.era() == era && state.epoch() == epoch).then_some(tenants)
        }))
    };
    mesh::serve(&exchange::ERASURE, sender, receiver, handle).await
}

/// Tells an edge the spend of some accounts, from this node's copy of the ledger. Nothing is written to the log.
pub async fn serve_spend(
    consensus: &Consensus,
    sessions: &EdgeSessions,
    sender: FrameSender,
    receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let handle = |accounts: Vec<BudgetId>| async move { Some(read_spend(consensus, sessions, &accounts)) };
    mesh::serve(&exchange::SPEND, sender, receiver, handle).await
}

fn read_spend(consensus: &Consensus, sessions: &EdgeSessions, accounts: &[BudgetId]) -> SpendReply {
    let now = consensus.wall();
    sessions.has_quorum().then(|| {
        consensus.read(|state| {
            // An account has no row until it asks for credit in the open window.
            let spend = |&account: &BudgetId| match state.ledger().spending(account, now) {
                Some((window, spent)) => AccountSpend { account, window, spent },
                None => AccountSpend { account, ..AccountSpend::default() },
            };
            accounts.iter().take(MAX_ACCOUNTS).map(spend).collect()
        })
    })
}

/// Serves one claim request from `edge`. A node without a quorum declines at once, so that the edge tries another. An edge
/// receives only committed results, and its name comes from its certificate.
pub async fn serve_claims(
    consensus: &Consensus,
    sessions: &EdgeSessions,
    edge: &Name,
    sender: FrameSender,
    receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let cancelled = sender.stopped();
    mesh::serve(&exchange::CLAIMS, sender, receiver, |request| async move {
        let is_too_long =
            matches!(&request, ClaimRequest::Conclude(conclusions) if conclusions.len() > MAX_CONCLUSIONS);
        if is_too_long || !sessions.has_quorum() {
            return Some(None);
        }
        tokio::select! {
            biased;
            () = cancelled => None,
            verdict = commit_claim(consensus, edge, request) => Some(verdict),
        }
    })
    .await
}

async fn commit_claim(consensus: &Consensus, edge: &Name, request: ClaimRequest) -> Option<ClaimResponse> {
    match consensus.propose(Command::Claims { edge: edge.clone(), request }).await {
        Ok(CommandReply::Claims(verdict)) => Some(verdict),
        other => {
            tracing::debug!(%edge, ?other, "failed to commit a claim; the edge will retry");
            None
        }
    }
}
