//! Adds a model's `default_parameters` to the requests that lack them.
//!
//! Sampling and reasoning parameters have OpenAI's names. They are added before a call is fitted, so they are translated
//! like a client's. Any other field is added to the upstream's body as it is.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dialect::canon::{ChatCall, ReasoningConfig};
use dialect::{ClientApi, UrlParams};
use json::RawObject;
use serde_json::Value;
use wire::catalog::{CallFeature, Model, Operation};

use super::write::SerializedCall;
use super::{BoundedModel, ParseError, ParsedCall, parameters};

const EFFORT: &str = "reasoning_effort";

/// Anthropic's reasoning setting, which several compatible servers take too.
const THINKING: &str = "thinking";

/// The members by which a client decides on reasoning, in any API.
const REASONING_FIELDS: [&str; 6] =
    [EFFORT, THINKING, "reasoning", "enable_thinking", "thinkingConfig", "thinking_config"];

const SAMPLING_FIELDS: [&str; 3] = ["temperature", "top_p", "top_k"];

type Defaults = BTreeMap<String, String>;

impl ParsedCall {
    /// A JSON call in the API of the target, with the target's default parameters.
    pub(super) fn serialize_with_defaults(
        &self,
        target: BoundedModel<'_>,
    ) -> Result<SerializedCall, ParseError> {
        let defaults = &target.model.policy.default_parameters;
        if defaults.is_empty() {
            return self.serialize_json(target);
        }
        let mut model = target.model.clone();
        let is_off = |name: &str| {
            self.is_compaction()
                || (REASONING_FIELDS.contains(&name)
                    && self.disabled_features.contains(&CallFeature::Reasoning))
        };
        Arc::make_mut(&mut model.policy).default_parameters.retain(|name, _value| !is_off(name));
        let mut written = self.serialize_json(BoundedModel { model: &model, bound: target.bound })?;
        let is_verbatim = |name: &str| match self.operation {
            Operation::Completions => true,
            _other => name != THINKING && !is_translated(name),
        };
        let verbatim = object(&model.policy.default_parameters, is_verbatim).write();
        if let Some(body) = written.body.as_bytes().and_then(|body| merged(body, &verbatim)) {
            written.body = body.into();
        }
        Ok(written)
    }
}

/// Adds the parameters to a chat request that stays in its API.
pub(super) fn add_to_body(body: Bytes, api: ClientApi, model: &Model) -> Bytes {
    let defaults = &model.policy.default_parameters;
    if defaults.is_empty() { body } else { completed(&body, api, defaults).unwrap_or(body) }
}

