//! Sampling that adapts to load: every event at a low rate, and a shrinking share above a target rate.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use base::Mono;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Keeps about `per_second` events in each second. It takes no lock; a race at the turn of a second only shifts the
/// sampling rate a little, and the weights stay unbiased.
#[derive(Debug)]
pub struct AdaptiveSampler {
    per_second: u32,
    /// The second of the monotonic clock that `current` counts.
    second: AtomicU64,
    current: AtomicU32,
    /// The events of the second before.
    previous: AtomicU32,
}

impl AdaptiveSampler {
    /// A sampler with a target of at least one event per second.
    pub fn new(per_second: u32) -> Self {
        Self {
            per_second: per_second.max(1),
            second: AtomicU64::new(0),
            current: AtomicU32::new(0),
            previous: AtomicU32::new(0),
        }
    }

    /// Counts an event. If it is kept, returns the number of events that it stands for. `random` is uniform.
    pub fn sample(&self, random: u128, now: Mono) -> Option<u32> {
        let second = now.as_nanos() / NANOS_PER_SECOND;
        if self.second.load(Ordering::Relaxed) < second {
            let before = self.second.fetch_max(second, Ordering::Relaxed);
            if before < second {
                let counted = self.current.swap(0, Ordering::Relaxed);
                self.previous.store(if before + 1 == second { counted } else { 0 }, Ordering::Relaxed);
            }
        }
        // The current count takes over during a burst, so the rate drops within the second.
        let current = self.current.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        let one_in = current.max(self.previous.load(Ordering::Relaxed)).div_ceil(self.per_second);
        random.is_multiple_of(u128::from(one_in)).then_some(one_in)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Offers `rate` events in one second. Returns the number kept, and the sum of their weights.
    fn offer(sampler: &AdaptiveSampler, second: u64, rate: u64) -> (usize, u64) {
        let now = Mono::ZERO + Duration::from_secs(second);
        let scrambled = |number: u64| u128::from((number + second).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20);
        let kept: Vec<_> = (0..rate).filter_map(|number| sampler.sample(scrambled(number), now)).collect();
        (kept.len(), kept.into_iter().map(u64::from).sum())
    }

    #[test]
    fn the_share_follows_the_load_and_the_weights_estimate_it() {
        let sampler = AdaptiveSampler::new(200);
        assert_eq!(offer(&sampler, 1, 200), (200, 200));
        let (burst, _estimate) = offer(&sampler, 2, 50_000);
        assert!(burst < 1_600, "the first second of a burst kept {burst}");
        let (steady, estimate) = offer(&sampler, 3, 50_000);
        assert!((150..=250).contains(&steady), "{steady}");
        assert!((37_500..=62_500).contains(&estimate), "{estimate}");
        assert_eq!(offer(&sampler, 5, 100), (100, 100), "after an idle second, every event is kept again");
    }
}
