//! Learns the concurrency limit of a replica: the calls that keep its server busy without a queue of its own.
//!
//! There is no limit until the server has shown a queue or refused its excess (`refusals`). Its gauges show a queue if it has
//! them (`reports`), and otherwise `probes` and response times (`onset`, then `rounds`). Evidence holds the limit for a short
//! time. Then it *lapses*: it doubles each second, and soon ends. Calls and response times are those of all edges of the
//! region, and each edge adopts the limit that was set last.

mod onset;
mod probes;
mod refusals;
mod reports;
mod rounds;
mod sample;
#[cfg(test)]
mod tests;

use std::time::Duration;

use base::Mono;
use wire::regions::{LearnedLimit, LimitSource};

use crate::speed::rounded;
use crate::{Availability, ServerLoad};
use onset::OnsetDetector;
use probes::QueueProbes;
pub(crate) use refusals::Refusal;
use refusals::RefusalTracker;
pub use reports::ReportCoverage;
use reports::ReportTracker;
use rounds::RoundController;
pub(crate) use sample::TimingSample;

/// How long a queue holds a limit, and a refusal.
const QUEUE_HOLD: Duration = Duration::from_secs(4);
const REFUSAL_HOLD: Duration = Duration::from_millis(500);
/// The time for which a lapsed limit grows before it ends.
const GROWTH: Duration = Duration::from_secs(2);
/// A full server refuses a call beyond a lapsed limit within this time.
const REFUSAL_DELAY: Duration = Duration::from_millis(250);
/// Shorter calls adjust a limit as soon as probes would, in seconds.
const MIN_PROBED_CALL_S: f64 = 0.5;
/// The time in which a call must replace one that has ended, in seconds.
const REFILL_S: f64 = 0.05;
/// The limit of a server that has room.
const UNLIMITED: u32 = u32::MAX;

/// The learned limit of one replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct CapacityEstimator {
    limit: Option<DatedLimit>,
    reports: ReportTracker,
    /// For whole responses, and for streams.
    onsets: [OnsetDetector; 2],
    rounds: RoundController,
    probes: QueueProbes,
    refusals: RefusalTracker,
    /// EWMA of the duration of a call, in seconds; 0 until one has ended.
    call_s: f64,
}

#[derive(Clone, Copy, Debug)]
struct DatedLimit {
    calls: u32,
    expires: Mono,
    /// Whether the server has shown a queue, and not only refusals.
    has_queue: bool,
    /// Whether this edge set it.
    is_own: bool,
}

impl CapacityEstimator {
    /// The most calls that all edges together should have at the replica.
    pub(crate) fn limit(&self, now: Mono) -> Option<u32> {
        let limit = self.in_force(now)?;
        Some(rounded((f64::from(limit.calls) * limit.lapsed(now).as_secs_f64().exp2()).ceil()))
    }

    /// The same, if further calls would wait in the server's queue.
    pub(crate) fn queue_limit(&self, now: Mono) -> Option<u32> {
        self.in_force(now).filter(|limit| limit.has_queue).and_then(|_limit| self.limit(now))
    }

    /// The calls that the server runs at once, which is the limit without its headroom.
    pub(crate) fn slots(&self, now: Mono) -> Option<u32> {
        let DatedLimit { calls, has_queue, .. } = self.in_force(now)?;
        Some(if has_queue { (calls - calls.div_ceil(9)).max(1) } else { calls })
    }

    /// The mean duration of recent calls, if one has ended.
    pub(crate) fn call_duration(&self) -> Option<Duration> {
        Duration::try_from_secs_f64(self.call_s).ok().filter(|duration| !duration.is_zero())
    }

    /// Whether the replica takes one more than `calls`.
    pub(crate) fn availability(&self, calls: u32, now: Mono) -> Availability {
        if self.limit(now).is_some_and(|limit| calls >= limit) {
            return Availability::Full { until: None };
        }
        self.refusals.availability(now)
    }

    /// Judges the evidence that consists in waiting. Call it a few times a second.
    pub(crate) fn tick(&mut self, calls: u32, now: Mono) {
        if !self.uses_timing(now) {
            return;
        }
        match self.in_force(now).filter(|limit| limit.has_queue) {
            None => {
                let running = self.call_duration().and_then(|usual| self.probes.running_in_burst(usual, now));
                running
                    .into_iter()
                    .for_each(|running| self.set_queue_limit(with_headroom(running.into(), 0.0), now));
            }
            Some(limit) if limit.lapsed(now) > Duration::ZERO => {
                if let Some(grown) = self.limit(now).filter(|_| self.probes.is_waiting(now)) {
                    self.set_queue_limit(grown, now);
                }
            }
            // The last round's queue stands while the limit is reached. Another edge takes over only from a silent one.
            Some(limit) => {
                let margin = QUEUE_HOLD / if limit.is_own { 2 } else { 4 };
                if limit.is_reached(calls) && limit.lapsed(now + margin) > Duration::ZERO {
                    self.limit = Some(DatedLimit::of_queue(limit.calls, now));
                }
            }
        }
    }

