//! Measures a model's load in fully used replicas.
//!
//! The load is the rate of arrivals times the part of a replica that one request takes, so a backlog does not raise it.
//! Two observations correct that: the requests in progress, and a lasting queue that the rate does not explain, as with
//! clients that each wait for their response.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use base::Mono;
use wire::catalog::SpeedProfile;
use wire::regions::{ClassId, OUTPUT_WEIGHT, PoolLoadReport, Site, SiteSet};

use super::requirements::TARGET_UTILIZATION;
use crate::conditions::round;

/// Arrivals are counted, and the load is estimated, in steps of this length.
const STEP: Duration = Duration::from_secs(5);
/// The windows over which a rate is measured, in steps. The shortest counts only while requests wait.
const SHORT_WINDOW: usize = 4;
const MINUTE: usize = 12;
const LONG_WINDOW: usize = 5 * MINUTE;
/// A queue is judged by its change over at most this many steps.
const QUEUE_WINDOW: usize = 2 * MINUTE;
/// A model keeps a replica for this long after its last request.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// A region has a queue if requests wait this long at its median replica.
const QUEUE_MS: u32 = 500;
/// The intended mean wait for the prefill of other requests, in seconds.
const PREFILL_WAIT_S: f64 = 0.2;
/// The slots of a replica whose speed is unknown.
const ASSUMED_SLOTS: f64 = 32.0;
/// A queue multiplies the replicas by at most this factor at a time.
const MAX_QUEUE_FACTOR: f64 = 4.0;

/// The load of one class of a model's requests, in fully used replicas.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClassLoad {
    /// The sites that may serve the class.
    pub allowed: SiteSet,
    /// The highest estimate of the last minute.
    pub current: f64,
    /// The highest estimate of the last five minutes.
    pub recent: f64,
    /// The time since a request last arrived, waited or ran.
    pub idle: Duration,
    /// Each origin's share of the recent requests.
    pub origins: Vec<(Site, f64)>,
}

/// The requests for one model at the replicas of one region.
#[derive(Clone, Copy, Debug, Default)]
pub struct RegionLoad {
    pub report: PoolLoadReport,
    /// Requests that wait at the region's edges for a free slot.
    pub queued: u32,
}

/// The recent requests for one model.
#[derive(Clone, Debug, Default)]
pub struct DemandTracker {
    /// The classes with a request within [`IDLE_TIMEOUT`].
    classes: BTreeMap<ClassId, ClassHistory>,
    speed: Option<SpeedProfile>,
    /// The requests that a replica ran when it was last full. Edges forget this once replicas have room.
    full_slots: Option<f64>,
    /// The moving average of the requests in progress while none waits.
    running: f64,
    /// The consecutive steps in which requests waited in every region, with the same replicas, newest first.
    queue: VecDeque<QueueSample>,
    /// Whether the last step ended with a queue at an edge.
    was_queued: bool,
    step_began: Option<Mono>,
    last_request: Option<Mono>,
}

#[derive(Clone, Debug, Default)]
struct ClassHistory {
    last_used: Mono,
    /// The arrivals of the current step.
    arrivals: f64,
    /// The arrivals and the estimated load of each past step, newest first.
    counts: VecDeque<f64>,
    estimates: VecDeque<f64>,
    current: f64,
    recent: f64,
    /// The decaying number of requests from each origin.
    origins: BTreeMap<Site, f64>,
}

#[derive(Clone, Copy, Debug)]
struct QueueSample {
    replicas: u32,
    /// Requests in progress and waiting.
    open: f64,
    arrivals: f64,
}

impl DemandTracker {
    /// Records that a class is in use at `origin`, with this many new requests.
    pub fn record(&mut self, origin: Site, class: ClassId, arrivals: u32, now: Mono) {
        self.last_request = Some(now);
        let history = self.classes.entry(class).or_default();
        history.last_used = now;
        history.arrivals += f64::from(arrivals);
        *history.origins.entry(origin).or_insert(1.0) += f64::from(arrivals);
    }

    /// Records the state of the model's replicas; call this at least every five seconds. A model that `is_loading` its
    /// first replica stays in use, even if its requests have stopped waiting.
    pub fn observe(
        &mut self,
        regions: &[RegionLoad],
        speed: Option<SpeedProfile>,
        is_loading: bool,
        now: Mono,
    ) {
        self.speed = speed;
        let is_running = regions.iter().any(|region| region.report.calls > 0);
        // Only continuous use counts, because health checks also run at replicas.
        if let Some(last) = self.classes.values_mut().max_by_key(|class| class.last_used)
            && (is_running || is_loading)
            && now.since(last.last_used) <= 2 * STEP
        {
            last.last_used = now;
        }
        let elapsed = now.since(*self.step_began.get_or_insert(now));
        if elapsed >= STEP {
            self.step_began = Some(now);
            self.classes.retain(|_, class| now.since(class.last_used) < IDLE_TIMEOUT);
            self.learn_slots(regions);
            self.end_step(regions, elapsed);
        }
    }

