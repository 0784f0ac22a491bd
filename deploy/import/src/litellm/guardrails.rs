//! Converts guardrails and banned keywords.

use std::collections::BTreeMap;

use commands::exact_json::{entries, items, nano, text};
use serde_json::{Map, Value, json};

use super::Conversion;
use super::input::{given, is_off};
use super::output::first_fault;
use super::parameters::with_numbers;
use super::report::Grade::{Approximate, Exact};
use super::upstream::DeploymentParams;

/// The model that moderation guardrails call.
const MODERATOR: &str = "guardrail-moderation";

/// `LiteLLM`'s prebuilt patterns, with the field and value of the same rule.
const PREBUILT: [(&[&str], &str, &str); 6] = [
    (&["email"], "detect", "email"),
    (&["phone", "us_phone"], "detect", "phone"),
    (&["credit_card", "visa", "mastercard", "amex", "discover"], "detect", "card"),
    (&["iban"], "detect", "iban"),
    (&["aws_access_key", "github_token", "slack_token", "generic_api_key"], "detect", "secret"),
    (&["us_ssn"], "pattern", "[0-9]{3}-[0-9]{2}-[0-9]{4}"),
];

/// The converted guardrails.
#[derive(Debug, Default)]
pub(super) struct GuardrailNames {
    /// The guardrails that each of `LiteLLM`'s became.
    by_name: BTreeMap<String, Vec<String>>,
    /// The guardrails of every request.
    pub(super) always: Vec<String>,
}

impl GuardrailNames {
    /// The guardrails for a list of `LiteLLM`'s names; `None` unless all are converted.
    pub(super) fn of(&self, list: &Value) -> Option<Vec<String>> {
        let each = list.as_array()?.iter().map(|name| self.by_name.get(name.as_str()?).cloned());
        Some(each.collect::<Option<Vec<_>>>()?.concat())
    }
}

pub(super) fn convert(conversion: &mut Conversion<'_>) {
    for entry in conversion.config.list("guardrails") {
        let label = text(entry, "guardrail_name");
        let params = entry.get("litellm_params").unwrap_or(&Value::Null);
        let is_default = params.get("default_on").is_some_and(|on| !is_off(on));
        let bodies =
            bodies(conversion, params).map(|all| all.iter().map(|one| with_stages(one, params)).collect());
        add(conversion, entry, (label.unwrap_or_default(), is_default), bodies);
    }
    if let Some(words) = conversion.config.setting("banned_keywords_list") {
        let body = json!({"rules": [{"name": "banned", "words": words, "action": "block"}]});
        add(conversion, words, ("banned-keywords", true), Ok(vec![body]));
    }
}

fn add(
    conversion: &mut Conversion<'_>,
    entry: &Value,
    (label, is_default): (&str, bool),
    bodies: Result<Vec<Value>, String>,
) {
    let named = |name: &str, body: &Value| -> Value {
        [("name", json!(name))]
            .into_iter()
            .chain(entries(Some(body)).map(|(field, value)| (field, value.clone())))
            .collect()
    };
    let moderator =
        json!({"name": MODERATOR, "operations": ["moderations"], "replicas": [{"url": "http://h"}]});
    let fault = |body: &Value| first_fault(&json!({"guardrails": [named("g", body)], "models": [moderator]}));
    let checked = bodies.and_then(|bodies| {
        let found = bodies.iter().find_map(fault);
        found.map_or(Ok(bodies), Err)
    });
    let bodies = match checked {
        Ok(bodies) => bodies,
        Err(reason) => {
            return conversion.grades.not_enforced(entry, &format!("the guardrail is left out: {reason}"));
        }
    };
    for body in bodies {
        let name = conversion.output.name("guardrails", label, label);
        conversion.output.push("guardrails", named(&name, &body));
        conversion.guardrails.always.extend(is_default.then(|| name.clone()));
        conversion.guardrails.by_name.entry(label.to_owned()).or_default().push(name);
    }
    let note = if is_default {
        "a guardrail of every imported tenant, with the gateway's own matching; add it to later tenants"
    } else {
        "a guardrail of the keys, teams and models that name it; a request cannot select it"
    };
    conversion.grades.set(entry, Approximate, note);
    let params = entry.get("litellm_params").unwrap_or(&Value::Null);
    conversion.grades.take(entry, "guardrail_name", Exact, "");
    for name in ["guardrail", "mode", "default_on", "output_parse_pii", "presidio_filter_scope"] {
        conversion.grades.take(params, name, Exact, "");
    }
}

fn with_stages(body: &Value, params: &Value) -> Value {
    let mode = params.get("mode").map(Value::to_string).unwrap_or_default();
    let scope = text(params, "presidio_filter_scope").unwrap_or_default();
    let is_before = mode.contains("pre_") || mode.contains("during_");
    let is_after = mode.contains("post_") || ["output", "both"].contains(&scope);
    let restores = params.get("output_parse_pii").is_some_and(|on| !is_off(on))
        && body.pointer("/external/action").is_some_and(|action| action == "mask");
    let mut fields = body.as_object().cloned().unwrap_or_default();
    let (name, value) = match (is_before, is_after) {
        (false, false) if mode.contains("logging_only") => ("mode", json!("observe")),
        _any if restores => ("reversible", json!(true)),
        (true, false) => ("stages", json!(["request"])),
        (false, true) => ("stages", json!(["response"])),
        _both => ("stages", json!(["request", "response"])),
    };
    fields.insert(name.to_owned(), value);
    fields.into()
}

