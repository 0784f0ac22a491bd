//! Learns from an edge's own calls how far its predictions for a site are off, and how often calls there fail.
//!
//! This detects a site that is slow or whose load reports are wrong. The figures decay without new samples, so that an
//! avoided site is eventually tried again.
//!
//! Queueing must not be mistaken for slowness: calls would move away, queue elsewhere, and make that site look slow in
//! turn. The factor is therefore a geometric mean, which a few long waits hardly affect, and a site is slow only if
//! even its fastest responses are.

use std::time::Duration;

use base::Mono;

use crate::SiteDecision;

/// Weight of a sample in the factor.
const EWMA_WEIGHT: f64 = 0.05;

/// Seconds that a failure counts as, so that failing fast does not look fast (Linkerd's default).
const FAILURE_PENALTY_S: f64 = 5.0;

/// Seconds after which the factor and the failure rate have decayed to half.
const FACTOR_DECAY_S: f64 = 120.0;
const FAILURE_DECAY_S: f64 = 5.0;

/// How long a sample counts as recent.
const RECENT: Duration = Duration::from_secs(10);

/// The factor by which a site's predicted latency is corrected, and the site's failure rate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LatencyCorrection {
    /// The factor minus one.
    excess: f64,
    failures: f64,
    sampled: Option<Mono>,
    /// The lowest ratio of time to first byte to pure prefill time, in the previous and the current five-second window.
    quickest: [f64; 2],
    window_ends: Mono,
}

impl LatencyCorrection {
    /// Observed divided by predicted time, from 0.2 to 30.
    pub(crate) fn factor(&self, now: Mono) -> f64 {
        1.0 + self.excess * self.decay(FACTOR_DECAY_S, now)
    }

    /// The part of the factor that queueing does not explain.
    pub(crate) fn slowdown(&self, now: Mono) -> f64 {
        self.quickest.into_iter().fold(self.factor(now), f64::min)
    }

    /// Seconds that failures add to a call's cost.
    pub(crate) fn penalty(&self, now: Mono) -> f64 {
        FAILURE_PENALTY_S * self.failures * self.decay(FAILURE_DECAY_S, now)
    }

    pub(crate) fn is_recent(&self, now: Mono) -> bool {
        self.sampled.is_some_and(|at| now < at + RECENT)
    }

    pub(crate) fn record_response(&mut self, observed: Duration, decision: &SiteDecision, now: Mono) {
        self.count(0.0, now);
        if observed.is_zero() || decision.prefill.is_zero() {
            return;
        }
        let ratio_to =
            |span: Duration| observed.div_duration_f64(span.max(Duration::from_millis(1))).clamp(0.2, 30.0);
        let factor = self.factor(now);
        self.excess = factor * (ratio_to(decision.nominal) / factor).powf(EWMA_WEIGHT) - 1.0;
        if now >= self.window_ends {
            (self.quickest, self.window_ends) = ([self.quickest[1], f64::MAX], now + RECENT / 2);
        }
        self.quickest[1] = self.quickest[1].min(ratio_to(decision.prefill));
    }

    pub(crate) fn record_failure(&mut self, now: Mono) {
        self.count(1.0, now);
    }

    fn count(&mut self, failure: f64, now: Mono) {
        self.excess *= self.decay(FACTOR_DECAY_S, now);
        self.failures *= self.decay(FAILURE_DECAY_S, now);
        self.failures += (failure - self.failures) / 100.0;
        self.sampled = Some(now);
    }

    fn decay(&self, half: f64, now: Mono) -> f64 {
        self.sampled.map_or(0.0, |at| half / (half + now.since(at).as_secs_f64()))
    }
}
