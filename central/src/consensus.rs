//! Central's agreement: one replicated log over openraft, behind an API of our own.
//!
//! Decided here: how a command gets into the log from any node ([`Consensus::propose`]), when a read misses nothing
//! ([`Consensus::read_index`]), who is a member ([`Consensus::change_members`]), and what a node does when its disk is
//! full (it says so, takes no proposals, acknowledges nothing, and recovers) or fails (it stops). What commands mean is
//! `central-core`'s. openraft's types end at this module.

mod bootstrap;
mod candidacy;
mod clock;
mod contact;
mod elect;
#[cfg(test)]
mod golden;
mod leader;
mod links;
mod network;
mod propose;
mod protocol;
mod raft_runtime;
mod rtt;
mod serve;
mod snapshot;
mod state_machine;
mod status;
mod store;
#[cfg(test)]
mod tests;
pub(crate) mod timing;
mod types;
mod wall_clock;
mod watch;

pub use leader::{MemberChange, MemberError, ReadError};
pub use propose::ProposeError;
pub use rtt::FILE as ROUND_TRIP_FILE;
pub use state_machine::ApplyEvent;
pub use status::{MemberStatus, RaftStatus};
pub use store::{LogStoreError, StorageState};
pub use timing::{RaftTiming, RttFit};

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::{NodeId, Revision};
use mesh::{ConnectionPurpose, MeshConnection, MeshEndpoint, PeerLinks};
use openraft::Config;
use runtime::{Host, Lock};
use tokio::sync::{Notify, mpsc, watch as channel};
use wire::control::NodeAddr;

use central_core::ReplicatedState;

use crate::receipt_feed::ReceiptFeed;

use bootstrap::Participation;
use candidacy::Candidacy;
use contact::QuorumContact;
use leader::LeaderLocation;
use network::MeshRaftNetwork;
use propose::{MAX_QUEUED_PROPOSALS, PendingProposal, ProposalBatcher};
use state_machine::{AppliedState, ApplyOutputs, CentralStateMachine};
use store::LogStore;
use types::Raft;
use wall_clock::ClusterClock;

/// Between two looks for a leader.
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Events that may wait for their reader; then applying waits too.
const MAX_EVENTS: usize = 65_536;

/// How a member starts.
#[derive(Clone, Debug)]
pub struct ConsensusOptions {
    /// This member's number, given once and never reused.
    pub id: NodeId,
    /// Where its log and snapshot are.
    pub dir: PathBuf,
    /// The longest round trip between two members, until this member has measured it.
    pub round_trip: Duration,
    /// The first members of a new group, the same at each of them; a member that has a log ignores them. A member that
    /// joins later has none: it waits to be added.
    pub initial_members: BTreeMap<NodeId, NodeAddr>,
    /// How long a proposal or read looks for a leader and waits for its answer.
    pub request_timeout: Duration,
    /// Where receipts go that were applied.
    pub feed: ReceiptFeed,
}

/// Why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusStartError {
    /// Its log.
    #[error(transparent)]
    Log(#[from] LogStoreError),
    /// Its snapshot.
    #[error("cannot read the snapshot of central's state in {}", dir.display())]
    Snapshot {
        /// The data directory.
        dir: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// Its settings.
    #[error("the timing does not work: {0}")]
    Timing(String),
    /// openraft.
    #[error("cannot start the consensus: {0}")]
    Raft(String),
}

/// A running member. Cheap to clone.
#[derive(Clone)]
pub struct Consensus {
    shared: Arc<ConsensusInner>,
}

struct ConsensusInner {
    host: Host,
    options: ConsensusOptions,
    timing: RaftTiming,
    /// The longest round trip, as an earlier life of this member measured it.
    measured: Option<Duration>,
    raft: Raft,
    log: LogStore,
    calls: PeerLinks,
    consensus: PeerLinks,
    current: Arc<Lock<AppliedState>>,
    applied: channel::Receiver<Revision>,
    storage: channel::Receiver<StorageState>,
    participation: channel::Sender<Participation>,
    /// Why this member stopped, once it did.
    stop_reason: channel::Sender<Option<String>>,
    candidacy: Lock<Candidacy>,
    contact: Lock<QuorumContact>,
    /// The candidacy is due earlier than it was.
    election_wakeup: Notify,
    proposals: mpsc::Sender<PendingProposal>,
    /// What the members' wall clocks show together.
    cluster_clock: Arc<Lock<ClusterClock>>,
}

impl std::fmt::Debug for Consensus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Consensus(member {})", self.shared.options.id)
    }
}

impl Consensus {
    /// Starts a member; `state` is where a new group begins, equal at all its first members. Events come in the order
    /// of the log and must be read without pause: applying waits for their reader, and a proposal waits for applying.
    ///
    /// # Errors
    /// [`ConsensusStartError`]; a damaged or foreign log or snapshot is never started from.
    pub async fn start(
        host: &Host,
        options: ConsensusOptions,
        endpoint: &MeshEndpoint,
        state: ReplicatedState,
    ) -> Result<(Self, mpsc::Receiver<ApplyEvent>), ConsensusStartError> {
        let starting = Self::start_on_host(host.clone(), options, endpoint.clone(), state);
        host.scope(starting).await
    }

