//! Central's state machine for openraft. Applies committed entries to the in-memory state, periodically writes a
//! snapshot file, and replaces a lagging state with the leader's snapshot.

use std::io;
use std::path::Path;
use std::sync::Arc;

use base::{NodeId, Revision};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use runtime::{Host, Lock};
use tokio::sync::{Notify, mpsc, watch};

use central_core::audit::{RaftMember, RaftMembers};
use central_core::{ApplyOutcome, CommandEntry, CommandReply, ReplicatedState, StateEffect};

use crate::audit_store::AuditStore;
use crate::receipt_feed::ReceiptFeed;

use super::clock::LogClock;
use super::snapshot::{self, SnapshotFile, SnapshotPacing};
use super::types::{EncodedEntry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types};

/// An event caused by applying the log on this node. Events are delivered in log order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplyEvent {
    /// An entry was applied.
    Applied {
        /// The entry's index.
        revision: Revision,
        /// The entry's effects.
        effects: Vec<StateEffect>,
    },
    /// A snapshot replaced the state. The effects of the entries that it covers are not reported.
    Replaced {
        /// The index of the last entry that the snapshot covers.
        revision: Revision,
    },
}

/// The replicated state and its position in the log.
#[derive(Debug, Default)]
pub(crate) struct AppliedState {
    pub state: ReplicatedState,
    last: Option<LogId>,
    membership: StoredMembership,
    /// The size of the entries that this process has applied, in bytes.
    log_bytes: u64,
}

impl super::Consensus {
    /// The size of the entries that this process has applied, in bytes.
    pub fn applied_bytes(&self) -> u64 {
        self.shared.current.lock().log_bytes
    }

    /// Like [`Self::read`], and also returns the exact log position of the state that was read.
    pub fn read_stamped<T>(&self, read: impl FnOnce(&ReplicatedState) -> T) -> (base::Stamp, T) {
        let current = self.shared.current.lock();
        (base::Stamp { era: current.state.era(), revision: revision(current.last) }, read(&current.state))
    }
}

/// The state machine that openraft drives.
#[derive(Debug)]
pub(crate) struct CentralStateMachine {
    host: Host,
    file: Arc<SnapshotFile>,
    clock: LogClock,
    current: Arc<Lock<AppliedState>>,
    pacing: Arc<Lock<SnapshotPacing>>,
    outputs: ApplyOutputs,
    audit: AuditStore,
    snapshot_loaded: Arc<Notify>,
}

/// The channels on which the state machine publishes its progress.
#[derive(Debug)]
pub(crate) struct ApplyOutputs {
    pub events: mpsc::Sender<ApplyEvent>,
    /// The last applied revision. Updated after the other outputs.
    pub applied: watch::Sender<Revision>,
    pub feed: ReceiptFeed,
}

impl CentralStateMachine {
    /// Creates the state machine, loading the snapshot in `dir` if there is one.
    ///
    /// # Errors
    /// If the disk fails or the snapshot is corrupt.
    pub(crate) async fn open(
        host: Host,
        dir: &Path,
        state: ReplicatedState,
        outputs: ApplyOutputs,
    ) -> io::Result<Self> {
        let current = Arc::new(Lock::new(AppliedState { state, ..AppliedState::default() }));
        let clock = LogClock::new(host.now());
        let audit = AuditStore::open(&host, dir).await?;
        let path = dir.join(super::restore::SNAPSHOT_FILE);
        let file = Arc::new(SnapshotFile::new(host.clone(), path, outputs.feed.clone(), audit.clone()));
        let snapshot_loaded = Arc::default();
        let pacing = Arc::default();
        let machine = Self { host, file, clock, current, pacing, outputs, audit, snapshot_loaded };
        if let Some(bytes) = machine.file.read().await? {
            machine.restore(&bytes).await?;
        }
        Ok(machine)
    }

    /// The log's clock, which applied entries advance.
    pub(crate) fn clock(&self) -> LogClock {
        self.clock.clone()
    }

    /// Shared handle to the state, for readers.
    pub(crate) fn current(&self) -> Arc<Lock<AppliedState>> {
        Arc::clone(&self.current)
    }

    /// The store of audit records, and the signal that a snapshot may have left a gap in it.
    pub(crate) fn audit(&self) -> (AuditStore, Arc<Notify>) {
        (self.audit.clone(), Arc::clone(&self.snapshot_loaded))
    }

    /// Replaces the state with that of a snapshot.
    async fn restore(&self, bytes: &Bytes) -> io::Result<()> {
        self.pacing.lock().saved(bytes.len());
        let bytes = bytes.clone();
        let decoded = self.host.compute(move || snapshot::decode(&bytes)).await;
        let decoded = decoded.map_err(|_gone| io::Error::other("reading the snapshot was interrupted"))?;
        let (meta, state) = decoded.map_err(|bad| io::Error::new(io::ErrorKind::InvalidData, bad))?;
        let last = meta.last_log_id;
        self.clock.observe(state.clock(), self.host.now());
        let log_bytes = self.current.lock().log_bytes;
        let next = AppliedState { state, last, membership: meta.last_membership, log_bytes };
        let old = std::mem::replace(&mut *self.current.lock(), next);
        self.discard(old.state).await;
        let revision = revision(last);
        self.outputs.feed.skip_to(revision);
        self.emit(ApplyEvent::Replaced { revision }).await;
        self.outputs.applied.send_replace(revision);
        self.snapshot_loaded.notify_one();
        Ok(())
    }

    /// Publishes an event. There may be no receiver, as on a node that only replicates the log.
    async fn emit(&self, event: ApplyEvent) {
        drop(self.outputs.events.send(event).await);
    }

