//! Generates random placement problems with steady demand, evaluates the controller on them, and exports them as integer
//! programs for an exact solver.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, RegionName, WallMs};
use fastrand::Rng;
use scheduler::placement::{
    self, CONGESTION, ClassLoad, ModelState, PlacementCost, PlacementProblem, RegionState, UNSERVED_COST,
};
use scheduler::{ClassDemand, RoundTrips};
use wire::catalog::{PlacementControls, Residency, ResourceProfile};
use wire::regions::{ClassId, Fleet, GpuNode, Site, SiteSet};

use crate::inputs::DataSets;
use crate::setup::{GROUP, round_trips, site};
use crate::studies::StudyRunner;
use crate::system::{self, PlanetError};
use crate::table::Table;
use crate::workload::mix;

/// Regions, models, and percent of the GPUs that demand would fill.
const SIZES: [(usize, u16, u8); 4] = [(4, 8, 60), (6, 12, 60), (8, 16, 60), (6, 12, 85)];

/// By problem: a cost that an exact solver proved no placement to be below, and the best that it found.
const BOUNDS: &str = include_str!("../optima.txt");

pub(crate) const NODE_GPUS: u8 = 8;

/// The cost of a GPU in the integer programs, in token-microseconds per second.
const GPU_COST: f64 = 2e7;

/// Tokens of work a second of every replica.
const PEAK: u32 = 10_000;

/// Programs count work in replicas and time in milliseconds, which keeps their numbers near 1.
const SCALE: f64 = PEAK as f64 * 1e3;

/// Regions and models whose replicas start and stop at once.
#[derive(Debug)]
pub(crate) struct SteadyProblem {
    regions: Vec<SteadyRegion>,
    pub(crate) models: Vec<SteadyModel>,
    rtts: RoundTrips,
}

#[derive(Debug)]
struct SteadyRegion {
    site: Site,
    name: RegionName,
    /// The fleet's `cost_percent` is 0, so that a placement's cost is only that of its traffic.
    fleet: Fleet,
    goal: BTreeMap<ModelName, u16>,
}

#[derive(Debug)]
pub(crate) struct SteadyModel {
    name: ModelName,
    gpus: u32,
    pub(crate) profile: ResourceProfile,
    pub(crate) demands: Vec<ClassDemand>,
    pub(crate) forecasts: Vec<ClassDemand>,
}

impl SteadyProblem {
    /// Applies the controller's plan, and returns the number of starts and stops.
    pub(crate) fn place(&mut self) -> u32 {
        let mut moves = 0;
        for (model, plan) in self.models.iter().zip(placement::plan(&self.view())) {
            for (region, count) in self.regions.iter_mut().zip(plan.settled) {
                moves +=
                    u32::from(region.goal.insert(model.name.clone(), count).unwrap_or(0).abs_diff(count));
            }
        }
        moves
    }

    pub(crate) fn cost(&self) -> PlacementCost {
        let view = self.view();
        view.cost(&view.goals())
    }

    /// Whether each region has the GPUs for its replicas.
    pub(crate) fn fits(&self) -> bool {
        self.regions.iter().all(|region| {
            let used = self
                .models
                .iter()
                .filter_map(|model| Some(model.gpus * u32::from(*region.goal.get(&model.name)?)));
            used.sum::<u32>() as usize <= region.gpus()
        })
    }

    fn view(&self) -> PlacementProblem<'_> {
        let at = WallMs::default();
        let regions = self.regions.iter().map(|SteadyRegion { site, name, fleet, goal }| RegionState {
            site: *site,
            name,
            fleet,
            goal,
            observed_since: at,
        });
        let load = |demand: &ClassDemand| {
            let current = f64::from(demand.rate) / f64::from(PEAK);
            ClassLoad {
                allowed: demand.allowed,
                current,
                recent: current,
                idle: Duration::ZERO,
                origins: vec![(demand.origin, 1.0)],
            }
        };
        let models = self.models.iter().map(|model| ModelState {
            name: &model.name,
            profile: &model.profile,
            loads: model.demands.iter().map(load).collect(),
            forecasts: model.forecasts.clone(),
            idle: Duration::ZERO,
            peak: PEAK,
        });
        PlacementProblem { regions: regions.collect(), models: models.collect(), rtts: &self.rtts, at }
    }
}

