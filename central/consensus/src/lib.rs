//! Central's consensus layer: one replicated Raft log, wrapping openraft in an API of our own.
//!
//! This module decides how a command enters the log from any node ([`Consensus::propose`]), how reads become
//! linearizable ([`Consensus::read_index`]) and how membership changes ([`Consensus::change_members`]). A node whose
//! disk is full reports it, rejects proposals, acknowledges nothing, and recovers when space is free. A node whose disk
//! fails stops. `central-core` defines what commands mean. No openraft type leaves this module.

mod addresses;
mod admission;
mod audit;
pub mod audit_store;
mod autopilot;
mod bootstrap;
mod candidacy;
mod clock;
mod cluster_clock;
pub(crate) mod disk_reserve;
mod elect;
mod fitness;
#[cfg(test)]
mod golden;
mod heartbeat;
mod leader;
mod links;
mod network;
mod propose;
mod protocol;
mod raft_metrics;
mod raft_runtime;
pub mod receipt_feed;
mod receipts;
mod rejoin;
pub mod restore;
mod serve;
mod snapshot;
mod state_machine;
mod status;
mod store;
mod takeover;
pub mod testing;
#[cfg(test)]
mod tests;
mod timing;
mod types;
mod voters;
mod wall_clock;
mod watch;

pub use admission::AdmissionError;
pub use audit::AuditScope;
pub use leader::{MemberChange, MemberError, ReadError};
pub use propose::ProposeError;
pub use state_machine::ApplyEvent;
pub use status::{MemberStatus, RaftStatus};
pub use store::{LogStoreError, StorageState};
pub use takeover::{MemberSurvey, redial};
pub use wall_clock::ClockStatus;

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

use crate::audit_store::AuditStore;
use crate::receipt_feed::ReceiptFeed;

use bootstrap::Participation;
use candidacy::Candidacy;
use cluster_clock::ClusterClock;
use leader::LeaderLocation;
use network::MeshRaftNetwork;
use propose::{MAX_QUEUED_PROPOSALS, PendingProposal, ProposalBatcher};
use state_machine::{AppliedState, ApplyOutputs, CentralStateMachine};
use store::LogStore;
use types::Raft;

/// Delay between attempts to find a leader.
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Capacity of the event channel. Applying blocks when it is full.
const MAX_EVENTS: usize = 65_536;

/// Startup options of a member.
#[derive(Clone, Debug)]
pub struct ConsensusOptions {
    /// This member's id, which is never reused.
    pub id: NodeId,
    /// Directory of the log and the snapshot.
    pub dir: PathBuf,
    /// The initial members of a new cluster, identical on each of them and ignored by a member that has a log. Empty on
    /// a member that joins later, which waits to be added.
    pub initial_members: BTreeMap<NodeId, NodeAddr>,
    /// How long a proposal or read may take to find a leader and receive its response.
    pub request_timeout: Duration,
    /// Receives the receipts of applied entries.
    pub feed: ReceiptFeed,
}

/// A member failed to start.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusStartError {
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogStoreError),
    /// The snapshot cannot be read.
    #[error("cannot read the snapshot of central's state in {}", dir.display())]
    Snapshot {
        /// The data directory.
        dir: PathBuf,
        source: io::Error,
    },
    /// The timing settings are invalid.
    #[error("invalid Raft timing: {0}")]
    Timing(String),
    /// openraft failed to start.
    #[error("cannot start Raft: {0}")]
    Raft(String),
}

/// Handle to a running member. Cheap to clone.
#[derive(Clone)]
pub struct Consensus {
    shared: Arc<ConsensusInner>,
}

/// The Raft instance, log and peer links that all clones of the consensus handle share.
struct ConsensusInner {
    host: Host,
    options: ConsensusOptions,
    raft: Raft,
    log: LogStore,
    calls: PeerLinks,
    consensus: PeerLinks,
    current: Arc<Lock<AppliedState>>,
    applied: channel::Receiver<Revision>,
    storage: channel::Receiver<StorageState>,
    participation: channel::Sender<Participation>,
    /// Set to the reason when this member stops.
    stop_reason: channel::Sender<Option<String>>,
    candidacy: Lock<Candidacy>,
    /// The term and id of the newest leader whose message has arrived, whether or not the term is durable yet.
    heard_leader: Lock<Option<(u64, u64)>>,
    /// Whether this member has asked the others what it may have forgotten.
    has_rejoined: channel::Sender<bool>,
    known_logs: Lock<rejoin::KnownLogs>,
    /// Held while this member forces a membership.
    takeover_turn: tokio::sync::Mutex<()>,
    /// Wakes the election task when the candidacy deadline moves earlier.
    election_wakeup: Notify,
    proposals: mpsc::Sender<PendingProposal>,
    receipts: receipts::ReceiptAdmission,
    cluster_clock: Arc<Lock<ClusterClock>>,
    /// Whether a majority has confirmed the time.
    has_time: channel::Sender<bool>,
    audit: AuditStore,
    /// Wakes the task that fetches the audit records which a snapshot skipped.
    snapshot_loaded: Arc<Notify>,
    admission: Lock<admission::AdmissionState>,
}