    async fn apply_one(&self, log_id: LogId, proposal: &EncodedEntry) -> io::Result<CommandReply> {
        let entry = proposal.entry().map_err(|error| {
            tracing::error!(index = log_id.index, %error, "this version cannot decode a log entry; stopping");
            io::Error::new(io::ErrorKind::InvalidData, error)
        })?;
        self.clock.observe(entry.clock, self.host.now());
        self.pacing.lock().applied(proposal.len());
        self.current.lock().log_bytes += proposal.len() as u64;
        let revision = Revision(log_id.index);
        let at = entry.at;
        let applied = if entry.command.is_slow() {
            self.apply_to_copy(log_id, entry).await?
        } else {
            let mut current = self.current.lock();
            current.last = Some(log_id);
            current.state.apply(revision, &entry)
        };
        self.audit.insert(applied.records);
        self.outputs.feed.effects(revision, at, &applied.effects);
        if !applied.effects.is_empty() {
            self.emit(ApplyEvent::Applied { revision, effects: applied.effects }).await;
        }
        Ok(applied.reply)
    }

    fn apply_membership(&self, log_id: LogId, membership: StoredMembership) {
        let mut current = self.current.lock();
        let old = raft_members(&current.membership);
        let new = raft_members(&membership);
        (current.last, current.membership) = (Some(log_id), membership);
        let records = current.state.apply_membership(Revision(log_id.index), &old, &new);
        drop(current);
        self.audit.insert(records);
    }

    /// Applies an entry to a copy of the state, on the compute pool and without the lock: readers that wait for the
    /// lock would block the threads that send heartbeats. This state machine is the only writer, so no update is lost.
    async fn apply_to_copy(&self, log_id: LogId, entry: CommandEntry) -> io::Result<ApplyOutcome> {
        let mut state = self.current.lock().state.clone();
        let work = move || (state.apply(Revision(log_id.index), &entry), state);
        let done = self.host.compute(work).await;
        let (applied, state) = done.map_err(|_gone| io::Error::other("applying an entry was interrupted"))?;
        let old = {
            let mut current = self.current.lock();
            current.last = Some(log_id);
            std::mem::replace(&mut current.state, state)
        };
        self.discard(old).await;
        Ok(applied)
    }

    /// Drops a state on the compute pool.
    async fn discard(&self, state: ReplicatedState) {
        let _freed = self.host.compute(move || drop(state)).await;
    }
}

pub(super) fn raft_members(stored: &StoredMembership) -> RaftMembers {
    let membership = stored.membership();
    let configs = membership.get_joint_config();
    let mut members = RaftMembers::new();
    for (id, address) in membership.nodes() {
        let [is_old_voter, is_new_voter] =
            [configs.first(), configs.last()].map(|voters| voters.is_some_and(|voters| voters.contains(id)));
        members.insert(NodeId(*id), RaftMember { node: address.0.clone(), is_old_voter, is_new_voter });
    }
    members
}

pub(crate) fn revision(last: Option<LogId>) -> Revision {
    Revision(last.map_or(0, |last| last.index))
}

impl RaftStateMachine<Types> for CentralStateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let current = self.current.lock();
        Ok((current.last, current.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            let log_id = entry.log_id;
            let reply = match entry.payload {
                EntryPayload::Blank => {
                    self.current.lock().last = Some(log_id);
                    None
                }
                EntryPayload::Membership(membership) => {
                    self.apply_membership(log_id, StoredMembership::new(Some(log_id), membership));
                    None
                }
                EntryPayload::Normal(proposal) => Some(self.apply_one(log_id, &proposal).await?),
            };
            self.outputs.applied.send_replace(Revision(log_id.index));
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self::SnapshotBuilder> {
        let is_due = force || self.pacing.lock().is_due();
        if is_due { Some(self.get_snapshot_builder().await) } else { None }
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        let current = self.current.lock();
        let meta = SnapshotMeta { last_log_id: current.last, last_membership: current.membership.clone() };
        StateSnapshotBuilder {
            host: self.host.clone(),
            file: Arc::clone(&self.file),
            meta,
            state: current.state.clone(),
            pacing: Arc::clone(&self.pacing),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> Result<(), io::Error> {
        let applied = *self.outputs.applied.borrow();
        self.file.save(&snapshot, revision(meta.last_log_id), applied).await?;
        self.restore(&snapshot).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let Some(bytes) = self.file.read().await? else { return Ok(None) };
        let meta = snapshot::meta(&bytes).map_err(|bad| io::Error::new(io::ErrorKind::InvalidData, bad))?;
        Ok(Some(Snapshot { meta, snapshot: bytes }))
    }
}

/// A point-in-time copy of the state, to be written to the snapshot file.
#[derive(Debug)]
pub(crate) struct StateSnapshotBuilder {
    host: Host,
    file: Arc<SnapshotFile>,
    meta: SnapshotMeta,
    state: ReplicatedState,
    pacing: Arc<Lock<SnapshotPacing>>,
}

impl RaftSnapshotBuilder<Types> for StateSnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let meta = self.meta.clone();
        let state = std::mem::take(&mut self.state);
        let encoded = self.host.compute(move || snapshot::encode(&meta, &state)).await;
        let encoded = encoded.map_err(|_gone| io::Error::other("writing the snapshot was interrupted"))?;
        let bytes = encoded.map_err(io::Error::other)?;
        let last = revision(self.meta.last_log_id);
        self.file.save(&bytes, last, last).await?;
        self.pacing.lock().saved(bytes.len());
        Ok(Snapshot { meta: self.meta.clone(), snapshot: bytes })
    }
}
