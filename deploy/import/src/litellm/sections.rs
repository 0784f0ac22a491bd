//! Grades the settings of `config.yaml` that become no object, and resolves `os.environ/` in values that are not secret.

use commands::exact_json::{entries, items};
use serde_json::Value;

use super::Conversion;
use super::input::{InputFile, exported_models, is_off, is_unset};
use super::prefixes::is_among;
use super::report::Grade::{self, Approximate, Exact, Manual, Unsupported};

/// The start of the note on a database of which no export is given.
pub(super) const UNREAD_DATABASE: &str = "the database is not read";

/// Settings that keep requests out and are not converted, with the advice for each.
const RESTRICTIONS: [(&str, &str); 7] = [
    ("policies policy_attachments prompt_injection_params", "list guardrails in tenants, keys or routes"),
    (
        "enable_jwt_auth enable_oauth2_auth enable_oauth2_proxy_auth litellm_jwtauth",
        "only keys authenticate; add an issuer",
    ),
    ("custom_auth", "only keys authenticate, and no hook runs"),
    (
        "max_end_user_budget_id max_internal_user_budget max_user_budget apply_user_budget_to_team_keys \
         default_team_settings tag_budget_config priority_reservation",
        "add `budgets` or `limits` for it",
    ),
    (
        "allowed_routes admin_only_routes enforce_user_param enforced_params enable_tag_filtering blocked_user_list \
         reject_clientside_metadata_tags",
        "every key can call every operation and deployment of its models; routing rules can refuse requests",
    ),
    ("block_requests_for_models_without_pricing", "only a budget in usd refuses a model without a price"),
    ("max_request_size_mb max_response_size_mb", "set the size limits of the edges"),
];

const SETTINGS: [(&str, Grade, &str); 13] = [
    (
        "num_retries max_retries retry_after retry_policy model_group_retry_policy allowed_fails allowed_fails_policy \
         cooldown_time disable_cooldowns max_fallbacks background_health_checks health_check_interval",
        Approximate,
        "the gateway's own retries and circuit breakers apply",
    ),
    ("drop_params modify_params", Approximate, "requests are fitted to each model's traits"),
    ("enable_pre_call_checks", Approximate, "routes pass over models that are too small or at their limit"),
    ("content_policy_fallbacks", Unsupported, "a rejected prompt is not sent to another model"),
    (
        "redis_host redis_port redis_password redis_url coordination_redis use_redis_transaction_buffer \
         database_connection_pool_limit database_connection_timeout proxy_batch_write_at allow_requests_on_db_unavailable",
        Exact,
        "nodes share their state without Redis or PostgreSQL",
    ),
    ("set_verbose json_logs log_level host port", Unsupported, "`serve` has --listen, --log and --log-json"),
    ("alerting alerting_threshold alert_types", Unsupported, "alerts are webhooks of central.toml"),
    ("telemetry", Exact, "the gateway sends none"),
    ("turn_off_message_logging redact_user_api_key_info", Exact, "logs hold no prompts and no keys"),
    ("pass_through_endpoints", Manual, "add a model with `passthrough` for each"),
    (
        "default_key_generate_params upperbound_key_generate_params key_generation_settings default_internal_user_params \
         default_team_params ui_access_mode",
        Unsupported,
        "it governs LiteLLM's administration; here roles and a tenant's budgets bound new keys",
    ),
    ("cache cache_responses store_prompts_in_spend_logs max_budget", Exact, ""),
    ("include", Exact, "the files are read"),
];

/// The starts of the names of callbacks that only report.
const REPORTERS: &str = "prometheus otel langfuse langsmith langtrace datadog sentry helicone lunary arize mlflow opik s3 gcs_ \
    azure_storage posthog logfire braintrust openmeter lago wandb weave generic_api dynamodb supabase slack traceloop";

