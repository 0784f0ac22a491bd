//! Converts the settings that apply to the whole proxy into settings of every route, tenant or provider.

use commands::exact_json::{entries, items, nano, text, whole};
use serde_json::{Value, json};

use super::Conversion;
use super::input::{given, is_off};
use super::output::first_fault;
use super::report::Grade::{Approximate, Exact, Manual, Unsupported};
use super::terms::{seconds, window};
use super::upstream::Upstream;
use crate::prices::rates::dollars;

const DEFAULT_TTL_S: u64 = 60;
const MAX_TTL_S: u64 = 604_800;
const MAX_RETENTION_S: u64 = 7_776_000;

const EVERY_TENANT: &str = "a setting of every imported tenant; add it to later ones";

/// The `cache` of every route.
pub(super) fn cache(Conversion { config, grades, .. }: &Conversion<'_>) -> Option<Value> {
    let switch = ["cache", "cache_responses"]
        .into_iter()
        .filter_map(|name| config.setting(name))
        .find(|on| !is_off(on))?;
    let params = config.setting("cache_params").unwrap_or(&Value::Null);
    let calls = params.get("supported_call_types").map(Value::to_string);
    if text(params, "mode") == Some("default_off") || calls.is_some_and(|calls| !calls.contains("completion"))
    {
        grades.set(
            switch,
            Unsupported,
            "chat is not cached by default; give `cache` to the routes that need it",
        );
        return None;
    }
    for setting in [switch].into_iter().chain(config.setting("cache_params")) {
        grades.set(setting, Approximate, "each region caches the responses to a tenant's identical requests");
    }
    let ttl = ["ttl", "default_in_redis_ttl", "default_in_memory_ttl"]
        .into_iter()
        .find_map(|name| whole(params.get(name)?));
    Some(json!({"ttl_s": ttl.unwrap_or(DEFAULT_TTL_S).clamp(1, MAX_TTL_S)}))
}

