//! The actors' timestamped observations, in order, for the invariants to check. None of them comes from inside a node.

mod adjustments;
mod agents;
mod clickhouse;
mod details;
mod embeddings;
mod fleet;
mod keys;
mod registers;
mod registrations;
mod rollouts;
mod sessions;
mod webhooks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use runtime::{HostClock, Lock};

pub use adjustments::{Adjustment, ObjectSettings};
pub use agents::{
    AGENT_MAX_TOKENS, AgentCall, AgentResponse, BLOCKED_ANSWER, BLOCKED_WORD, MASKED_ADDRESS, ObservedPurge,
    TOOL_PRICE, TOOL_TENANTS, ToolRun,
};
pub use clickhouse::ClickHouseHistory;
pub use details::{CallDetails, KeyDecision, KeyedRequest};
pub use embeddings::{EmbeddingsCall, ServedEmbeddings};
pub use fleet::FleetHistory;
pub use keys::{KeyListing, ObservedSecret, SecretEnd, SecretProbe};
pub use registers::{FIRST, RegisterRead, RegisterWrite, SharedObject};
pub use registrations::{RegistrationEvent, ReplicaListing};
pub use rollouts::{ObservedRollout, RolloutRead};
pub use sessions::{SESSION_BUDGET, SESSION_BUDGET_CENTS, SESSION_MODEL, SessionResponse};
pub use webhooks::ReceivedEvent;

/// All observations of the actors in one run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Every request that a caller sent.
    pub calls: Vec<ObservedCall>,
    /// Every change of the configuration that an operator asked for.
    pub writes: Vec<ConfigWrite>,
    /// Every read of it.
    pub reads: Vec<ConfigRead>,
    /// Every change of an object that operators share.
    pub sets: Vec<RegisterWrite>,
    /// Every look at those.
    pub looks: Vec<RegisterRead>,
    /// Every change of objects that calls use.
    pub adjustments: Vec<Adjustment>,
    /// The canary rollouts, with the phases that an operator read.
    pub rollouts: Vec<ObservedRollout>,
    /// Responses to the model servers that register themselves.
    pub registrations: Vec<RegistrationEvent>,
    /// Reads of the registered servers.
    pub listings: Vec<ReplicaListing>,
    /// The secrets of minted keys.
    pub secrets: Vec<ObservedSecret>,
    /// The JWTs that are tried at every edge.
    pub tokens: Vec<ObservedSecret>,
    /// Reads of the minted keys.
    pub key_listings: Vec<KeyListing>,
    /// Responses that model servers gave in realtime sessions.
    pub session_responses: Vec<SessionResponse>,
    /// Embeddings requests of clients.
    pub embeddings: Vec<EmbeddingsCall>,
    /// Embeddings requests that model servers answered.
    pub served_embeddings: Vec<ServedEmbeddings>,
    /// The number of calls that agents have started.
    pub agent_calls_started: u64,
    /// The agents' calls that have ended, by their number.
    pub agent_calls: BTreeMap<u64, AgentCall>,
    /// Tool calls that MCP servers started.
    pub tool_runs: Vec<ToolRun>,
    /// Acknowledged purges of the cache.
    pub purges: Vec<ObservedPurge>,
    /// Present if ClickHouse is the usage store.
    pub clickhouse: Option<ClickHouseHistory>,
    /// Requests that the webhook's receiver got.
    pub webhooks: Vec<ReceivedEvent>,
    /// Faults that struck.
    pub struck: Vec<InjectedFault>,
    /// The edges that were added and taken away.
    pub fleet: FleetHistory,
    /// What came of what operators did to nodes.
    pub operated: Vec<NodeOperation>,
    /// What central nodes said of the mesh.
    pub observations: Vec<StatusObservation>,
    /// What central nodes said of the budgets.
    pub ledgers: Vec<(Mono, central::api::LedgerResponse)>,
    /// What model servers were asked.
    pub served: Vec<ServedRequest>,
    /// What providers with several keys were asked.
    pub keyed: Vec<KeyedRequest>,
    /// What is known of calls beside, by their number.
    pub extras: BTreeMap<u64, CallDetails>,
    /// The tenant of each budget of the populations and the agents.
    pub tenant_budgets: BTreeMap<String, String>,
    /// When the revocation of the one key that is revoked was acknowledged.
    pub revoked: Option<Mono>,
    /// When each part of the run began.
    pub phases: Vec<(Mono, &'static str)>,
    /// The requests in `served` that had a prefill, by index, each with the tokens of its prefill.
    pub prefills: BTreeMap<usize, u64>,
    /// The requests in `served` that are shadow copies, by index, each with the number of its original.
    pub copies: BTreeMap<usize, u64>,
}

/// A shared handle through which actors write the history. It uses one clock for all actors, because each host's clock
/// counts from its own start.
#[derive(Clone, Debug)]
pub struct HistoryRecorder {
    clock: Arc<dyn HostClock>,
    history: Arc<Lock<History>>,
}

