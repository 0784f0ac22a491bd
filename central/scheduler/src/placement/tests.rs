use std::sync::Arc;

use base::Mono;
use fastrand::Rng;
use fleet::{ModelGoal, Reconciler, ReplicaRoster};
use wire::catalog::{PlacementControls, ReplicaBounds, Residency, SpeedProfile};
use wire::regions::{AllocationMode, ClassId, GpuNode, PoolLoadReport, ReplicaStage, SiteSet};

use super::*;
use crate::tests::{rtts, site};

/// REQ PLC-11
#[test]
fn demand_displaces_the_longest_idle_model_but_no_minimum_and_no_model_in_use() {
    let mut mesh = Mesh::new([&[3], &[]], 5);
    mesh.controls(0).min_replicas = Some(1);
    assert_eq!(mesh.settle(), [[1, 0], [1, 0], [1, 0], [0, 0], [0, 0]]);
    mesh.models[1].loads = vec![ClassLoad { idle: Duration::from_secs(90), ..load(0, 0.0) }];
    mesh.models[3].loads = vec![load(0, 0.0)];
    assert_eq!(mesh.settle(), [[1, 0], [1, 0], [0, 0], [1, 0], [0, 0]]);
    mesh.models[4].loads = vec![load(0, 8.0)];
    assert_eq!(mesh.settle(), [[1, 0], [0, 0], [0, 0], [1, 0], [1, 0]]);
    assert_eq!(
        mesh.plan()[4].shortage,
        Some(Shortage { replicas: 8, cause: ShortageCause::NoRoom, is_needed: true })
    );
}

#[test]
fn a_model_that_fills_all_gpus_gives_up_half_of_them_for_first_replicas() {
    let mut mesh = Mesh::new([&[4], &[]], 4);
    mesh.models[0].loads = vec![load(0, 9.0)];
    assert_eq!(mesh.settle()[0], [4, 0]);
    mesh.models[1..].iter_mut().for_each(|model| model.loads = vec![load(0, 0.0)]);
    assert_eq!(mesh.settle(), [[2, 0], [1, 0], [1, 0], [0, 0]]);
}

#[test]
fn a_restarted_node_displaces_no_model_whose_load_it_has_yet_to_measure() {
    let mut mesh = Mesh::new([&[4], &[]], 2);
    mesh.models.iter_mut().for_each(|model| model.loads = vec![load(0, 9.0)]);
    assert_eq!(mesh.settle(), [[2, 0], [2, 0]]);
    mesh.observed_since = mesh.at;
    mesh.models[0].loads = vec![load(0, 0.0)];
    assert_eq!(mesh.settle(), [[2, 0], [2, 0]]);
}

#[test]
fn an_idle_model_makes_room_for_a_new_version_and_then_returns() {
    let mut mesh = Mesh::new([&[2], &[]], 2);
    mesh.controls(0).min_replicas = Some(1);
    mesh.settle();
    mesh.models[0].profile.version = "v2".parse().unwrap();
    assert_eq!(mesh.plan()[1].counts, [0, 0]);
    assert_eq!(mesh.settle(), [[1, 0], [1, 0]]);
}

#[test]
fn the_gpus_of_a_replica_that_does_not_stop_stay_in_use() {
    let mut mesh = Mesh::new([&[2], &[]], 2);
    mesh.controls(0).min_replicas = Some(1);
    mesh.settle();
    let reconciler = &mut mesh.regions[0].reconciler;
    let name = reconciler.roster.entries().next().unwrap().placed.name.clone();
    for message in ["it has died", "it does not stop"] {
        reconciler.record_failure(&name, message.to_owned(), Mono::ZERO);
    }
    assert_eq!(mesh.plan().iter().map(|plan| plan.counts[0]).collect::<Vec<_>>(), [1, 0]);
}

