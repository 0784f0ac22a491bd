//! The parameters of one run, and the regions derived from them.

use std::ops::Range;
use std::time::Duration;

use base::{Mono, Tokens};
use clap::{Parser, value_parser};
use upstream::ModelSpeed;
use wire::regions::{Site, SiteSet};

use crate::fault::PlanetFault;
use crate::inputs::{DataSets, MOST_REGIONS, TraceEntry};
use crate::server;
use crate::workload::Workload;

/// Seconds of a simulated day.
pub(crate) const DAY: u32 = 3_600;

/// Replicas of the first regions; the pattern repeats.
const REPLICAS: [usize; 6] = [4, 2, 4, 2, 2, 1];

/// A replica's capacity as a share of what its narrower stage could do: 5.6 calls a second of Azure's conversations.
const EFFICIENCY: f64 = 0.945;

/// The residency group: the two regions in the United States.
pub(crate) const GROUP: SiteSet = SiteSet(0b11);

#[derive(Clone, Debug, Parser)]
pub(crate) struct RunSetup {
    /// Number of regions.
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u8).range(6..=i64::from(MOST_REGIONS)))]
    pub(crate) regions: u8,
    /// Mean demand, in percent of capacity.
    #[arg(long, default_value_t = 65, value_parser = value_parser!(u8).range(1..=150))]
    pub(crate) load: u8,
    /// Workload that determines request sizes and arrival times.
    #[arg(long, default_value = "conversation")]
    pub(crate) workload: Workload,
    /// Squared coefficient of variation of the gaps between calls; 1 is Poisson.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u8).range(1..))]
    pub(crate) burstiness: u8,
    /// Milliseconds between load reports.
    #[arg(long, default_value_t = 250, value_parser = value_parser!(u16).range(10..))]
    pub(crate) report_ms: u16,
    /// Percentage of calls from the United States that must be served there.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u8).range(..=100))]
    pub(crate) bound: u8,
    /// Percentage of calls with batch priority.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u8).range(..=100))]
    pub(crate) batch: u8,
    /// Make the last region a provider: it has no clients, charges for calls, and sends Portolan no load reports.
    #[arg(long)]
    pub(crate) provider: bool,
    /// Give central's solver no time, so that every plan is the greedy fallback.
    #[arg(long)]
    pub(crate) greedy: bool,
    /// Fault to inject.
    #[arg(long, default_value = "none")]
    pub(crate) fault: PlanetFault,
    /// Start of the fault, in seconds since the start of the day.
    #[arg(long, default_value_t = 1_200)]
    pub(crate) fault_at: u32,
    /// Duration of the fault, in seconds.
    #[arg(long, default_value_t = 600)]
    pub(crate) fault_for: u32,
    /// Start of the run, in seconds since the start of the day.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u32).range(..i64::from(DAY)))]
    pub(crate) from: u32,
    /// Duration of the load, in seconds.
    #[arg(long, default_value_t = DAY, value_parser = value_parser!(u32).range(1..=i64::from(DAY)))]
    pub(crate) seconds: u32,
}

impl Default for RunSetup {
    fn default() -> Self {
        Self::parse_from([""])
    }
}

impl RunSetup {
    pub(crate) fn span(&self) -> Range<Mono> {
        instant(self.from.into())..instant((self.from + self.seconds).into())
    }

    pub(crate) fn report_period(&self) -> Duration {
        Duration::from_millis(self.report_ms.into())
    }

    /// What is wrong just now.
    pub(crate) fn fault(&self, now: Mono) -> PlanetFault {
        let second = (now.as_nanos() / 1_000_000_000).checked_sub(self.fault_at.into());
        second
            .filter(|second| *second < self.fault_for.into())
            .map_or(PlanetFault::None, |second| self.fault.after(second))
    }
}

/// Regions, each with one edge and some replicas of one model.
#[derive(Debug)]
pub(crate) struct Planet<'a> {
    pub(crate) inputs: &'a DataSets,
    pub(crate) setup: &'a RunSetup,
    pub(crate) replicas: Vec<usize>,
    pub(crate) speed: ModelSpeed,
    /// Calls a second of one replica.
    pub(crate) capacity: f64,
    /// Means of the trace. No policy but the oracle knows a call's own output beforehand.
    pub(crate) input: Tokens,
    pub(crate) output: Tokens,
}

impl<'a> Planet<'a> {
    pub(crate) fn new(inputs: &'a DataSets, setup: &'a RunSetup) -> Self {
        let trace = setup.workload.trace(inputs);
        let mean = |of: fn(&TraceEntry) -> f64| trace.iter().map(of).sum::<f64>() / trace.len() as f64;
        let prefill =
            mean(|call| server::SPEED.prefill(Tokens(call.input_length.into()), Tokens(0)).as_secs_f64());
        let decode = mean(|call| server::decode(call, server::SLOTS).as_secs_f64());
        Self {
            inputs,
            setup,
            replicas: REPLICAS.into_iter().cycle().take(setup.regions.into()).collect(),
            speed: ModelSpeed { call_ms: (decode * 1e3) as u32, ..server::SPEED },
            capacity: EFFICIENCY / prefill.max(decode / server::SLOTS as f64),
            input: Tokens(mean(|call| call.input_length.into()) as u64),
            output: Tokens(mean(|call| call.output_length.into()) as u64),
        }
    }

    pub(crate) fn regions(&self) -> Range<usize> {
        0..self.replicas.len()
    }

    pub(crate) fn rtt(&self, from: usize, to: usize) -> Duration {
        self.inputs.rtts[from][to]
    }

    pub(crate) fn is_provider(&self, region: usize) -> bool {
        self.setup.provider && region + 1 == self.replicas.len()
    }
}

pub(crate) fn round_trips(inputs: &DataSets, regions: usize) -> scheduler::RoundTrips {
    (0..regions)
        .flat_map(|from| (0..regions).map(move |to| ((site(from), site(to)), inputs.rtts[from][to])))
        .collect()
}

pub(crate) fn site(region: usize) -> Site {
    Site::new(region).unwrap_or_default()
}

pub(crate) fn instant(seconds: f64) -> Mono {
    Mono::from_nanos((seconds * 1e9) as u64)
}
