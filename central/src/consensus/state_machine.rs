//! Central's state machine under openraft: applies committed entries to the state in memory, writes it to a snapshot
//! file now and then, and takes the place of a lagging state by a leader's snapshot.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::Revision;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use runtime::{Host, Lock};
use tokio::sync::{mpsc, watch};

use central_core::{ApplyOutcome, CommandEntry, CommandReply, ReplicatedState, StateEffect};

use crate::receipt_feed::ReceiptFeed;

use super::clock::LogClock;
use super::snapshot::{self, SnapshotPacing};
use super::types::{EncodedEntry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types};

/// How often a full disk is tried again.
const DISK_FULL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// What applying the log causes on this node, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplyEvent {
    /// An entry was applied.
    Applied {
        /// Its index.
        revision: Revision,
        /// What it causes.
        effects: Vec<StateEffect>,
    },
    /// The state was replaced by a snapshot; the effects of the entries it stands for are not told.
    Replaced {
        /// The index of the last entry in it.
        revision: Revision,
    },
}

/// The state and how far it is.
#[derive(Debug, Default)]
pub(crate) struct AppliedState {
    pub(crate) state: ReplicatedState,
    last: Option<LogId>,
    membership: StoredMembership,
}

impl super::Consensus {
    /// Like [`Self::read`], and also returns the exact log position of the state that was read.
    pub(crate) fn read_stamped<T>(&self, read: impl FnOnce(&ReplicatedState) -> T) -> (base::Stamp, T) {
        let current = self.shared.current.lock();
        (base::Stamp { era: current.state.era(), revision: revision(current.last) }, read(&current.state))
    }
}

/// The state machine as openraft drives it.
#[derive(Debug)]
pub(crate) struct CentralStateMachine {
    host: Host,
    file: PathBuf,
    clock: LogClock,
    current: Arc<Lock<AppliedState>>,
    /// What the file holds.
    saved: Option<SnapshotMeta>,
    pacing: Arc<Lock<SnapshotPacing>>,
    outputs: ApplyOutputs,
}

/// Where the state machine tells what it does.
#[derive(Debug)]
pub(crate) struct ApplyOutputs {
    pub(crate) events: mpsc::Sender<ApplyEvent>,
    /// How far it is; told behind the others.
    pub(crate) applied: watch::Sender<Revision>,
    pub(crate) feed: ReceiptFeed,
}

impl CentralStateMachine {
    /// Reads the snapshot in `dir`, if there is one.
    ///
    /// # Errors
    /// When the disk refuses or the snapshot is damaged.
    pub(crate) async fn open(
        host: Host,
        dir: &Path,
        state: ReplicatedState,
        outputs: ApplyOutputs,
    ) -> io::Result<Self> {
        let current = Arc::new(Lock::new(AppliedState { state, ..AppliedState::default() }));
        let file = dir.join("state.snapshot");
        let clock = LogClock::new(host.now());
        let mut machine = Self { host, file, clock, current, saved: None, pacing: Arc::default(), outputs };
        if let Some(bytes) = machine.read_snapshot().await? {
            machine.restore(&bytes).await?;
        }
        Ok(machine)
    }

    /// The log's clock, as entries tell it.
    pub(crate) fn clock(&self) -> LogClock {
        self.clock.clone()
    }

    /// The state, for readers.
    pub(crate) fn current(&self) -> Arc<Lock<AppliedState>> {
        Arc::clone(&self.current)
    }

