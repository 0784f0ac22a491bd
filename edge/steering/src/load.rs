//! Estimates how long a call will queue in a region, from the region's last load report and the calls that this edge
//! has sent since.
//!
//! A report has up to four *lanes*, each a quarter of the replicas. The edge schedules its own calls on them as the
//! region will, which prevents herding between reports. Other edges' calls are unknown: as a report ages, they are
//! assumed to be slightly above their average.

use std::collections::VecDeque;
use std::time::Duration;

use base::Mono;
use upstream::{ModelSpeed, Occupancy};
use wire::regions::PoolLoadReport;

const LANES: usize = 4;

/// This edge's calls are remembered in this many batches of [`BATCH`], which exceeds any round trip on Earth.
const BATCHES: usize = 64;
const BATCH: Duration = Duration::from_millis(10);

/// After this long without a report, any sequence number is accepted: the sender may have restarted or sent a wrong
/// one.
const SEQUENCE_RESET: Duration = Duration::from_secs(1);

/// Reports older than this are ignored.
pub(crate) const REPORT_TTL: Duration = Duration::from_secs(30);

/// Builds a load report from a pool's current `occupancy`.
pub fn report(occupancy: &Occupancy, sequence: u64) -> PoolLoadReport {
    let count = occupancy.waits.len();
    let wait = |lane: usize| occupancy.waits.get(lane * count.max(LANES) / LANES).copied().map_or(0, millis);
    PoolLoadReport {
        sequence,
        age_ms: 0,
        replicas: u32::try_from(count).unwrap_or(u32::MAX),
        calls: occupancy.calls,
        waits_ms: std::array::from_fn(wait),
    }
}

pub(crate) fn millis(span: Duration) -> u32 {
    u32::try_from(span.as_millis()).unwrap_or(u32::MAX)
}

/// One edge's load estimate for one pool in one region. Instants are those at which a call leaves the edge.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoadEstimate {
    last: Option<(PoolLoadReport, Mono)>,
    /// Calls that left after this instant are not included in the report.
    cutoff: Mono,
    /// When each lane becomes free.
    lanes: [Mono; LANES],
    /// Batches of sent calls: time, count and total prefill.
    sent: VecDeque<(Mono, u32, Duration)>,
    own_calls: u32,
    /// Other edges' calls, in the last report and on average.
    other_calls: u32,
    average_calls: f64,
}

impl LoadEstimate {
    /// Applies a report unless a newer one has arrived. Returns whether it did.
    pub(crate) fn update(&mut self, load: PoolLoadReport, rtt: Duration, now: Mono) -> bool {
        if self.last.is_some_and(|(last, at)| load.sequence <= last.sequence && now < at + SEQUENCE_RESET) {
            return false;
        }
        self.last = Some((load, now));
        self.cutoff = Mono::ZERO + now.since(Mono::ZERO + rtt + Duration::from_millis(load.age_ms.into()));
        self.lanes = load.waits_ms.map(|wait| self.cutoff + Duration::from_millis(wait.into()));
        let mut seen = self.own_calls;
        for (at, calls, prefill) in
            self.sent.iter().skip(self.sent.partition_point(|(at, ..)| *at <= self.cutoff))
        {
            seen = seen.saturating_sub(*calls);
            occupy(&mut self.lanes, load.replicas, *prefill, *at);
        }
        self.other_calls = load.calls.saturating_sub(seen);
        self.average_calls += (f64::from(self.other_calls) - self.average_calls) / 4.0;
        true
    }

    pub(crate) fn begin(&mut self, prefill: Duration, now: Mono) {
        self.own_calls = self.own_calls.saturating_add(1);
        occupy(&mut self.lanes, self.last.map_or(0, |(load, _)| load.replicas), prefill, now);
        if let Some((_, calls, sum)) = self.sent.back_mut().filter(|(at, ..)| now < *at + BATCH) {
            (*calls, *sum) = (calls.saturating_add(1), sum.saturating_add(prefill));
            return;
        }
        if self.sent.len() == BATCHES {
            self.sent.pop_front();
        }
        self.sent.push_back((now, 1, prefill));
    }

    /// The replicas in the last report.
    pub(crate) fn replicas(&self) -> u32 {
        self.last.map_or(0, |(load, _)| load.replicas)
    }

    pub(crate) fn is_accepting(&self) -> bool {
        self.last.is_none_or(|(load, _)| load.replicas > 0)
    }

    pub(crate) const fn end(&mut self) {
        self.own_calls = self.own_calls.saturating_sub(1);
    }

    /// The report's age when a call that leaves now arrives; `None` without a report, as for a provider.
    pub(crate) fn age(&self, now: Mono) -> Option<Duration> {
        self.last.map(|_| now.since(self.cutoff))
    }

    /// The share of the region's slots in use, from 0 to 1; 0 without a valid report.
    pub(crate) fn utilization(&self, speed: &ModelSpeed, now: Mono) -> f64 {
        let Some((load, _)) = self.last.filter(|_| now.since(self.cutoff) < REPORT_TTL) else { return 0.0 };
        let slots = f64::from(speed.slots) * f64::from(load.replicas);
        (f64::from(self.own_calls.saturating_add(self.other_calls)) / slots.max(1.0)).min(1.0)
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a count of calls, saturating"
    )]
    pub(crate) fn wait(&self, speed: &ModelSpeed, placed: u32, now: Mono) -> Duration {
        let Some((load, _)) = self.last else { return Duration::ZERO };
        let age = now.since(self.cutoff);
        if age >= REPORT_TTL {
            return speed.slot_wait(self.own_calls, placed);
        }
        let lane = self
            .lanes
            .iter()
            .take(load.replicas as usize)
            .min()
            .map_or(Duration::ZERO, |free| free.since(now));
        let replaced = (age.as_secs_f64() * 1e3 / f64::from(speed.call_ms.max(1))).min(1.0);
        // Add two standard deviations, assuming Poisson arrivals.
        let likely = self.average_calls + 2.0 * self.average_calls.sqrt();
        let others = f64::from(self.other_calls) * (1.0 - replaced) + likely * replaced;
        lane.max(speed.slot_wait(self.own_calls.saturating_add(others.round() as u32), load.replicas))
    }
}

fn occupy(lanes: &mut [Mono; LANES], replicas: u32, prefill: Duration, at: Mono) {
    if let Some(free) = lanes.iter_mut().take(replicas as usize).min() {
        *free = at.max(*free) + prefill / replicas * replicas.min(4);
    }
}