/// REQ PLC-3
#[test]
fn a_replica_follows_demand_and_its_successor_starts_first() {
    let mut mesh = Mesh::new([&[8], &[8]], 1);
    assert_eq!(mesh.settle(), [[1, 0]]);
    mesh.models[0].loads = vec![load(1, 0.01)];
    assert_eq!(mesh.settle(), [[1, 0]]);
    mesh.models[0].loads = vec![load(1, 0.5)];
    assert_eq!(mesh.plan(), [ModelPlacement { counts: vec![1, 1], settled: vec![0, 1], shortage: None }]);
    assert_eq!(mesh.settle(), [[0, 1]]);
}

#[test]
fn residency_moves_a_model_that_is_at_its_maximum() {
    let mut mesh = Mesh::new([&[8], &[8]], 1);
    mesh.controls(0).max_replicas = Some(1);
    assert_eq!(mesh.settle(), [[1, 0]]);
    mesh.models[0].loads = vec![ClassLoad { allowed: SiteSet::only(site(1)), ..load(0, 3.0) }];
    assert_eq!(mesh.settle(), [[0, 1]]);
}

#[test]
fn a_model_starts_where_gpus_are_cheap_and_leaves_a_region_only_for_an_allowed_one() {
    let mut mesh = Mesh::new([&[8], &[8]], 1);
    mesh.regions[1].cost_percent = 50;
    assert_eq!(mesh.settle(), [[0, 1]]);
    for (region, counts) in [("elsewhere", [0, 1]), ("r0", [1, 0])] {
        mesh.models[0].profile.regions = [region.parse::<RegionName>().unwrap()].into_iter().collect();
        assert_eq!(mesh.settle(), [counts]);
    }
}

#[test]
fn a_critical_model_survives_the_loss_of_either_region() {
    let mut mesh = Mesh::new([&[8], &[8]], 1);
    mesh.models[0].profile.critical = true;
    assert_eq!(mesh.settle(), [[1, 1]]);
    mesh.models[0].loads = vec![load(0, 1.3)];
    assert_eq!(mesh.settle(), [[2, 2]]);
}

#[test]
fn a_node_without_history_stops_nothing_until_it_has_watched_the_replicas() {
    let mut mesh = Mesh::new([&[8], &[8]], 1);
    mesh.controls(0).min_replicas = Some(0);
    mesh.models[0].loads = vec![load(0, 2.0)];
    assert_eq!(mesh.settle(), [[3, 0]]);
    mesh.models[0].loads.clear();
    mesh.observed_since = mesh.at;
    assert_eq!(mesh.settle(), [[3, 0]]);
    mesh.at = mesh.at.plus(demand::IDLE_TIMEOUT);
    assert_eq!(mesh.settle(), [[0, 0]]);
}

#[test]
fn random_demand_settles_within_its_bounds_and_the_regions_can_run_it() {
    for seed in 0..100 {
        let mut rng = Rng::with_seed(seed);
        let mut mesh = Mesh::new([&[rng.u8(2..9), rng.u8(..9)], &[rng.u8(2..9), rng.u8(..5)]], 6);
        let bounds = ReplicaBounds { min_replicas: 1, max_replicas: Some(2) };
        mesh.controls(0).per_region.insert("r1".parse().unwrap(), bounds);
        mesh.controls(1).max_replicas = Some(2);
        mesh.controls(2).min_replicas = Some(0);
        mesh.models[3].profile.critical = true;
        mesh.models[1..].iter_mut().for_each(|model| model.profile.weights_gb = rng.u32(1..=4));
        for _ in 0..4 {
            for model in &mut mesh.models {
                let classes = (0..rng.usize(..3)).map(|origin| ClassLoad {
                    allowed: SiteSet(rng.u64(1..4)),
                    idle: Duration::from_secs(rng.u64(..90)),
                    ..load(origin, 3.0 * rng.f64().powi(2))
                });
                model.loads = classes.collect();
            }
            let counts = mesh.settle();
            assert!(
                (1..=2).contains(&counts[0][1]) && counts[1].iter().sum::<u16>() <= 2,
                "{seed}: {counts:?}"
            );
        }
    }
}

