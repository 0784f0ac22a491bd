//! The session table: which session represents which edge, and what it has been sent. No operation here blocks.

use std::collections::BTreeMap;

use base::{Epoch, Name, RegionName, Stamp};
use bytes::Bytes;
use tokio::sync::mpsc;
use wire::control::{EdgeHealth, MissingTokenizer};

use super::update::{ConfigDelta, ConfigUpdate};

/// Maximum concurrent sessions per edge: the newest process, and older ones that do not know yet that they are
/// superseded.
const MAX_SESSIONS_PER_EDGE: usize = 4;

/// An item in a session's outgoing queue.
#[derive(Clone, Debug)]
pub(super) enum OutgoingItem {
    /// An ordinary message.
    Message(Bytes),
    /// A configuration, which may take several messages.
    Update(ConfigUpdate),
    /// The session's last message.
    Last(Bytes),
}

/// The versions that have been queued for an edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SentVersions {
    pub(super) catalog: Stamp,
    pub(super) epoch: Epoch,
    pub(super) nodes: Stamp,
}

impl SentVersions {
    pub(super) fn newest(&self) -> Stamp {
        self.catalog.max(self.nodes)
    }
}

/// An edge that is attached to this node, with its last reported status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedEdge {
    pub edge: Name,
    pub region: RegionName,
    /// The newest format level that the edge supports.
    pub supported: u16,
    /// The configuration that the edge has applied.
    pub applied: Option<(Stamp, Epoch)>,
    /// The edge's own health report.
    pub health: EdgeHealth,
    /// The tokenizers that the edge lacks.
    pub missing: Vec<MissingTokenizer>,
}

/// One edge process's control session: its outgoing queue and the versions sent to it.
#[derive(Debug)]
struct SessionEntry {
    serial: u64,
    have: Option<(Stamp, Epoch)>,
    queue: mpsc::Sender<OutgoingItem>,
    /// `None` until the registration has committed.
    sent: Option<SentVersions>,
    status: AttachedEdge,
}

/// The control sessions attached to this node.
#[derive(Debug, Default)]
pub(super) struct SessionTable {
    serial: u64,
    /// Keyed by edge and boot id. Only the newest process is live; older ones are notified that they must stop.
    sessions: BTreeMap<(Name, u64), SessionEntry>,
}

/// The identity and state of an edge that opens a session.
#[derive(Debug)]
pub(super) struct NewSession {
    pub(super) edge: Name,
    pub(super) region: RegionName,
    pub(super) boot: u64,
    pub(super) supported: u16,
    pub(super) have: Option<(Stamp, Epoch)>,
}

impl SessionTable {
    /// Adds a session, replacing the process's earlier one. The returned serial distinguishes it from later sessions.
    pub(super) fn attach(&mut self, new: NewSession, queue: mpsc::Sender<OutgoingItem>) -> u64 {
        self.serial += 1;
        let status = AttachedEdge {
            edge: new.edge.clone(),
            region: new.region,
            supported: new.supported,
            applied: new.have,
            health: EdgeHealth::default(),
            missing: Vec::new(),
        };
        let of_edge = || self.sessions_of(&new.edge).map(|(boot, session)| (session.serial, boot));
        if of_edge().count() >= MAX_SESSIONS_PER_EDGE
            && let Some((_serial, boot)) = of_edge().min()
        {
            self.sessions.remove(&(new.edge.clone(), boot));
        }
        let session = SessionEntry { serial: self.serial, have: new.have, queue, sent: None, status };
        // Dropping the earlier session's queue ends it.
        drop(self.sessions.insert((new.edge, new.boot), session));
        self.serial
    }

    /// The sessions of an edge, by boot id.
    fn sessions_of(&self, edge: &Name) -> impl Iterator<Item = (u64, &SessionEntry)> {
        let all = (edge.clone(), 0)..=(edge.clone(), u64::MAX);
        self.sessions.range(all).map(|((_edge, boot), session)| (*boot, session))
    }