    /// Records the server's gauges, read while the edges had `calls` there.
    pub(crate) fn on_report(&mut self, load: ServerLoad, calls: u32, now: Mono) {
        let limit = self.in_force(now).filter(|limit| limit.has_queue).map(|limit| limit.calls);
        if let Some(limit) = self.reports.observe(load, calls, limit, self.call_s, now) {
            self.set_queue_limit(limit, now);
        }
    }

    /// Records the response to a call that `began` then.
    pub(crate) fn on_response(&mut self, began: Mono) {
        self.probes.on_response(began);
    }

    /// Records the end of a client's call, which leaves `calls` at the replica.
    pub(crate) fn on_end(&mut self, calls: u32, now: Mono) {
        self.probes.on_end();
        if calls == 0 {
            self.set_queue_limit(UNLIMITED, now);
        }
    }

    /// Records a call that has succeeded.
    pub(crate) fn on_success(&mut self, sample: TimingSample, now: Mono) {
        self.refusals.on_success(sample.calls);
        self.add_timing(sample, now);
        self.review_timing(sample.is_stream, now);
    }

    /// Records a call of another edge that has succeeded.
    pub(crate) fn on_remote_success(&mut self, sample: TimingSample, now: Mono) {
        self.probes.on_end();
        self.add_timing(sample, now);
        // All edges hear of it at once. If each then set a limit, they could adopt each other's, and none would adjust it.
        if self.in_force(now).is_some_and(|limit| limit.is_own && limit.has_queue) {
            self.review_timing(sample.is_stream, now);
        }
    }

    /// Returns whether a probe should follow a call that makes `calls`, because a burst may exceed the server's slots.
    pub(crate) fn take_probe_in_burst(&mut self, calls: u32, now: Mono) -> bool {
        self.uses_timing(now) && self.in_force(now).is_none() && self.probes.take_in_burst(calls, now)
    }

    /// Whether a probe should look for room at a server that has `calls`.
    pub(crate) fn is_probe_due(&self, calls: u32, now: Mono) -> bool {
        let is_due = match self.in_force(now).filter(|limit| limit.has_queue) {
            Some(limit) => limit.is_own && limit.is_reached(calls) && self.probes.is_due_at_limit(now),
            None => self.probes.is_due_to_refute(now),
        };
        is_due && self.uses_timing(now) && self.call_s >= MIN_PROBED_CALL_S
    }

    pub(crate) fn begin_probe(&mut self, calls_ahead: u32, now: Mono) {
        self.probes.begin(calls_ahead, now);
    }

    pub(crate) fn end_probe(&mut self, sent: Mono, is_answered: bool, now: Mono) {
        if is_answered && self.probes.refute_queue(now.since(sent), self.call_duration().unwrap_or_default())
        {
            // The calls have become longer, so earlier times are no measure for them.
            self.onsets = Default::default();
        }
        if is_answered
            && let Some(limit) = self.queue_limit(now)
            && let Some(needed) =
                self.probes.measure_running(sent).map(|running| with_headroom(running.into(), 0.0))
            && needed < limit - limit / 4
        {
            self.set_queue_limit(needed.max(limit / 3), now);
        }
        if self.probes.end(sent, is_answered, now) {
            self.set_queue_limit(UNLIMITED, now);
        }
    }

    /// Ends a limit that has lapsed, and that no refusal has renewed.
    pub(crate) fn remove_lapsed(&mut self, now: Mono) {
        self.limit.take_if(|limit| limit.lapsed(now) >= REFUSAL_DELAY);
    }

    /// Whether response times decide on the limit, because the server gives no gauges.
    pub(crate) fn uses_timing(&self, now: Mono) -> bool {
        !self.reports.is_current(now)
    }

    /// Records a call whose client left, after it had waited this long for the response to start.
    pub(crate) fn on_abandoned(&mut self, is_stream: bool, waited: Duration, now: Mono) {
        if self.onsets.get_mut(usize::from(is_stream)).is_some_and(|onset| onset.add_abandoned(waited)) {
            self.rounds.add_abandoned(waited, now);
            self.review_timing(is_stream, now);
        }
    }

    /// Returns whether a server that has refused a call is busy; otherwise it has failed.
    pub(crate) fn on_refusal(&mut self, refusal: Refusal, now: Mono) -> bool {
        let known = self.in_force(now);
        let is_busy = self.refusals.on_refusal(refusal, known.is_some(), now);
        let is_repeated = self.refusals.is_repeated();
        let is_at_limit = known.is_some_and(|limit| refusal.ahead >= limit.calls - 1);
        if is_busy && (is_repeated || (is_at_limit && self.refusals.exceeds_accepted(refusal))) {
            // Other edges' counts lag, so one refusal takes back only one step.
            let least = known.filter(|_| !is_repeated).map_or(1, |limit| (limit.calls - 1).max(1));
            let calls = refusal.others.min(self.limit(now).unwrap_or(UNLIMITED)).max(least);
            let expires = self.refusals.paused_until.max(now) + REFUSAL_HOLD + GROWTH;
            let queue = known.filter(|limit| limit.has_queue && limit.expires > expires);
            let expires = queue.map_or(expires, |limit| limit.expires);
            self.limit = Some(DatedLimit { calls, expires, has_queue: queue.is_some(), is_own: true });
        }
        is_busy
    }

