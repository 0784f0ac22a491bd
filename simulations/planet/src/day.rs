//! Simulates many models on few GPUs, with the production code that sizes models, places them and reconciles regions.
//! `simulations/planet.md` describes the method.

mod controllers;
mod requests;
#[cfg(test)]
mod tests;
mod world;

use std::ops::Range;
use std::path::Path;

use crate::plot;
use crate::system::{self, PlanetError};
use crate::table::Table;
use world::{DayResult, DayWorld};

const REGIONS: usize = 3;
const HOUR: u32 = 3_600;
/// A replica serves this many requests at once, each for this many seconds on average.
const SLOTS: u32 = 16;
const REQUEST_S: f64 = 8.0;
/// The time at which an [`Incident`] begins, in seconds.
const INCIDENT_AT: u32 = 1_200;

/// The models and their traffic.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct DaySetup {
    /// Number of models. There are GPUs for half of them.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..=2_000))]
    models: u16,
    /// Exponent of the models' Zipf popularity, in tenths.
    #[arg(long, default_value_t = 20)]
    zipf_tenths: u8,
    /// Mean requests a second.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=200))]
    rate: u16,
    /// Hours that are measured.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u8).range(1..))]
    hours: u8,
    /// Hours before the measurement. Forecasts take effect after 23.
    #[arg(long, default_value_t = 1)]
    warm_up_hours: u8,
}

/// The source of the desired counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scaler {
    Portolan,
    /// An autoscaler on active requests in each region, which serves only its own requests.
    Regional,
    /// The same, with four times the GPUs.
    RegionalWithSpareGpus,
}

/// An event whose effect is measured in a run of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Incident {
    /// The least popular model's load rises from half a replica to half a replica less than this number.
    Step(u32),
    /// The first region loses its replicas, and its clients call the second.
    LostRegion,
}

type Figure = (&'static str, fn(&DayResult) -> f64);

const FIGURES: [Figure; 8] = [
    ("GPU hours", |day| day.gpu_hours.iter().sum()),
    ("failed per 1,000", |day| 1e3 * day.failed_share()),
    ("p95 first token, ms", |day| 1e3 * percentile(&day.first_tokens, 0.95)),
    ("p95 response, s", |day| percentile(&day.responses, 0.95)),
    ("% cold", |day| 100.0 * f64::from(day.cold) / day.responses.len() as f64),
    ("% of cold ones late", |day| 100.0 * f64::from(day.late) / f64::from(day.cold)),
    ("starts", |day| day.starts.into()),
    ("violations", |day| day.violations.len() as f64),
];

/// Runs the day and the incidents for each seed.
pub(crate) fn study(
    setup: DaySetup,
    seeds: &Range<u64>,
    plots: Option<&Path>,
) -> Result<[Table; 2], PlanetError> {
    let mut table = Table::new("a day", FIGURES.map(|(name, _)| name));
    let mut hourly = Table::new("GPUs in use, by hour", 0..setup.hours);
    let scalers = [
        ("Portolan", Scaler::Portolan),
        ("regional", Scaler::Regional),
        ("regional, 4× GPUs", Scaler::RegionalWithSpareGpus),
    ];
    for (name, scaler) in scalers {
        let days: Vec<_> = seeds.clone().map(|seed| play(setup, scaler, seed)).collect();
        table.push(name, FIGURES.map(|(_, figure)| days.iter().map(figure).collect()));
        hourly.push(
            name,
            (0..usize::from(setup.hours)).map(|hour| days.iter().map(|day| day.gpu_hours[hour]).collect()),
        );
    }
    if let Some(folder) = plots {
        system::write(folder, "placement-day.svg", &plot::lines(&hourly, [60.0, 90.0, 120.0, 180.0, 240.0]))?;
    }
    let mut incidents =
        Table::new("incident", ["seconds beyond the load time", "worst seed", "most replicas"]);
    let mut push = |name: String, runs: Vec<(f64, f64)>| {
        let delays = || runs.iter().map(|run| run.0);
        let most = runs.iter().map(|run| run.1).reduce(f64::max);
        incidents.push(
            name,
            [delays().collect(), delays().reduce(f64::max).into_iter().collect(), most.into_iter().collect()],
        );
    };
    for needed in [2, 5, 10] {
        push(
            format!("a step to {needed} replicas"),
            seeds.clone().map(|seed| step(setup, needed, seed)).collect(),
        );
    }
    push(
        "a lost region".to_owned(),
        seeds.clone().map(|seed| (lose_region(setup, seed), f64::NAN)).collect(),
    );
    Ok([table, incidents])
}

fn play(setup: DaySetup, scaler: Scaler, seed: u64) -> DayResult {
    let mut world = DayWorld::new(setup, scaler, None, seed);
    world.advance(u32::from(setup.warm_up_hours) * HOUR);
    world.result = DayResult { violations: world.result.violations, ..DayResult::default() };
    world.advance(u32::from(setup.hours) * HOUR);
    world.result
}

/// The seconds beyond its load time until a model has the `needed` replicas, and the most that it has in 15 minutes.
fn step(setup: DaySetup, needed: u32, seed: u64) -> (f64, f64) {
    let mut world = DayWorld::new(setup, Scaler::Portolan, Some(Incident::Step(needed)), seed);
    let model = world.models.len() - 1;
    world.advance(INCIDENT_AT);
    let mut delay = f64::INFINITY;
    let mut most = 0;
    for second in 1..=900 {
        world.advance(1);
        let model = &world.models[model];
        most = most.max(model.servers.len());
        if model.servers.len() >= needed as usize {
            delay = delay.min(f64::from(second) - f64::from(model.load_s));
        }
    }
    (delay, most as f64)
}

/// The most seconds beyond its load time until a model runs again, of those with a request in the 15 s before the loss.
fn lose_region(setup: DaySetup, seed: u64) -> f64 {
    let mut world = DayWorld::new(setup, Scaler::Portolan, Some(Incident::LostRegion), seed);
    world.advance(INCIDENT_AT);
    let mut missing: Vec<_> = (0..world.models.len())
        .filter(|model| world.models[*model].last_request + 15.0 >= INCIDENT_AT.into())
        .collect();
    let mut worst = 0.0_f64;
    for second in 1..=600 {
        world.advance(1);
        worst = missing
            .iter()
            .map(|model| f64::from(second) - f64::from(world.models[*model].load_s))
            .fold(worst, f64::max);
        missing.retain(|model| world.models[*model].servers.is_empty());
    }
    worst
}

fn percentile(values: &[f32], share: f64) -> f64 {
    if values.is_empty() {
        return f64::NAN;
    }
    f64::from(
        *values.to_vec().select_nth_unstable_by((values.len() as f64 * share) as usize, f32::total_cmp).1,
    )
}