    pub(super) fn detach(&mut self, edge: &Name, boot: u64, serial: u64) {
        let process = (edge.clone(), boot);
        if self.sessions.get(&process).is_some_and(|session| session.serial == serial) {
            self.sessions.remove(&process);
        }
    }

    /// The configuration version of an edge whose session awaits registration; `None` if there is no such session.
    #[expect(
        clippy::option_option,
        reason = "the session may be absent, and its edge may have no configuration"
    )]
    pub(super) fn initial_version(&self, edge: &Name, boot: u64) -> Option<Option<(Stamp, Epoch)>> {
        self.sessions.get(&(edge.clone(), boot)).map(|session| session.have)
    }

    /// The newest format level that a session's process supports.
    pub(super) fn supported(&self, edge: &Name, boot: u64) -> Option<u16> {
        self.sessions.get(&(edge.clone(), boot)).map(|session| session.status.supported)
    }

    /// Ends sessions of edges below `level` with `refusal`, and sends `announcement` to the live ones that remain.
    pub(super) fn level_raised(&mut self, level: u16, announcement: &Bytes, refusal: &Bytes) {
        self.sessions.retain(|_process, session| {
            let stays = session.status.supported >= level;
            if !stays {
                drop(session.queue.try_send(OutgoingItem::Last(refusal.clone())));
            }
            stays
        });
        self.broadcast(|_sent| Some(OutgoingItem::Message(announcement.clone())));
    }

    pub(super) fn begin(
        &mut self,
        edge: &Name,
        boot: u64,
        sent: SentVersions,
        messages: impl Iterator<Item = OutgoingItem>,
    ) {
        let process = (edge.clone(), boot);
        let Some(session) = self.sessions.get_mut(&process) else { return };
        session.sent = Some(sent);
        for message in messages {
            self.enqueue(&process, message);
        }
    }

    /// Queues a message for the edge's live session, if there is one.
    pub(super) fn send(&mut self, edge: &Name, message: &Bytes) {
        let live = self.sessions_of(edge).filter(|(_boot, session)| session.sent.is_some());
        let boots: Vec<u64> = live.map(|(boot, _session)| boot).collect();
        for boot in boots {
            self.enqueue(&(edge.clone(), boot), OutgoingItem::Message(message.clone()));
        }
    }

    pub(super) fn is_live(&self, edge: &Name) -> bool {
        self.sessions_of(edge).any(|(_boot, session)| session.sent.is_some())
    }

    /// Queues a message for one session, and drops the session if its queue is full.
    fn enqueue(&mut self, process: &(Name, u64), message: OutgoingItem) {
        let Some(session) = self.sessions.get(process) else { return };
        if session.queue.try_send(message).is_err() {
            tracing::warn!(edge = %process.0, "dropping the session of an edge that stopped reading; it must reattach");
            self.sessions.remove(process);
        }
    }

    /// Ends the session of one process with a last message.
    pub(super) fn end(&mut self, edge: &Name, boot: u64, last: Bytes) {
        if let Some(session) = self.sessions.remove(&(edge.clone(), boot)) {
            // The session ends even if its queue is full.
            drop(session.queue.try_send(OutgoingItem::Last(last)));
        }
    }

    pub(super) fn end_all(&mut self, last: &Bytes) {
        for (_process, session) in std::mem::take(&mut self.sessions) {
            drop(session.queue.try_send(OutgoingItem::Last(last.clone())));
        }
    }

    /// Ends the sessions of superseded processes, and those that may have missed their `Welcome`.
    pub(super) fn end_outdated(&mut self, boots: &BTreeMap<Name, u64>, superseded: &Bytes, again: &Bytes) {
        self.sessions.retain(|(edge, boot), session| {
            let last = match (boots.get(edge), session.sent) {
                (Some(registered), Some(_live)) if registered != boot => superseded,
                (Some(_) | None, None) => again,
                (Some(_) | None, Some(_live)) => return true,
            };
            drop(session.queue.try_send(OutgoingItem::Last(last.clone())));
            false
        });
    }

    /// Queues a configuration delta. An edge that is not at the delta's base epoch gets the full configuration.
    pub(super) fn published(&mut self, delta: &ConfigDelta, whole: &ConfigUpdate) {
        self.broadcast(|sent| {
            if delta.stamp <= sent.catalog {
                return None;
            }
            let update =
                if sent.epoch == delta.from { ConfigUpdate::Delta(delta.clone()) } else { whole.clone() };
            (sent.catalog, sent.epoch) = update.version();
            Some(OutgoingItem::Update(update))
        });
    }

    /// Queues the full configuration for edges that have an older one.
    pub(super) fn send_full_config(&mut self, whole: &ConfigUpdate) {
        let (stamp, epoch) = whole.version();
        self.broadcast(|sent| {
            if stamp <= sent.catalog {
                return None;
            }
            (sent.catalog, sent.epoch) = (stamp, epoch);
            Some(OutgoingItem::Update(whole.clone()))
        });
    }

    pub(super) fn nodes_changed(&mut self, stamp: Stamp, message: &Bytes) {
        self.broadcast(|sent| {
            if stamp <= sent.nodes {
                return None;
            }
            sent.nodes = stamp;
            Some(OutgoingItem::Message(message.clone()))
        });
    }

    /// Queues a heartbeat for the edges that have been sent everything up to `newest`.
    pub(super) fn heartbeat(&mut self, newest: Stamp, message: &Bytes) {
        self.broadcast(|sent| (sent.newest() >= newest).then(|| OutgoingItem::Message(message.clone())));
    }

    /// Queues the result of `message`, if any, for each live session.
    fn broadcast(&mut self, mut message: impl FnMut(&mut SentVersions) -> Option<OutgoingItem>) {
        let mut messages = Vec::new();
        for (process, session) in &mut self.sessions {
            if let Some(next) = session.sent.as_mut().and_then(&mut message) {
                messages.push((process.clone(), next));
            }
        }
        for (process, next) in messages {
            self.enqueue(&process, next);
        }
    }

    /// Updates an edge's reported status.
    pub(super) fn update_status(&mut self, edge: &Name, boot: u64, update: impl FnOnce(&mut AttachedEdge)) {
        if let Some(session) = self.sessions.get_mut(&(edge.clone(), boot)) {
            update(&mut session.status);
        }
    }

    pub(super) fn attached(&self) -> Vec<AttachedEdge> {
        let live = self.sessions.values().filter(|session| session.sent.is_some());
        live.map(|session| session.status.clone()).collect()
    }

    pub(super) fn count(&self) -> usize {
        self.sessions.values().filter(|session| session.sent.is_some()).count()
    }
}

