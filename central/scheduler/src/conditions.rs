//! What a plan is made from: demand, supply and distances at one instant. Rates are tokens of work a second.

use std::collections::BTreeMap;
use std::time::Duration;

use wire::regions::{ClassId, PoolId, Site, SiteSet};

/// Round trips from a region to a site, its own included. No calls are planned where there is none.
pub type RoundTrips = BTreeMap<(Site, Site), Duration>;

/// The mesh at one instant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshConditions {
    /// Pools share nothing, so each is planned alone.
    pub pools: BTreeMap<PoolId, PoolConditions>,
    /// Distances.
    pub rtts: RoundTrips,
    /// Regions that are down.
    pub down: SiteSet,
}

/// What is asked of one model, and what serves it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolConditions {
    /// At most one for each origin and class.
    pub demands: Vec<ClassDemand>,
    /// By site.
    pub supplies: BTreeMap<Site, SiteSupply>,
}

/// The calls of one class at the edges of one region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClassDemand {
    /// The region.
    pub origin: Site,
    /// The class.
    pub class: ClassId,
    /// Where they may go.
    pub allowed: SiteSet,
    /// Tokens of work a second.
    pub rate: u32,
}

/// What one site can serve of a pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SiteSupply {
    /// Tokens of work a second.
    pub capacity: u32,
    /// What its price and its slowness add to a call, as time.
    pub surcharge: Duration,
}

/// The nearest whole rate.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is meant to saturate")]
pub(crate) fn round(rate: f64) -> u32 {
    rate.round() as u32
}
