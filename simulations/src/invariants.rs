//! The invariants that must hold in every run, one per file. Each depends only on the evidence, so it can be checked
//! again after it changes, and each has a test that violates it deliberately.

mod agent_call_cost;
mod at_most_once_tool_calls;
mod audit_completeness;
mod batch_isolation;
mod bounded_staleness;
mod budget_hierarchy;
mod cache_integrity;
mod cancellation_propagation;
mod changes_take_effect;
mod charge_accuracy;
mod cluster_operations_complete;
mod concurrency_limits;
mod config_propagation;
mod convergence;
mod cost_within_hold;
mod crash_charge_bound;
mod data_residency;
mod dequeue_on_disconnect;
mod edited_budget_limit;
mod exactly_once_billing;
mod goodput;
mod guardrail_enforcement;
mod hang_failover;
mod idempotency;
mod interactive_priority;
mod jwt_validity;
mod ledger_balance;
mod linearizability;
mod liveness_after_faults;
mod minted_key_validity;
mod model_allowlist;
mod monotonic_epochs;
mod monotonic_terms;
mod no_hit_after_purge;
mod no_leaked_holds;
mod no_rejection_within_budget;
mod no_resource_leaks;
mod no_retry_after_first_byte;
mod no_retry_after_timeout;
mod no_spurious_fencing;
mod no_unexpected_exit;
mod one_record_per_call;
mod partial_response_charged;
mod provider_key_cooldown;
mod provider_work_charged;
mod published_usage;
mod queue_capacity;
mod queue_timeout;
mod registration_liveness;
mod reserved_credit;
mod rollout_safety;
mod scaling_transparency;
mod scenario_expectations;
mod serving_model_price;
mod session_budget;
mod settlement_matches_records;
mod shadow_isolation;
mod shared_rates;
mod single_outcome;
mod stalled_disk_readiness;
mod standing_credit;
mod steady_state;
mod steering_expectations;
mod stream_continuation;
mod strict_budget_limit;
mod threshold_enforcement;
mod usage_completeness;
mod verification_before_traffic;
mod webhook_delivery;
mod weighted_fairness;
mod write_durability;

pub(crate) use exactly_once_billing::ledger_error;
pub(crate) use no_leaked_holds::is_standing;
pub(crate) use steering_expectations::said_after;

use base::Mono;
use serde::Serialize;

use crate::evidence::Evidence;

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The invariant's name in [`ALL`].
    pub invariant: &'static str,
    /// When it was seen, in milliseconds since the run began; absent: at the end.
    pub at_ms: Option<u64>,
    /// What was seen.
    pub what: String,
}

/// All invariants, by their names in scenarios and reports.
pub const ALL: &[(&str, InvariantCheck)] = &[
    ("budget", strict_budget_limit::judge),
    ("edited", edited_budget_limit::judge),
    ("acknowledged", write_durability::judge),
    ("adjusted", changes_take_effect::judge),
    ("linear", linearizability::judge),
    ("outcomes", single_outcome::judge),
    ("receipts", one_record_per_call::judge),
    ("billed", exactly_once_billing::judge),
    ("invoiced", settlement_matches_records::judge),
    ("stored", usage_completeness::judge),
    ("metered", charge_accuracy::judge),
    ("continued", stream_continuation::judge),
    ("shadowed", shadow_isolation::judge),
    ("crashed", crash_charge_bound::judge),
    ("funded", no_rejection_within_budget::judge),
    ("standing", standing_credit::judge),
    ("withdrawn", stalled_disk_readiness::judge),
    ("upstream", no_retry_after_first_byte::judge),
    ("epochs", monotonic_epochs::judge),
    ("era", no_spurious_fencing::judge),
    ("scaled", scaling_transparency::judge),
    ("healed", convergence::judge),
    ("fresh", liveness_after_faults::judge),
    ("balanced", ledger_balance::judge),
    ("baseline", no_resource_leaks::judge),
    ("cancelled", cancellation_propagation::judge),
    ("charged", partial_response_charged::judge),
    ("current", config_propagation::judge),
    ("held", no_leaked_holds::judge),
    ("reserved", reserved_credit::judge),
    ("overrun", cost_within_hold::judge),
    ("priced", serving_model_price::judge),
    ("stale", bounded_staleness::judge),
    ("operated", cluster_operations_complete::judge),
    ("terms", monotonic_terms::judge),
    ("levels", budget_hierarchy::judge),
    ("audited", provider_work_charged::judge),
    ("rested", provider_key_cooldown::judge),
    ("features", threshold_enforcement::judge),
    ("places", concurrency_limits::judge),
    ("rates", shared_rates::judge),
    ("waited", queue_timeout::judge),
    ("goodput", goodput::judge),
    ("steady", steady_state::judge),
    ("crowded", queue_capacity::judge),
    ("left", dequeue_on_disconnect::judge),
    ("yields", interactive_priority::judge),
    ("shares", weighted_fairness::judge),
    ("idempotent", idempotency::judge),
    ("ended", no_unexpected_exit::judge),
    ("resident", data_residency::judge),
    ("permitted", model_allowlist::judge),
    ("timed", no_retry_after_timeout::judge),
    ("batched", batch_isolation::judge),
    ("tools", at_most_once_tool_calls::judge),
    ("cached", cache_integrity::judge),
    ("purged", no_hit_after_purge::judge),
    ("guarded", guardrail_enforcement::judge),
    ("paid", agent_call_cost::judge),
    ("recorded", audit_completeness::judge),
    ("registered", registration_liveness::judge),
    ("minted", minted_key_validity::judge),
    ("tokens", jwt_validity::judge),
    ("sessions", session_budget::judge),
    ("canary", rollout_safety::judge),
    ("verified", verification_before_traffic::judge),
    ("published", published_usage::judge),
    ("notified", webhook_delivery::judge),
    ("diverted", hang_failover::judge),
    ("steered", steering_expectations::judge),
    ("expect", scenario_expectations::judge),
];

/// Checks one invariant and returns its violations.
pub type InvariantCheck = fn(&Evidence) -> Vec<Violation>;

/// What all invariants find wrong.
pub fn judge(evidence: &Evidence) -> Vec<Violation> {
    ALL.iter().flat_map(|(_name, judge)| judge(evidence)).collect()
}

fn violation(invariant: &'static str, at: Option<Mono>, what: impl Into<String>) -> Violation {
    let at_ms = at.map(|at| at.as_nanos() / 1_000_000);
    Violation { invariant, at_ms, what: what.into() }
}

/// One violation for any number of findings: the first of them, and their count.
fn summary(
    invariant: &'static str,
    mut findings: impl Iterator<Item = (Option<Mono>, String)>,
) -> Vec<Violation> {
    let Some((at, first)) = findings.next() else { return Vec::new() };
    let what = match findings.count() {
        0 => first,
        more => format!("{} times, the first: {first}", more + 1),
    };
    vec![violation(invariant, at, what)]
}

#[cfg(test)]
pub(crate) mod samples;
