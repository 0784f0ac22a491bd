//! Writes a canonical call through a mapping's templates. A string that is a single placeholder becomes that value with
//! its own type, or is omitted if the call has none. In any other string, values are interpolated as text.

use std::collections::BTreeSet;

use base::template;
use serde_json::{Value, json};
use wire::catalog::Mapping;

use crate::adapter::values::list;
use crate::canon::{
    ApiFeature, ChatCall, ChatRole, ContentPart, ConversionError, FeatureSupport, LossReport,
};

/// Returns how an upstream of this API supports a feature.
pub(crate) const fn feature_support(feature: ApiFeature) -> FeatureSupport {
    use FeatureSupport::{Changed, Dropped, Kept, Refused};
    match feature {
        ApiFeature::SystemMidway | ApiFeature::ToolChoiceNone => Kept,
        ApiFeature::Prefill => Changed("as a completed assistant message"),
        ApiFeature::FileText | ApiFeature::Refusal => Changed("as text"),
        ApiFeature::Stops
        | ApiFeature::Temperature
        | ApiFeature::TopP
        | ApiFeature::TopK
        | ApiFeature::MinP
        | ApiFeature::Seed
        | ApiFeature::FrequencyPenalty
        | ApiFeature::PresencePenalty
        | ApiFeature::RepetitionPenalty
        | ApiFeature::User => Changed("sent if the mapping uses it; otherwise reported as a loss"),
        ApiFeature::ImageBytes
        | ApiFeature::ImageUrl
        | ApiFeature::Audio
        | ApiFeature::Video
        | ApiFeature::FileBytes
        | ApiFeature::FileUrl
        | ApiFeature::StoredMedia
        | ApiFeature::Tools
        | ApiFeature::ToolStrict
        | ApiFeature::ToolChoiceAny
        | ApiFeature::ToolChoiceNamed
        | ApiFeature::ToolChoiceSeveral
        | ApiFeature::ToolResultMedia
        | ApiFeature::ToolFailed
        | ApiFeature::JsonObject
        | ApiFeature::JsonSchema
        | ApiFeature::Answers
        | ApiFeature::Logprobs => {
            Refused("is not supported by this model's API; remove it or use a model that supports it")
        }
        ApiFeature::SpeakerName
        | ApiFeature::ImageDetail
        | ApiFeature::CacheMark
        | ApiFeature::ParallelTools
        | ApiFeature::ThoughtText
        | ApiFeature::ThoughtSignature
        | ApiFeature::SealedThought
        | ApiFeature::LogitBias
        | ApiFeature::ThinkingOff
        | ApiFeature::ThinkingAdaptive
        | ApiFeature::ThinkingEffort
        | ApiFeature::ThinkingBudget
        | ApiFeature::Metadata
        | ApiFeature::ServiceTier => Dropped("this API has no such parameter"),
    }
}

pub(crate) fn write_call(
    mapping: &Mapping,
    call: &ChatCall,
    losses: &mut LossReport,
) -> Result<Value, ConversionError> {
    let named: BTreeSet<_> = template::names(&mapping.call).collect();
    let mut options =
        call.sampling.numbers().map(|(feature, name, number)| (feature, name, json!(number))).to_vec();
    options.extend([
        (ApiFeature::Stops, "stop", list(call.stops.clone())),
        (ApiFeature::User, "user", json!(call.user)),
    ]);
    let unnamed = |feature| options.iter().any(|(of, name, _value)| *of == feature && !named.contains(name));
    call.check_features(
        |feature| {
            if unnamed(feature) {
                FeatureSupport::Dropped("this API has no such parameter")
            } else {
                feature_support(feature)
            }
        },
        losses,
    )?;

    let system = Some(text(&call.system)).filter(|text| !text.is_empty());
    let first = system.clone().filter(|_text| !named.contains("system")).map(|text| (ChatRole::System, text));
    let turns: Vec<_> =
        first.into_iter().chain(call.turns.iter().map(|turn| (turn.role, text(&turn.parts)))).collect();
    let message = parse_template(&mapping.message)?;
    let value = |name: &str| match name {
        "model" => json!(call.model),
        "system" => json!(system),
        "stream" => json!(mapping.streams(call.stream)),
        "max_tokens" => json!(call.max_tokens),
        "messages" => turns
            .iter()
            .map(|turn| fill_template(&message, &|name| json!(turn_placeholder(mapping, turn, name))))
            .collect(),
        "prompt" => turns
            .iter()
            .map(|turn| template::fill(&mapping.turn, |name| turn_placeholder(mapping, turn, name)))
            .collect::<String>()
            .into(),
        option => options
            .iter()
            .find(|(_facet, name, _value)| *name == option)
            .map_or(Value::Null, |(.., value)| value.clone()),
    };
    Ok(fill_template(&parse_template(&mapping.call)?, &value))
}

