//! What nodes tell each other to schedule calls across regions: load, demand, and the plan.
//!
//! A *site* is a region or a provider. A *pool* is what serves one model, at all sites. A *class* is the calls for one
//! pool that may go to the same sites. Central gives each its number. *Work* is counted in tokens: the input's, and the
//! output's times a weight of the pool. All numbers are integers, so no message holds a NaN.

mod datagram;
mod fleet;
mod ids;
mod reports;
mod sites;
mod table;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use datagram::{LoadDatagram, LoadSignal, replica_key};
pub use fleet::{Fleet, PlacedReplica, ReplicaStage, gpus_for};
pub use ids::{IdMap, SiteName};
pub use reports::{
    EdgeObservations, Latch, PlanMetadata, PlanUpdate, PoolObservations, ReplicaOutage, SiteStatus,
    TableUpdate,
};
pub use sites::{Site, SiteSet};
pub use table::{ClassWeights, OrderKind, SiteWeights, TOTAL_WEIGHT, TableDelta, TrafficOrder, TrafficTable};

/// Tokens of input that are as much work as one of output.
pub const OUTPUT_WEIGHT: u64 = 10;

/// A pool's number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PoolId(pub u16);

/// A class's number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClassId(pub u16);

/// How busy one pool is in one region; sent to every edge and to central. The latest wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolLoadReport {
    /// Rises with each report of a sender.
    pub sequence: u64,
    /// Milliseconds between measuring and sending.
    pub age_ms: u32,
    /// Replicas that take calls; 0: the pool accepts none.
    pub replicas: u32,
    /// Calls that run or wait at them.
    pub calls: u32,
    /// Milliseconds that a call would wait at the best replica of each quarter, best quarter first. Of fewer than four
    /// replicas each has its own entry, and the rest is unused.
    pub waits_ms: [u32; 4],
}

/// What one edge was asked of one pool since its last report, and what it thinks of the sites.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeReport {
    /// Milliseconds that it covers.
    pub span_ms: u32,
    /// Work by class, in tokens.
    pub work: BTreeMap<ClassId, u64>,
    /// Sites that it takes for down.
    pub down: SiteSet,
    /// How many times slower than it should be each site is that lately answered, queues aside, in thousandths.
    pub slowdown: BTreeMap<Site, u32>,
}
