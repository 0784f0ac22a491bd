//! Messages for scheduling calls across regions: load, demand and the traffic plan.
//!
//! A *site* is a region or a provider. A *pool* is the capacity for one model across all sites. A *class* is the calls
//! for one pool that may go to the same sites. Central assigns an ID to each. *Work* is measured in tokens: uncached input
//! tokens plus output tokens times a weight of the pool. All numbers are integers, so no message contains a NaN.

mod fleet;
mod ids;
mod reports;
mod sites;
mod table;

use std::collections::BTreeMap;
use std::fmt;

use base::{Blame, Code, ModelName, Name, TenantName};
use serde::{Deserialize, Serialize};

use crate::catalog::SpeedProfile;

pub use fleet::{
    AllocationMode, Fleet, FleetModel, GpuAllocation, GpuNode, PlacedReplica, ReplicaStage, gpus_for,
};
pub use ids::{IdMap, SiteName};
pub use reports::{
    EdgeObservations, Latch, PlanMetadata, PlanUpdate, PoolDemand, PoolObservations, ReplicaOutage,
    SiteStatus, StartState, TableUpdate,
};
pub use sites::{Site, SiteSet};
pub use table::{ClassWeights, OrderKind, SiteWeights, TOTAL_WEIGHT, TableDelta, TrafficOrder, TrafficTable};

/// Marks a fleet's problem that passes by itself, such as the pull of an image.
pub const POD_IN_PREPARATION: &str = "a pod is being prepared";

/// The number of input tokens that are as much work as one output token.
pub const OUTPUT_WEIGHT: u64 = 10;

/// The ID of a pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PoolId(pub u16);

/// The ID of a class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClassId(pub u16);

/// The load of one pool in one region, sent to every edge and to central. The latest report wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolLoadReport {
    /// Increases with each report of a sender.
    pub sequence: u64,
    /// Milliseconds between measuring and sending.
    pub age_ms: u32,
    /// Replicas that accept calls; 0 means that the pool accepts none.
    pub replicas: u32,
    /// Calls running or queued at those replicas.
    pub calls: u32,
    /// The expected wait at the best replica of each quartile, best quartile first. With fewer than four replicas, each
    /// has its own entry and the rest are unused.
    pub waits_ms: [u32; 4],
}

/// One edge's demand on one pool since its last report, and its view of the sites.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeReport {
    /// The period that the report covers.
    pub span_ms: u32,
    /// Work by class, in tokens.
    pub work: BTreeMap<ClassId, u64>,
    /// Sites that the edge considers down.
    pub down: SiteSet,
    /// The ratio of observed to expected latency of each site that responded recently, excluding queueing, in
    /// thousandths.
    pub slowdown: BTreeMap<Site, u32>,
}

impl SpeedProfile {
    /// The speed of a replica about which nothing is known yet.
    pub const ASSUMED: Self = Self {
        first_token_ms: 1,
        prefill_tokens_per_s: 10_000,
        decode_tokens_per_s: 50,
        slots: 1_024,
        input_tokens: 1_000,
        output_tokens: 200,
    };

    /// The mean of each field; `None` without any profile. Rates, slots and input are at least 1.
    pub fn mean(profiles: impl Iterator<Item = Self> + Clone) -> Option<Self> {
        let count = profiles.clone().count() as u64;
        let mean = |field: fn(Self) -> u32| {
            u32::try_from(profiles.clone().map(field).map(u64::from).sum::<u64>().checked_div(count)?).ok()
        };
        Some(Self {
            first_token_ms: mean(|one| one.first_token_ms)?,
            prefill_tokens_per_s: mean(|one| one.prefill_tokens_per_s)?.max(1),
            decode_tokens_per_s: mean(|one| one.decode_tokens_per_s)?.max(1),
            slots: mean(|one| one.slots)?.max(1),
            input_tokens: mean(|one| one.input_tokens)?.max(1),
            output_tokens: mean(|one| one.output_tokens)?,
        })
    }

    /// The `configured` rates and slots if there are any, with the `learned` size of a call if there is one.
    pub fn effective(configured: Option<Self>, learned: Option<Self>) -> Option<Self> {
        let Self { input_tokens, output_tokens, .. } = learned.or(configured)?;
        Some(Self { input_tokens, output_tokens, ..configured.or(learned)? })
    }
}