fn completed(body: &[u8], api: ClientApi, defaults: &Defaults) -> Option<Bytes> {
    let own = RawObject::parse(body)?;
    let mut defaults = defaults.clone();
    let config =
        own.get("generationConfig").or_else(|| own.get("generation_config")).and_then(RawObject::parse);
    let decides = |name: &&str| config.as_ref().unwrap_or(&own).get(name).is_some();
    // In the Responses API, `reasoning` can be present without an effort.
    if api != ClientApi::Responses && REASONING_FIELDS.iter().any(decides) {
        defaults.retain(|name, _value| name != EFFORT && name != THINKING);
    }
    if api == ClientApi::Anthropic {
        avoid_conflicts(&own, &mut defaults);
    }
    let translated = parameters::overridden(b"{}", (api, Operation::Chat), &defaults).ok()?;
    let mut added = RawObject::parse(&translated)?;
    match (api, defaults.get(THINKING), thinking(&defaults)) {
        (ClientApi::Openai, Some(setting), _) => added.set_borrowed(THINKING, setting),
        (ClientApi::Anthropic, Some(setting), _) => {
            added.set_borrowed(THINKING, setting);
            let cap = own.get("max_tokens").and_then(|cap| serde_json::from_slice(cap).ok());
            parameters::fit_thinking_budget(&mut added, cap.unwrap_or(u64::MAX));
        }
        (ClientApi::Gemini, _, Some(setting)) if !defaults.contains_key(EFFORT) => {
            let budget = match setting {
                ReasoningConfig::Budget(tokens) => i128::from(tokens),
                ReasoningConfig::Off => 0,
                ReasoningConfig::Adaptive | ReasoningConfig::Effort(_) => -1,
            };
            let config =
                format!(r#"{{"generationConfig":{{"thinkingConfig":{{"thinkingBudget":{budget}}}}}}}"#);
            return merged(body, &merged(&translated, config.as_bytes())?);
        }
        _without => {}
    }
    merged(body, &added.write())
}

/// Adds the parameters to a chat call that is converted.
pub(super) fn add_to_call(call: &mut ChatCall, model: &Model) {
    let defaults = &model.policy.default_parameters;
    if defaults.is_empty() {
        return;
    }
    let mut request = object(defaults, is_translated);
    request.set("model", r#""defaults""#);
    request.set("messages", r#"[{"role":"user","content":"-"}]"#);
    let api = ClientApi::Openai;
    let Ok(read) = api.read_call(UrlParams::default(), &request.write(), &mut api.losses()) else { return };
    call.thinking = call.thinking.or_else(|| thinking(defaults)).or(read.thinking);
    if call.stops.is_empty() {
        call.stops = read.stops;
    }
    let own = &mut call.sampling;
    let given = read.sampling;
    for (own, given) in [
        (&mut own.temperature, given.temperature),
        (&mut own.top_p, given.top_p),
        (&mut own.top_k, given.top_k),
        (&mut own.min_p, given.min_p),
        (&mut own.seed, given.seed),
        (&mut own.frequency_penalty, given.frequency_penalty),
        (&mut own.presence_penalty, given.presence_penalty),
        (&mut own.repetition_penalty, given.repetition_penalty),
    ] {
        *own = own.take().or(given);
    }
}

/// Whether the model's default parameters turn reasoning on; `None` if they leave it open.
pub(super) fn reasons(model: &Model) -> Option<bool> {
    model.policy.default_parameters.get(EFFORT).map(|effort| effort != r#""none""#)
}

/// Anthropic's API rejects reasoning beside sampling parameters or a forced tool. The client's choice wins, then reasoning.
fn avoid_conflicts(own: &RawObject<'_>, defaults: &mut Defaults) {
    let kind =
        |name: &str| own.get(name).and_then(RawObject::parse).and_then(|setting| setting.string("type"));
    let samples = SAMPLING_FIELDS.iter().any(|name| own.get(name).is_some_and(|value| value != b"1"));
    if samples || kind("tool_choice").is_some_and(|kind| kind == "any" || kind == "tool") {
        defaults.retain(|name, _value| name != EFFORT && name != THINKING);
    }
    let is_reasoning = kind(THINKING).is_some_and(|kind| kind != "disabled")
        || thinking(defaults).is_some_and(|setting| setting != ReasoningConfig::Off)
        || defaults.get(EFFORT).is_some_and(|effort| effort != r#""none""#);
    if is_reasoning || samples {
        defaults.retain(|name, _value| !SAMPLING_FIELDS.contains(&name.as_str()));
    }
}

fn is_translated(name: &str) -> bool {
    parameters::is_in_api(name, (ClientApi::Openai, Operation::Chat))
}

fn thinking(defaults: &Defaults) -> Option<ReasoningConfig> {
    let setting: Value = defaults.get(THINKING)?.parse().ok()?;
    Some(match setting.get("budget_tokens").and_then(Value::as_u64) {
        _off if setting.get("type")? == "disabled" => ReasoningConfig::Off,
        Some(0) => ReasoningConfig::Off,
        Some(tokens) => ReasoningConfig::Budget(tokens),
        None => ReasoningConfig::Adaptive,
    })
}

fn object(defaults: &Defaults, includes: impl Fn(&str) -> bool) -> RawObject<'_> {
    let mut members = RawObject::default();
    for (name, value) in defaults.iter().filter(|(name, _value)| includes(name)) {
        members.set_borrowed(name, value);
    }
    members
}

/// The object `own` with the members of `added` that it lacks, at any depth; `None` if there is nothing to add.
fn merged(own: &[u8], added: &[u8]) -> Option<Bytes> {
    let added = RawObject::parse(added).filter(|added| !added.is_empty())?;
    let mut own = RawObject::parse(own)?;
    // Gemini's API takes each name in camel case and in snake case.
    let folded = |name: &str| name.replace('_', "").to_ascii_lowercase();
    for (name, value) in added.iter() {
        let name = own.names().find(|other| folded(other) == folded(name)).unwrap_or(name).to_owned();
        match own.get(&name) {
            None => own.set(&name, value),
            // The members of a tagged object depend on its type.
            Some(given) if RawObject::parse(given).is_none_or(|given| given.get("type").is_some()) => {}
            Some(given) => merged(given, value).into_iter().for_each(|both| own.set(&name, both)),
        }
    }
    Some(own.write())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn defaults(all: &Value) -> Defaults {
        all.as_object().unwrap().iter().map(|(name, value)| (name.clone(), value.to_string())).collect()
    }

    #[test]
    fn a_default_is_written_in_the_clients_api_and_never_replaces_its_value() {
        let effort = json!({"reasoning_effort": "high", "top_p": 0.5});
        let budget = |tokens: u32| json!({"type": "enabled", "budget_tokens": tokens});
        for (api, given, body, expected) in [
            (
                ClientApi::Openai,
                &effort,
                json!({"top_p": 1}),
                json!({"top_p": 1, "reasoning_effort": "high"}),
            ),
            (ClientApi::Openai, &effort, json!({"reasoning": {}}), json!({"reasoning": {}, "top_p": 0.5})),
            (
                ClientApi::Responses,
                &effort,
                json!({"reasoning": {"summary": "auto"}}),
                json!({"reasoning": {"summary": "auto", "effort": "high"}, "top_p": 0.5}),
            ),
            (
                ClientApi::Gemini,
                &effort,
                json!({"generation_config": {"top_p": 1}}),
                json!({"generation_config": {"top_p": 1, "thinkingConfig": {"thinkingLevel": "HIGH"}}}),
            ),
            (
                ClientApi::Anthropic,
                &json!({"thinking": budget(8_000), "temperature": 0.3}),
                json!({"max_tokens": 4_000}),
                json!({"max_tokens": 4_000, "thinking": budget(2_000)}),
            ),
        ] {
            let written = completed(body.to_string().as_bytes(), api, &defaults(given)).unwrap();
            assert_eq!(serde_json::from_slice::<Value>(&written).unwrap(), expected);
        }
    }

    #[test]
    fn a_converted_call_gets_the_defaults_that_it_lacks() {
        let mut model = test_kit::fixtures::model("m", "http://127.0.0.1:1");
        let given =
            json!({"thinking": {"type": "enabled", "budget_tokens": 2_048}, "temperature": 1, "seed": 7});
        Arc::make_mut(&mut model.policy).default_parameters = defaults(&given);
        let body = br#"{"model": "m", "temperature": 0, "messages": [{"role": "user", "content": "a"}]}"#;
        let api = ClientApi::Openai;
        let mut call = api.read_call(UrlParams::default(), body, &mut api.losses()).unwrap();
        add_to_call(&mut call, &model);
        assert_eq!(call.thinking, Some(ReasoningConfig::Budget(2_048)));
        assert_eq!(json!([call.sampling.temperature, call.sampling.seed]), json!([0, 7]));
    }
}