/// One request, as its client saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedCall {
    /// Stands in the prompt; unique in a run.
    pub id: u64,
    /// The call that this one repeats.
    pub retry_of: Option<u64>,
    /// Who asked.
    pub caller: String,
    /// Where the caller is.
    pub region: String,
    /// Whether a strict budget pays.
    pub strict: bool,
    /// Whether its key is one that is revoked, with which it must be refused sooner or later.
    pub revoked: bool,
    /// Whether its key is one that is restricted at times.
    pub bound: bool,
    /// The tenant whose crowd it is of; whatever becomes of its calls, others' are told apart.
    pub crowd: Option<String>,
    /// Whether it said that it is batch.
    pub batch: bool,
    /// The edge asked; empty when none could be reached.
    pub edge: String,
    /// Edges that could not be reached before.
    pub skipped: Vec<String>,
    /// The model asked for.
    pub model: String,
    /// Whether a stream was asked for.
    pub stream: bool,
    /// When the caller began to look for an edge.
    pub started: Mono,
    /// When the request was on its way.
    pub sent: Option<Mono>,
    /// When the answer's head was there.
    pub head: Option<Mono>,
    /// When the first byte of its body was there; of a stream, of its first event, comments left out.
    pub first_byte: Option<Mono>,
    /// When it was over.
    pub ended: Option<Mono>,
    /// How it ended.
    pub outcome: CallOutcome,
    /// The answer's status.
    pub status: Option<u16>,
    /// The code of the error that the edge told.
    pub code: Option<String>,
    /// The edge's name for the call.
    pub request: Option<String>,
}

/// The outcome of a call, as its client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallOutcome {
    /// It goes on.
    Open,
    /// Answered whole.
    Complete,
    /// Answered with an error.
    Refused,
    /// A stream ended with an error event.
    Failed,
    /// The connection broke.
    Broken,
    /// An answer ended as if it were whole, and was not.
    Short,
    /// An answer to another call.
    Foreign,
    /// The caller left.
    HungUp,
    /// No edge could be reached.
    Unreachable,
    /// The caller's patience ended.
    Late,
    /// The run ended first.
    Abandoned,
    /// Given the whole answer to an earlier call with its idempotency key.
    Replayed,
}

/// A configuration change that adds the tenant [`ConfigWrite::tenant`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigWrite {
    /// Unique in a run.
    pub serial: u64,
    /// The central node asked.
    pub node: String,
    /// When.
    pub started: Mono,
    /// When it was over.
    pub ended: Option<Mono>,
    /// What came of it.
    pub outcome: WriteOutcome,
}

/// The outcome of a configuration change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// In force, with the epoch it made.
    Acked(u64),
    /// Refused: it never comes into force.
    Refused(String),
    /// It may be in force, now or later.
    Unknown(String),
}

/// A read of the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigRead {
    /// The central node asked.
    pub node: String,
    /// When.
    pub started: Mono,
    /// When it was answered.
    pub ended: Mono,
    /// The epoch it showed.
    pub epoch: u64,
    /// The serials it showed.
    pub serials: BTreeSet<u64>,
}

/// A fault that was injected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InjectedFault {
    /// Its number in the schedule.
    pub id: usize,
    /// When.
    pub at: Mono,
    /// When it healed.
    pub healed: Option<Mono>,
    /// Its kind, as scenario files call it.
    pub what: &'static str,
    /// The machines it struck.
    pub machines: Vec<String>,
}

/// An operator's action on a node, and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeOperation {
    /// When it was over.
    pub at: Mono,
    /// What, as scenario files call it.
    pub what: &'static str,
    /// To which.
    pub machine: String,
    /// Why it was not done; `None`: it was.
    pub failed: Option<String>,
}

/// The mesh's status as reported by one central node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusObservation {
    /// When it was asked.
    pub at: Mono,
    /// When its answer was there.
    pub answered: Mono,
    /// Which.
    pub node: String,
    /// The leader it knows.
    pub leader: Option<String>,
    /// Its term.
    pub term: u64,
    /// The configuration's version.
    pub epoch: u64,
    /// Each edge: the central node it is attached to, and its version of the configuration.
    pub edges: BTreeMap<String, (Option<String>, Option<u64>)>,
}

/// A request that a model server received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedRequest {
    /// The server.
    pub server: String,
    /// The machine that asked; `None`: an unknown one.
    pub by: Option<String>,
    /// The call that stood in the prompt; `None`: none did.
    pub call: Option<u64>,
    /// The credential that a provider was given.
    pub credential: Option<String>,
    /// The model asked for.
    pub model: String,
    /// When it was asked.
    pub asked: Mono,
    /// When the first token left.
    pub first_token: Option<Mono>,
    /// When it was over.
    pub ended: Option<Mono>,
    /// How it ended.
    pub end: ServedEnd,
    /// Input tokens.
    pub input: u64,
    /// Output tokens that left.
    pub output: u64,
    /// The usage it told, input and output.
    pub told: Option<(u64, u64)>,
    /// When the usage was due to leave, if that was after the finish reason.
    pub late_usage: Option<Mono>,
}

