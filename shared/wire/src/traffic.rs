//! The counts of ended requests that an edge sends to every central node each second, for the live view.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{ModelName, TenantName};
use serde::{Deserialize, Serialize};

use crate::regions::SiteName;

/// The upper bound of the first bucket of a [`LatencyHistogram`], in microseconds.
const FIRST_BOUND_US: u64 = 64;

/// The requests that ended at one edge since its last report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficReport {
    /// The period that the report covers.
    pub span_ms: u32,
    /// The keys that had requests.
    pub rows: Vec<(TrafficKey, TrafficCounts)>,
    /// Whether some requests were counted without their tenant, because there were too many keys.
    pub is_truncated: bool,
}

/// The dimensions by which requests are counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TrafficKey {
    /// `None` if the client was not authenticated.
    pub tenant: Option<TenantName>,
    /// The model of the last attempt, or else the requested name if it is a configured model.
    pub model: Option<ModelName>,
    /// The site of the last attempt; `None` without one.
    pub site: Option<SiteName>,
}

/// The totals of some requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficCounts {
    /// All requests, including the next two.
    pub requests: u32,
    /// Requests that ended with a fault of the gateway or an upstream.
    pub failures: u32,
    /// Requests that the client or an operator can correct.
    pub refusals: u32,
    /// Input plus output tokens.
    pub tokens: u64,
    /// Times to the first byte of the responses.
    pub first_byte: LatencyHistogram,
}

/// Counts by bucket. Each doubling of the time has four buckets of equal width, so a quantile is off by less than 25 %.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatencyHistogram(pub BTreeMap<u8, u32>);

impl LatencyHistogram {
    /// The number of buckets. The last one ends at 18 minutes, and also counts longer times.
    pub const BUCKETS: u8 = 97;

    /// The bucket that counts `time`.
    pub fn bucket(time: Duration) -> u8 {
        let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let Some(doublings) = (us / FIRST_BOUND_US).checked_ilog2() else { return 0 };
        let quarter = (us >> doublings) * 4 / FIRST_BOUND_US - 4;
        u8::try_from(1 + u64::from(doublings) * 4 + quarter).unwrap_or(u8::MAX).min(Self::BUCKETS - 1)
    }

    /// The upper bound of a bucket, in milliseconds.
    fn upper_bound_ms(bucket: u8) -> f64 {
        let bucket = bucket.min(Self::BUCKETS - 1);
        ((FIRST_BOUND_US / 4 * u64::from(4 + bucket % 4)) << (bucket / 4)) as f64 / 1_000.0
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (bucket, count) in &other.0 {
            let sum = self.0.entry(*bucket).or_default();
            *sum = sum.saturating_add(*count);
        }
    }

    /// The time below which a `share` of the counts lies, interpolated within its bucket; `None` without counts.
    pub fn quantile_ms(&self, share: f64) -> Option<f64> {
        let mut rank = share * self.0.values().copied().map(f64::from).sum::<f64>();
        for (bucket, count) in self.0.iter().filter(|(_bucket, count)| **count > 0) {
            let count = f64::from(*count);
            if rank <= count {
                let lower = bucket.checked_sub(1).map_or(0.0, Self::upper_bound_ms);
                return Some(lower + (Self::upper_bound_ms(*bucket) - lower) * rank / count);
            }
            rank -= count;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_lies_between_the_bounds_of_its_bucket() {
        for us in (0..5_000).chain((1..2_000).map(|step| step * 499_979)) {
            let bucket = LatencyHistogram::bucket(Duration::from_micros(us));
            let ms = us as f64 / 1_000.0;
            let lower = bucket.checked_sub(1).map_or(0.0, LatencyHistogram::upper_bound_ms);
            assert!(lower <= ms && ms < LatencyHistogram::upper_bound_ms(bucket), "{us}");
        }
        assert_eq!(LatencyHistogram::bucket(Duration::MAX), LatencyHistogram::BUCKETS - 1);
    }

    #[test]
    fn quantiles_of_merged_counts_are_close_to_the_exact_ones() {
        let mut all = LatencyHistogram::default();
        assert_eq!(all.quantile_ms(0.5), None);
        for ms in 1..=1_000 {
            all.merge(&LatencyHistogram([(LatencyHistogram::bucket(Duration::from_millis(ms)), 1)].into()));
        }
        for (share, exact) in [(0.5, 500.0), (0.99, 990.0)] {
            let found = all.quantile_ms(share).unwrap();
            assert!((found / exact - 1.0).abs() < 0.06, "{found}");
        }
    }

    #[test]
    fn a_bucket_that_no_edge_sends_counts_as_the_last() {
        let histogram = LatencyHistogram([(0, 0), (u8::MAX, u32::MAX)].into());
        assert_eq!(histogram.quantile_ms(0.5), Some(LatencyHistogram::upper_bound_ms(96)));
    }
}
