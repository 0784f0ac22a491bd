//! Messages on the stream that every edge keeps to every central node: [`EdgeObservations`] from the edge every second,
//! and a [`PlanUpdate`] from central on changes. A new leader therefore needs no time to learn, and any node can report
//! the regions' status to operators.

use std::collections::{BTreeMap, BTreeSet};

use base::{Epoch, ModelName, Name, RegionName, Stamp};
use serde::{Deserialize, Serialize};

use super::{
    EdgeReport, Fleet, IdMap, PoolId, PoolLoadReport, Site, SiteName, SiteSet, TableDelta, TrafficTable,
};
use crate::catalog::policy::discovery::DiscoveredReplicas;
use crate::catalog::{Catalog, Coordinates, Replica};
use crate::traffic::TrafficReport;

/// One edge's view of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeObservations {
    /// The version of its configuration.
    pub epoch: Epoch,
    /// The version of its plan.
    pub plan: Stamp,
    /// Round-trip times measured by QUIC. For a provider, the time to the nearest relay.
    pub rtts_us: BTreeMap<Site, u32>,
    /// Regions in which no edge responds.
    pub silent: SiteSet,
    pub pools: BTreeMap<PoolId, PoolObservations>,
    /// Replicas in its region that it has ejected.
    pub outages: Vec<ReplicaOutage>,
    /// Targets to latch because they repeatedly report more tokens than their calls can have used.
    pub overbilling: Vec<Latch>,
    /// The GPUs of the edge's region, if this edge runs their driver.
    pub fleet: Option<Fleet>,
    /// The IDs of the registrations in its region whose heartbeats it has missed for their model's timeout.
    #[serde(with = "base::Since::<2>")]
    pub missed_heartbeats: BTreeSet<u64>,
    /// The requests that ended since its last report; `None` below level 2.
    #[serde(default, with = "base::Since::<2>")]
    pub traffic: Option<TrafficReport>,
    /// The positions of the regions in its DNS zone.
    #[serde(with = "base::Since::<2>")]
    pub coordinates: BTreeMap<RegionName, Coordinates>,
    /// What fails at the replicas in its region.
    #[serde(with = "base::Since::<3>")]
    pub problems: Vec<super::ReplicaProblem>,
    /// The replicas in its region that it found in DNS.
    #[serde(with = "base::Since::<3>")]
    pub discovered: Vec<DiscoveredReplicas>,
    /// The listed nodes from which it receives nothing.
    #[serde(with = "base::Since::<3>")]
    pub silent_nodes: BTreeSet<Name>,
    /// Its bucket, if it has one.
    #[serde(default, with = "base::Since::<3>")]
    pub bucket: Option<Box<crate::stored::BucketStatus>>,
    /// The contexts that the servers in its region list, for the models whose output only their context bounds.
    #[serde(default, with = "base::Since::<4>")]
    pub contexts: BTreeMap<ModelName, base::Tokens>,
    /// The edge's evidence on providers and replicas; `None` below level 4.
    #[serde(default, with = "base::Since::<4>")]
    pub targets: Option<super::TargetReport>,
}

/// One edge's view of one pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolObservations {
    /// Demand and outcomes.
    pub report: EdgeReport,
    /// Load of the replicas in its own region.
    pub load: Option<PoolLoadReport>,
    /// The highest GPU memory usage among the replicas that report it.
    pub memory_percent: Option<u8>,
    /// Sites whose status is not `Up`.
    pub unhealthy_sites: BTreeMap<Site, SiteStatus>,
    /// The learned speed of the replicas in its own region.
    #[serde(default, with = "base::Since::<3>")]
    pub speed: Option<crate::catalog::SpeedProfile>,
    /// The requests for a placed model; `None` for other models.
    #[serde(default, with = "base::Since::<4>")]
    pub demand: Option<PoolDemand>,
}

/// One edge's requests for a placed model since its last report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolDemand {
    /// New requests, whether or not they were served.
    pub arrivals: BTreeMap<super::ClassId, u32>,
    /// The most requests that waited for a replica to start, or found none.
    pub without_replica: BTreeMap<super::ClassId, u32>,
    /// Requests that now wait for a free slot in the edge's region.
    pub queued: u32,
}

/// An edge's health state for a site.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum SiteStatus {
    /// Gets its full share of calls.
    Up,
    /// Gets a quarter of its calls, and a probe every 200 ms until five in a row succeed.
    Suspect,
    /// Gets no calls.
    Down,
    /// Gets one probe per second. Five successes in a row bring it back, unless it is flapping.
    Probing,
    /// Ramps from a tenth to all of its calls within a minute. New suspicion sets it back to a quarter.
    Ramping,
    /// Gets no calls until an operator returns it.
    Latched,
}

impl SiteStatus {
    /// The name in metrics and tables.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// A replica whose circuit breaker is not closed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ReplicaOutage {
    pub model: ModelName,
    pub replica: Name,
    /// The rule that ejected it; `None` if it has failed for so long that it should be latched.
    #[serde(rename = "why")]
    pub reason: Option<String>,
}

/// A target that is out of service until an operator returns it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Latch {
    pub site: SiteName,
    pub model: ModelName,
    /// `None` covers everything that serves the model at the site.
    pub replica: Option<Name>,
}

impl Latch {
    /// Whether this latch, alone or with others in `all`, leaves nothing to serve its model at its site.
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

/// An update of the traffic plan, from central to one edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanUpdate {
    /// `None` if unchanged on this stream.
    pub metadata: Option<PlanMetadata>,
    pub update: TableUpdate,
    /// Milliseconds since the plan was made.
    pub age_ms: u64,
}

/// The traffic table, relative to the previous one on the stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableUpdate {
    /// The first table on the stream.
    Full(TrafficTable),
    /// The difference from the previous table.
    Delta(TableDelta),
    /// The table is unchanged, and a majority still confirms it.
    Current,
}

/// Rarely changing data that accompanies the plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanMetadata {
    pub ids: IdMap,
    pub latches: BTreeSet<Latch>,
    /// The stamp of each site's last return by an operator. Edges then reset its flap history.
    pub returns: BTreeMap<Site, Stamp>,
    /// The replica counts that this edge's driver should run.
    pub desired_replicas: BTreeMap<ModelName, u16>,
    /// The largest of all edges' [`EdgeObservations::contexts`].
    #[serde(default, with = "base::Since::<4>")]
    pub contexts: BTreeMap<ModelName, base::Tokens>,
    /// The placed models that are starting or cannot start.
    #[serde(default, with = "base::Since::<4>")]
    pub starts: BTreeMap<ModelName, StartState>,
}

/// Tells edges whether requests should wait for a replica of a placed model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartState {
    /// A region has fewer ready replicas than its goal.
    Starting,
    /// Automatic placement is off.
    NotApplied,
    /// No region where the model may run has a driver in service.
    NoRegion,
    /// No node has GPUs of the right type, number and memory.
    NoSuitableNode,
    /// The model's starts keep failing.
    Failing,
}