/// How a model server ended a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedEnd {
    /// It goes on.
    Open,
    /// Answered whole.
    Complete,
    /// Answered with a success that says nothing.
    Empty,
    /// Answered with this status.
    Status(u16),
    /// Broken off by the server.
    Reset,
    /// The gateway left, or the server was killed.
    Left,
}

impl ObservedCall {
    /// The `traceparent` header of the call numbered `id`. The trace id ties the edge's record to the call, also when the
    /// caller never sees a request id. It is the number plus 1, since 0 is no trace id.
    pub fn traceparent(id: u64) -> String {
        format!("00-{:032x}-0000000000000001-00", u128::from(id) + 1)
    }

    /// The number of the call that a record's trace id stands for.
    pub fn of_trace(trace: &str) -> Option<u64> {
        u64::from_str_radix(trace, 16).ok()?.checked_sub(1)
    }
}

impl ConfigWrite {
    /// The name of the tenant that shows the change.
    pub fn tenant(serial: u64) -> String {
        format!("serial-{serial}")
    }
}

impl HistoryRecorder {
    /// An empty history that `clock` times.
    pub fn new(clock: Arc<dyn HostClock>) -> Self {
        Self { clock, history: Arc::default() }
    }

    /// Since the run began.
    pub fn now(&self) -> Mono {
        self.clock.mono()
    }

    /// Writes.
    pub fn write<T>(&self, work: impl FnOnce(&mut History) -> T) -> T {
        work(&mut self.history.lock())
    }

    /// All so far.
    pub fn history(&self) -> History {
        self.history.lock().clone()
    }

    /// Takes it out.
    pub fn take(&self) -> History {
        std::mem::take(&mut self.history.lock())
    }
}

impl History {
    /// Counts a `disk_hang` as a `disk` fault if its node was stopped meanwhile, because the writes that waited are lost.
    /// Any other hang loses nothing, and gets none of the exemptions of a failed disk.
    pub fn mark_lost_writes(&mut self) {
        const STOPS: [&str; 5] = ["crash", "power_off", "lose_region", "drain", "upgrade"];
        /// The writes that waited have reached the disk this long after a hang.
        const FLUSHED_WITHIN: Duration = Duration::from_secs(1);
        let stops: Vec<_> = self.struck.iter().filter(|fault| STOPS.contains(&fault.what)).cloned().collect();
        for hang in self.struck.iter_mut().filter(|fault| fault.what == "disk_hang") {
            let overlaps = |stop: &InjectedFault| {
                stop.machines.iter().any(|name| hang.machines.contains(name))
                    && hang.healed.is_none_or(|healed| stop.at <= healed + FLUSHED_WITHIN)
                    && stop.healed.is_none_or(|healed| healed >= hang.at)
            };
            if stops.iter().any(overlaps) {
                hang.what = "disk";
            }
        }
    }

    /// Calls with keys in force that nobody restricts, of no crowd: what becomes of them is what an ordinary caller gets.
    pub fn ordinary_calls(&self) -> impl Iterator<Item = &ObservedCall> {
        self.calls.iter().filter(|call| !call.revoked && !call.bound && call.crowd.is_none())
    }

    /// The call numbered `id`.
    pub fn call(&self, id: u64) -> Option<&ObservedCall> {
        self.calls.get(usize::try_from(id).ok()?)
    }

    /// The usage that a server told, unless it was late and the node that read the stream crashed before passing it on.
    pub fn delivered_usage(&self, served: &ServedRequest) -> Option<(u64, u64)> {
        /// From the server through a relay to the edge.
        const TRANSIT: Duration = Duration::from_millis(100);
        let (Some(reader), Some(due)) = (&served.by, served.late_usage) else { return served.told };
        let mut crashes = self.struck.iter().filter(|fault| {
            ["crash", "power_off", "lose_region"].contains(&fault.what) && fault.machines.contains(reader)
        });
        served.told.filter(|_| !crashes.any(|crash| (served.asked..due + TRANSIT).contains(&crash.at)))
    }

    /// The requests with a prefill for the call numbered `id`, each with the tokens of its prefill.
    pub fn continuations(&self, id: u64) -> impl Iterator<Item = (&ServedRequest, u64)> {
        let prefilled =
            self.prefills.iter().filter_map(|(at, resent)| Some((self.served.get(*at)?, *resent)));
        prefilled.filter(move |(served, _resent)| served.call == Some(id))
    }

    /// The tenant of a population that made `call`.
    pub fn tenant(&self, call: &ObservedCall) -> Option<&str> {
        self.extras.get(&call.id)?.tenant.as_deref()
    }

    /// When the part of the run called `name` began.
    pub fn phase(&self, name: &str) -> Option<Mono> {
        self.phases.iter().find(|(_at, phase)| *phase == name).map(|(at, _phase)| *at)
    }
}
