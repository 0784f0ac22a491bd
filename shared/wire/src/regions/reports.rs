//! What is said on the stream that every edge keeps to every central node: a [`EdgeObservations`] up each second, a [`PlanUpdate`] down
//! when there is news. So a new leader needs no time to learn, and any node can tell operators how regions are.

use std::collections::{BTreeMap, BTreeSet};

use base::{Epoch, ModelName, Name, Stamp};
use serde::{Deserialize, Serialize};

use super::{
    EdgeReport, Fleet, IdMap, PoolId, PoolLoadReport, Site, SiteName, SiteSet, TableDelta, TrafficTable,
};
use crate::catalog::{Catalog, Replica};

/// What one edge sees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeObservations {
    /// Its configuration.
    pub epoch: Epoch,
    /// Its plan.
    pub plan: Stamp,
    /// Round trips that QUIC measured, in microseconds; to a provider, that to the nearest relay.
    pub rtts_us: BTreeMap<Site, u32>,
    /// Regions of which no edge answers.
    pub silent: SiteSet,
    /// By pool.
    pub pools: BTreeMap<PoolId, PoolObservations>,
    /// Replicas of its region that it gives no calls.
    pub outages: Vec<ReplicaOutage>,
    /// What is to be latched since it keeps reporting more tokens than calls can have had.
    pub overbilling: Vec<Latch>,
    /// Its region's GPUs, if it has their driver.
    pub fleet: Option<Fleet>,
}

/// What one edge sees of one pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolObservations {
    /// Demand and outcomes.
    pub report: EdgeReport,
    /// Of its own region's replicas.
    pub load: Option<PoolLoadReport>,
    /// Percent of GPU memory in use at the fullest of those that tell it.
    pub memory_percent: Option<u8>,
    /// Sites that are not simply up.
    pub unhealthy_sites: BTreeMap<Site, SiteStatus>,
}

/// What an edge thinks of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SiteStatus {
    /// It gets all its calls.
    Up,
    /// It gets a quarter, and a probe every 200 ms until it has answered five in a row.
    Suspect,
    /// It gets none.
    Down,
    /// It gets a probe a second; five answers in a row bring it back, unless it flaps.
    Probing,
    /// It gets a tenth, and all within a minute; doubt sets it back to a quarter.
    Ramping,
    /// It gets none until a human says so (RES-7).
    Latched,
}

impl SiteStatus {
    /// As metrics and tables spell it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Suspect => "suspect",
            Self::Down => "down",
            Self::Probing => "probing",
            Self::Ramping => "ramping",
            Self::Latched => "latched",
        }
    }
}

/// A replica whose breaker is not closed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReplicaOutage {
    /// Of which model.
    pub model: ModelName,
    /// Which.
    pub replica: Name,
    /// The rule that took it out; `None`: it failed for so long that it is to be latched.
    #[serde(rename = "why")]
    pub reason: Option<String>,
}

/// What gets no calls until an operator returns it (RES-7).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Latch {
    /// Where.
    pub site: SiteName,
    /// Of which model.
    pub model: ModelName,
    /// `None`: all that serves it there.
    pub replica: Option<Name>,
}

impl Latch {
    /// Whether it leaves nothing of its model at its site to take calls, alone or with others of `all`.
    pub fn closes_site<'a>(&self, all: &(impl Iterator<Item = &'a Self> + Clone), catalog: &Catalog) -> bool {
        let is_latched = |replica: &Replica| {
            all.clone()
                .any(|latch| latch.model == self.model && latch.replica.as_ref() == Some(&replica.name))
        };
        let is_there =
            |replica: &&Replica| matches!(&self.site, SiteName::Region(region) if *region == replica.region);
        let replicas = catalog.models.get(&self.model).into_iter().flat_map(|model| &model.replicas);
        self.replica.is_none() || replicas.filter(is_there).all(is_latched)
    }
}

impl std::fmt::Display for Latch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(replica) = &self.replica {
            write!(f, "replica {replica} of ")?;
        }
        write!(f, "{} at {}", self.model, self.site)
    }
}

/// Central's news for one edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanUpdate {
    /// `None`: as before on this stream.
    pub metadata: Option<PlanMetadata>,
    /// The plan.
    pub update: TableUpdate,
    /// Milliseconds since the plan was made.
    pub age_ms: u64,
}

/// The plan, given the one before it on the stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableUpdate {
    /// The first.
    Full(TrafficTable),
    /// The next.
    Delta(TableDelta),
    /// A majority still stands by it.
    Current,
}

/// What comes with the plan and seldom changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanMetadata {
    /// What its numbers stand for.
    pub ids: IdMap,
    /// What is latched.
    pub latches: BTreeSet<Latch>,
    /// When operators last returned each site: edges then forget that it flapped.
    pub returns: BTreeMap<Site, Stamp>,
    /// Replicas that this edge's driver is to run.
    pub desired_replicas: BTreeMap<ModelName, u16>,
}
