//! Control sessions with edges: who is attached to this node, and what has been handed to each.
//!
//! Decided here: which session speaks for an edge (the newest), in which order an edge hears things (as the log has
//! them, and never twice), and when a session is given up (its edge does not read, or another session took its place).
//! An edge's name and region are those of its certificate, never what it claims. Whatever changes the ledger is
//! proposed to the log; this node tells an edge only what was committed.

pub(crate) mod claims;
mod reports;
mod serve;
mod table;
mod update;

use std::sync::Arc;
use std::time::Duration;

use base::level::FIRST_LEVEL;
use base::{Epoch, Name, Only, Stamp};
use central_core::ReplicatedState;
use runtime::{Host, Lock, StopToken};
use tokio::sync::watch;
use wire::catalog::Change;
use wire::control::{ToEdge, Welcome};

use crate::consensus::Consensus;
use reports::ReportBatcher;
pub(crate) use table::AttachedEdge;
use table::{OutgoingItem, SessionTable};
use update::{ConfigDelta, ConfigUpdate};

/// How long an edge may take to say hello, and its registration to commit.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Messages that may wait for an edge. One that reads slower than this is given up; it attaches anew and gets the whole.
const QUEUE_CAPACITY: usize = 1_024;

/// The edges attached to this node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct EdgeSessions {
    shared: Arc<SessionsInner>,
}

#[derive(Debug)]
struct SessionsInner {
    host: Host,
    consensus: Consensus,
    table: Lock<SessionTable>,
    reports: ReportBatcher,
    /// Whether this node is in contact with a majority: only then may it serve sessions.
    has_quorum: watch::Sender<bool>,
    stop: StopToken,
}

impl EdgeSessions {
    /// No sessions yet; `stop` ends all of them.
    #[must_use]
    pub(crate) fn new(host: &Host, consensus: &Consensus, stop: StopToken) -> Self {
        let reports = ReportBatcher::start(host, consensus);
        let (has_quorum, _seen) = watch::channel(false);
        Self {
            shared: Arc::new(SessionsInner {
                host: host.clone(),
                consensus: consensus.clone(),
                table: Lock::default(),
                reports,
                has_quorum,
                stop,
            }),
        }
    }

