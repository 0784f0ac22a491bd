//! Detects when a model bills a different number of input tokens than was estimated.
//!
//! Sums are compared over consecutive windows. Calls are thus weighted by size, so that the few template tokens around
//! short calls raise no alert. The ratio is used only after [`MIN_CALLS`] calls.

use std::time::Duration;

use base::{Mono, Tokens};

/// Alert threshold for the ratio, in thousandths. It equals the tolerated error of an estimate.
pub const ALARM_PER_MILLE: u64 = 150;

/// Calls needed in a window before the ratio is used.
pub const MIN_CALLS: u32 = 20;

/// Length of a window, and minimum interval between alerts.
pub const WINDOW: Duration = Duration::from_secs(3_600);

/// Estimated and billed input tokens of one model in the current window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviationTracker {
    window_start: Option<Mono>,
    calls: u32,
    likely: Tokens,
    billed: Tokens,
    last_alert: Option<Mono>,
}

/// A model's deviation after a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviationStatus {
    /// Estimated tokens per thousand billed in this window; `None` with too few calls.
    pub per_mille: Option<u64>,
    /// Whether the ratio exceeds the alert threshold.
    pub deviates: bool,
    /// Whether to alert the operator now.
    pub should_alert: bool,
}

impl DeviationTracker {
    /// Records a call that was estimated at `likely` input tokens and billed for `billed`.
    pub fn billed(&mut self, likely: Tokens, billed: Tokens, now: Mono) -> DeviationStatus {
        if self.window_start.is_none_or(|window_start| now.since(window_start) >= WINDOW) {
            *self = Self { window_start: Some(now), last_alert: self.last_alert, ..Self::default() };
        }
        self.calls = self.calls.saturating_add(1);
        self.likely = self.likely.saturating_add(likely);
        self.billed = self.billed.saturating_add(billed);
        let per_mille = (u128::from(self.likely.0) * 1_000).checked_div(self.billed.0.into());
        let Some(per_mille) = per_mille.filter(|_mean| self.calls >= MIN_CALLS) else {
            return DeviationStatus::default();
        };
        let per_mille = u64::try_from(per_mille).unwrap_or(u64::MAX);
        let deviates = per_mille.abs_diff(1_000) > ALARM_PER_MILLE;
        let should_alert =
            deviates && self.last_alert.is_none_or(|last_alert| now.since(last_alert) >= WINDOW);
        if should_alert {
            self.last_alert = Some(now);
        }
        DeviationStatus { per_mille: Some(per_mille), deviates, should_alert }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_needs_enough_calls_and_is_told_once_in_a_span() {
        let mut model = DeviationTracker::default();
        let mut now = Mono::ZERO;
        let mut last_alert = Vec::new();
        for call in 1..=500_u32 {
            now = now + Duration::from_secs(20);
            let standing = model.billed(Tokens(80), Tokens(100), now);
            if standing.should_alert {
                last_alert.push(call);
            }
        }
        assert_eq!(last_alert, [20, 200, 380], "at first with the twentieth call, then each hour");
    }

    #[test]
    fn means_within_what_estimates_are_held_to_are_no_alarm() {
        for (likely, deviates) in [(850, false), (849, true), (1_150, false), (1_151, true)] {
            let mut model = DeviationTracker::default();
            let mut last = DeviationStatus::default();
            for _call in 0..MIN_CALLS {
                last = model.billed(Tokens(likely), Tokens(1_000), Mono::ZERO);
            }
            assert_eq!((last.per_mille, last.deviates), (Some(likely), deviates));
        }
    }

    #[test]
    fn a_long_call_outweighs_short_ones_and_old_calls_are_forgotten() {
        let mut model = DeviationTracker::default();
        for _call in 0..MIN_CALLS {
            model.billed(Tokens(1), Tokens(9), Mono::ZERO);
        }
        let standing = model.billed(Tokens(10_000), Tokens(10_000), Mono::ZERO);
        assert!(!standing.deviates, "{standing:?}");
        let later = model.billed(Tokens(1), Tokens(9), Mono::ZERO + WINDOW);
        assert_eq!(later, DeviationStatus::default(), "a new span says nothing yet");
        let nothing = DeviationTracker::default().billed(Tokens(5), Tokens(0), Mono::ZERO);
        assert_eq!(nothing, DeviationStatus::default());
    }
}