/// Runs after the tenants and keys are converted.
pub(super) fn convert(conversion: &mut Conversion<'_>) {
    let tenants = conversion.output.names_in("tenants");
    let always = conversion.guardrails.always.clone();
    for tenant in conversion.output.objects_mut("tenants").filter(|_tenant| !always.is_empty()) {
        let own = items(tenant.get("guardrails")).iter().filter_map(Value::as_str);
        let own = own.filter(|name| always.iter().all(|other| other.as_str() != *name));
        let all: Value = always.iter().map(String::as_str).chain(own).collect();
        tenant.insert("guardrails".to_owned(), all);
    }
    if let Some(list) = conversion.config.setting("allowed_ips") {
        set_in_tenants(conversion, list, "allowed_ips", list);
    }
    if let Some(switch) = conversion.config.setting("store_prompts_in_spend_logs").filter(|on| !is_off(on)) {
        content_log(conversion, switch);
    }
    limit_concurrency(conversion, "global_max_parallel_requests", "tenants");
    limit_concurrency(conversion, "max_parallel_requests", "keys");
    if let Some(limit) = conversion.config.setting("max_end_user_budget") {
        for tenant in &tenants {
            conversion.add_budget(
                &format!("users-{tenant}"),
                &json!({"tenant": tenant, "each": "user"}),
                limit,
                None,
            );
        }
    }
    // Zero turns this budget off.
    if let Some(limit) = conversion.config.setting("max_budget").filter(|limit| nano(limit, 0) != Some(0)) {
        let duration = conversion.config.setting("budget_duration");
        conversion.add_budget("proxy", &json!({"mesh": true}), limit, duration);
    }
    for (service, terms) in entries(conversion.config.setting("provider_budget_config")) {
        let mut providers = conversion.output.names_in("providers");
        providers.retain(|name| name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-') == service);
        let limit = terms.get("budget_limit").unwrap_or(terms);
        provider_budgets(conversion, &providers, limit, given(terms, "time_period"));
    }
    mcp_servers(conversion);
}

fn set_in_tenants(conversion: &mut Conversion<'_>, setting: &Value, field: &str, value: &Value) {
    if let Some(fault) = first_fault(&json!({"tenants": [{"name": "t", field: value}]})) {
        return conversion.grades.not_enforced(setting, &fault);
    }
    conversion.grades.set(setting, Approximate, EVERY_TENANT);
    for tenant in conversion.output.objects_mut("tenants") {
        tenant.insert(field.to_owned(), value.clone());
    }
}

fn content_log(conversion: &mut Conversion<'_>, switch: &Value) {
    if conversion.config.setting("turn_off_message_logging").is_some_and(|on| !is_off(on)) {
        return conversion.grades.set(switch, Exact, "turn_off_message_logging keeps prompts out of the log");
    }
    let period = conversion.config.setting("maximum_spend_logs_retention_period");
    if let Some(period) = period {
        conversion.grades.set(period, Approximate, "the content log's retention, of at most 90 days");
    }
    let retention = period.and_then(Value::as_str).and_then(seconds).unwrap_or(MAX_RETENTION_S);
    let log =
        json!({"regions": [conversion.options.region], "retention_s": retention.clamp(60, MAX_RETENTION_S)});
    set_in_tenants(conversion, switch, "content_log", &log);
}

/// Gives a limit to each object of `list` that has none.
fn limit_concurrency(conversion: &mut Conversion<'_>, name: &str, list: &str) {
    let Some(setting) = conversion.config.setting(name) else { return };
    let Some(count) = whole(setting).and_then(|count| u32::try_from(count).ok()).filter(|count| *count > 0)
    else {
        return conversion.grades.not_enforced(setting, "it is not a whole number from 1");
    };
    for object in conversion.output.objects_mut(list) {
        if let Some(limits) = object.entry("limits").or_insert_with(|| json!({})).as_object_mut() {
            limits.entry("concurrency").or_insert_with(|| count.into());
        }
    }
    if list == "tenants" && conversion.output.names_in(list).len() > 1 {
        conversion.grades.not_enforced(setting, "each tenant has this limit, but their sum has none");
    }
    conversion.grades.set(setting, Approximate, format!("a limit of the imported {list}"));
}

/// Divides a budget that several providers share in `LiteLLM`, so that their sum stays within it.
fn provider_budgets(
    conversion: &mut Conversion<'_>,
    names: &[String],
    limit: &Value,
    duration: Option<&Value>,
) {
    let count = names.len() as u64;
    let mut share = None;
    for name in names {
        share = conversion.add_share(
            &format!("all-{name}"),
            &json!({"provider": name}),
            (limit, count),
            duration,
        );
    }
    if let Some(share) = share.filter(|_share| count > 1) {
        let note = format!(
            "divided into strict budgets of ${share} for each of {count} providers; adjust the shares"
        );
        conversion.grades.set(limit, Manual, note);
    }
}

fn mcp_servers(conversion: &mut Conversion<'_>) {
    let has_one_key = conversion.output.names_in("keys").len() == 1;
    let mut tools = Vec::new();
    for (label, server) in entries(Some(conversion.config.section("mcp_servers"))) {
        let name = label.to_ascii_lowercase().replace('_', "-");
        if let Err(reason) = mcp_server(conversion, &name, server) {
            conversion.grades.set(server, Manual, format!("the MCP server is left out: {reason}"));
        } else if has_one_key || server.get("allow_all_keys").is_some_and(|on| !is_off(on)) {
            let listed = conversion.grades.take(server, "allowed_tools", Exact, "");
            let allowed =
                items(listed).iter().filter_map(Value::as_str).chain(listed.is_none().then_some("*"));
            tools.extend(allowed.map(|tool| format!("{name}/{tool}")));
            conversion.grades.set(server, Approximate, "an MCP server, whose tools get the gateway's prefix");
        } else {
            conversion.grades.set(
                server,
                Manual,
                "no key may use the MCP server yet; list its tools in a tenant's `mcp`",
            );
        }
    }
    if !tools.is_empty() {
        let section = conversion.config.section("mcp_servers");
        set_in_tenants(conversion, section, "mcp", &json!({"tools": tools}));
    }
}

fn mcp_server(conversion: &mut Conversion<'_>, name: &str, server: &Value) -> Result<(), String> {
    let take = |field: &str| conversion.grades.take(server, field, Exact, "");
    let is_http = take("transport").is_none_or(|transport| transport == "http");
    let url = given(server, "url").filter(|_url| is_http).ok_or("only Streamable HTTP is supported")?;
    let mut upstream = Upstream {
        service: "mcp".to_owned(),
        base_url: conversion.resolve("url", url)?,
        ..Upstream::default()
    };
    upstream.provider.insert("dialect".to_owned(), json!("mcp"));
    let token = given(server, "auth_value").or_else(|| given(server, "authentication_token"));
    upstream.credential.extend(token.map(|token| conversion.secret("auth_value", token)).transpose()?);
    let is_plain = take("auth_type").is_none_or(|kind| kind == "bearer_token" || kind == "none")
        && ["disallowed_tools", "allowed_params", "static_headers"]
            .iter()
            .all(|field| given(server, field).is_none());
    let is_taken = ["models", "groups", "routes"]
        .iter()
        .any(|list| conversion.output.names_in(list).iter().any(|one| one == name));
    if !is_plain || is_taken {
        return Err(
            "its name is taken, or its sign-in, headers or filters are not converted; define it yourself"
                .to_owned(),
        );
    }
    let model = |field: &str, value: Value| json!({"name": name, "dialect": "mcp", field: value, "mcp": {"approval": "any"}});
    let mut server =
        model("replicas", json!([{"region": conversion.options.region, "url": upstream.base_url}]));
    first_fault(&json!({"models": [server]})).map_or(Ok(()), Err)?;
    if !upstream.credential.is_empty() {
        server = model("provider", super::models::provider(conversion, &upstream).into());
    }
    conversion.output.push("models", server);
    Ok(())
}

impl Conversion<'_> {
    /// Adds a strict budget in dollars with the fields of `scope`.
    pub(super) fn add_budget(&mut self, label: &str, scope: &Value, limit: &Value, duration: Option<&Value>) {
        self.add_share(label, scope, (limit, 1), duration);
    }

    /// As [`Self::add_budget`], for one of `count` equal shares of `limit`. Returns the share in dollars.
    fn add_share(
        &mut self,
        label: &str,
        scope: &Value,
        (limit, count): (&Value, u64),
        duration: Option<&Value>,
    ) -> Option<String> {
        let period = duration.map_or_else(|| Some("total".to_owned()), |duration| window(duration.as_str()?));
        let Some((amount, period)) = nano(limit, 0).and_then(|all| all.checked_div(count)).zip(period) else {
            self.grades.not_enforced(limit, "it needs an amount such as 12.5, and a duration such as 30d");
            return None;
        };
        for value in [limit].into_iter().chain(duration) {
            self.grades.set(value, Approximate, "a strict budget, which starts unspent");
        }
        let name = self.output.name("budgets", label, &scope.to_string());
        let terms = json!({"name": name, "unit": "usd", "window": period, "limit": dollars(amount)});
        let fields =
            entries(Some(&terms)).chain(entries(Some(scope))).map(|(field, value)| (field, value.clone()));
        self.output.push("budgets", fields.collect());
        Some(dollars(amount))
    }
}