pub(super) fn grade_settings(conversion: &Conversion<'_>, inputs: &[InputFile]) {
    let config = &conversion.config;
    let grades = &conversion.grades;
    let has_keys = inputs.iter().any(|file| !file.is_config());
    let has_models = inputs.iter().any(|file| !exported_models(&file.root).is_empty());
    let sections = ["router_settings", "litellm_settings", "general_settings", "environment_variables"];
    let sections = sections.map(|name| config.section(name));
    for section in config.roots.iter().chain(&sections).filter(|section| !is_unset(section)) {
        grades.open(section);
        for (name, value) in entries(Some(section)).filter(|(_name, value)| !is_unset(value)) {
            match name {
                "database_url" if has_keys => grades.set(value, Exact, "its exports are read"),
                "database_url" => {
                    grades.set(
                        value,
                        Unsupported,
                        format!("{UNREAD_DATABASE}; if it has keys or teams, add their exports"),
                    );
                }
                "store_model_in_db" if has_models || is_off(value) => grades.set(value, Exact, ""),
                "store_model_in_db" => {
                    let grade = if config.list("model_list").is_empty() { Manual } else { Unsupported };
                    grades.set(
                        value,
                        grade,
                        format!("{UNREAD_DATABASE}; if it has models, add the export of /model/info"),
                    );
                }
                "callbacks" | "success_callback" | "failure_callback" | "service_callback" => {
                    let all = items(Some(value)).iter().chain(value.is_string().then_some(value));
                    all.for_each(|callback| grade_callback(conversion, callback, name == "callbacks"));
                }
                _other => grade_listed(conversion, name, value),
            }
        }
    }
    if let Some(older) = config.setting("guardrails") {
        grades.not_enforced(older, "only the top-level list of guardrails is converted");
    }
}

fn grade_listed(Conversion { grades, .. }: &Conversion<'_>, name: &str, value: &Value) {
    let restriction = RESTRICTIONS.iter().find(|(names, _advice)| is_among(name, names));
    match (restriction, SETTINGS.iter().find(|(names, ..)| is_among(name, names))) {
        (None, None) => {}
        (None, Some((_names, grade, note))) if *grade == Approximate || !is_off(value) => {
            grades.set(value, *grade, *note);
        }
        (Some((_names, advice)), _) if !is_off(value) => grades.not_enforced(value, advice),
        _off => grades.set(value, Exact, "off"),
    }
}

fn grade_callback(Conversion { grades, .. }: &Conversion<'_>, callback: &Value, can_reject: bool) {
    let name = callback.as_str().unwrap_or_default();
    if name == "banned_keywords" {
        grades.set(callback, Exact, "a guardrail");
    } else if !can_reject
        || (!name.contains('.') && REPORTERS.split(' ').any(|start| name.starts_with(start)))
    {
        grades.set(
            callback,
            Unsupported,
            "no callback runs; the gateway has Prometheus metrics, OTLP traces and receipts",
        );
    } else {
        grades.not_enforced(
            callback,
            "the hook does not run; if it rejects or changes requests, add a guardrail or a rule",
        );
    }
}

/// The variable in `os.environ/NAME`, or in the `${NAME}` of a template.
pub(super) fn variable_name(text: &str) -> Option<&str> {
    text.strip_prefix("os.environ/").or_else(|| text.strip_circumfix("${", '}'))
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
        let read = |variable: &str| {
            self.grades.set(
                value,
                Approximate,
                "the variable is read now, and its value is written to the file",
            );
            let (variable, default) =
                variable.split_once(":-").map_or((variable, None), |both| (both.0, Some(both.1)));
            let unset =
                || format!("{} in {name} is not set; set it and import again", settings::redact(variable));
            self.variable(variable).or_else(|| default.map(str::to_owned)).ok_or_else(unset)
        };
        self.grades.set(value, Exact, "");
        if let Some(variable) = text.strip_prefix("os.environ/") {
            return Ok(read(variable)?.trim().to_owned());
        }
        let mut resolved = String::new();
        let mut rest = text;
        while let Some((before, tail)) = rest.split_once("${")
            && let Some((variable, after)) = tail.split_once('}')
        {
            resolved.push_str(before);
            resolved.push_str(read(variable)?.trim());
            rest = after;
        }
        Ok(resolved + rest)
    }
}
