//! The replicas that a region has placed, in the form that its edge stores.

use base::{Name, Since};
use serde::{Deserialize, Serialize};
use wire::regions::{GpuAllocation, PlacedReplica, ReplicaStage};

/// The placed replicas of a region, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRoster(pub(crate) Vec<RosterEntry>);

/// A placed replica with the node, GPUs and port assigned to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterEntry {
    pub placed: PlacedReplica,
    pub node: String,
    pub gpus: Vec<u8>,
    pub port: u16,
    /// On Kubernetes: the replica's pod, and whether the Deployment's count includes it.
    pub pod: Option<String>,
    pub is_scaled: bool,
    /// The replica's part of a shared GPU, in GB; `None` if it has whole GPUs.
    #[serde(default, with = "Since::<4>")]
    pub shared_gb: Option<u32>,
    /// The model's name at its server, kept for the stop of a model that was changed or removed.
    #[serde(default, with = "Since::<4>")]
    pub upstream_model: Option<String>,
    /// The version that starts instead if this one fails.
    #[serde(default, with = "Since::<4>")]
    pub previous_version: Option<Name>,
}

impl ReplicaRoster {
    /// All entries, oldest first.
    pub fn entries(&self) -> impl Iterator<Item = &RosterEntry> {
        self.0.iter()
    }

    /// The entry of a replica.
    pub fn get(&mut self, name: &Name) -> Option<&mut RosterEntry> {
        self.0.iter_mut().find(|entry| entry.placed.name == *name)
    }

    /// The version that a model ran before a replacement that was interrupted.
    pub(crate) fn previous_version(&self, model: &base::ModelName) -> Option<Name> {
        let mut changing = self
            .entries()
            .filter(|entry| entry.placed.model == *model && entry.placed.stage != ReplicaStage::Ready);
        changing.find_map(|entry| {
            let was_serving = entry.placed.stage == ReplicaStage::Draining && !entry.placed.url.is_empty();
            entry.previous_version.clone().or_else(|| was_serving.then(|| entry.placed.version.clone()))
        })
    }

    /// Frees the GPUs and the port of a replica that has stopped.
    pub fn remove(&mut self, name: &Name) {
        self.0.retain(|entry| entry.placed.name != *name);
    }
}

impl RosterEntry {
    pub(crate) fn allocation(&self) -> GpuAllocation {
        GpuAllocation { node: self.node.clone(), gpus: self.gpus.clone(), shared_gb: self.shared_gb }
    }
}
