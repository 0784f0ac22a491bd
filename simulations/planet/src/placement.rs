//! Generates random placement problems, evaluates the solver on them, and exports them as integer programs for an exact
//! solver.

use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use scheduler::ClassDemand;
use scheduler::placement::{
    CONGESTION, ModelProfile, PlacementProblem, PlacementSearch, RegionResources, UNSERVED_COST,
};
use wire::regions::{ClassId, PoolId, SiteSet};

use crate::inputs::DataSets;
use crate::setup::{GROUP, round_trips, site};
use crate::studies::StudyRunner;
use crate::system::{self, PlanetError};
use crate::table::{Estimate, Table};
use crate::workload::mix;

/// Regions, models, and percent of the GPUs that demand would fill.
const SIZES: [(usize, u16, u8); 4] = [(4, 8, 60), (6, 12, 60), (8, 16, 60), (6, 12, 85)];

/// By problem: a cost that an exact solver proved no placement to be below, and the best that it found.
const BOUNDS: &str = include_str!("../optima.txt");

const BUDGET: Duration = Duration::from_secs(2);

/// Tokens of work a second of every replica.
const PEAK: u32 = 10_000;

/// Programs count work in replicas and time in milliseconds, which keeps their numbers near 1.
const SCALE: f64 = PEAK as f64 * 1e3;

pub(crate) fn study(lab: &StudyRunner) -> Table {
    let mut table = Table::new(
        "% above the proven bound",
        ["greedy", "search, 2 s", "its worst seed", "exact solver's best"],
    );
    for size in SIZES {
        let gaps: Vec<_> = lab
            .seeds
            .clone()
            .map(|seed| {
                let problem = problem(&lab.inputs, size, seed);
                let mut rng = Rng::with_seed(seed);
                let mut search = PlacementSearch::new(&problem);
                system::progress(BUDGET).for_each(|progress| search.step(progress, &mut || rng.u64(..)));
                let [greedy, searched] =
                    [PlacementSearch::new(&problem), search].map(|search| search.finish().after.cost / SCALE);
                let (bound, best) = known(&name(size, seed)).unwrap_or((f64::NAN, f64::NAN));
                [greedy, searched, best].map(|cost| 100.0 * (cost / bound - 1.0))
            })
            .collect();
        let column = |index: usize| gaps.iter().map(move |gaps| gaps[index]);
        let cells = [
            column(0).collect(),
            column(1).collect(),
            Estimate::from_iter(column(1).reduce(f64::max)),
            column(2).collect(),
        ];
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
) -> PlacementProblem {
    let mut rng = Rng::with_seed(mix(seed));
    let region = |index| RegionResources {
        site: site(index),
        nodes: vec![8; rng.usize(2..=6)],
        gpu_gb: 80,
        gpu_cost: 20_000_000,
        fetch_cost: 0,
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
    let gpus: usize = regions.iter().map(|region| 8 * region.nodes.len()).sum();
    let scale = f64::from(load) / 100.0 * gpus as f64 / asked * f64::from(PEAK);
    let models = (0..).zip(drawn).map(|(pool, (gpus, shares))| {
        let demands = regions.iter().zip(shares).map(|(region, share)| ClassDemand {
            origin: region.site,
            class: ClassId(pool),
            allowed: if GROUP.contains(region.site) && rng.f64() < 0.4 { GROUP } else { SiteSet::ALL },
            rate: (share * scale) as u32,
        });
        ModelProfile {
            pool: PoolId(pool),
            weights_gb: 50 * gpus,
            cache_gb: 20 * gpus,
            peak: PEAK,
            demands: demands.collect(),
            ..ModelProfile::default()
        }
    });
    PlacementProblem { models: models.collect(), rtts: round_trips(inputs, regions.len()), regions }
}

/// `y` are replicas and `n` their sum, `x` flows, `u` what is unserved, `z` load by segment. With nodes of eight GPUs,
/// replicas fit whenever their sum does.
fn program(problem: &PlacementProblem) -> String {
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
        for (r, (region, mut load)) in problem.regions.iter().zip(loads).enumerate() {
            let y = format!("y{m}_{r}");
            let gpus = model.gpus(region).unwrap_or(u8::MAX);
            let mut from = 0;
            for (to, cost) in CONGESTION {
                costs.push(format!("{} z{m}_{r}_{to}", cost / 1_000));
                rows.push(format!("z{m}_{r}_{to} - {} {y} <= 0", (to - from) as f64 / 100.0));
                load += &format!(" - z{m}_{r}_{to}");
                from = to;
            }
            rows.push(load + " = 0");
            costs.push(format!("{} {y}", f64::from(gpus) * region.gpu_cost as f64 / SCALE));
            used[r] += &format!(" + {gpus} {y}");
            sum += &format!(" - {y}");
            integers.push(y);
        }
        rows.push(sum + " = 0");
    }
    rows.extend(
        problem
            .regions
            .iter()
            .zip(used)
            .map(|(region, used)| format!("{used} <= {}", 8 * region.nodes.len())),
    );
    format!(
        "Minimize\n{}\nSubject To\n{}\nGeneral\n{}\nEnd\n",
        costs.join("\n+ "),
        rows.join("\n"),
        integers.join("\n")
    )
}