#[test]
fn neither_a_backlog_nor_a_burst_raises_the_load() {
    // Five replicas carry 2.5 requests a second.
    let growing = estimate(Some(2), |second| (2 + second % 2, 1, 2, 2 * second));
    let shrinking = estimate(Some(2), |second| (2 + second % 2, 6, 12, 200 - second / 2));
    assert!([growing, shrinking].iter().all(|load| (4.0..=5.0).contains(load)), "{growing} {shrinking}");
    assert!(estimate(Some(2), |second| (if second == 1 { 200 } else { 0 }, 1, 2, 200 - second / 2)) <= 1.0);
}

#[test]
fn a_queue_corrects_a_wrong_or_unknown_speed() {
    for slots in [Some(32), None] {
        let load = estimate(slots, |second| (2 + second % 2, 1, 2, 2 * second));
        assert!((4.0..=5.0).contains(&load), "{slots:?}: {load}");
    }
}

#[test]
fn clients_that_wait_for_their_responses_get_a_slot_each() {
    assert!((estimate(Some(2), |second| (second % 2, 1, 2, 4)) - 3.0).abs() < 0.01);
}

#[test]
fn the_same_work_in_long_prefills_needs_more_replicas() {
    let [short, long] = [(200, 500), (2_000, 50)].map(|(input_tokens, arrivals)| {
        let speed = SpeedProfile { input_tokens, ..SpeedProfile::ASSUMED };
        let mut tracker = DemandTracker::default();
        for step in 0..60 {
            let now = Mono::ZERO + Duration::from_secs(5 * step);
            tracker.record(site(0), ClassId(0), arrivals, now);
            tracker.observe(&[], Some(speed), false, now);
        }
        tracker.loads(|_| Some(SiteSet::ALL), Mono::ZERO)[0].current.round()
    });
    assert_eq!([short, long].map(crate::conditions::round), [2, 3]);
}

/// The load after 90 s of requests that take 4 s. `traffic` returns a second's arrivals, replicas, calls and queue.
fn estimate(slots: Option<u32>, traffic: impl Fn(u32) -> (u32, u32, u32, u32)) -> f64 {
    let speed = slots.map(|slots| SpeedProfile { slots, output_tokens: 195, ..SpeedProfile::ASSUMED });
    let mut tracker = DemandTracker::default();
    for second in 0..=90 {
        let now = Mono::ZERO + Duration::from_secs(second.into());
        let (arrivals, replicas, calls, queued) = traffic(second);
        let report = PoolLoadReport { replicas, calls, ..PoolLoadReport::default() };
        tracker.record(site(0), ClassId(0), arrivals, now);
        tracker.observe(&[RegionLoad { report, queued }], speed, false, now);
    }
    tracker.loads(|_| Some(SiteSet::ALL), Mono::ZERO)[0].recent
}

fn load(origin: usize, current: f64) -> ClassLoad {
    ClassLoad {
        allowed: SiteSet::ALL,
        current,
        recent: current,
        idle: Duration::ZERO,
        origins: vec![(site(origin), 1.0)],
    }
}

/// Two regions with GPUs of 1 GB and their real reconcilers.
struct Mesh {
    regions: Vec<TestRegion>,
    models: Vec<TestModel>,
    observed_since: WallMs,
    at: WallMs,
}

struct TestRegion {
    name: RegionName,
    reconciler: Reconciler,
    goal: BTreeMap<ModelName, u16>,
    cost_percent: u16,
}

struct TestModel {
    name: ModelName,
    profile: ResourceProfile,
    loads: Vec<ClassLoad>,
}

