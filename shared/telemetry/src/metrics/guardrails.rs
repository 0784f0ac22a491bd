//! Metrics of guardrails and the content log. Labels are configured names, closed lists, and a bounded number of the
//! entity types and categories that external guards report.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Name;
use runtime::Lock;
use wire::edge_query::GuardrailCounts;

use super::{Counter, Family, Gauge, Histogram, SECONDS, metrics, signed};
use crate::record::{GuardrailRecord, GuardrailResult, GuardrailStage};

/// Further rule names of one guardrail and stage are counted as [`OTHER_RULES`].
const MAX_RULE_LABELS: usize = 256;
const OTHER_RULES: &str = "_other";

metrics! {
    /// Metric handles of an edge's guardrails and content log. Cheap to clone.
    pub struct GuardrailMetrics {
        checks: Counter[guardrail, stage, result] = "portolan_guardrail_checks",
            "Requests and responses that a guardrail checked, by guardrail, stage and result (passed, \
             unread, observed, masked, blocked, error)";
        matches: Counter[guardrail, stage, rule] = "portolan_guardrail_matches",
            "Matches of a rule, entity type or category, by guardrail, stage and rule";
        errors: Counter[guardrail, reason] = "portolan_guardrail_errors",
            "Checks that gave no verdict, by guardrail and reason";
        seconds: Histogram(SECONDS)[guardrail] = "portolan_guardrail_seconds",
            "Duration of a check by an external guard, by guardrail";
        log_entries: Counter[result] = "portolan_content_log_entries",
            "Entries of the content log, by result (`written`, `dropped`, `failed`, `out_of_region`)";
        log_bytes: Gauge = "portolan_content_log_bytes", "Size of the content log on disk";
    }
    state {
        by_stage: Arc<Lock<BTreeMap<(Name, GuardrailStage), StageCounters>>>;
    }
}

/// The counters of one guardrail at one stage.
#[derive(Debug, Default)]
struct StageCounters {
    results: BTreeMap<GuardrailResult, Counter>,
    rules: BTreeMap<String, Counter>,
}

impl GuardrailMetrics {
    /// Counts a guardrail's result for one call.
    pub fn record(&self, GuardrailRecord { name, stage, result, rules, error }: &GuardrailRecord) {
        if let Some(reason) = error {
            self.errors.with([name.as_str(), reason.as_str()]).inc();
        }
        let create =
            |family: &Family<Counter, 3>, value: &str| family.with([name.as_str(), stage.as_str(), value]);
        let mut by_stage = self.by_stage.lock();
        let counters = by_stage.entry((name.clone(), *stage)).or_default();
        counters.results.entry(*result).or_insert_with(|| create(&self.checks, result.as_str())).inc();
        for (rule, count) in rules {
            let has_label = counters.rules.len() < MAX_RULE_LABELS || counters.rules.contains_key(rule);
            let rule = if has_label { rule } else { OTHER_RULES };
            counters
                .rules
                .entry(rule.to_owned())
                .or_insert_with(|| create(&self.matches, rule))
                .inc_by(*count);
        }
    }

    /// Drops the handles of the guardrails whose series have expired.
    pub fn drop_expired(&self) {
        self.by_stage.lock().retain(|(name, stage), counters| {
            let mut results = counters.results.keys();
            results.any(|result| self.checks.get([name.as_str(), stage.as_str(), result.as_str()]).is_some())
        });
    }

    /// Records the duration of one check by an external guard.
    pub fn observe_duration(&self, guardrail: &Name, time: Duration) {
        self.seconds.with([guardrail.as_str()]).observe(time.as_secs_f64());
    }

    /// Counts entries of the content log: `result` is `written`, or the reason why they were not.
    pub fn count_log_entries(&self, result: &'static str, entries: usize) {
        self.log_entries.with_static([result]).inc_by(entries as u64);
    }

    /// Sets the size of the content log.
    pub fn set_log_bytes(&self, bytes: u64) {
        self.log_bytes.set(signed(bytes));
    }

    /// The results of every guardrail since the process started.
    pub fn counts(&self) -> Vec<GuardrailCounts> {
        let counts = |((name, stage), counters): (&(Name, GuardrailStage), &StageCounters)| {
            let of = |result| counters.results.get(&result).map_or(0, Counter::get);
            GuardrailCounts {
                guardrail: name.clone(),
                stage: stage.as_str().to_owned(),
                passed: of(GuardrailResult::Passed),
                unread: of(GuardrailResult::Unread),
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
