//! What an edge learns of a site from its own calls: by how much predictions are off, and how often calls fail.
//!
//! This is what finds a site that is slow or whose reports lie. The figures fade while nothing is learned, or a site
//! that is avoided would be avoided for ever.
//!
//! A queue must not pass for slowness: calls would flee, queue elsewhere, and make that site look slow in turn. So the
//! factor is a geometric mean, which a few long waits hardly move, and a site is slow only if even its quickest answers are.

use std::time::Duration;

use base::Mono;

use crate::Decision;

/// Weight of a sample in the factor.
const LEARN: f64 = 0.05;

/// Seconds that a failure is counted as, since failing fast must not look fast (Linkerd's default).
const PENALTY: f64 = 5.0;

/// Seconds in which the factor and the failures fade to a half.
const FACTOR_FADES: f64 = 120.0;
const FAILURES_FADE: f64 = 5.0;

/// How long a sample is recent.
const RECENT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Correction {
    /// The factor less one.
    excess: f64,
    failures: f64,
    sampled: Option<Mono>,
    /// The least time to a first byte by its bare prefill, in the last span of five seconds and in this one.
    quickest: [f64; 2],
    span_ends: Mono,
}

impl Correction {
    /// Observed by predicted time, 0.2 to 30.
    pub(crate) fn factor(&self, now: Mono) -> f64 {
        1.0 + self.excess * self.kept(FACTOR_FADES, now)
    }

    /// The part of the factor that no queue explains.
    pub(crate) fn slowdown(&self, now: Mono) -> f64 {
        self.quickest.into_iter().fold(self.factor(now), f64::min)
    }

    /// Seconds that failures add to a call's cost.
    pub(crate) fn penalty(&self, now: Mono) -> f64 {
        PENALTY * self.failures * self.kept(FAILURES_FADE, now)
    }

    pub(crate) fn is_recent(&self, now: Mono) -> bool {
        self.sampled.is_some_and(|at| now < at + RECENT)
    }

    pub(crate) fn answered(&mut self, observed: Duration, decision: &Decision, now: Mono) {
        self.count(0.0, now);
        if observed.is_zero() || decision.prefill.is_zero() {
            return;
        }
        let by =
            |span: Duration| observed.div_duration_f64(span.max(Duration::from_millis(1))).clamp(0.2, 30.0);
        let factor = self.factor(now);
        self.excess = factor * (by(decision.nominal) / factor).powf(LEARN) - 1.0;
        if now >= self.span_ends {
            (self.quickest, self.span_ends) = ([self.quickest[1], f64::MAX], now + RECENT / 2);
        }
        self.quickest[1] = self.quickest[1].min(by(decision.prefill));
    }

    pub(crate) fn failed(&mut self, now: Mono) {
        self.count(1.0, now);
    }

    fn count(&mut self, failure: f64, now: Mono) {
        self.excess *= self.kept(FACTOR_FADES, now);
        self.failures *= self.kept(FAILURES_FADE, now);
        self.failures += (failure - self.failures) / 100.0;
        self.sampled = Some(now);
    }

    fn kept(&self, half: f64, now: Mono) -> f64 {
        self.sampled.map_or(0.0, |at| half / (half + now.since(at).as_secs_f64()))
    }
}