impl std::fmt::Debug for Consensus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Consensus(member {})", self.shared.options.id)
    }
}

impl Consensus {
    /// Starts a member. `state` is the initial state of a new cluster and must be equal on all initial members. Events
    /// arrive in log order and must be consumed promptly: applying waits for their reader, and proposals wait for
    /// applying.
    ///
    /// # Errors
    /// [`ConsensusStartError`]. A member never starts from a corrupt or foreign log or snapshot.
    pub async fn start(
        host: &Host,
        options: ConsensusOptions,
        endpoint: &MeshEndpoint,
        state: ReplicatedState,
    ) -> Result<(Self, mpsc::Receiver<ApplyEvent>), ConsensusStartError> {
        let starting = Self::start_on_host(host.clone(), options, endpoint.clone(), state);
        host.scope(Box::pin(starting)).await
    }

    async fn start_on_host(
        host: Host,
        options: ConsensusOptions,
        endpoint: MeshEndpoint,
        state: ReplicatedState,
    ) -> Result<(Self, mpsc::Receiver<ApplyEvent>), ConsensusStartError> {
        let config = timing::raft_config().map_err(|error| ConsensusStartError::Timing(error.to_string()))?;
        let (applied, read_applied) = channel::channel(Revision(0));
        let dir = options.dir.join(restore::LOG_DIR);
        let store =
            LogStore::open(&host, &dir, options.id, options.feed.reserve(), read_applied.clone()).await?;
        let pristine = store.is_pristine();
        let storage = store.watch();
        let (events, read_events) = mpsc::channel(MAX_EVENTS);
        let outputs = ApplyOutputs { events, applied, feed: options.feed.clone() };
        let machine = CentralStateMachine::open(host.clone(), &options.dir, state, outputs);
        let machine = machine
            .await
            .map_err(|source| ConsensusStartError::Snapshot { dir: options.dir.clone(), source })?;
        let current = machine.current();
        let clock = machine.clock();
        let (audit, snapshot_loaded) = machine.audit();
        let consensus = PeerLinks::for_purpose(endpoint.clone(), ConnectionPurpose::Consensus);
        let network = MeshRaftNetwork::new(host.clone(), options.id, consensus.clone(), Arc::clone(&current));
        let log = store.clone();
        let raft = start_raft(options.id, config, network.clone(), store, machine).await?;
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
        let candidacy = Lock::new(if pristine {
            Candidacy::new(host.now())
        } else {
            Candidacy::after_restart(host.now())
        });
        let member = Self {
            shared: Arc::new(ConsensusInner {
                host,
                options,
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
                heard_leader: Lock::default(),
                has_rejoined: channel::Sender::new(pristine),
                known_logs: Lock::default(),
                takeover_turn: tokio::sync::Mutex::default(),
                election_wakeup: Notify::new(),
                receipts: receipts::ReceiptAdmission::default(),
                proposals,
                cluster_clock,
                has_time: channel::Sender::new(false),
                audit,
                snapshot_loaded,
                admission: Lock::default(),
            }),
        };
        watch::start(&member);
        if undecided {
            drop(member.host().spawn("raft-first", member.clone().decide_participation()));
        } else if !pristine {
            drop(member.host().spawn("raft-rejoin", member.clone().rejoin(network)));
        }
        Ok((member, read_events))
    }

    /// Serves other members' Raft requests on a consensus connection until it closes.
    pub async fn serve(&self, connection: MeshConnection) {
        self.shared.host.scope(serve::raft(self.clone(), connection)).await;
    }

    /// Reads this node's local state. For a linearizable read, call [`Consensus::read_index`] first. `read` runs under
    /// the state's lock and must be short.
    pub fn read<T>(&self, read: impl FnOnce(&ReplicatedState) -> T) -> T {
        read(&self.shared.current.lock().state)
    }

    /// The cluster clock, which stamps entries: the median of the members' wall clocks.
    pub fn wall(&self) -> base::WallMs {
        self.shared.cluster_clock.lock().at(self.host().now(), self.host().wall())
    }

    /// Watches the last applied revision.
    pub fn applied(&self) -> channel::Receiver<Revision> {
        self.shared.applied.clone()
    }

    /// Watches the state of the disk that holds the log.
    pub fn storage(&self) -> channel::Receiver<StorageState> {
        self.shared.storage.clone()
    }

    /// Shuts this member down gracefully.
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