/// One datagram of a load report. A larger report is split into several with the same sequence number. The latest wins, and
/// none is retransmitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadDatagram {
    /// Increases with each round on a connection.
    pub sequence: u64,
    /// Always false, and never read. It keeps the positions of the other fields.
    pub receives_nothing: bool,
    /// At most [`LoadDatagram::MAX_SIGNALS`].
    pub signals: Vec<LoadSignal>,
    /// Where the sender has sent prompts.
    #[serde(with = "base::Since::<3>")]
    pub prefixes: Vec<crate::prompt::PrefixNote>,
}

impl LoadDatagram {
    /// This many signals fit into the smallest packet that QUIC allows (RFC 9000, section 14).
    pub const MAX_SIGNALS: usize = 22;
}

/// One measurement of the servers in the sender's region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadSignal {
    /// Sent to other regions: the load of a pool.
    Load(PoolId, PoolLoadReport),
    /// Sent within the region: this edge's calls at a replica that it uses or still has calls at.
    InFlight {
        /// The replica's [`replica_key`].
        replica: u64,
        calls: u32,
        /// Time needed to prefill the uncached input of these calls.
        prefill_us: u32,
    },
    /// Sent to all edges at most once a second, in datagrams without other signals: the learned speed of a pool's replicas.
    Speed(#[serde(with = "base::Only::<3>")] (PoolId, SpeedProfile)),
    /// Sent within the region, as the last signal: one bit for each cause that keeps this edge from serving.
    Impairments(#[serde(with = "base::Only::<3>")] u8),
    /// Sent within the region, in datagrams without other signals: a limit that this edge has set, by [`replica_key`].
    Limit(#[serde(with = "base::Only::<4>")] (u64, LearnedLimit)),
    /// Sent within the region, in datagrams without other signals: a call that has succeeded, by [`replica_key`].
    Timing(#[serde(with = "base::Only::<4>")] (u64, CallTiming)),
}

/// The response times of one call at a replica, from which its limit is learned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallTiming {
    /// The calls of all edges when this one started, including it.
    pub calls: u32,
    /// `None` unless the response was a stream.
    pub first_token_ms: Option<u32>,
    pub total_ms: u32,
    pub uncached_tokens: u32,
    pub output_tokens: u32,
}

/// A learned concurrency limit of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LearnedLimit {
    /// The calls of all edges together; `u32::MAX` removes the limit.
    pub calls: u32,
    /// The time until it expires. Of two limits from one source, the one that expires later is the newer.
    pub ttl_ms: u32,
    pub source: LimitSource,
}

/// The evidence for a [`LearnedLimit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LimitSource {
    /// Further calls waited at the server.
    Queue {
        /// The response times of whole responses and of streams that do not wait, in millionths of those at the assumed
        /// speed; 0 if unknown.
        paces: [u32; 2],
    },
    /// The server refused further calls.
    Refusals,
}

/// A compact identifier of a replica (FNV-1a).
pub fn replica_key(model: &ModelName, replica: &Name) -> u64 {
    let bytes = model.as_str().bytes().chain([0]).chain(replica.as_str().bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Something that fails at a replica, whether or not it is in service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ReplicaProblem {
    pub kind: ReplicaProblemKind,
    pub model: ModelName,
    pub replica: Name,
    /// The last error, with the server's own message. Secrets are masked.
    pub message: String,
}

impl ReplicaProblem {
    /// Keeps one problem of each kind and replica, however many edges report it.
    pub fn merge<'a>(reported: impl Iterator<Item = &'a Self>) -> Vec<Self> {
        let mut all: Vec<_> = reported.cloned().collect();
        all.sort_unstable();
        all.dedup_by(|a, b| (a.kind, &a.model, &a.replica) == (b.kind, &b.model, &b.replica));
        all
    }
}

/// The kind of a replica's failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaProblemKind {
    /// The lookup of a replica with `discover`.
    Dns,
    /// The health check.
    Probe,
    /// Loading a low-rank adapter.
    Adapter,
    /// Reading `metrics_path`.
    Metrics,
}

