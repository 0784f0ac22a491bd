//! Messages for scheduling calls across regions: load, demand and the traffic plan.
//!
//! A *site* is a region or a provider. A *pool* is the capacity for one model across all sites. A *class* is the calls
//! for one pool that may go to the same sites. Central assigns an ID to each. *Work* is measured in tokens: uncached input
//! tokens plus output tokens times a weight of the pool. All numbers are integers, so no message contains a NaN.

mod datagram;
mod fleet;
mod ids;
mod problems;
mod reports;
mod sites;
mod speed;
mod table;
mod targets;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use datagram::{CallTiming, LearnedLimit, LimitSource, LoadDatagram, LoadSignal, replica_key};
pub use fleet::{
    AllocationMode, Fleet, FleetModel, GpuAllocation, GpuNode, PlacedReplica, ReplicaStage, gpus_for,
};
pub use ids::{IdMap, SiteName};
pub use problems::{ReplicaProblem, ReplicaProblemKind};
pub use reports::{
    EdgeObservations, Latch, PlanMetadata, PlanUpdate, PoolDemand, PoolObservations, ReplicaOutage,
    SiteStatus, StartState, TableUpdate,
};
pub use sites::{Site, SiteSet};
pub use table::{ClassWeights, OrderKind, SiteWeights, TOTAL_WEIGHT, TableDelta, TrafficOrder, TrafficTable};
pub use targets::{
    FailureSample, OutcomeCounts, OutcomeSubject, ReplicaDelay, SilentModel, TargetReport, UpstreamFailure,
};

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