impl Mesh {
    fn new(gpus: [&[u8]; 2], models: usize) -> Self {
        let regions = (0..).zip(gpus).map(|(index, gpus)| {
            let nodes = (0..).zip(gpus).map(|(node, gpus)| GpuNode {
                name: format!("n{node}"),
                gpus: *gpus,
                gpu_gb: 1,
                ..GpuNode::default()
            });
            let reconciler =
                Reconciler::new(ReplicaRoster::default(), nodes.collect(), AllocationMode::WholeGpus, 1);
            TestRegion {
                name: format!("r{index}").parse().unwrap(),
                reconciler,
                goal: BTreeMap::new(),
                cost_percent: 100,
            }
        });
        let profile = ResourceProfile {
            weights_gb: 1,
            cache_gb: 0,
            load_s: 60,
            critical: false,
            regions: Residency::default(),
            version: "v1".parse().unwrap(),
            controls: Default::default(),
        };
        let models = (0..models).map(|index| TestModel {
            name: format!("m{index}").parse().unwrap(),
            profile: profile.clone(),
            loads: Vec::new(),
        });
        Self {
            regions: regions.collect(),
            models: models.collect(),
            observed_since: WallMs::default(),
            at: WallMs::default(),
        }
    }

    fn controls(&mut self, model: usize) -> &mut PlacementControls {
        Arc::make_mut(&mut self.models[model].profile.controls)
    }

    fn plan(&self) -> Vec<ModelPlacement> {
        let fleets: Vec<_> = self
            .regions
            .iter()
            .map(|region| region.reconciler.report(region.cost_percent, Mono::ZERO))
            .collect();
        let regions =
            self.regions.iter().enumerate().map(|(index, TestRegion { name, goal, .. })| RegionState {
                site: site(index),
                name,
                fleet: &fleets[index],
                goal,
                observed_since: self.observed_since,
            });
        let models = self.models.iter().map(|TestModel { name, profile, loads }| {
            let idle = loads.iter().map(|class| class.idle).min().unwrap_or(Duration::MAX);
            ModelState { name, profile, loads: loads.clone(), idle, forecasts: Vec::new(), peak: 1_000 }
        });
        plan(&PlacementProblem {
            regions: regions.collect(),
            models: models.collect(),
            rtts: &rtts(),
            at: self.at,
        })
    }

    /// Applies plans until the regions run one that no longer changes, and returns its counts.
    fn settle(&mut self) -> Vec<Vec<u16>> {
        let mut history = Vec::new();
        while history.len() < 30 {
            let counts: Vec<_> = self.plan().into_iter().map(|plan| plan.counts).collect();
            let mut is_met = true;
            for (index, region) in self.regions.iter_mut().enumerate() {
                region.goal = self
                    .models
                    .iter()
                    .zip(&counts)
                    .map(|(model, counts)| (model.name.clone(), counts[index]))
                    .collect();
                is_met &= region.reconcile(&self.models, self.at);
            }
            self.at = self.at.plus(Duration::from_secs(1));
            if is_met && history.last() == Some(&counts) {
                return counts;
            }
            history.push(counts);
        }
        panic!("the placement does not settle: {history:?}");
    }
}

impl TestRegion {
    /// Completes one round of starts and stops. Returns whether the goal was already met.
    fn reconcile(&mut self, models: &[TestModel], at: WallMs) -> bool {
        let before = self.reconciler.roster.clone();
        let goals = models.iter().map(|TestModel { name, profile, .. }| {
            let listed = before.entries().map(|entry| &entry.placed.name).collect();
            (name, ModelGoal { profile, count: self.goal[name], listed })
        });
        let mut names = (0..).map(|index| format!("r{}-{index}", at.as_millis()).parse().unwrap());
        self.reconciler.reconcile(&goals.collect(), Mono::ZERO, at, || names.next());
        let report = self.reconciler.report(100, Mono::ZERO);
        for replica in report.replicas {
            self.reconciler.record_ready(&replica.name, String::new(), Duration::from_secs(60), Mono::ZERO);
            if replica.stage == ReplicaStage::Draining {
                self.reconciler.roster.remove(&replica.name);
            }
        }
        report.problems.is_empty() && self.reconciler.roster == before
    }
}