impl ReplicaProblemKind {
    /// The failure, as a phrase that follows the replica's name.
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Dns => "cannot be resolved",
            Self::Probe => "fails its health check",
            Self::Adapter => "lacks a LoRA adapter",
            Self::Metrics => "has no readable metrics",
        }
    }

    /// The remedy for an operator.
    pub const fn fix(self) -> &'static str {
        match self {
            Self::Dns => {
                "Check the host in its `url`, the records of that name, and the edge's name servers."
            }
            Self::Probe => {
                "Check the server, and the model's `upstream_model`, `operations`, `url` and `credential`."
            }
            Self::Adapter => {
                "Check `lora.path`, and that the server is vLLM or SGLang and loads adapters at run time."
            }
            Self::Metrics => {
                "Turn on the server's metrics, or correct `serving.metrics_path` and `metrics_port`."
            }
        }
    }
}

impl fmt::Display for ReplicaProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica {} of {} {}: {}", self.replica, self.model, self.kind.describe(), self.message)
    }
}

/// One edge's evidence since its last report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetReport {
    pub outcomes: Vec<(OutcomeSubject, OutcomeCounts)>,
    /// The hosted models that have stopped answering.
    pub silent: Vec<SilentModel>,
    /// The replicas in its region that are slow or have stopped answering.
    pub delays: Vec<ReplicaDelay>,
    /// The requests that now wait at the edge for a free slot.
    pub queued: BTreeMap<ModelName, u32>,
}

/// The key under which outcomes are counted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OutcomeSubject {
    /// The responses that clients get for the name of a model, group or route.
    Requested(ModelName),
    /// The attempts at a provider's model. Each name of a wildcard counts apart.
    Hosted { provider: Name, model: ModelName },
    /// The attempts with a provider's key. Only a rejected key or an exhausted account counts as a failure.
    Key { provider: Name, key: Name },
}

/// The outcomes of one subject. The retries of a request count as one failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutcomeCounts {
    pub answered: u32,
    pub failed: u32,
    /// Client errors that a wrong configuration can cause too.
    pub refused: u32,
    /// The last of the most telling failures or refusals.
    pub sample: Option<FailureSample>,
}

/// One failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureSample {
    pub code: Code,
    pub tenant: Option<TenantName>,
    /// The model that was tried.
    pub model: Option<ModelName>,
    /// `None` if the gateway called no upstream, as behind an open circuit breaker.
    pub upstream: Option<UpstreamFailure>,
}

/// An upstream's part of a [`FailureSample`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpstreamFailure {
    pub status: Option<u16>,
    /// Without secrets and quotes of the request. May be empty.
    pub message: String,
    /// Whether the provider's key or its account is the cause.
    pub is_of_key: bool,
}

impl FailureSample {
    /// Whether the client got an error of the class 4xx that no upstream is to blame for.
    pub fn is_refusal(&self) -> bool {
        self.code.status() < 500 && self.code.blame() != Blame::Upstream
    }

    /// Whether this sample says at least as much about the cause as an `earlier` one.
    pub fn supersedes(&self, earlier: &Self) -> bool {
        let rank = |sample: &Self| (!sample.is_refusal(), sample.upstream.is_some());
        rank(self) >= rank(earlier)
    }
}

/// A hosted model that accepts requests and answers none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilentModel {
    pub provider: Name,
    pub model: ModelName,
    pub silent_s: u64,
    /// Whether the requests have other targets.
    pub has_failover: bool,
}

/// A replica that is slow or has stopped answering.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaDelay {
    pub model: ModelName,
    pub replica: Name,
    /// The length of its silence, or else the time of its last answer.
    pub delay_ms: u32,
    pub is_silent: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_beacon_fits_one_packet() {
        let most = u32::MAX;
        let load = PoolLoadReport {
            sequence: u64::MAX,
            age_ms: most,
            replicas: most,
            calls: most,
            waits_ms: [most; 4],
        };
        let timing = CallTiming {
            calls: most,
            first_token_ms: Some(most),
            total_ms: most,
            uncached_tokens: most,
            output_tokens: most,
        };
        for signal in [LoadSignal::Load(PoolId(u16::MAX), load), LoadSignal::Timing((u64::MAX, timing))] {
            let datagram = LoadDatagram {
                sequence: u64::MAX,
                receives_nothing: true,
                signals: vec![signal; LoadDatagram::MAX_SIGNALS],
                prefixes: Vec::new(),
            };
            assert!(crate::codec::encode_at(&datagram, 4).unwrap().len() <= 1_100);
        }
    }
}
