//! Grades the settings of `config.yaml` that become no object, and resolves `os.environ/` in values that are not secret.

use serde_json::Value;

use super::Conversion;
use super::input::{is_off, is_unset};
use super::report::Grade::{self, Approximate, Exact, Manual, Unsupported};
use crate::exact_json::entries;

/// Settings that keep requests out, with the advice for each.
const RESTRICTIONS: [(&[&str], &str); 5] = [
    (&["guardrails", "policies", "policy_attachments", "banned_keywords_list"], "requests are not inspected"),
    (&["allowed_ips"], "restrict addresses in a firewall"),
    (
        &["custom_auth", "enable_jwt_auth", "enable_oauth2_auth", "litellm_jwtauth", "blocked_user_list"],
        "only keys authenticate, and nothing else is checked",
    ),
    (
        &[
            "max_budget",
            "provider_budget_config",
            "max_end_user_budget",
            "max_end_user_budget_id",
            "max_internal_user_budget",
            "apply_user_budget_to_team_keys",
            "default_team_settings",
            "global_max_parallel_requests",
            "max_parallel_requests",
        ],
        "add `budgets` or `limits` for it",
    ),
    (
        &[
            "allowed_routes",
            "enforce_user_param",
            "enforced_params",
            "enable_tag_filtering",
            "block_requests_for_models_without_pricing",
        ],
        "every key can call every operation and deployment of its models",
    ),
];

const SETTINGS: [(&[&str], Grade, &str); 11] = [
    (
        &[
            "num_retries",
            "retry_after",
            "retry_policy",
            "allowed_fails",
            "allowed_fails_policy",
            "cooldown_time",
            "max_fallbacks",
        ],
        Approximate,
        "the gateway's own retries and circuit breakers apply",
    ),
    (&["drop_params", "modify_params"], Approximate, "requests are fitted to each model's traits"),
    (
        &["enable_pre_call_checks"],
        Approximate,
        "routes pass over models that are too small or at their limit",
    ),
    (
        &["context_window_fallbacks"],
        Manual,
        "add the larger model to the route, which passes over models whose `context` is too small",
    ),
    (&["content_policy_fallbacks"], Unsupported, "a rejected prompt is not sent to another model"),
    (
        &["database_url", "store_model_in_db", "database_connection_pool_limit"],
        Manual,
        "the database is not read; give exports of its keys, teams, users and budgets as further files",
    ),
    (
        &["redis_host", "redis_port", "redis_password", "redis_url"],
        Unsupported,
        "nodes share their state without Redis",
    ),
    (
        &["callbacks", "success_callback", "failure_callback", "service_callback", "alerting"],
        Manual,
        "hooks do not run; use metrics, records and traces, and replace any hook that rejects requests",
    ),
    (&["set_verbose", "json_logs"], Manual, "use --log and --log-json"),
    (&["telemetry"], Exact, "the gateway sends none"),
    (
        &["key_management_system", "key_management_settings"],
        Manual,
        "use {env}, {file} or {vault} in secret fields",
    ),
];

pub(super) fn grade_settings(conversion: &Conversion<'_>) {
    let (config, grades) = (&conversion.config, &conversion.grades);
    let sections = ["router_settings", "litellm_settings", "general_settings", "environment_variables"];
    let sections = sections.map(|name| config.section(name));
    for section in config.roots.iter().chain(&sections).filter(|section| !is_unset(section)) {
        grades.open(section);
        for (name, value) in entries(Some(section)).filter(|(_name, value)| !is_unset(value)) {
            let restriction = RESTRICTIONS.iter().find(|(names, _advice)| names.contains(&name));
            match (restriction, SETTINGS.iter().find(|(names, ..)| names.contains(&name))) {
                (Some(_restriction), _) if is_off(value) => grades.set(value, Exact, "off"),
                (Some((_names, advice)), _) => grades.not_enforced(value, advice),
                (None, Some((_names, grade, note))) => grades.set(value, *grade, *note),
                (None, None) if name == "include" && value.is_array() => {
                    grades.set(value, Exact, "the files are read");
                }
                (None, None) => {}
            }
        }
    }
}

impl Conversion<'_> {
    /// A variable that `environment_variables` sets.
    pub(super) fn defined_variable(&self, name: &str) -> Option<&str> {
        self.grades
            .take(self.config.section("environment_variables"), name, Exact, "its value is used")?
            .as_str()
    }

    pub(super) fn variable(&self, name: &str) -> Option<String> {
        match self.defined_variable(name) {
            Some(text) => {
                text.strip_prefix("os.environ/").map_or_else(|| Some(text.to_owned()), self.options.variable)
            }
            None => (self.options.variable)(name),
        }
    }

    /// The text of the field `name`, which is not secret. Only secret fields can stay references.
    pub(super) fn resolve(&self, name: &str, value: &Value) -> Result<String, String> {
        let text = value.as_str().ok_or_else(|| format!("{name} is not a string"))?.trim();
        let Some(variable) = text.strip_prefix("os.environ/") else {
            self.grades.set(value, Exact, "");
            return Ok(text.to_owned());
        };
        let unset = || format!("the variable in {name} is not set; set it and import again");
        let resolved = self.variable(variable).ok_or_else(unset)?;
        self.grades.set(value, Approximate, "the variable is read now, and its value is written to the file");
        Ok(resolved.trim().to_owned())
    }
}