/// The guardrails, without names and stages, that do the work of one of `LiteLLM`'s.
fn bodies(conversion: &mut Conversion<'_>, params: &Value) -> Result<Vec<Value>, String> {
    match text(params, "guardrail").unwrap_or_default() {
        "presidio" => presidio(conversion, params),
        "litellm_content_filter" => Ok(vec![json!({"rules": filter_rules(conversion, params)?})]),
        "hide-secrets" => {
            Ok(vec![json!({"rules": [{"name": "secrets", "detect": "secret", "action": "mask"}]})])
        }
        "generic_guardrail_api"
            if given(params, "api_key").is_none() && given(params, "headers").is_none() =>
        {
            let url =
                conversion.resolve("api_base", given(params, "api_base").ok_or("it needs api_base")?)?;
            let url = url.trim_end_matches('/').trim_end_matches("/beta/litellm_basic_guardrail_api");
            let own = conversion.grades.take(params, "additional_provider_specific_params", Exact, "");
            let own = own.map_or_else(|| json!({}), with_numbers);
            Ok(vec![json!({"external": {"api": "litellm", "url": url, "parameters": own}})])
        }
        "generic_guardrail_api" => {
            Err("a guard with a credential needs a `provider`; define both yourself".to_owned())
        }
        "openai_moderation" => {
            let model = format!("openai/{}", text(params, "model").unwrap_or("omni-moderation-latest"));
            let upstream = DeploymentParams::new(conversion, params)?.upstream(&model)?;
            if conversion.output.reserve("models", MODERATOR) {
                let provider = super::models::provider(conversion, &upstream);
                let model = json!({"name": MODERATOR, "provider": provider, "upstream_model": upstream.model,
                    "operations": ["moderations"], "price": {"input": "0"}});
                conversion.output.push("models", model);
            }
            Ok(vec![json!({"external": {"api": "moderation", "model": MODERATOR}})])
        }
        _other => Err("its kind has no equivalent; put it behind LiteLLM's generic guardrail API".to_owned()),
    }
}

/// One guardrail for the entities that are blocked, and one for those that are masked.
fn presidio(conversion: &Conversion<'_>, params: &Value) -> Result<Vec<Value>, String> {
    const URL: &str = "presidio_analyzer_api_base";
    let take = |name: &str| conversion.grades.take(params, name, Exact, "");
    let url = given(params, URL).map(|url| conversion.resolve(URL, url)).transpose()?;
    let url = url.or_else(|| conversion.variable("PRESIDIO_ANALYZER_API_BASE"));
    let url = url.ok_or("set PRESIDIO_ANALYZER_API_BASE, and import again")?;
    let url = format!("{}{}", if url.contains("://") { "" } else { "http://" }, url.trim_end_matches('/'));
    take("presidio_anonymizer_api_base");
    if let Some(own) = given(params, "presidio_ad_hoc_recognizers") {
        conversion.grades.not_enforced(own, "add the recognizers to the Presidio server");
    }
    let mut by_action: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (entity, action) in entries(take("pii_entities_config")) {
        by_action.entry(action.as_str().unwrap_or("mask").to_ascii_lowercase()).or_default().push(entity);
    }
    if by_action.is_empty() {
        by_action.insert("mask".to_owned(), Vec::new());
    }
    let scores = conversion.grades.take(
        params,
        "presidio_score_thresholds",
        Approximate,
        "the lowest applies, if ALL has one",
    );
    let scores = entries(scores.filter(|scores| scores.get("ALL").is_some()));
    let threshold = scores.map(|(_entity, score)| score).min_by_key(|score| nano(score, 0)).map(with_numbers);
    let body = |(action, entities): (String, Vec<&str>)| {
        let all = json!({"api": "presidio", "url": url, "action": action, "entities": entities,
            "language": take("presidio_language"), "threshold": threshold});
        let mut external: Map<String, Value> = all.as_object().cloned().unwrap_or_default();
        external.retain(|_name, value| !super::input::is_unset(value));
        json!({"external": external})
    };
    Ok(by_action.into_iter().map(body).collect())
}

fn filter_rules(conversion: &Conversion<'_>, params: &Value) -> Result<Vec<Value>, String> {
    if given(params, "categories").is_some() || given(params, "blocked_words_file").is_some() {
        return Err("its categories and files are not read; list their `words` in a guardrail".to_owned());
    }
    let list = |name: &str| items(conversion.grades.take(params, name, Exact, ""));
    let action = |of: &Value| text(of, "action").unwrap_or("block").to_ascii_lowercase();
    let mut rules = Vec::new();
    for (at, pattern) in list("patterns").iter().enumerate() {
        let name = text(pattern, "pattern_name").unwrap_or_default();
        let prebuilt =
            PREBUILT.iter().find(|(names, ..)| names.contains(&name)).map(|found| (found.1, found.2));
        let own = text(pattern, "pattern").map(|regex| ("pattern", regex));
        let (field, value) = own.or(prebuilt).ok_or("one of its prebuilt patterns has no equivalent")?;
        rules.push(json!({"name": format!("pattern-{}", at + 1), field: value, "action": action(pattern)}));
    }
    let mut words: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for word in list("blocked_words") {
        words.entry(action(word)).or_default().extend(text(word, "keyword"));
    }
    for (action, words) in words {
        rules.push(json!({"name": format!("{action}-words"), "words": words, "action": action}));
    }
    Ok(rules)
}