#[cfg(test)]
mod tests {
    use base::{Era, Revision};

    use super::*;

    fn stamp(revision: u64) -> Stamp {
        Stamp { era: Era(0), revision: Revision(revision) }
    }

    fn sent(revision: u64, epoch: u64) -> SentVersions {
        SentVersions { catalog: stamp(revision), epoch: Epoch(epoch), nodes: stamp(0) }
    }

    fn attach(table: &mut SessionTable, boot: u64) -> (u64, mpsc::Receiver<OutgoingItem>) {
        let (queue, outgoing) = mpsc::channel(4);
        let new = NewSession { edge: name(), region: "eu".parse().unwrap(), boot, supported: 1, have: None };
        (table.attach(new, queue), outgoing)
    }

    fn name() -> Name {
        "e1".parse().unwrap()
    }

    fn next(outgoing: &mut mpsc::Receiver<OutgoingItem>) -> String {
        match outgoing.try_recv() {
            Ok(OutgoingItem::Message(bytes)) => String::from_utf8_lossy(&bytes).into_owned(),
            Ok(OutgoingItem::Update(ConfigUpdate::Delta(_))) => "delta".into(),
            Ok(OutgoingItem::Update(ConfigUpdate::Whole(..))) => "whole".into(),
            Ok(OutgoingItem::Last(bytes)) => format!("last {}", String::from_utf8_lossy(&bytes)),
            Err(mpsc::error::TryRecvError::Empty) => "nothing".into(),
            Err(mpsc::error::TryRecvError::Disconnected) => "ended".into(),
        }
    }

