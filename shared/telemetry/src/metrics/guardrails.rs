//! Metrics of guardrails and the content log. Labels are configured names, closed lists, and a bounded number of the
//! entity types and categories that external guards report.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Name;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use runtime::Lock;
use wire::edge_query::GuardrailCounts;

use super::{SECONDS, register};
use crate::names;
use crate::record::{GuardrailRecord, GuardrailResult, GuardrailStage};

/// Further rule names of one guardrail and stage are counted as [`OTHER_RULES`].
const MAX_RULE_LABELS: usize = 256;
const OTHER_RULES: &str = "_other";

type Labels<const N: usize> = [(&'static str, String); N];

/// Metric handles of an edge's guardrails and content log. Cheap to clone.
#[derive(Clone, Debug)]
pub struct GuardrailMetrics {
    checks: Family<Labels<3>, Counter>,
    matches: Family<Labels<3>, Counter>,
    errors: Family<Labels<2>, Counter>,
    seconds: Family<Labels<1>, Histogram, fn() -> Histogram>,
    log_entries: Family<[(&'static str, &'static str); 1], Counter>,
    log_bytes: Gauge,
    by_stage: Arc<Lock<BTreeMap<(Name, GuardrailStage), StageCounters>>>,
}

/// The counters of one guardrail at one stage.
#[derive(Debug, Default)]
struct StageCounters {
    results: BTreeMap<GuardrailResult, Counter>,
    rules: BTreeMap<String, Counter>,
}

impl Default for GuardrailMetrics {
    fn default() -> Self {
        Self {
            checks: Family::default(),
            matches: Family::default(),
            errors: Family::default(),
            seconds: Family::new_with_constructor(SECONDS),
            log_entries: Family::default(),
            log_bytes: Gauge::default(),
            by_stage: Arc::default(),
        }
    }
}

impl GuardrailMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::GUARDRAIL_CHECKS, &self.checks);
        register(registry, names::GUARDRAIL_MATCHES, &self.matches);
        register(registry, names::GUARDRAIL_ERRORS, &self.errors);
        register(registry, names::GUARDRAIL_SECONDS, &self.seconds);
        register(registry, names::CONTENT_LOG_ENTRIES, &self.log_entries);
        register(registry, names::CONTENT_LOG_BYTES, &self.log_bytes);
    }

    /// Counts a guardrail's result for one call.
    pub fn record(&self, GuardrailRecord { name, stage, result, rules, error }: &GuardrailRecord) {
        if let Some(reason) = error {
            self.errors.get_or_create(&[("guardrail", name.to_string()), ("reason", reason.clone())]).inc();
        }
        let create = |family: &Family<Labels<3>, Counter>, label, value: &str| {
            let labels = [("guardrail", name.as_str()), ("stage", stage.as_str()), (label, value)];
            family.get_or_create(&labels.map(|(label, value)| (label, value.to_owned()))).clone()
        };
        let mut by_stage = self.by_stage.lock();
        let counters = by_stage.entry((name.clone(), *stage)).or_default();
        counters
            .results
            .entry(*result)
            .or_insert_with(|| create(&self.checks, "result", result.as_str()))
            .inc();
        for (rule, count) in rules {
            let has_label = counters.rules.len() < MAX_RULE_LABELS || counters.rules.contains_key(rule);
            let rule = if has_label { rule } else { OTHER_RULES };
            counters
                .rules
                .entry(rule.to_owned())
                .or_insert_with(|| create(&self.matches, "rule", rule))
                .inc_by(*count);
        }
    }

    /// Records the duration of one check by an external guard.
    pub fn observe_duration(&self, guardrail: &Name, time: Duration) {
        self.seconds.get_or_create(&[("guardrail", guardrail.to_string())]).observe(time.as_secs_f64());
    }

    /// Counts entries of the content log: `result` is `written`, or the reason why they were not.
    pub fn count_log_entries(&self, result: &'static str, entries: usize) {
        self.log_entries.get_or_create(&[("result", result)]).inc_by(entries as u64);
    }

    /// Sets the size of the content log.
    pub fn set_log_bytes(&self, bytes: u64) {
        self.log_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// The results of every guardrail since the process started.
    #[must_use]
    pub fn counts(&self) -> Vec<GuardrailCounts> {
        let counts = |((name, stage), counters): (&(Name, GuardrailStage), &StageCounters)| {
            let of = |result| counters.results.get(&result).map_or(0, Counter::get);
            GuardrailCounts {
                guardrail: name.clone(),
                stage: stage.as_str().to_owned(),
                passed: of(GuardrailResult::Passed),
                observed: of(GuardrailResult::Observed),
                masked: of(GuardrailResult::Masked),
                blocked: of(GuardrailResult::Blocked),
                errors: of(GuardrailResult::Error),
                rules: counters.rules.iter().map(|(rule, counter)| (rule.clone(), counter.get())).collect(),
            }
        };
        self.by_stage.lock().iter().map(counts).collect()
    }
}
