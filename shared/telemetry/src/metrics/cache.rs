//! The metrics of the response cache. Their labels are configured routes and a closed list of results.

use base::{ModelName, NanoUsd};

use super::{Counter, Gauge, metrics, signed};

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

metrics! {
    /// Cheap to clone.
    pub struct CacheMetrics {
        requests: Counter[route, result] = "portolan_cache_requests",
            "Requests to routes with a cache, by route and result (hit, collapsed, miss, bypass)";
        saved: Counter[route] = "portolan_cache_saved_nanousd",
            "Cost of the upstream calls that cache hits replaced, in billionths of a dollar, by route";
        bytes: Gauge = "portolan_cache_bytes", "Size of the cached responses";
        evictions: Counter = "portolan_cache_evictions", "Cached responses that were removed to make room";
    }
}

impl CacheMetrics {
    /// Counts a request.
    pub fn count(&self, route: &ModelName, result: CacheResult) {
        self.requests.with(labels(route, result)).inc();
    }

    /// Adds the cost that a hit avoided.
    pub fn record_saving(&self, route: &ModelName, saved: NanoUsd) {
        self.saved.with([route.as_str()]).inc_by(saved.0);
    }

    /// Sets the store's size, and adds to its evictions.
    pub fn record_size(&self, bytes: usize, evicted: u64) {
        self.bytes.set(signed(bytes));
        self.evictions.inc_by(evicted);
    }

    /// The route's requests with this result since the node started.
    pub fn requests(&self, route: &ModelName, result: CacheResult) -> u64 {
        self.requests.get(labels(route, result)).map_or(0, |counter| counter.get())
    }

    /// The route's savings since the node started.
    pub fn saved(&self, route: &ModelName) -> NanoUsd {
        NanoUsd(self.saved.get([route.as_str()]).map_or(0, |counter| counter.get()))
    }
}

fn labels(route: &ModelName, result: CacheResult) -> [&str; 2] {
    let result = match result {
        CacheResult::Hit => "hit",
        CacheResult::Collapsed => "collapsed",
        CacheResult::Miss => "miss",
        CacheResult::Bypass => "bypass",
    };
    [route.as_str(), result]
}