    /// The load of each class in use. `allowed` returns the sites of a class that still exists.
    pub fn loads(&self, allowed: impl Fn(ClassId) -> Option<SiteSet>, now: Mono) -> Vec<ClassLoad> {
        let loads = self.classes.iter().filter_map(|(class, history)| {
            let total: f64 = history.origins.values().sum();
            Some(ClassLoad {
                allowed: allowed(*class)?,
                current: history.current,
                recent: history.recent,
                idle: now.since(history.last_used),
                origins: history
                    .origins
                    .iter()
                    .map(|(site, count)| (*site, count / total.max(f64::MIN_POSITIVE)))
                    .collect(),
            })
        });
        loads.collect()
    }

    /// The time since the last request; the longest duration if there was none.
    pub fn idle(&self, now: Mono) -> Duration {
        self.last_request.map_or(Duration::MAX, |last| now.since(last))
    }

    /// The work tokens per second of one replica.
    pub fn peak(&self) -> u32 {
        let speed = self.speed.unwrap_or(SpeedProfile::ASSUMED);
        let work = u64::from(speed.input_tokens) + u64::from(speed.output_tokens) * OUTPUT_WEIGHT;
        round(work as f64 / self.replica_seconds(speed)).max(1)
    }

    fn slots(&self) -> f64 {
        let reported = self.speed.map(|speed| f64::from(speed.slots));
        reported.into_iter().chain(self.full_slots).reduce(f64::min).unwrap_or(ASSUMED_SLOTS).max(1.0)
    }

    /// The time for which a mean request takes a whole replica: its uncached prefill, or its share of the slots.
    fn replica_seconds(&self, speed: SpeedProfile) -> f64 {
        let prefill = prefill_seconds(speed);
        let decode = f64::from(speed.output_tokens) / f64::from(speed.decode_tokens_per_s.max(1));
        prefill.max((prefill + decode) / self.slots())
    }

    fn learn_slots(&mut self, regions: &[RegionLoad]) {
        let full = regions.iter().filter(|region| region.queued > 0 && region.report.calls > 0);
        let running = full.map(RegionLoad::calls_per_replica).reduce(f64::max);
        let was_queued = std::mem::replace(&mut self.was_queued, running.is_some());
        if let Some(running) = running.filter(|_| was_queued) {
            self.full_slots = Some(self.speed.map_or(running, |speed| running.min(speed.slots.into())));
        } else if let Some(slots) = &mut self.full_slots {
            // An edge sends a full replica one more request than it runs.
            let unhindered = regions.iter().filter(|region| !region.has_queue());
            *slots = unhindered.map(|region| region.calls_per_replica() - 1.0).fold(*slots, f64::max);
        }
    }

    fn end_step(&mut self, regions: &[RegionLoad], elapsed: Duration) {
        let serving = || regions.iter().filter(|region| region.report.replicas > 0);
        let is_saturated = serving().all(RegionLoad::has_queue);
        let has_queue = is_saturated || serving().any(RegionLoad::has_queue);
        let sample = QueueSample {
            replicas: serving().fold(0, |sum, region| sum.saturating_add(region.report.replicas)),
            open: serving().map(|region| f64::from(region.report.calls) + f64::from(region.queued)).sum(),
            arrivals: self.classes.values().map(|class| class.arrivals).sum(),
        };
        self.queue.retain(|earlier| is_saturated && earlier.replicas == sample.replicas);
        if is_saturated && sample.replicas > 0 {
            push_bounded(&mut self.queue, sample, QUEUE_WINDOW);
        } else if !has_queue || sample.replicas == 0 {
            self.running += (sample.open - self.running) / MINUTE as f64;
        }
        let seconds = self.speed.map_or(0.0, |speed| self.replica_seconds(speed));
        // Overloaded replicas lose their caches, so their prefills are already longer than those of enough replicas.
        let unhindered = self.speed.filter(|_| self.queue.is_empty());
        let provisioned = unhindered.map_or(0.0, padded_prefill_seconds).max(seconds);
        let by_rate: Vec<_> =
            self.classes.values_mut().map(|class| class.end_step(elapsed, has_queue) * provisioned).collect();
        let total: f64 = by_rate.iter().sum();
        let observed = self.queue_load(seconds).unwrap_or(0.0).max(self.running / self.slots());
        let weights: f64 = self.classes.values().map(ClassHistory::weight).sum();
        for (class, load) in self.classes.values_mut().zip(by_rate) {
            let unexplained = (observed - total).max(0.0) * class.weight() / weights;
            push_bounded(&mut class.estimates, load + unexplained, LONG_WINDOW);
            class.current = class.estimates.iter().take(MINUTE).copied().fold(0.0, f64::max);
            class.recent = class.estimates.iter().copied().fold(0.0, f64::max);
        }
    }

