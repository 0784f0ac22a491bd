//! Learns the concurrency limit of a replica: the calls that keep its server busy without a queue of its own.
//!
//! There is no limit until the server has shown a queue. Its gauges decide if it has them (`reports`), and otherwise the
//! response times (`onset`, then `rounds`). A server that refuses its excess also bounds the limit by that (`refusals`).
//! Calls and response times are those of all edges of the region, and each edge adopts the limit that was set last.

mod onset;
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
pub(crate) use refusals::Refusal;
use refusals::RefusalTracker;
pub use reports::ReportCoverage;
use reports::ReportTracker;
use rounds::RoundController;
pub(crate) use sample::TimingSample;

/// A limit that calls do not reach ends after this time. One from refusals is cheap to learn again.
const QUEUE_LIMIT_TTL: Duration = Duration::from_secs(600);
const REFUSAL_LIMIT_TTL: Duration = Duration::from_secs(60);
/// The edge that set a limit from response times adjusts it alone, until it has not done so for this time and this many
/// call durations.
const TAKEOVER: (Duration, f64) = (Duration::from_secs(15), 10.0);
/// The time in which a call must replace one that has ended, in seconds.
const REFILL_S: f64 = 0.05;
/// The value of a limit that was removed.
const UNLIMITED: u32 = u32::MAX;

/// The learned limit of one replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct CapacityEstimator {
    queue_limit: Option<DatedLimit>,
    refusal_limit: Option<DatedLimit>,
    reports: ReportTracker,
    /// For whole responses, and for streams.
    onsets: [OnsetDetector; 2],
    rounds: RoundController,
    refusals: RefusalTracker,
    /// EWMA of the duration of a call, in seconds; 0 until one has ended.
    call_s: f64,
}

#[derive(Clone, Copy, Debug)]
struct DatedLimit {
    calls: u32,
    expires: Mono,
    /// Whether this edge set it.
    is_own: bool,
}

impl CapacityEstimator {
    /// The most calls that all edges together should have at the replica.
    pub(crate) fn limit(&self, now: Mono) -> Option<u32> {
        in_force(self.queue_limit, now).into_iter().chain(in_force(self.refusal_limit, now)).min()
    }