impl SteadyRegion {
    fn gpus(&self) -> usize {
        usize::from(NODE_GPUS) * self.fleet.inventory.len()
    }
}

/// A name that sorts like its index.
#[expect(clippy::unwrap_used, reason = "a letter and digits are valid in every kind of name")]
pub(crate) fn named<T: FromStr<Err: Debug>>(index: usize) -> T {
    format!("n{index:04}").parse().unwrap()
}

pub(crate) fn nodes(count: usize) -> Vec<GpuNode> {
    (0..count)
        .map(|index| GpuNode { name: named(index), gpus: NODE_GPUS, gpu_gb: 80, ..GpuNode::default() })
        .collect()
}

/// The settings of a model that states only its size and a minimum of zero.
pub(crate) fn profile(gpus: u32) -> ResourceProfile {
    ResourceProfile {
        weights_gb: 50 * gpus,
        cache_gb: 20 * gpus,
        load_s: 60,
        critical: false,
        regions: Residency::default(),
        version: named(1),
        controls: Arc::new(PlacementControls { min_replicas: Some(0), ..PlacementControls::default() }),
    }
}

pub(crate) fn study(lab: &StudyRunner) -> Table {
    let mut table =
        Table::new("cost per request, ms", ["Portolan", "exact solver's best", "proven bound", "% unserved"]);
    for size in SIZES {
        let runs = lab.seeds.clone().map(|seed| {
            let mut problem = problem(&lab.inputs, size, seed);
            problem.place();
            let effect = problem.cost();
            let demand: f64 = problem
                .models
                .iter()
                .flat_map(|model| &model.demands)
                .map(|demand| f64::from(demand.rate))
                .sum();
            let (bound, best) = known(&name(size, seed)).unwrap_or((f64::NAN, f64::NAN));
            let cost = effect.cost + effect.gpus as f64 * GPU_COST;
            let [own, best, bound] = [cost, best * SCALE, bound * SCALE].map(|cost| cost / demand / 1e3);
            [own, best, bound, 100.0 * effect.unserved as f64 / demand]
        });
        let runs: Vec<_> = runs.collect();
        let cells = (0..4).map(|column| runs.iter().map(|run| run[column]).collect());
        table.push(format!("{} regions × {} models, {} % load", size.0, size.1, size.2), cells);
    }
    table
}

pub(crate) fn export(lab: &StudyRunner, folder: &Path) -> Result<(), PlanetError> {
    let mut all = SIZES.into_iter().flat_map(|size| lab.seeds.clone().map(move |seed| (size, seed)));
    all.try_for_each(|(size, seed)| {
        system::write(folder, &(name(size, seed) + ".lp"), &program(&problem(&lab.inputs, size, seed)))
    })
}

fn name((regions, models, load): (usize, u16, u8), seed: u64) -> String {
    format!("{regions}x{models}-{load}-{seed}")
}

fn known(name: &str) -> Option<(f64, f64)> {
    let (bound, best) =
        BOUNDS.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?.split_once(' ')?;
    Some((bound.parse().ok()?, best.parse().ok()?))
}

