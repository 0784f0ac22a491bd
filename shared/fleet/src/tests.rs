use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, WallMs};
use wire::catalog::{Residency, ResourceProfile};
use wire::regions::{AllocationMode, GpuNode, ReplicaStage};

use super::*;

/// REQ PLC-11
#[test]
fn a_broken_node_gets_one_start_and_is_then_tried_last() {
    let mut region = Region::new(&[8, 8], AllocationMode::WholeGpus);
    region.want("a", 60, "v1", 1);
    assert_eq!(region.run(3, |entry| entry.node == "n0"), ["a v1 n0 [0]", "a v1 n1 [0]"]);
    region.want("b", 60, "v1", 8);
    let starts = region.run(1, |entry| entry.node == "n0");
    assert_eq!(starts.iter().position(|start| start.contains("n0")), Some(7));
}

#[test]
fn a_broken_model_backs_off_and_neither_blocks_others_nor_discredits_nodes() {
    let mut region = Region::new(&[2; 4], AllocationMode::WholeGpus);
    ["bad", "c", "d", "e"].into_iter().for_each(|model| region.want(model, 60, "v1", 1));
    let fails = |entry: &RosterEntry| entry.placed.model.as_str() == "bad";
    assert_eq!(region.run(1, fails).len(), 4);
    assert!((4..=8).contains(&region.run(600, fails).len()));
    let report = region.reconciler.report(100, region.now);
    assert_eq!(report.problems, ["bad: failed"]);
    assert!(report.inventory.iter().all(|node| !node.failing));
}

/// REQ PLC-7
#[test]
fn a_version_rolls_out_on_full_gpus_one_replica_at_a_time() {
    let mut region = Region::new(&[2], AllocationMode::WholeGpus);
    region.want("a", 60, "v1", 2);
    region.run(1, |_| false);
    region.want("a", 60, "v2", 2);
    for _ in 0..20 {
        region.run(1, |_| false);
        assert!(!region.versions().is_empty());
    }
    assert_eq!(region.versions(), ["v2", "v2"]);
}

#[test]
fn a_broken_version_stops_nothing_if_there_is_room_and_otherwise_gives_way_to_the_old_one() {
    for (gpus, restarts) in [([2, 0], 0), ([1, 1], 0), ([1, 0], 1)] {
        let mut region = Region::new(&gpus, AllocationMode::WholeGpus);
        region.want("a", 60, "v1", 1);
        region.run(1, |_| false);
        region.want("a", 60, "bad", 1);
        let starts = region.run(600, |entry| entry.placed.version.as_str() == "bad");
        assert_eq!(starts.iter().filter(|start| start.contains("v1")).count(), restarts);
        assert_eq!(region.versions(), ["v1"]);
    }
}

#[test]
fn an_only_replica_keeps_serving_while_another_region_replaces_its_own() {
    let mut region = Region::new(&[1], AllocationMode::WholeGpus);
    region.want("a", 60, "v1", 1);
    region.run(1, |_| false);
    region.want("a", 60, "v2", 1);
    for remote in ["older".parse().ok(), None] {
        region.remote = remote;
        assert!(region.run(60, |_| false).is_empty());
    }
    assert_eq!(region.run(1_800, |_| false), ["a v2 n0 [0]"]);
}

#[test]
fn the_previous_version_returns_after_a_restart() {
    let mut region = Region::new(&[1], AllocationMode::WholeGpus);
    region.want("a", 60, "bad", 1);
    region.run(1, |_| false);
    let mut saved = region.reconciler.roster;
    saved.0[0].placed.stage = ReplicaStage::Draining;
    saved.0[0].previous_version = "v1".parse().ok();
    region.reconciler = Region::new(&[1], AllocationMode::WholeGpus).reconciler;
    region.reconciler.roster = saved;
    region.run(5, |entry| entry.placed.version.as_str() == "bad");
    assert_eq!(region.versions(), ["v1"]);
}

#[test]
fn a_model_that_fails_on_its_suitable_nodes_is_at_fault_also_after_it_recovers() {
    let mut region = Region::new(&[2, 2, 1], AllocationMode::WholeGpus);
    region.want("a", 120, "v1", 1);
    region.run(60, |_| true);
    assert!(region.reconciler.report(100, region.now).models.values().any(|model| model.failing));
    assert_eq!(region.run(300, |_| false).len(), 1);
    assert!(region.reconciler.report(100, region.now).inventory.iter().all(|node| !node.failing));
}

