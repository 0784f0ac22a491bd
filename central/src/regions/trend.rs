//! Tells lasting demand from a short peak, because a replica that placement starts stays for 15 minutes.
//!
//! Demand also peaks for a moment whenever caches are cold, as they are after placement's own changes.

use scheduler::ClassDemand;
use wire::regions::PoolLoadReport;

/// Samples, one a second, over which demand is averaged.
const MEAN_SAMPLES: u64 = 60;
/// A region has a queue if calls wait this long at its median replica.
const QUEUE_MS: u32 = 500;

/// The recent demand and queues of one pool.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DemandTrend {
    samples: u64,
    /// The mean demand times `samples`.
    sum: u64,
    /// A bit for each of the last eight samples that had a queue.
    queues: u8,
}

impl DemandTrend {
    /// Adds a sample of the pool's demand and of its regions' loads.
    pub(super) fn observe(
        &mut self,
        demands: &[ClassDemand],
        mut loads: impl Iterator<Item = PoolLoadReport>,
    ) {
        let has_queue =
            loads.any(|load| load.waits_ms.get(load.replicas.min(4) as usize / 2) >= Some(&QUEUE_MS));
        self.queues = self.queues << 1 | u8::from(has_queue);
        if self.samples == MEAN_SAMPLES {
            self.sum -= self.sum.div_ceil(MEAN_SAMPLES);
        }
        self.sum += total(demands);
        self.samples = if self.sum == 0 { 0 } else { (self.samples + 1).min(MEAN_SAMPLES) };
    }

    /// Whether calls have waited for most of the last seconds.
    pub(super) const fn is_queueing(&self) -> bool {
        self.queues.count_ones() >= 6
    }

    /// Reduces `demands` to their recent mean, unless calls wait.
    pub(super) fn limit(&self, demands: &mut [ClassDemand]) {
        let current = total(demands);
        let Some(mean) = self.sum.checked_div(self.samples) else { return };
        for demand in demands.iter_mut().filter(|_| mean < current && !self.is_queueing()) {
            let limited = u64::from(demand.rate).saturating_mul(mean.max(1)).div_ceil(current);
            demand.rate = u32::try_from(limited).unwrap_or(demand.rate);
        }
    }
}

fn total(demands: &[ClassDemand]) -> u64 {
    demands.iter().map(|demand| u64::from(demand.rate)).sum()
}

#[cfg(test)]
mod tests {
    use wire::regions::{ClassId, Site, SiteSet};

    use super::*;

    #[test]
    fn a_peak_counts_in_full_only_if_it_lasts_or_makes_calls_wait() {
        let demand =
            |rate| [ClassDemand { origin: Site::default(), class: ClassId(0), allowed: SiteSet::ALL, rate }];
        let counted = |seconds, wait_ms| {
            let mut trend = DemandTrend::default();
            let mut peak = demand(4_000);
            let load = PoolLoadReport { replicas: 6, waits_ms: [wait_ms; 4], ..PoolLoadReport::default() };
            (0..100).for_each(|_| trend.observe(&demand(1_000), std::iter::empty()));
            (0..seconds).for_each(|_| trend.observe(&peak, std::iter::once(load)));
            trend.limit(&mut peak);
            peak[0].rate
        };
        assert!(counted(10, 0) < 1_500 && counted(300, 0) > 3_900);
        assert_eq!(counted(10, 2_000), 4_000);
    }
}