    async fn read_snapshot(&self) -> io::Result<Option<Bytes>> {
        match self.host.disk().read(&self.file).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(absent) if absent.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Makes a snapshot's state the current one.
    async fn restore(&mut self, bytes: &Bytes) -> io::Result<()> {
        self.pacing.lock().saved(bytes.len());
        let bytes = bytes.clone();
        let decoded = self.host.compute(move || snapshot::decode(&bytes)).await;
        let decoded = decoded.map_err(|_gone| io::Error::other("reading the snapshot was ended"))?;
        let (meta, state) = decoded.map_err(|bad| io::Error::new(io::ErrorKind::InvalidData, bad))?;
        let last = meta.last_log_id;
        self.clock.observe(state.clock(), self.host.now());
        let next = AppliedState { state, last, membership: meta.last_membership.clone() };
        let old = std::mem::replace(&mut *self.current.lock(), next);
        self.discard(old.state).await;
        self.saved = Some(meta);
        let revision = revision(last);
        self.outputs.feed.skip_to(revision);
        self.emit(ApplyEvent::Replaced { revision }).await;
        self.outputs.applied.send_replace(revision);
        Ok(())
    }

    /// Nobody may listen, as in a node that only keeps the log.
    async fn emit(&self, event: ApplyEvent) {
        drop(self.outputs.events.send(event).await);
    }

    async fn apply_one(&self, log_id: LogId, proposal: &EncodedEntry) -> io::Result<CommandReply> {
        let entry = proposal.entry().map_err(|error| {
            tracing::error!(index = log_id.index, %error, "a log entry is unknown to this build; it stops");
            io::Error::new(io::ErrorKind::InvalidData, error)
        })?;
        self.clock.observe(entry.clock, self.host.now());
        self.pacing.lock().applied(proposal.len());
        let revision = Revision(log_id.index);
        let at = entry.at;
        let applied = if entry.command.is_slow() {
            self.apply_to_copy(log_id, entry).await?
        } else {
            let mut current = self.current.lock();
            current.last = Some(log_id);
            current.state.apply(revision, &entry)
        };
        self.outputs.feed.effects(revision, at, &applied.effects).await;
        if !applied.effects.is_empty() {
            self.emit(ApplyEvent::Applied { revision, effects: applied.effects }).await;
        }
        Ok(applied.reply)
    }

    /// Applies an entry to a copy of the state, away from the tasks and without the lock: readers that wait for the lock
    /// block the threads that send heartbeats. Only this machine writes the state, so no change is lost meanwhile.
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

    /// Frees a state away from the tasks.
    async fn discard(&self, state: ReplicatedState) {
        let _freed = self.host.compute(move || drop(state)).await;
    }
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
                    let mut current = self.current.lock();
                    current.last = Some(log_id);
                    current.membership = StoredMembership::new(Some(log_id), membership);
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
            file: self.file.clone(),
            meta,
            state: current.state.clone(),
            feed: self.outputs.feed.clone(),
            pacing: Arc::clone(&self.pacing),
        }
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: Bytes) -> Result<(), io::Error> {
        save(&self.host, &self.file, &snapshot).await?;
        self.restore(&snapshot).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let Some(bytes) = self.read_snapshot().await? else { return Ok(None) };
        let meta = snapshot::meta(&bytes).map_err(|bad| io::Error::new(io::ErrorKind::InvalidData, bad))?;
        Ok(Some(Snapshot { meta, snapshot: bytes }))
    }
}

/// A view of the state at one moment, to be written to the snapshot file.
#[derive(Debug)]
pub(crate) struct StateSnapshotBuilder {
    host: Host,
    file: PathBuf,
    meta: SnapshotMeta,
    state: ReplicatedState,
    feed: ReceiptFeed,
    pacing: Arc<Lock<SnapshotPacing>>,
}

impl RaftSnapshotBuilder<Types> for StateSnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let (meta, state) = (self.meta.clone(), std::mem::take(&mut self.state));
        let encoded = self.host.compute(move || snapshot::encode(&meta, &state)).await;
        let encoded = encoded.map_err(|_gone| io::Error::other("writing the snapshot was ended"))?;
        let bytes = encoded.map_err(io::Error::other)?;
        // What the snapshot stands for is not told again after a restart.
        self.feed.flush(revision(self.meta.last_log_id)).await;
        save(&self.host, &self.file, &bytes).await?;
        self.pacing.lock().saved(bytes.len());
        Ok(Snapshot { meta: self.meta.clone(), snapshot: bytes })
    }
}

/// Replaces the snapshot file. Without room it waits: the old snapshot stands, and the log is kept meanwhile.
async fn save(host: &Host, file: &Path, bytes: &Bytes) -> io::Result<()> {
    let mut logged = false;
    loop {
        match runtime::write_atomic(host.disk().as_ref(), file, bytes.clone()).await {
            Err(error)
                if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) =>
            {
                if !logged {
                    tracing::error!(file = %file.display(), "no space left for a snapshot; waiting for some");
                }
                logged = true;
                host.sleep(DISK_FULL_RETRY_DELAY).await;
            }
            done => return done,
        }
    }
}
