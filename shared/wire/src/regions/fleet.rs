//! A region's GPUs and placed replicas, as reported to central by the edge that runs the driver.

use std::collections::BTreeMap;

use base::{ModelName, Name, RegionName, WallMs};
use serde::{Deserialize, Serialize};

use crate::catalog::Replica;

/// A region's GPU nodes and the replicas on them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Fleet {
    /// Number of GPUs of each node.
    #[schema(value_type = Vec<u16>)]
    pub nodes: Vec<u8>,
    /// Memory of the smallest GPU, in GB.
    pub gpu_gb: u32,
    /// The cost of a GPU in this region, as a percentage of the baseline.
    pub cost_percent: u16,
    pub replicas: Vec<PlacedReplica>,
    /// Descriptions of problems that keep the fleet from reaching its goal.
    #[serde(rename = "troubles")]
    pub problems: Vec<String>,
    /// The nodes in detail. An edge of release 0.3 reports neither this nor the fields below.
    #[serde(default, with = "base::Since::<4>")]
    pub inventory: Vec<GpuNode>,
    #[serde(default, with = "base::Since::<4>")]
    pub mode: AllocationMode,
    /// The GPUs of each replica, by its name.
    #[serde(default, with = "base::Since::<4>")]
    pub allocations: BTreeMap<Name, GpuAllocation>,
    /// The outcome of each model's recent starts.
    #[serde(default, with = "base::Since::<4>")]
    pub models: BTreeMap<ModelName, FleetModel>,
    /// The draining replicas whose stop has failed, so that their GPUs stay in use.
    #[serde(default, with = "base::Since::<4>")]
    pub failed_stops: Vec<Name>,
}

/// A machine with GPUs of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct GpuNode {
    pub name: String,
    pub gpus: u8,
    /// Memory of each GPU, in GB.
    pub gpu_gb: u32,
    pub gpu_type: Option<Name>,
    /// Whether starts have failed on it, so that it is used only when no other node has room.
    pub failing: bool,
}

/// The way in which a region assigns GPUs to replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AllocationMode {
    /// Each replica has its own GPUs.
    #[default]
    WholeGpus,
    /// Models that fit one GPU and do not set `gpus` share it by memory.
    SharedGpus,
    /// Kubernetes chooses the nodes, so only the total of each kind of GPU counts.
    Totals,
}

/// The GPUs of one replica. In the mode `totals`, it shows only their kind and number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct GpuAllocation {
    pub node: String,
    /// The indexes of the GPUs on the node.
    #[schema(value_type = Vec<u16>)]
    pub gpus: Vec<u8>,
    /// The replica's part of a shared GPU, in GB; absent if it has whole GPUs.
    pub shared_gb: Option<u32>,
}

/// The outcome of one model's recent starts in a region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct FleetModel {
    /// Seconds that the last successful start took.
    pub load_s: Option<u32>,
    /// The error of the last start, if it failed.
    pub failure: Option<String>,
    /// Whether so many starts have failed that the model is at fault, and not a node.
    pub failing: bool,
    /// Whether the next attempt is delayed.
    pub backing_off: bool,
    /// Whether a replica, or one of a new version, finds no free GPUs.
    pub lacks_room: bool,
}

/// A replica that a driver was asked to start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PlacedReplica {
    pub model: ModelName,
    /// The model's version.
    pub version: Name,
    /// Unique in the mesh.
    pub name: Name,
    /// Base URL of the API; empty until it is known.
    pub url: String,
    pub stage: ReplicaStage,
    /// Start time.
    pub since: WallMs,
}

impl PlacedReplica {
    /// Converts to the configuration's form of a replica.
    pub fn replica(&self, region: &RegionName) -> Replica {
        Replica {
            name: self.name.clone(),
            region: region.clone(),
            url: self.url.clone(),
            concurrency: None,
            requests_per_s: None,
            requests_per_min: None,
            tokens_per_min: None,
            authenticated: false,
            policy: Default::default(),
        }
    }
}

/// The lifecycle stage of a placed replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaStage {
    /// Loading; has not responded yet.
    Starting,
    /// Has responded and should receive calls.
    Ready,
    /// Receives no new calls, and is stopped after the last one ends.
    Draining,
}

/// The number of GPUs needed for a model's weights and cache: a power of two, as tensor parallelism requires.
pub fn gpus_for(weights_gb: u32, cache_gb: u32, gpu_gb: u32) -> Option<u8> {
    let memory = u64::from(weights_gb) + u64::from(cache_gb);
    (0..8).map(|power| 1u8 << power).find(|gpus| u64::from(*gpus) * u64::from(gpu_gb) >= memory)
}
