//! Hedging budget and delay. A second copy of a call may be sent after the 95th percentile of the time to first byte,
//! for at most one call in fifty (Dean and Barroso, "The Tail at Scale", 2013).

use std::collections::VecDeque;
use std::time::Duration;

use base::Mono;

/// Calls needed to earn one hedge.
const CALLS_PER_HEDGE: u32 = 50;

/// Maximum number of hedges that can be saved up.
const MAX_SAVED_HEDGES: u32 = 20;

/// Minimum and maximum number of samples for the percentile, and how often it is recomputed.
const MIN_SAMPLES: usize = 20;
const MAX_SAMPLES: usize = 256;
const REFRESH: Duration = Duration::from_secs(3);

/// Limits the share of calls that are hedged, and derives the hedging delay from recent times to first byte.
#[derive(Clone, Debug, Default)]
pub(crate) struct HedgeBudget {
    calls: u32,
    samples: VecDeque<Duration>,
    delay: Option<Duration>,
    next_refresh: Mono,
}

impl HedgeBudget {
    pub(crate) fn deposit(&mut self) {
        self.calls = (self.calls + 1).min(CALLS_PER_HEDGE * MAX_SAVED_HEDGES);
    }

    pub(crate) fn try_withdraw(&mut self) -> bool {
        self.calls.checked_sub(CALLS_PER_HEDGE).inspect(|left| self.calls = *left).is_some()
    }

    pub(crate) const fn delay(&self) -> Option<Duration> {
        self.delay
    }

    pub(crate) fn record_first_byte(&mut self, after: Duration) {
        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(after);
    }

    pub(crate) fn tick(&mut self, now: Mono) {
        if now >= self.next_refresh && self.samples.len() >= MIN_SAMPLES {
            let mut samples = Vec::from(self.samples.clone());
            self.delay = Some(*samples.select_nth_unstable(self.samples.len() * 95 / 100).1);
            self.next_refresh = now + REFRESH;
        }
    }
}
