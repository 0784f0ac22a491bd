//! Grades the pre-call checks, most of which keep a conversation with one deployment.

use commands::exact_json::{entries, items};
use serde_json::Value;

use super::Conversion;
use super::report::Grade::{self, Approximate, Exact, Unsupported};

const AFFINITY_CHECKS: [(&str, Grade, &str); 5] = [
    (
        "prompt_caching",
        Exact,
        "prompt_caching: a conversation stays with the deployment that has its prompt cached",
    ),
    ("session_affinity", Exact, "session_affinity: a session id keeps its deployment"),
    (
        "encrypted_content_affinity",
        Exact,
        "encrypted_content_affinity: encrypted items return to the account that issued them",
    ),
    (
        "deployment_affinity",
        Approximate,
        "deployment_affinity: each conversation keeps its deployment, but a key's conversations are spread",
    ),
    (
        "responses_api_deployment_check",
        Approximate,
        "responses_api_deployment_check: a deployment that lacks the previous response is sent its history",
    ),
];

const OTHER_CHECKS: [(&str, Grade, &str); 2] = [
    ("enforce_model_rate_limits", Approximate, "routes pass over models that are at their limit"),
    ("router_budget_limiting", Exact, "the budgets of providers and deployments are converted"),
];

pub(super) fn grade_checks(Conversion { config, grades, .. }: &Conversion<'_>) {
    let of_groups =
        entries(config.routing("model_group_affinity_config")).flat_map(|(_name, own)| items(Some(own)));
    for check in items(config.routing("optional_pre_call_checks")).iter().chain(of_groups) {
        match AFFINITY_CHECKS.iter().chain(&OTHER_CHECKS).find(|(name, ..)| check == name) {
            Some((_name, grade, note)) => grades.set(check, *grade, *note),
            None => grades.set(check, Unsupported, "no equivalent"),
        }
    }
    if let Some(ttl) = config.routing("deployment_affinity_ttl_seconds") {
        grades.set(ttl, Approximate, "a conversation is remembered for an hour after its last request");
    }
}

/// Whether the configuration asks for affinity among the deployments of a public `name`.
pub(super) fn is_requested(Conversion { config, .. }: &Conversion<'_>, name: &str) -> bool {
    let own = config.routing("model_group_affinity_config").and_then(|groups| groups.get(name));
    let is_affinity = |check: &Value| AFFINITY_CHECKS.iter().any(|(name, ..)| check == name);
    items(config.routing("optional_pre_call_checks")).iter().chain(items(own)).any(is_affinity)
}
