//! A region's placed replicas and their GPUs, and the decision which to start or stop next. No I/O.
//!
//! No replica is retired before all remaining ones are listed. A new version is rolled out one replica at a time, each
//! started before the one that it replaces is stopped.

use std::collections::{BTreeMap, BTreeSet};

use base::{ModelName, Name};
use serde::{Deserialize, Serialize};
use wire::catalog::{Catalog, Model};
use wire::regions::{PlacedReplica, ReplicaStage};

use crate::config::placement::PlacementConfig;

/// The replicas that this edge has placed, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ReplicaRoster(Vec<RosterEntry>);

/// A placed replica with the node, GPUs and port assigned to it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RosterEntry {
    pub(super) placed: PlacedReplica,
    pub(super) node: String,
    pub(super) gpus: Vec<u8>,
    pub(super) port: u16,
    /// On Kubernetes: the replica's pod, and whether the Deployment's count includes it.
    pub(super) pod: Option<String>,
    pub(super) is_scaled: bool,
}

impl ReplicaRoster {
    pub(super) fn entries(&self) -> impl Iterator<Item = &RosterEntry> {
        self.0.iter()
    }

    pub(super) fn get(&mut self, name: &Name) -> Option<&mut RosterEntry> {
        self.0.iter_mut().find(|entry| entry.placed.name == *name)
    }

    pub(super) fn remove(&mut self, name: &Name) {
        self.0.retain(|entry| entry.placed.name != *name);
    }

    /// Returns all entries after a restart. Unfinished starts are undone, because their progress is unknown.
    pub(super) fn resume(&mut self) -> Vec<RosterEntry> {
        for entry in self.0.iter_mut().filter(|entry| entry.placed.stage == ReplicaStage::Starting) {
            entry.placed.stage = ReplicaStage::Draining;
        }
        self.0.clone()
    }

    pub(super) fn is_changing(&self, model: &ModelName) -> bool {
        self.entries().any(|entry| entry.placed.model == *model && entry.placed.stage != ReplicaStage::Ready)
    }

    /// Assigns a replica a port and GPUs on the best-fitting node; `None` if no node fits.
    pub(super) fn add(
        &mut self,
        placed: PlacedReplica,
        gpus: u8,
        pool: &PlacementConfig,
    ) -> Option<RosterEntry> {
        let free = |node: &String, all: u8| -> Vec<_> {
            (0..all)
                .filter(|gpu| !self.entries().any(|entry| entry.node == *node && entry.gpus.contains(gpu)))
                .collect()
        };
        let fitting = pool
            .nodes
            .iter()
            .map(|(node, all)| (node, free(node, *all)))
            .filter(|(_, free)| free.len() >= gpus.into());
        let (node, mut free) = fitting.min_by_key(|(_, free)| free.len())?;
        free.truncate(gpus.into());
        let port =
            (pool.first_port..=u16::MAX).find(|port| self.entries().all(|entry| entry.port != *port))?;
        self.0.push(RosterEntry {
            placed,
            node: node.clone(),
            gpus: free,
            port,
            pod: None,
            is_scaled: false,
        });
        self.0.last().cloned()
    }

    /// Retires one replica of each model that has too many, and returns the models that need one more.
    pub(super) fn reconcile<'a>(
        &mut self,
        catalog: &'a Catalog,
        wanted: &BTreeMap<ModelName, u16>,
    ) -> Vec<&'a Model> {
        let names: BTreeSet<_> =
            self.entries().map(|entry| &entry.placed.model).chain(wanted.keys()).cloned().collect();
        let mut lacking = Vec::new();
        for name in names {
            let model = catalog.models.get(&name);
            let is_changing = self.is_changing(&name);
            let version =
                model.and_then(|model| model.serving.placement.as_ref()).map(|needs| &needs.version);
            let wanted = usize::from(version.and_then(|_| wanted.get(&name)).copied().unwrap_or(0));
            let mut live: Vec<_> = self
                .0
                .iter_mut()
                .map(|entry| &mut entry.placed)
                .filter(|one| one.model == name && one.stage != ReplicaStage::Draining)
                .collect();
            let is_current = |one: &PlacedReplica| Some(&one.version) == version;
            let is_listed = |one: &PlacedReplica| {
                model.is_some_and(|model| model.replicas.iter().any(|replica| replica.name == one.name))
            };
            let is_surplus = live.iter().filter(|one| is_current(one)).count() > wanted;
            if let Some(unwanted) = live
                .iter_mut()
                .rfind(|one| one.stage == ReplicaStage::Starting && (is_surplus || !is_current(one)))
            {
                unwanted.stage = ReplicaStage::Draining;
            } else if live.len() < wanted
                || (live.len() == wanted && !is_changing && !live.iter().all(|one| is_current(one)))
            {
                lacking.extend(model);
            } else if live.len() > wanted
                && (wanted == 0 || live.iter().all(|one| is_listed(one)))
                && let Some(one) = live
                    .iter_mut()
                    .filter(|one| one.stage == ReplicaStage::Ready)
                    .min_by_key(|one| is_current(one))
            {
                one.stage = ReplicaStage::Draining;
            }
        }
        lacking
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_roster_keeps_its_format() {
        test_kit::golden::check::<ReplicaRoster>(3, "replica-roster");
    }
}
