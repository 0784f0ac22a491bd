//! How many replicas of which model run in which region (PLC-3).
//!
//! The cost of a placement is time: each token of work a second pays its round trip and [`CONGESTION`], or
//! [`UNSERVED_COST`]; GPUs and moves are priced in the same unit, token-microseconds a second. A [`PlacementSearch`] lowers that cost
//! step by step for as long as its caller has time, and ends in a [`PlacementProposal`]. Nothing here starts or stops a server.

#![expect(clippy::indexing_slicing, reason = "every index is a model or a region of the one problem")]

mod cost;
mod packing;
mod proposal;
mod search;

use std::collections::BTreeMap;
use std::time::Duration;

use wire::regions::{PoolId, Site};

pub use crate::flow::CONGESTION;
use crate::{ClassDemand, RoundTrips};
pub use packing::pack;
pub use proposal::{PlacementCost, PlacementProposal, ReplicaAction, ReplicaMove};
pub use search::PlacementSearch;

/// Microseconds that work costs which no replica serves, and which goes to a provider or is refused.
pub const UNSERVED_COST: i64 = 1_500_000;

/// How long a placement is meant for; the cost of a move is spread over it.
pub const HORIZON: Duration = Duration::from_secs(3_600);

/// A younger replica is not stopped.
const MIN_REPLICA_AGE: Duration = Duration::from_secs(900);

/// Replicas by model, then by region, in the problem's order.
type ReplicaCounts = Vec<Vec<u16>>;

/// What is to be placed, and where it can be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementProblem {
    /// Each once.
    pub regions: Vec<RegionResources>,
    /// Each once.
    pub models: Vec<ModelProfile>,
    /// Distances.
    pub rtts: RoundTrips,
}

/// The machines of one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionResources {
    /// Which.
    pub site: Site,
    /// GPUs of each node.
    pub nodes: Vec<u8>,
    /// Memory of each GPU, in GB.
    pub gpu_gb: u32,
    /// The cost of a GPU in use.
    pub gpu_cost: u64,
    /// The cost of fetching one GB of weights.
    pub fetch_cost: u64,
}

/// A model's resource profile, its demand, and where it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ModelProfile {
    /// Which.
    pub pool: PoolId,
    /// Its weights, in GB.
    pub weights_gb: u32,
    /// What a replica keeps for its KV cache, in GB.
    pub cache_gb: u32,
    /// Tokens of work a second of a replica.
    pub peak: u32,
    /// From start to ready.
    pub load_time: Duration,
    /// Whether what the loss of any one region would leave unserved counts as unserved now (N−1).
    pub critical: bool,
    /// Over the [`HORIZON`], from [`crate::Forecast::peak`].
    pub demands: Vec<ClassDemand>,
    /// The age of each replica that runs.
    pub running: BTreeMap<Site, Vec<Duration>>,
}

impl ModelProfile {
    /// GPUs that a replica takes in a region: a power of two, as tensor parallelism asks. `None` if no node has as many.
    #[must_use]
    pub fn gpus(&self, region: &RegionResources) -> Option<u8> {
        let gpus = wire::regions::gpus_for(self.weights_gb, self.cache_gb, region.gpu_gb)?;
        region.nodes.iter().any(|node| *node >= gpus).then_some(gpus)
    }
}

impl PlacementProblem {
    /// The replicas that run and are `wanted` by their age.
    fn running(&self, wanted: impl Fn(Duration) -> bool) -> ReplicaCounts {
        let count = |model: &ModelProfile, region: &RegionResources| {
            let ages = model.running.get(&region.site).into_iter().flatten();
            u16::try_from(ages.filter(|age| wanted(**age)).count()).unwrap_or(u16::MAX)
        };
        self.models
            .iter()
            .map(|model| self.regions.iter().map(|region| count(model, region)).collect())
            .collect()
    }
}

#[cfg(test)]
mod tests;