/// Writes a non-chat call from `fields`, an object with OpenAI's field names. Fields that the mapping does not use are
/// reported as losses.
///
/// # Errors
/// [`ConversionError`] if dropping a field would change the shape of the response.
pub fn write_fields(
    mapping: &Mapping,
    fields: &Value,
    losses: &mut LossReport,
) -> Result<Value, ConversionError> {
    let named: BTreeSet<_> = template::names(&mapping.call).collect();
    for (name, value) in fields
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(name, value)| !value.is_null() && !named.contains(name.as_str()))
    {
        match (name.as_str(), value.as_str()) {
            ("model" | "stream" | "stream_format", _) | ("response_format", Some("json")) => {}
            ("response_format" | "dimensions", _) => {
                return Err(ConversionError::new(name, "cannot be set in this model's API; remove it"));
            }
            _unused => losses.drop(name, "this API has no such parameter"),
        }
    }
    Ok(fill_template(&parse_template(&mapping.call)?, &|name| fields.get(name).cloned().unwrap_or_default()))
}

/// Returns an upper bound on the bytes, and hence tokens, that a mapping's templates add to a call with this many
/// `messages`.
pub fn template_overhead_bytes(mapping: &Mapping, messages: usize) -> u64 {
    let role = mapping.roles.values().map(String::len).max().unwrap_or_default();
    let each = mapping.message.len().max(mapping.turn.len()).saturating_add(role);
    each.saturating_mul(messages).saturating_add(mapping.call.len()) as u64
}

fn parse_template(template: &str) -> Result<Value, ConversionError> {
    serde_json::from_str(template).map_err(|_no_json| {
        ConversionError::new("model", "has an invalid mapping; ask your administrator to fix it")
    })
}

fn text(parts: &[ContentPart]) -> String {
    parts.iter().filter_map(ContentPart::as_text).collect::<Vec<_>>().join("\n")
}

fn turn_placeholder<'a>(mapping: &'a Mapping, (role, text): &'a (ChatRole, String), name: &str) -> &'a str {
    let role = role.as_str();
    if name == "text" { text } else { mapping.roles.get(role).map_or(role, String::as_str) }
}

fn fill_template(template: &Value, value: &dyn Fn(&str) -> Value) -> Value {
    match template {
        Value::String(text) => template::sole_placeholder(text)
            .map_or_else(|| template::fill(text, |name| as_text(value(name))).into(), value),
        // Positions matter, as in JSON-RPC parameters, so absent values stay as null.
        Value::Array(items) => items.iter().map(|item| fill_template(item, value)).collect(),
        Value::Object(members) => {
            let members = members.iter().map(|(name, member)| (name, fill_template(member, value)));
            members.filter(|(_name, member)| !member.is_null()).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => template.clone(),
    }
}

/// Returns a string unchanged, null as an empty string, and anything else as JSON.
pub(super) fn as_text(value: Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text,
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => value.to_string(),
    }
}