#[test]
fn a_large_model_gets_the_gpus_that_are_drained_for_it() {
    let mut region = Region::new(&[2], AllocationMode::WholeGpus);
    region.want("old", 60, "v1", 1);
    region.run(1, |_| false);
    region.want("old", 60, "v1", 0);
    region.want("a-small", 60, "v1", 1);
    region.want("large", 120, "v1", 1);
    assert_eq!(region.run(3, |_| false), ["large v1 n0 [0, 1]"]);
}

#[test]
fn the_mode_decides_how_many_replicas_fit() {
    let fitting = |mode, weights_gb| {
        let mut region = Region::new(&[3, 3], mode);
        region.want("a", weights_gb, "v1", 99);
        region.run(1, |_| false).len()
    };
    let modes = [AllocationMode::WholeGpus, AllocationMode::SharedGpus, AllocationMode::Totals];
    assert_eq!(
        modes.map(|mode| [30, 120, 300].map(|gb| fitting(mode, gb))),
        [[6, 2, 0], [12, 2, 0], [6, 3, 0]]
    );
}

#[test]
fn a_model_takes_the_smallest_gpus_of_an_allowed_type() {
    let node = |name: &str, gpu_gb| GpuNode {
        name: name.to_owned(),
        gpus: 4,
        gpu_gb,
        gpu_type: name.parse().ok(),
        failing: false,
    };
    let nodes = [node("h100", 80), node("l4", 24)];
    let allocator = GpuAllocator::new(&nodes, AllocationMode::WholeGpus);
    let found = |profile: &ResourceProfile| {
        allocator.find(profile, |_| Some(())).map(|found| (found.node, found.gpus.len()))
    };
    let mut small = profile(20, "v1");
    assert_eq!(found(&small), Some(("l4".to_owned(), 1)));
    let controls = Arc::make_mut(&mut small.controls);
    controls.gpu_types.insert("h100".parse().unwrap());
    controls.gpus = Some(3);
    assert_eq!(found(&small), Some(("h100".to_owned(), 3)));
}

/// A region with GPUs of 80 GB, whose starts and stops take one second.
struct Region {
    reconciler: Reconciler,
    models: BTreeMap<ModelName, (ResourceProfile, u16)>,
    now: Mono,
    names_used: u32,
    /// The listed replica of another region.
    remote: Option<base::Name>,
}

impl Region {
    fn new(gpus: &[u8], mode: AllocationMode) -> Self {
        let nodes = (0..).zip(gpus).map(|(index, gpus)| GpuNode {
            name: format!("n{index}"),
            gpus: *gpus,
            gpu_gb: 80,
            ..GpuNode::default()
        });
        let reconciler = Reconciler::new(ReplicaRoster::default(), nodes.collect(), mode, 1);
        Self { reconciler, models: BTreeMap::new(), now: Mono::ZERO, names_used: 0, remote: None }
    }

    fn want(&mut self, model: &str, weights_gb: u32, version: &str, count: u16) {
        self.models.insert(model.parse().unwrap(), (profile(weights_gb, version), count));
    }

    /// Returns the starts of the next seconds.
    fn run(&mut self, seconds: u32, fails: impl Fn(&RosterEntry) -> bool) -> Vec<String> {
        let mut starts = Vec::new();
        for _ in 0..seconds {
            let before = self.reconciler.roster.clone();
            let listed =
                || self.remote.iter().chain(before.entries().map(|entry| &entry.placed.name)).collect();
            let goals = self.models.iter().map(|(name, (profile, count))| {
                (name, ModelGoal { profile, count: *count, listed: listed() })
            });
            let started = self.reconciler.reconcile(&goals.collect(), self.now, WallMs::default(), || {
                self.names_used += 1;
                format!("r{}", self.names_used).parse().ok()
            });
            self.now = self.now + Duration::from_secs(1);
            for entry in started {
                let placed = &entry.placed;
                starts.push(format!("{} {} {} {:?}", placed.model, placed.version, entry.node, entry.gpus));
                if fails(&entry) {
                    self.reconciler.record_failure(&placed.name, "failed".to_owned(), self.now);
                } else {
                    self.reconciler.record_ready(
                        &placed.name,
                        String::new(),
                        Duration::from_secs(1),
                        self.now,
                    );
                }
            }
            self.reconciler.roster.0.retain(|entry| entry.placed.stage != ReplicaStage::Draining);
        }
        starts
    }

    fn versions(&self) -> Vec<&str> {
        self.reconciler.roster.entries().map(|entry| entry.placed.version.as_str()).collect()
    }
}

fn profile(weights_gb: u32, version: &str) -> ResourceProfile {
    ResourceProfile {
        weights_gb,
        cache_gb: 0,
        load_s: 60,
        critical: false,
        regions: Residency::default(),
        version: version.parse().unwrap(),
        controls: Default::default(),
    }
}