/// Popularity by Zipf's law (0.9), 1 to 8 GPUs a replica, 16 to 48 a region, and 40 % of the residency group's demands bound.
pub(crate) fn problem(
    inputs: &DataSets,
    (regions, models, load): (usize, u16, u8),
    seed: u64,
) -> SteadyProblem {
    let mut rng = Rng::with_seed(mix(seed));
    let region = |index| SteadyRegion {
        site: site(index),
        name: named(index),
        fleet: Fleet { inventory: nodes(rng.usize(2..=6)), ..Fleet::default() },
        goal: BTreeMap::new(),
    };
    let regions: Vec<_> = (0..regions).map(region).collect();
    let draw = |rank: u16| {
        (
            1u32 << rng.u8(..4),
            regions.iter().map(|_| f64::from(rank).powf(-0.9) * (0.2 + rng.f64())).collect(),
        )
    };
    let drawn: Vec<(u32, Vec<f64>)> = (1..=models).map(draw).collect();
    let asked: f64 = drawn.iter().map(|(gpus, shares)| f64::from(*gpus) * shares.iter().sum::<f64>()).sum();
    let gpus: usize = regions.iter().map(SteadyRegion::gpus).sum();
    let scale = f64::from(load) / 100.0 * gpus as f64 / asked * f64::from(PEAK);
    let models = (0..).zip(drawn).map(|(pool, (gpus, shares))| {
        let demands = regions.iter().zip(shares).map(|(region, share)| ClassDemand {
            origin: region.site,
            class: ClassId(pool),
            allowed: if GROUP.contains(region.site) && rng.f64() < 0.4 { GROUP } else { SiteSet::ALL },
            rate: (share * scale) as u32,
        });
        SteadyModel {
            name: named(pool.into()),
            gpus,
            profile: profile(gpus),
            demands: demands.collect(),
            forecasts: Vec::new(),
        }
    });
    SteadyProblem { models: models.collect(), rtts: round_trips(inputs, regions.len()), regions }
}

/// `y` are replicas and `n` their sum, `x` flows, `u` what is unserved, `z` load by segment. With nodes of eight GPUs,
/// replicas fit whenever their sum does.
fn program(problem: &SteadyProblem) -> String {
    let mut costs = Vec::new();
    let mut rows = Vec::new();
    let mut integers = Vec::new();
    let mut used = vec![String::new(); problem.regions.len()];
    for (m, model) in problem.models.iter().enumerate() {
        let mut loads = vec![String::new(); problem.regions.len()];
        for (d, demand) in model.demands.iter().enumerate() {
            let rate = f64::from(demand.rate) / f64::from(PEAK);
            let mut row = format!("u{m}_{d}");
            costs.push(format!("{} {row}", UNSERVED_COST / 1_000));
            for (r, region) in
                problem.regions.iter().enumerate().filter(|(_, region)| demand.allowed.contains(region.site))
            {
                let x = format!("x{m}_{d}_{r}");
                costs.push(format!(
                    "{} {x}",
                    problem.rtts[&(demand.origin, region.site)].as_micros() as f64 / 1e3
                ));
                // Redundant in integers, but it tightens the relaxation.
                rows.push(format!("{x} - {rate} y{m}_{r} <= 0"));
                row += &format!(" + {x}");
                loads[r] += &format!(" + {x}");
            }
            rows.push(format!("{row} = {rate}"));
        }
        let mut sum = format!("n{m}");
        integers.push(sum.clone());
        for (r, mut load) in loads.into_iter().enumerate() {
            let y = format!("y{m}_{r}");
            let gpus = model.gpus;
            let mut from = 0;
            for (to, cost) in CONGESTION {
                costs.push(format!("{} z{m}_{r}_{to}", cost / 1_000));
                rows.push(format!("z{m}_{r}_{to} - {} {y} <= 0", (to - from) as f64 / 100.0));
                load += &format!(" - z{m}_{r}_{to}");
                from = to;
            }
            rows.push(load + " = 0");
            costs.push(format!("{} {y}", f64::from(gpus) * GPU_COST / SCALE));
            used[r] += &format!(" + {gpus} {y}");
            sum += &format!(" - {y}");
            integers.push(y);
        }
        rows.push(sum + " = 0");
    }
    rows.extend(
        problem.regions.iter().zip(used).map(|(region, used)| format!("{used} <= {}", region.gpus())),
    );
    format!(
        "Minimize\n{}\nSubject To\n{}\nGeneral\n{}\nEnd\n",
        costs.join("\n+ "),
        rows.join("\n"),
        integers.join("\n")
    )
}
