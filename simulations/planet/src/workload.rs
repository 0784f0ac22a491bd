//! Generates all calls of a run in advance, so that no policy can influence them.

use std::f64::consts::TAU;
use std::time::Duration;

use base::{Mono, Priority};
use clap::ValueEnum;
use fastrand::Rng;
use wire::prompt::{PrefixHash, PromptChain};
use wire::regions::SiteSet;

use crate::fault::{PlanetFault, STRUCK};
use crate::inputs::{DataSets, TraceEntry};
use crate::server::BLOCK;
use crate::setup::{DAY, GROUP, Planet, instant, site};

/// How far demand swings around its mean in a day.
pub(crate) const SWING: f64 = 0.45;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// Lengths sampled from Azure's conversation trace; demand follows the local time of day.
    Conversation,
    /// Like `conversation`, with Azure's code completion trace: long inputs, short outputs.
    Code,
    /// Azure's conversation trace in its original order and spacing, scaled to the demand.
    Replay,
    /// Demand follows a day of Alibaba's clients, spread over regions and shifted by time zone.
    Clients,
    /// Mooncake's conversations with their prefixes and original timing, regardless of --load.
    Sessions,
}

impl Workload {
    pub(crate) fn trace(self, inputs: &DataSets) -> &[TraceEntry] {
        match self {
            Self::Conversation | Self::Replay | Self::Clients => &inputs.conversation,
            Self::Code => &inputs.code,
            Self::Sessions => &inputs.sessions,
        }
    }

    /// The breakers' limit for first bytes. Mooncake's longest prompts take 90 s on an idle server.
    pub(crate) fn slow(self) -> Duration {
        Duration::from_secs(if self == Self::Sessions { 120 } else { 3 })
    }

    /// For first bytes, in milliseconds. Mooncake's prompts are ten times as long as Azure's.
    pub(crate) fn objective(self) -> u32 {
        if self == Self::Sessions { 15_000 } else { 1_500 }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkloadRequest<'a> {
    pub(crate) at: Mono,
    pub(crate) origin: usize,
    pub(crate) traced: &'a TraceEntry,
    pub(crate) allowed: SiteSet,
    pub(crate) priority: Priority,
    /// Below 100: it fails at a region that fails a higher percentage.
    pub(crate) luck: u8,
}

/// A conversation is known by its second block, since the first is a system prompt that all share.
pub(crate) fn session(traced: &TraceEntry) -> Option<u64> {
    traced.hash_ids.get(1).map(|block| mix((*block).into()))
}

/// The prefixes of a call: its last blocks, and others at geometrically growing lengths. A token counts as one byte.
pub(crate) fn chain(traced: &TraceEntry) -> PromptChain {
    let is_selected =
        |number: u32| number >> number.trailing_zeros() < 8 || number as usize + 8 > traced.hash_ids.len();
    let blocks = traced.hash_ids.iter().zip(1..).filter(|(_, number)| is_selected(*number));
    let prefixes = blocks.map(|(block, number)| PrefixHash {
        hash: mix((*block).into()),
        bytes: (number * BLOCK).min(traced.input_length),
    });
    PromptChain { prefixes: prefixes.collect(), opening: session(traced), ..PromptChain::default() }
}

pub(crate) fn mix(number: u64) -> u64 {
    Rng::with_seed(Rng::with_seed(number).u64(..)).u64(..)
}

/// By rising time.
pub(crate) fn requests<'a>(planet: &Planet<'a>, seed: u64) -> Vec<WorkloadRequest<'a>> {
    let setup = planet.setup;
    let mut rng = Rng::with_seed(mix(seed));
    let origins = || planet.regions().filter(|region| !planet.is_provider(*region));
    let mut calls: Vec<_> = if setup.workload == Workload::Sessions {
        let homes: Vec<_> = origins().flat_map(|region| vec![region; planet.replicas[region]]).collect();
        let home = |call| homes[mix(session(call).unwrap_or_default() ^ seed) as usize % homes.len()];
        planet
            .inputs
            .sessions
            .iter()
            .map(|call| (instant(f64::from(call.timestamp) / 1e3), home(call), call))
            .collect()
    } else {
        origins().flat_map(|origin| arrivals(planet, origin, rng.fork())).collect()
    };
    calls.retain(|(at, ..)| setup.span().contains(at));
    calls.sort_by_key(|(at, ..)| *at);
    let request = |(at, origin, traced)| WorkloadRequest {
        at,
        origin,
        traced,
        allowed: if rng.u8(..100) < setup.bound && GROUP.contains(site(origin)) {
            GROUP
        } else {
            SiteSet::ALL
        },
        priority: if rng.u8(..100) < setup.batch { Priority::Batch } else { Priority::Interactive },
        luck: rng.u8(..100),
    };
    calls.into_iter().map(request).collect()
}

fn arrivals<'a>(planet: &Planet<'a>, origin: usize, mut rng: Rng) -> Vec<(Mono, usize, &'a TraceEntry)> {
    let setup = planet.setup;
    let hours = hours(planet, origin);
    let trace = setup.workload.trace(planet.inputs);
    let gap = |index: usize| {
        f64::from(trace[index].timestamp.abs_diff(trace[index.saturating_sub(1)].timestamp)) + 1e-3
    };
    let mean_gap = (0..trace.len()).map(gap).sum::<f64>() / trace.len() as f64;
    let mean_rate = f64::from(setup.load) / 100.0 * planet.capacity * planet.replicas[origin] as f64;
    let mut now = f64::from(setup.from);
    let mut index = rng.usize(..trace.len());
    let mut calls = Vec::new();
    while instant(now) < setup.span().end {
        let day = (now / f64::from(DAY) + planet.inputs.longitudes[origin] / 360.0).rem_euclid(1.0);
        let shape = if setup.workload == Workload::Clients {
            hours[(day * 24.0) as usize % 24]
        } else {
            1.0 + SWING * (TAU * day).sin()
        };
        let crowd =
            if (setup.fault(instant(now)), origin) == (PlanetFault::FlashCrowd, STRUCK) { 3.0 } else { 1.0 };
        let is_replay = setup.workload == Workload::Replay;
        index = if is_replay { (index + 1) % trace.len() } else { rng.usize(..trace.len()) };
        let gap = if is_replay {
            gap(index) / mean_gap
        } else {
            hyperexponential(setup.burstiness.into(), &mut rng)
        };
        now += gap / (mean_rate * shape * crowd);
        calls.push((instant(now), origin, &trace[index]));
    }
    calls
}

/// The mean day of a region's clients, hour by hour, scaled to a mean of 1.
fn hours(planet: &Planet<'_>, origin: usize) -> [f64; 24] {
    let mut hours = [1e-3; 24];
    for (_, hour, rate) in
        planet.inputs.clients.iter().filter(|(client, ..)| client % planet.replicas.len() == origin)
    {
        hours[hour % 24] += rate.abs();
    }
    hours.map(|rate| (rate * 24.0 / hours.iter().sum::<f64>()).max(0.01))
}

/// Two phases with balanced means; the mean is 1, and `variance` at least 1.
fn hyperexponential(variance: f64, rng: &mut Rng) -> f64 {
    let short = (1.0 + ((variance - 1.0) / (variance + 1.0)).sqrt()) / 2.0;
    let phase = if rng.f64() < short { short } else { 1.0 - short };
    -(1.0 - rng.f64()).ln() / (2.0 * phase)
}