    async fn start_on_host(
        host: Host,
        options: ConsensusOptions,
        endpoint: MeshEndpoint,
        state: ReplicatedState,
    ) -> Result<(Self, mpsc::Receiver<ApplyEvent>), ConsensusStartError> {
        let measured = rtt::read(&host, &options.dir).await;
        let timing = RaftTiming::for_round_trip(measured.unwrap_or(options.round_trip));
        tracing::info!(
            round_trip_ms = measured.unwrap_or(options.round_trip).as_millis(),
            is_measured = measured.is_some(),
            heartbeat_ms = timing.heartbeat.as_millis(),
            lease_ms = timing.lease().as_millis(),
            "the members' clockwork"
        );
        let config =
            timing.config("central").map_err(|error| ConsensusStartError::Timing(error.to_string()))?;
        let store = LogStore::open(&host, &options.dir.join("log"), options.id).await?;
        let (pristine, storage) = (store.is_pristine(), store.watch());
        let (events, read_events) = mpsc::channel(MAX_EVENTS);
        let (applied, read_applied) = channel::channel(Revision(0));
        let outputs = ApplyOutputs { events, applied, feed: options.feed.clone() };
        let machine = CentralStateMachine::open(host.clone(), &options.dir, state, outputs);
        let machine = machine
            .await
            .map_err(|source| ConsensusStartError::Snapshot { dir: options.dir.clone(), source })?;
        let (current, clock) = (machine.current(), machine.clock());
        let consensus = PeerLinks::for_purpose(endpoint.clone(), ConnectionPurpose::Consensus);
        let deadline = timing.append_deadline();
        let network =
            MeshRaftNetwork::new(host.clone(), options.id, consensus.clone(), Arc::clone(&current), deadline);
        let log = store.clone();
        let raft = start_raft(options.id, config, network, store, machine).await?;
        let undecided = pristine && options.initial_members.contains_key(&options.id);
        let participation =
            channel::Sender::new(if undecided { Participation::Undecided } else { Participation::Active });
        let (proposals, queue) = mpsc::channel(MAX_QUEUED_PROPOSALS);
        let cluster_clock = Arc::<Lock<ClusterClock>>::default();
        let batcher = ProposalBatcher {
            host: host.clone(),
            raft: raft.clone(),
            clock,
            cluster_clock: Arc::clone(&cluster_clock),
            storage: storage.clone(),
        };
        drop(host.spawn("raft-batch", batcher.run(queue)));
        let calls = PeerLinks::new(endpoint);
        let candidacy = Lock::new(Candidacy::new(timing, host.now()));
        let member = Self {
            shared: Arc::new(ConsensusInner {
                host,
                options,
                timing,
                measured,
                raft,
                log,
                calls,
                consensus,
                current,
                applied: read_applied,
                storage,
                participation,
                stop_reason: channel::Sender::new(None),
                candidacy,
                contact: Lock::default(),
                election_wakeup: Notify::new(),
                proposals,
                cluster_clock,
            }),
        };
        watch::start(&member);
        if undecided {
            drop(member.host().spawn("raft-first", member.clone().decide_participation()));
        }
        Ok((member, read_events))
    }

    /// Answers the other members' questions of Raft on a connection for consensus, until it ends.
    pub async fn serve(&self, connection: MeshConnection) {
        self.shared.host.scope(serve::raft(self.clone(), connection)).await;
    }

    /// Reads the state as this node has it; call [`Consensus::read_index`] first when it must miss nothing. `read` runs
    /// under the state's lock and must be short.
    pub fn read<T>(&self, read: impl FnOnce(&ReplicatedState) -> T) -> T {
        read(&self.shared.current.lock().state)
    }

    /// The time that entries get: the middle of the members' wall clocks.
    #[must_use]
    pub fn wall(&self) -> base::WallMs {
        self.shared.cluster_clock.lock().at(self.host().now(), self.host().wall())
    }

    /// How far this node's state is.
    #[must_use]
    pub fn applied(&self) -> channel::Receiver<Revision> {
        self.shared.applied.clone()
    }

    /// What the disk under this node's log does.
    #[must_use]
    pub fn storage(&self) -> channel::Receiver<StorageState> {
        self.shared.storage.clone()
    }

    /// Ends this member in good order.
    pub async fn shutdown(&self) {
        let ending = async { drop(self.shared.raft.shutdown().await) };
        self.shared.host.scope(ending).await;
    }

    fn host(&self) -> &Host {
        &self.shared.host
    }

    fn raft(&self) -> &Raft {
        &self.shared.raft
    }

    fn calls(&self) -> &PeerLinks {
        &self.shared.calls
    }

    fn request_timeout(&self) -> Duration {
        self.shared.options.request_timeout
    }

    fn proposals(&self) -> &mpsc::Sender<PendingProposal> {
        &self.shared.proposals
    }
}

async fn start_raft(
    id: NodeId,
    config: Config,
    network: MeshRaftNetwork,
    store: LogStore,
    machine: CentralStateMachine,
) -> Result<Raft, ConsensusStartError> {
    let raft = Raft::new(id.0, Arc::new(config), network, store, machine).await;
    raft.map_err(|fatal| ConsensusStartError::Raft(fatal.to_string()))
}
