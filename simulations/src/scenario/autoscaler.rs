//! The autoscaler of a scenario, which adds edges and takes others away while the mesh serves.

use std::time::Duration;

use serde::Deserialize;
use simulation_hooks::Random;

use super::{CountRange, DurationRange, Topology};
use crate::faults::{EdgeEnd, Fault, FaultTarget};
use crate::schedule::{FaultEnd, ScheduledFault, millis};

/// The edges in each region of the default world.
const DEFAULT_EDGES: u64 = 2;
/// From the start of an edge until another ends, and from then until one with a new disk returns.
const STEP: DurationRange = DurationRange::ms(1_000, 3_000);

/// Changes the set of edges at random times of the chaos phase.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Autoscaler {
    /// The changes in one run. Each adds an edge to a region, and then ends one of that region.
    pub changes: CountRange,
    /// The ways in which an edge may end. With none, edges are only added.
    pub ends: Vec<EdgeEnd>,
}

impl Default for Autoscaler {
    fn default() -> Self {
        // Some runs have no change, because a lost disk turns exact checks of the ledger into bounds.
        Self {
            changes: CountRange { least: 0, most: 2 },
            ends: vec![EdgeEnd::RemoveEdge, EdgeEnd::DestroyEdge, EdgeEnd::LoseDisk],
        }
    }
}

impl Autoscaler {
    /// The faults for a chaos phase of `chaos`, numbered from `first`.
    pub fn draw(
        &self,
        topology: &Topology,
        first: usize,
        random: &mut Random,
        chaos: Duration,
    ) -> Vec<ScheduledFault> {
        let regions: Vec<String> = topology.edges.keys().cloned().collect();
        let mut faults = Vec::new();
        for _change in 0..self.changes.draw(random) {
            let Some(region) = choose(&regions, random) else { break };
            let added = random.below(millis(chaos.saturating_sub(STEP.most)).max(1));
            faults.push((added, Fault::AddEdge { region: region.clone() }));
            if let Some(how) = choose(&self.ends, random) {
                let target = FaultTarget::AnyEdgeOf(region);
                faults.push((added + millis(STEP.draw(random)), Fault::EndEdge { target, how }));
            }
        }
        let schedule = |(id, (at, fault)): (usize, (u64, Fault))| {
            let until = fault.lasts(at, FaultEnd::At(at + millis(STEP.draw(random))));
            ScheduledFault { id, at, until, pick: random.draw(), fault }
        };
        (first..).zip(faults).map(schedule).collect()
    }
}

impl super::Scenario {
    /// Gives a scenario that lists no edges the default world: several in each region with a model server, and an
    /// autoscaler.
    pub(super) fn with_default_fleet(mut self) -> Self {
        if self.topology.edges.is_empty() {
            let servers = self.topology.server.iter();
            self.topology.edges = servers.map(|server| (server.region.clone(), DEFAULT_EDGES)).collect();
            self.autoscaler.get_or_insert_default();
        }
        self
    }
}

fn choose<T: Clone>(all: &[T], random: &mut Random) -> Option<T> {
    all.get(usize::try_from(random.below(all.len().max(1) as u64)).ok()?).cloned()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::scenario::Scenario;
    use crate::schedule::Schedule;

    const TEXT: &str = r#"
        name = "x"
        about = "x"
        [topology]
        central = ["eu"]
        server = [{ name = "model-eu", region = "eu", serves = ["chat"] }]
    "#;

    #[test]
    fn the_default_world_has_several_edges_that_come_and_go() {
        let scenario = Scenario::parse("x.toml", TEXT).unwrap();
        assert_eq!(scenario.topology.edge_spots().len(), 2);
        let mut kinds = BTreeSet::new();
        let mut added = BTreeSet::new();
        for seed in 0..30 {
            let schedule = Schedule::draw(&scenario, seed);
            let json = serde_json::to_string(&schedule).unwrap();
            assert_eq!(serde_json::from_str::<Schedule>(&json).unwrap(), schedule, "{json}");
            kinds.extend(schedule.faults.iter().map(|dated| dated.fault.kind()));
            added.extend(schedule.added_edges(&scenario.topology).into_iter().map(|edge| edge.name));
        }
        assert_eq!(Vec::from_iter(kinds), ["add_edge", "destroy_edge", "lose_disk", "remove_edge"]);
        assert_eq!(Vec::from_iter(added), ["edge-eu-3", "edge-eu-4"]);
    }

    #[test]
    fn a_scenario_that_lists_its_edges_keeps_them() {
        let scenario = Scenario::parse("x.toml", &format!("{TEXT}edges = {{ eu = 1 }}")).unwrap();
        assert!((0..30).all(|seed| Schedule::draw(&scenario, seed).faults.is_empty()));
    }
}