    /// Begins a session whose registration committed: terms, nodes, configuration. An edge takes calls from its first
    /// configuration on, and must know by then where to send them.
    pub(crate) fn welcome(&self, edge: &Name, boot: u64, welcome: Welcome) {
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
    pub(crate) fn level_raised(&self, level: u16) {
        self.shared.host.formats().raise(level);
        if level > FIRST_LEVEL
            && let Some(announcement) = encoded(&ToEdge::Level(Only(level)))
            && let Some(refusal) = encoded(&unavailable(&too_old(level)))
        {
            self.shared.table.lock().level_raised(level, &announcement, &refusal);
        }
    }

    /// Tells a process that another took its identity; its session ends.
    pub(crate) fn supersede(&self, edge: &Name, boot: u64) {
        if let Some(last) = encoded(&ToEdge::Superseded) {
            self.shared.table.lock().end(edge, boot, last);
        }
    }

    /// Ends the session of a process whose life is lost: it registers anew, and gets another.
    pub(crate) fn end_lost_session(&self, edge: &Name, boot: u64) {
        if let Some(last) = encoded(&unavailable("an operator said that this edge is lost; attach again")) {
            self.shared.table.lock().end(edge, boot, last);
        }
    }

    /// Whether an edge is attached to this node.
    pub(crate) fn is_attached(&self, edge: &Name) -> bool {
        self.shared.table.lock().is_live(edge)
    }

    /// Hands a message to an edge, if it is attached here.
    pub(crate) fn send(&self, edge: &Name, message: &ToEdge) {
        if self.shared.table.lock().is_live(edge)
            && let Some(payload) = encoded(message)
        {
            self.shared.table.lock().send(edge, &payload);
        }
    }

    /// Hands a change of configuration to every edge attached here.
    pub(crate) fn published(&self, stamp: Stamp, from: Epoch, epoch: Epoch, changes: Vec<Change>) {
        let (catalog, whole_stamp) =
            self.shared.consensus.read(|state| (state.shared_catalog(), state.catalog_stamp()));
        let result = (whole_stamp == stamp).then(|| Arc::clone(&catalog));
        let delta = ConfigDelta { stamp, from, epoch, steps: vec![Arc::new(changes)], result };
        self.shared.table.lock().published(&delta, &ConfigUpdate::Whole(catalog, whole_stamp));
    }

    /// Hands the list of nodes to every edge attached here.
    pub(crate) fn nodes_changed(&self) {
        let nodes = self.shared.consensus.read(nodes_message);
        let stamp = message_stamp(&nodes);
        if let Some(payload) = encoded(&nodes) {
            self.shared.table.lock().nodes_changed(stamp, &payload);
        }
    }

    /// After the state was replaced by a snapshot: its effects were not told, so that every edge gets what it stands for.
    pub(crate) fn resync(&self) {
        let (catalog, stamp, boots) = self.shared.consensus.read(|state| {
            let edges = state.registry().edges.iter().map(|(name, edge)| (name.clone(), edge.boot));
            (state.shared_catalog(), state.catalog_stamp(), edges.collect())
        });
        let superseded = encoded(&ToEdge::Superseded);
        let unavailable = encoded(&unavailable("this node caught up from a snapshot; attach again"));
        if let (Some(superseded), Some(unavailable)) = (superseded, unavailable) {
            self.shared.table.lock().end_outdated(&boots, &superseded, &unavailable);
        }
        self.shared.table.lock().send_full_config(&ConfigUpdate::Whole(catalog, stamp));
        self.nodes_changed();
    }

    /// Tells every edge attached here that it is up to date, as far as it is.
    pub(crate) fn heartbeat(&self, newest: Stamp) {
        self.shared.has_quorum.send_replace(true);
        if let Some(payload) = encoded(&ToEdge::Current { stamp: newest }) {
            self.shared.table.lock().heartbeat(newest, &payload);
        }
    }

    /// This node can serve edges no longer, and says `why`: its edges try another, and none may attach.
    pub(crate) fn stop_serving(&self, why: &str) {
        if self.shared.has_quorum.send_replace(false)
            && let Some(last) = encoded(&unavailable(why))
        {
            self.shared.table.lock().end_all(&last);
        }
    }

    /// Whether this node is in contact with a majority.
    #[must_use]
    pub(crate) fn has_quorum(&self) -> bool {
        *self.shared.has_quorum.borrow()
    }

    /// The edges attached here and what they last told.
    #[must_use]
    pub(crate) fn attached(&self) -> Vec<AttachedEdge> {
        self.shared.table.lock().attached()
    }

    /// How many edges are attached here.
    #[must_use]
    pub(crate) fn count(&self) -> usize {
        self.shared.table.lock().count()
    }
}

/// The update that brings an edge from the configuration it has to the one in force; `None` when it is up to date.
fn first_update(state: &ReplicatedState, have: Option<(Stamp, Epoch)>) -> Option<ConfigUpdate> {
    let (stamp, epoch, catalog) = (state.catalog_stamp(), state.epoch(), state.shared_catalog());
    match have.and_then(|(stamp, epoch)| Some((epoch, state.delta(stamp, epoch)?))) {
        Some((have, _none)) if have == epoch => None,
        Some((from, steps)) => {
            let steps = if base::mutant!(RevocationLost) { Vec::new() } else { steps };
            Some(ConfigUpdate::Delta(ConfigDelta { stamp, from, epoch, steps, result: Some(catalog) }))
        }
        None => Some(ConfigUpdate::Whole(catalog, stamp)),
    }
}

fn nodes_message(state: &ReplicatedState) -> ToEdge {
    ToEdge::Nodes { stamp: state.nodes_stamp(), nodes: state.nodes() }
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
        | ToEdge::Part(_)
        | ToEdge::Unavailable { .. } => Stamp { era: base::Era(0), revision: base::Revision(0) },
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

/// A message as bytes. Failing is a fault of ours.
pub(crate) fn encoded(message: &ToEdge) -> Option<bytes::Bytes> {
    match wire::codec::encode(message) {
        Ok(bytes) => Some(bytes.into()),
        Err(error) => {
            tracing::error!(%error, "a message for an edge cannot be encoded");
            None
        }
    }
}
