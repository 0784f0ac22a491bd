//! A region's GPUs and the replicas that placement runs on them, as the edge with the driver tells central.

use base::{ModelName, Name, RegionName, WallMs};
use serde::{Deserialize, Serialize};

use crate::catalog::Replica;

/// A region's machines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fleet {
    /// GPUs of each node.
    pub nodes: Vec<u8>,
    /// Memory of each GPU, in GB.
    pub gpu_gb: u32,
    /// What a GPU costs here, in percent of the usual.
    pub cost_percent: u16,
    /// What runs.
    pub replicas: Vec<PlacedReplica>,
    /// What keeps it from being as wanted, in words.
    #[serde(rename = "troubles")]
    pub problems: Vec<String>,
}

/// A replica that a driver was asked to start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedReplica {
    /// Of which model.
    pub model: ModelName,
    /// Of which version of it.
    pub version: Name,
    /// Its name, unique in the mesh.
    pub name: Name,
    /// Root of its API; empty until it is known.
    pub url: String,
    /// How far it is.
    pub stage: ReplicaStage,
    /// When it was started.
    pub since: WallMs,
}

impl PlacedReplica {
    /// As the configuration has it.
    #[must_use]
    pub fn replica(&self, region: &RegionName) -> Replica {
        Replica {
            name: self.name.clone(),
            region: region.clone(),
            url: self.url.clone(),
            concurrency: None,
            requests_per_s: None,
            requests_per_min: None,
            tokens_per_min: None,
            authenticated: false.into(),
        }
    }
}

/// How far a placed replica is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaStage {
    /// It loads, and has not answered yet.
    Starting,
    /// It has answered, and is to get calls.
    Ready,
    /// It is to get no more, and is stopped after its last.
    Draining,
}

/// GPUs that hold a model's weights and cache: a power of two, as tensor parallelism asks.
#[must_use]
pub fn gpus_for(weights_gb: u32, cache_gb: u32, gpu_gb: u32) -> Option<u8> {
    let memory = u64::from(weights_gb) + u64::from(cache_gb);
    (0..8).map(|power| 1u8 << power).find(|gpus| u64::from(*gpus) * u64::from(gpu_gb) >= memory)
}