    /// The load that a lasting queue shows. `None` if the queue shrinks, or if requests of `seconds` each explain it.
    fn queue_load(&self, seconds: f64) -> Option<f64> {
        let steps = self.queue.len().checked_sub(1).filter(|steps| *steps >= SHORT_WINDOW)?;
        let newest = self.queue.front()?;
        let replicas = f64::from(newest.replicas);
        let arrivals: f64 = self.queue.iter().take(steps).map(|sample| sample.arrivals).sum();
        let growth = newest.open - self.queue.back()?.open;
        let utilization = arrivals * seconds / (steps as f64 * STEP.as_secs_f64() * replicas);
        let least = self.queue.iter().map(|sample| sample.open).fold(f64::MAX, f64::min);
        let most = self.queue.iter().map(|sample| sample.open).fold(0.0, f64::max);
        // Independent arrivals would make the number vary by about their square root.
        let is_constant = most - least <= arrivals.sqrt() / 4.0;
        let factor = if is_constant {
            least / (replicas * self.slots())
        } else {
            arrivals / (arrivals - growth).max(1.0)
        };
        (utilization < 1.25 && (is_constant || growth > 0.0))
            .then(|| replicas * factor.clamp(1.0, MAX_QUEUE_FACTOR))
    }
}

impl RegionLoad {
    fn has_queue(&self) -> bool {
        self.queued > 0 || self.report.waits_ms[self.report.replicas.min(4) as usize / 2] >= QUEUE_MS
    }

    fn calls_per_replica(&self) -> f64 {
        f64::from(self.report.calls) / f64::from(self.report.replicas.max(1))
    }
}

impl ClassHistory {
    /// Returns the lasting rate of arrivals per second.
    fn end_step(&mut self, elapsed: Duration, has_queue: bool) -> f64 {
        let count = std::mem::take(&mut self.arrivals) * STEP.div_duration_f64(elapsed);
        push_bounded(&mut self.counts, count, LONG_WINDOW);
        self.origins.values_mut().for_each(|count| *count *= 1.0 - 1.0 / LONG_WINDOW as f64);
        let short = if has_queue { self.rate(SHORT_WINDOW) } else { 0.0 };
        short.max(self.rate(MINUTE)).max(self.rate(LONG_WINDOW))
    }

    /// The rate of the window's quieter half, which excludes a burst, less one standard deviation, which excludes chance.
    fn rate(&self, window: usize) -> f64 {
        let half = |skipped: usize| self.counts.iter().skip(skipped).take(window / 2).sum::<f64>();
        let count = 2.0 * half(0).min(half(window / 2));
        (count - count.sqrt()).max(0.0) / (window as f64 * STEP.as_secs_f64())
    }

    /// The class's part in a load that is observed only for the whole model. It is positive.
    fn weight(&self) -> f64 {
        self.counts.iter().take(MINUTE).sum::<f64>() + 0.01
    }
}

fn prefill_seconds(speed: SpeedProfile) -> f64 {
    f64::from(speed.first_token_ms) / 1e3
        + f64::from(speed.input_tokens) / f64::from(speed.prefill_tokens_per_s.max(1))
}

/// A prefill with up to half as much idle time. Requests queue for the one replica that has their prefix, and in such an
/// M/M/1 queue, the mean wait stays at [`PREFILL_WAIT_S`] only if longer prefills use the replica less.
fn padded_prefill_seconds(speed: SpeedProfile) -> f64 {
    let prefill = prefill_seconds(speed);
    prefill * (TARGET_UTILIZATION * (1.0 + prefill / PREFILL_WAIT_S)).clamp(1.0, 1.5)
}

fn push_bounded<T>(values: &mut VecDeque<T>, newest: T, limit: usize) {
    values.truncate(limit - 1);
    values.push_front(newest);
}