    /// The limit if this edge has set it, for the others.
    pub(crate) fn announcement(&self, now: Mono) -> Option<LearnedLimit> {
        let limit = self.in_force(now).filter(|limit| limit.is_own)?;
        let paces = self.rounds.unloaded_paces.map(|pace| rounded(pace * 1e6));
        Some(LearnedLimit {
            calls: limit.calls,
            ttl_ms: u32::try_from(limit.expires.since(now).as_millis()).ok()?,
            source: if limit.has_queue { LimitSource::Queue { paces } } else { LimitSource::Refusals },
        })
    }

    /// Adopts another edge's limit, unless this edge has set one that lasts longer, or no evidence could hold it that long.
    pub(crate) fn adopt(&mut self, theirs: LearnedLimit, now: Mono) {
        let expires = now + Duration::from_millis(theirs.ttl_ms.into());
        let is_outlasted = self.limit.is_some_and(|known| known.is_own && known.expires > expires);
        if is_outlasted || expires > now + QUEUE_HOLD + GROWTH {
            return;
        }
        let has_queue = theirs.source != LimitSource::Refusals;
        self.limit = Some(DatedLimit { calls: theirs.calls.max(1), expires, has_queue, is_own: false });
        if let LimitSource::Queue { paces } = theirs.source {
            self.rounds = RoundController::new(paces.map(|pace| f64::from(pace) / 1e6), now);
        }
    }

    fn in_force(&self, now: Mono) -> Option<DatedLimit> {
        self.limit.filter(|limit| now < limit.expires)
    }

    fn add_timing(&mut self, sample: TimingSample, now: Mono) {
        self.probes.on_success();
        self.call_s += (sample.total - self.call_s) / if self.call_s > 0.0 { 16.0 } else { 1.0 };
        if let Some(onset) = self.onsets.get_mut(usize::from(sample.is_stream)) {
            onset.add(sample);
        }
        self.rounds.add(sample, now);
    }

    fn review_timing(&mut self, is_stream: bool, now: Mono) {
        let limit = self.in_force(now).filter(|limit| limit.has_queue);
        if !self.uses_timing(now)
            || limit.is_some_and(|limit| !limit.is_own || limit.lapsed(now) > Duration::ZERO)
        {
            return;
        }
        // Probes measure what rounds could only guess.
        let is_measured =
            self.probes.running.is_some_and(|running| running > 0) && self.call_s >= MIN_PROBED_CALL_S;
        if let Some(DatedLimit { calls: limit, .. }) = limit {
            if is_measured {
                return;
            }
            for (pace, onset) in self.rounds.unloaded_paces.iter_mut().zip(&self.onsets) {
                if *pace <= 0.0 {
                    *pace = onset.pace_below(limit).unwrap_or(0.0);
                }
            }
            if let Some(limit) = self.rounds.next_limit(limit, self.call_s, now) {
                self.set_queue_limit(limit, now);
            }
        } else if let Some(onset) = self.onsets.get(usize::from(is_stream)).and_then(OnsetDetector::detect)
            && (self.call_s < MIN_PROBED_CALL_S || self.probes.confirm_queue(now))
        {
            self.probes.running = None;
            self.rounds = RoundController::after_onset(&onset, is_stream, now);
            self.set_queue_limit(onset.limit, now);
        }
    }

    /// Holds the limit at `calls`, or lets a queue's limit lapse if that is [`UNLIMITED`].
    fn set_queue_limit(&mut self, calls: u32, now: Mono) {
        if calls != UNLIMITED {
            self.limit = Some(DatedLimit::of_queue(calls, now));
        } else if let Some(limit) = self.limit.as_mut().filter(|limit| limit.has_queue) {
            (limit.expires, limit.is_own) =
                (limit.expires.min(now + GROWTH.saturating_sub(REFUSAL_DELAY)), true);
        } else {
            return;
        }
        self.rounds.restart(now);
    }
}

impl DatedLimit {
    fn of_queue(calls: u32, now: Mono) -> Self {
        Self { calls: calls.max(1), expires: now + QUEUE_HOLD + GROWTH, has_queue: true, is_own: true }
    }

    /// Whether a replica with `calls` is at the limit, given that other edges' counts lag.
    const fn is_reached(self, calls: u32) -> bool {
        calls >= self.calls - self.calls / 4
    }

    /// The time since its evidence ran out.
    fn lapsed(self, now: Mono) -> Duration {
        (now + GROWTH).since(self.expires)
    }
}

/// The limit for a server that runs `running` calls and ends `rate` a second. The headroom keeps its slots filled, and
/// shows when it can run more.
fn with_headroom(running: f64, rate: f64) -> u32 {
    rounded(running * 1.125 + rate * REFILL_S + 0.5)
}
