//! The planner's inputs: demand, supply and round-trip times at one instant. Rates are in work tokens per second.

use std::collections::BTreeMap;
use std::time::Duration;

use wire::regions::{ClassId, PoolId, Site, SiteSet};

/// Round-trip time from each region to each site, including its own. No traffic is planned for a missing pair.
pub type RoundTrips = BTreeMap<(Site, Site), Duration>;

/// Demand, supply and health of the mesh at one instant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshConditions {
    /// Pools share nothing, so each is planned alone.
    pub pools: BTreeMap<PoolId, PoolConditions>,
    pub rtts: RoundTrips,
    /// Regions that are down.
    pub down: SiteSet,
}

/// Demand and supply of one model.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolConditions {
    /// At most one per origin and class.
    pub demands: Vec<ClassDemand>,
    pub supplies: BTreeMap<Site, SiteSupply>,
    /// Whether the pool is not meant to survive the loss of a site, so that its headroom assumes none.
    pub ignores_loss: bool,
}

/// The traffic of one class that arrives at the edges of one region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClassDemand {
    pub origin: Site,
    pub class: ClassId,
    /// The sites that may serve this traffic.
    pub allowed: SiteSet,
    /// Work tokens per second.
    pub rate: u32,
}

/// One site's capacity for a pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SiteSupply {
    /// Work tokens per second.
    pub capacity: u32,
    /// Latency penalty per call that represents the site's price and slowness.
    pub surcharge: Duration,
}

/// Rounds a rate to the nearest integer, saturating.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast is meant to saturate")]
pub(crate) fn round(rate: f64) -> u32 {
    rate.round() as u32
}