    const DELTA: Bytes = Bytes::from_static(b"delta");

    #[test]
    fn an_edge_hears_each_step_once_and_the_whole_when_a_step_does_not_fit() {
        let mut table = SessionTable::default();
        let (_serial, mut edge) = attach(&mut table, 1);
        table.send(&name(), &Bytes::from_static(b"early"));
        assert_eq!(next(&mut edge), "nothing");
        table.begin(
            &name(),
            1,
            sent(5, 2),
            std::iter::once(OutgoingItem::Message(Bytes::from_static(b"welcome"))),
        );
        assert_eq!(next(&mut edge), "welcome");

        let catalog = wire::catalog::Catalog { epoch: Epoch(5), ..Default::default() };
        let whole = ConfigUpdate::Whole(catalog.into(), stamp(9));
        let delta = |revision, from| ConfigDelta {
            stamp: stamp(revision),
            from: Epoch(from),
            epoch: Epoch(from + 1),
            steps: Vec::new(),
            minted: Vec::new(),
            result: wire::catalog::Catalog::default().into(),
        };
        table.published(&delta(5, 1), &whole);
        assert_eq!(next(&mut edge), "nothing");
        table.published(&delta(6, 2), &whole);
        assert_eq!(next(&mut edge), "delta");
        table.published(&delta(8, 4), &whole);
        assert_eq!(next(&mut edge), "whole");
        table.published(&delta(9, 4), &whole);
        assert_eq!(next(&mut edge), "nothing");
        table.heartbeat(stamp(9), &Bytes::from_static(b"current"));
        assert_eq!(next(&mut edge), "current");
        table.heartbeat(stamp(10), &Bytes::from_static(b"current"));
        assert_eq!(next(&mut edge), "nothing");
    }

    #[test]
    fn an_older_process_hears_that_it_must_stop_and_a_process_has_one_session() {
        let mut table = SessionTable::default();
        let (_serial, mut old) = attach(&mut table, 1);
        table.begin(&name(), 1, sent(1, 1), std::iter::empty());
        let (stale, mut first) = attach(&mut table, 2);
        table.end(&name(), 1, Bytes::from_static(b"superseded"));
        assert_eq!(next(&mut old), "last superseded");

        let (_serial, mut second) = attach(&mut table, 2);
        assert_eq!(next(&mut first), "ended");
        table.detach(&name(), 2, stale);
        table.begin(&name(), 2, sent(1, 1), std::iter::empty());
        table.send(&name(), &DELTA);
        assert_eq!(next(&mut second), "delta");
        let _others: Vec<_> = (3..9).map(|boot| attach(&mut table, boot)).collect();
        assert_eq!(table.sessions.len(), MAX_SESSIONS_PER_EDGE);
    }

    #[test]
    fn a_raised_level_is_announced_to_edges_that_support_it_and_ends_other_sessions() {
        let mut table = SessionTable::default();
        let (_serial, mut old) = attach(&mut table, 1);
        let (_serial, mut new) = attach(&mut table, 2);
        table.update_status(&name(), 2, |edge| edge.supported = 2);
        table.begin(&name(), 1, sent(1, 1), std::iter::empty());
        table.begin(&name(), 2, sent(1, 1), std::iter::empty());
        table.level_raised(2, &Bytes::from_static(b"level"), &Bytes::from_static(b"upgrade"));
        assert_eq!([next(&mut old), next(&mut new)], ["last upgrade", "level"]);
        assert_eq!(table.count(), 1);
    }

    #[test]
    fn an_edge_that_does_not_read_is_given_up() {
        let mut table = SessionTable::default();
        let (_serial, mut edge) = attach(&mut table, 1);
        table.begin(&name(), 1, sent(1, 1), std::iter::empty());
        for _ in 0..5 {
            table.send(&name(), &DELTA);
        }
        assert_eq!(table.count(), 0);
        for _ in 0..4 {
            assert_eq!(next(&mut edge), "delta");
        }
        assert_eq!(next(&mut edge), "ended");
    }
}
