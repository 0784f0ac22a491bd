//! The counters in upstreams' usage reports that the gateway does not know, and so does not charge.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono};
use runtime::Lock;

use super::{Counter, metrics};

/// Upstreams choose the names, so further ones are counted as [`OTHER_COUNTERS`].
const MAX_COUNTERS: usize = 64;
const OTHER_COUNTERS: &str = "_other";

/// The time for which a counter is listed after its last report.
const LISTED_FOR: Duration = Duration::from_secs(24 * 60 * 60);

metrics! {
    /// The unknown usage counters that an edge has seen. Cheap to clone.
    pub struct UnknownUsageMetrics {
        responses: Counter[model, counter] = "portolan_usage_unknown_counters",
            "Responses whose usage has a non-zero counter that the gateway does not know or charge, by model \
             and counter";
    }
    state {
        last_seen: Arc<Lock<BTreeMap<String, (ModelName, Mono)>>>;
    }
}

impl UnknownUsageMetrics {
    /// Counts a response of the configured `model` that reported `counter`.
    pub fn record(&self, model: &ModelName, counter: &str, now: Mono) {
        let mut last_seen = self.last_seen.lock();
        let has_label = last_seen.len() < MAX_COUNTERS || last_seen.contains_key(counter);
        let counter = if has_label { counter } else { OTHER_COUNTERS };
        last_seen.insert(counter.to_owned(), (model.clone(), now));
        self.responses.with([model.as_str(), counter]).inc();
    }

    /// The counters of the last day, each with the model that reported it last.
    pub fn recent(&self, now: Mono) -> Vec<(String, ModelName)> {
        let last_seen = self.last_seen.lock();
        let recent = last_seen.iter().filter(|(_counter, (_model, at))| now.since(*at) < LISTED_FOR);
        recent.map(|(counter, (model, _at))| (counter.clone(), model.clone())).collect()
    }
}
