//! The metrics of the response cache. Their labels are configured routes and a closed list of results.

use base::{ModelName, NanoUsd};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

type Labels<const N: usize> = [(&'static str, String); N];

/// The cache's result for one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheResult {
    /// A stored response was served.
    Hit,
    /// The response of an identical request in flight was served.
    Collapsed,
    /// The request went upstream, and its response may be stored.
    Miss,
    /// The request cannot be cached.
    Bypass,
}

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct CacheMetrics {
    requests: Family<Labels<2>, Counter>,
    saved: Family<Labels<1>, Counter>,
    bytes: Gauge,
    evictions: Counter,
}

impl CacheMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::CACHE_REQUESTS, &self.requests);
        register(registry, names::CACHE_SAVED_NANOUSD, &self.saved);
        register(registry, names::CACHE_BYTES, &self.bytes);
        register(registry, names::CACHE_EVICTIONS, &self.evictions);
    }

    /// Counts a request.
    pub fn count(&self, route: &ModelName, result: CacheResult) {
        self.requests.get_or_create(&labels(route, result)).inc();
    }

    /// Adds the cost that a hit avoided.
    pub fn record_saving(&self, route: &ModelName, saved: NanoUsd) {
        self.saved.get_or_create(&[("route", route.to_string())]).inc_by(saved.0);
    }

    /// Sets the store's size, and adds to its evictions.
    pub fn record_size(&self, bytes: usize, evicted: u64) {
        self.bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        self.evictions.inc_by(evicted);
    }

    /// The route's requests with this result since the node started.
    #[must_use]
    pub fn requests(&self, route: &ModelName, result: CacheResult) -> u64 {
        self.requests.get(&labels(route, result)).map_or(0, |counter| counter.get())
    }

    /// The route's savings since the node started.
    #[must_use]
    pub fn saved(&self, route: &ModelName) -> NanoUsd {
        NanoUsd(self.saved.get(&[("route", route.to_string())]).map_or(0, |counter| counter.get()))
    }
}

fn labels(route: &ModelName, result: CacheResult) -> Labels<2> {
    let result = match result {
        CacheResult::Hit => "hit",
        CacheResult::Collapsed => "collapsed",
        CacheResult::Miss => "miss",
        CacheResult::Bypass => "bypass",
    };
    [("route", route.to_string()), ("result", result.to_owned())]
}