    /// The calls that the server runs at once, which is the limit without its headroom.
    pub(crate) fn slots(&self, now: Mono) -> Option<u32> {
        let running = in_force(self.queue_limit, now).map(|limit| (limit - limit.div_ceil(9)).max(1));
        running.into_iter().chain(in_force(self.refusal_limit, now)).min()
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

    /// Records the server's gauges, read while the edges had `calls` there.
    pub(crate) fn on_report(&mut self, load: ServerLoad, calls: u32, now: Mono) {
        let limit = in_force(self.queue_limit, now);
        if let Some(limit) = self.reports.observe(load, calls, limit, self.call_s, now) {
            self.set_queue_limit(limit, now);
        }
    }

    /// Records a call that has succeeded.
    pub(crate) fn on_success(&mut self, sample: TimingSample, now: Mono) {
        if let Some(limit) = self.refusals.on_success(sample.calls, in_force(self.refusal_limit, now)) {
            self.refusal_limit = Some(DatedLimit::own(limit, now + REFUSAL_LIMIT_TTL));
        }
        self.add_timing(sample, now);
        self.review_timing(sample.is_stream, now);
    }

    /// Records a call of another edge that has succeeded.
    pub(crate) fn on_remote_success(&mut self, sample: TimingSample, now: Mono) {
        self.add_timing(sample, now);
        // All edges hear of it at once. If each then set a limit, they could adopt each other's, and none would adjust it.
        if in_force(self.queue_limit.filter(|limit| limit.is_own), now).is_some() {
            self.review_timing(sample.is_stream, now);
        }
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
        let limit = in_force(self.refusal_limit, now);
        let is_busy = self.refusals.on_refusal(refusal, limit.is_some(), now);
        if is_busy && (self.refusals.is_repeated() || limit.is_some_and(|limit| refusal.ahead >= limit - 1)) {
            // Other edges' counts lag, so one refusal takes back only one step.
            let calls = limit
                .filter(|_| !self.refusals.is_repeated())
                .map_or(refusal.others, |limit| refusal.others.clamp(limit - 1, limit));
            self.refusal_limit = Some(DatedLimit::own(calls, now + REFUSAL_LIMIT_TTL));
        }
        is_busy
    }

    /// The limits that this edge has set, for the others.
    pub(crate) fn announcements(&self, now: Mono) -> impl Iterator<Item = LearnedLimit> + use<> {
        let paces = self.rounds.unloaded_paces.map(|pace| rounded(pace * 1e6));
        let limits =
            [(self.queue_limit, LimitSource::Queue { paces }), (self.refusal_limit, LimitSource::Refusals)];
        limits.into_iter().filter_map(move |(limit, source)| {
            let limit = limit.filter(|limit| limit.is_own && now < limit.expires)?;
            let ttl_ms = u32::try_from(limit.expires.since(now).as_millis()).ok()?;
            Some(LearnedLimit { calls: limit.calls, ttl_ms, source })
        })
    }

    /// Adopts another edge's limit, unless this edge knows a newer one.
    pub(crate) fn adopt(&mut self, theirs: LearnedLimit, now: Mono) {
        let expires = now + Duration::from_millis(theirs.ttl_ms.into()).min(QUEUE_LIMIT_TTL);
        let known = match theirs.source {
            LimitSource::Queue { .. } => &mut self.queue_limit,
            LimitSource::Refusals => &mut self.refusal_limit,
        };
        if known.is_none_or(|known| known.expires < expires) {
            *known = Some(DatedLimit { is_own: false, ..DatedLimit::own(theirs.calls, expires) });
            if let LimitSource::Queue { paces } = theirs.source {
                self.rounds = RoundController::new(paces.map(|pace| f64::from(pace) / 1e6), now);
            }
        }
    }

    fn add_timing(&mut self, sample: TimingSample, now: Mono) {
        self.call_s += (sample.total - self.call_s) / if self.call_s > 0.0 { 16.0 } else { 1.0 };
        if let Some(onset) = self.onsets.get_mut(usize::from(sample.is_stream)) {
            onset.add(sample);
        }
        self.rounds.add(sample, now);
    }

    fn review_timing(&mut self, is_stream: bool, now: Mono) {
        let patience = TAKEOVER.0.max(Duration::from_secs(rounded(self.call_s * TAKEOVER.1).into()));
        let is_adjusted_elsewhere =
            |limit: DatedLimit| !limit.is_own && limit.expires + patience > now + QUEUE_LIMIT_TTL;
        if !self.uses_timing(now) || self.queue_limit.is_some_and(is_adjusted_elsewhere) {
            return;
        }
        if let Some(limit) = in_force(self.queue_limit, now) {
            for (pace, onset) in self.rounds.unloaded_paces.iter_mut().zip(&self.onsets) {
                if *pace <= 0.0 {
                    *pace = onset.pace_below(limit).unwrap_or(0.0);
                }
            }
            if let Some(limit) = self.rounds.next_limit(limit, self.call_s, now) {
                self.set_queue_limit(limit, now);
            }
        } else if let Some(onset) = self.onsets.get(usize::from(is_stream)).and_then(OnsetDetector::detect) {
            self.rounds = RoundController::after_onset(&onset, is_stream, now);
            self.set_queue_limit(onset.limit, now);
        }
    }

    fn set_queue_limit(&mut self, calls: u32, now: Mono) {
        self.queue_limit = Some(DatedLimit::own(calls, now + QUEUE_LIMIT_TTL));
        self.rounds.restart(now);
    }
}

impl DatedLimit {
    fn own(calls: u32, expires: Mono) -> Self {
        Self { calls: calls.max(1), expires, is_own: true }
    }
}

fn in_force(limit: Option<DatedLimit>, now: Mono) -> Option<u32> {
    limit.filter(|limit| now < limit.expires && limit.calls != UNLIMITED).map(|limit| limit.calls)
}

/// The limit for a server that runs `running` calls and ends `rate` a second. The headroom keeps its slots filled, and
/// shows when it can run more.
fn with_headroom(running: f64, rate: f64) -> u32 {
    rounded(running * 1.125 + rate * REFILL_S + 0.5)
}
