//! Counts ended requests by tenant, model and site, for the report to central.
//!
//! Counting takes no lock, and allocates only for a key that has had no request for [`IDLE_REPORTS`] reports.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{Blame, Code, SharedMap, Tokens};
use wire::traffic::{LatencyHistogram, TrafficCounts, TrafficKey, TrafficReport};

/// With this many keys, new ones lose their tenant. With twice as many, they lose all dimensions.
const MAX_KEYS: usize = 512;
/// A key is removed after this many reports without a request.
const IDLE_REPORTS: u32 = 15;

/// The requests that have ended since the last report.
#[derive(Debug, Default)]
pub struct TrafficCounter {
    rows: ArcSwap<SharedMap<TrafficKey, Arc<AtomicCounts>>>,
    is_truncated: AtomicBool,
}

/// The end of one request.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestEnd {
    /// `None` for a success.
    pub code: Option<Code>,
    pub tokens: Tokens,
    pub first_byte: Option<Duration>,
}

#[derive(Debug)]
struct AtomicCounts {
    /// Requests that are neither failures nor refusals.
    served: AtomicU32,
    failures: AtomicU32,
    refusals: AtomicU32,
    tokens: AtomicU64,
    first_byte: Box<[AtomicU32]>,
    idle_reports: AtomicU32,
}

impl TrafficCounter {
    pub fn count(&self, mut key: TrafficKey, end: RequestEnd) {
        let rows = self.rows.load();
        if rows.len() >= MAX_KEYS && !rows.contains_key(&key) {
            self.is_truncated.store(true, Relaxed);
            key.tenant = None;
            if rows.len() >= 2 * MAX_KEYS && !rows.contains_key(&key) {
                key = TrafficKey::default();
            }
        }
        match rows.get(&key) {
            Some(counts) => counts.add(end),
            None => self.insert(&key).add(end),
        }
    }

    /// The counts of a new key, or those that another thread has just inserted.
    fn insert(&self, key: &TrafficKey) -> Arc<AtomicCounts> {
        let new = Arc::new(AtomicCounts::new());
        let before = self.rows.rcu(|rows| {
            let mut next = SharedMap::clone(rows);
            if !next.contains_key(key) {
                next.insert(key.clone(), Arc::clone(&new));
            }
            next
        });
        before.get(key).cloned().unwrap_or(new)
    }

    /// Returns and resets the counts, which cover `span`.
    pub(super) fn take_report(&self, span: Duration) -> TrafficReport {
        let mut rows = Vec::new();
        let mut idle = Vec::new();
        for (key, counts) in self.rows.load_full().iter() {
            if let Some(taken) = counts.take() {
                counts.idle_reports.store(0, Relaxed);
                rows.push((key.clone(), taken));
            } else if counts.idle_reports.fetch_add(1, Relaxed) + 1 >= IDLE_REPORTS {
                idle.push(key.clone());
            }
        }
        if !idle.is_empty() {
            self.rows.rcu(|rows| {
                let mut next = SharedMap::clone(rows);
                for key in &idle {
                    next.remove(key);
                }
                next
            });
        }
        let span_ms = u32::try_from(span.as_millis()).unwrap_or(u32::MAX);
        TrafficReport { span_ms, rows, is_truncated: self.is_truncated.swap(false, Relaxed) }
    }
}

impl AtomicCounts {
    fn new() -> Self {
        Self {
            served: AtomicU32::new(0),
            failures: AtomicU32::new(0),
            refusals: AtomicU32::new(0),
            tokens: AtomicU64::new(0),
            first_byte: (0..LatencyHistogram::BUCKETS).map(|_bucket| AtomicU32::new(0)).collect(),
            idle_reports: AtomicU32::new(0),
        }
    }

    fn add(&self, end: RequestEnd) {
        self.tokens.fetch_add(end.tokens.0, Relaxed);
        let bucket = end.first_byte.map(|time| usize::from(LatencyHistogram::bucket(time)));
        if let Some(count) = bucket.and_then(|bucket| self.first_byte.get(bucket)) {
            count.fetch_add(1, Relaxed);
        }
        let outcome = match end.code {
            None | Some(Code::CallerGone) => &self.served,
            Some(code) if code.status() < 500 && code.blame() != Blame::Upstream => &self.refusals,
            Some(_fault) => &self.failures,
        };
        outcome.fetch_add(1, Relaxed);
    }

    /// Returns and resets the counts; `None` without requests.
    fn take(&self) -> Option<TrafficCounts> {
        let [served, failures, refusals] =
            [&self.served, &self.failures, &self.refusals].map(|count| count.swap(0, Relaxed));
        let requests = served.saturating_add(failures).saturating_add(refusals);
        if requests == 0 {
            return None;
        }
        let counts = self.first_byte.iter().map(|count| count.swap(0, Relaxed));
        let buckets = (0..LatencyHistogram::BUCKETS).zip(counts).filter(|(_bucket, count)| *count > 0);
        let first_byte = LatencyHistogram(buckets.collect());
        Some(TrafficCounts { requests, failures, refusals, tokens: self.tokens.swap(0, Relaxed), first_byte })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn key(tenant: usize, model: usize) -> TrafficKey {
        let tenant = format!("t{tenant}").parse().ok();
        let model = format!("m{model}").parse().ok();
        TrafficKey { tenant, model, site: None }
    }

    #[test]
    fn a_report_tells_failures_from_refusals_and_counts_each_request_once() {
        let counter = TrafficCounter::default();
        counter.count(key(0, 0), RequestEnd { code: None, tokens: Tokens(7), first_byte: Some(SECOND) });
        for code in [
            Code::CallerGone,
            Code::BudgetExceeded,
            Code::RateLimited,
            Code::InvalidKey,
            Code::UpstreamRateLimited,
            Code::UpstreamCut,
        ] {
            counter.count(key(0, 0), RequestEnd { code: Some(code), ..RequestEnd::default() });
        }
        let first_byte = LatencyHistogram([(LatencyHistogram::bucket(SECOND), 1)].into());
        let counts = TrafficCounts { requests: 7, failures: 2, refusals: 3, tokens: 7, first_byte };
        let expected = TrafficReport { span_ms: 1_000, rows: vec![(key(0, 0), counts)], is_truncated: false };
        assert_eq!(counter.take_report(SECOND), expected);
        assert!(counter.take_report(SECOND).rows.is_empty());
    }

    #[test]
    fn too_many_keys_lose_dimensions_but_no_request_and_idle_keys_make_room() {
        let counter = TrafficCounter::default();
        for number in 0..3 * MAX_KEYS {
            counter.count(key(number, number), RequestEnd::default());
        }
        let report = counter.take_report(SECOND);
        let requests: u32 = report.rows.iter().map(|(_key, counts)| counts.requests).sum();
        let with_tenant = report.rows.iter().filter(|(key, _counts)| key.tenant.is_some()).count();
        assert_eq!((requests as usize, with_tenant), (3 * MAX_KEYS, MAX_KEYS));
        assert_eq!((report.rows.len(), report.is_truncated), (2 * MAX_KEYS + 1, true));
        for _report in 0..IDLE_REPORTS {
            assert!(!counter.take_report(SECOND).is_truncated);
        }
        assert!(counter.rows.load().is_empty());
    }
}
