//! A canonical call in a mapping's templates. A string that is one placeholder becomes that value, of its type, or is left out
//! where the call has none; in any other string, values stand as text.

use std::collections::BTreeSet;

use base::template;
use serde_json::{Value, json};
use wire::catalog::Mapping;

use crate::adapter::json::list;
use crate::canon::{Call, Facet, Fidelity, Losses, Part, Role, Unfit};

/// What becomes of a facet at such a target.
pub(crate) const fn fidelity(facet: Facet) -> Fidelity {
    use Fidelity::{Changed, Dropped, Kept, Refused};
    match facet {
        Facet::SystemMidway | Facet::ToolChoiceNone => Kept,
        Facet::Prefill => Changed("as a finished turn of the model"),
        Facet::FileText | Facet::Refusal => Changed("as text"),
        Facet::Stops
        | Facet::Temperature
        | Facet::TopP
        | Facet::TopK
        | Facet::MinP
        | Facet::Seed
        | Facet::FrequencyPenalty
        | Facet::PresencePenalty
        | Facet::RepetitionPenalty
        | Facet::User => Changed("sent where the mapping names it; else a loss is told"),
        Facet::ImageBytes
        | Facet::ImageUrl
        | Facet::Audio
        | Facet::Video
        | Facet::FileBytes
        | Facet::FileUrl
        | Facet::StoredMedia
        | Facet::Tools
        | Facet::ToolStrict
        | Facet::ToolChoiceAny
        | Facet::ToolChoiceNamed
        | Facet::ToolChoiceSeveral
        | Facet::ToolResultMedia
        | Facet::ToolFailed
        | Facet::JsonObject
        | Facet::JsonSchema
        | Facet::Answers
        | Facet::Logprobs => {
            Refused("is not taken by this model's API; leave it out or ask a model that takes it")
        }
        Facet::SpeakerName
        | Facet::ImageDetail
        | Facet::CacheMark
        | Facet::ParallelTools
        | Facet::ThoughtText
        | Facet::ThoughtSignature
        | Facet::SealedThought
        | Facet::LogitBias
        | Facet::ThinkingOff
        | Facet::ThinkingAdaptive
        | Facet::ThinkingEffort
        | Facet::ThinkingBudget
        | Facet::Metadata
        | Facet::ServiceTier => Dropped("this API has no such parameter"),
    }
}

pub(crate) fn write_call(mapping: &Mapping, call: &Call, losses: &mut Losses) -> Result<Value, Unfit> {
    let named: BTreeSet<_> = template::names(&mapping.call).collect();
    let mut options =
        call.sampling.numbers().map(|(facet, name, number)| (facet, name, json!(number))).to_vec();
    options
        .extend([(Facet::Stops, "stop", list(call.stops.clone())), (Facet::User, "user", json!(call.user))]);
    let unnamed = |facet| options.iter().any(|(of, name, _value)| *of == facet && !named.contains(name));
    call.meet(
        |facet| {
            if unnamed(facet) { Fidelity::Dropped("this API has no such parameter") } else { fidelity(facet) }
        },
        losses,
    )?;

    let system = Some(text(&call.system)).filter(|text| !text.is_empty());
    let first = system.clone().filter(|_text| !named.contains("system")).map(|text| (Role::System, text));
    let turns: Vec<_> =
        first.into_iter().chain(call.turns.iter().map(|turn| (turn.role, text(&turn.parts)))).collect();
    let message = parsed(&mapping.message)?;
    let value = |name: &str| match name {
        "model" => json!(call.model),
        "system" => json!(system),
        "stream" => json!(mapping.streams(call.stream)),
        "max_tokens" => json!(call.max_tokens),
        "messages" => {
            turns.iter().map(|turn| filled(&message, &|name| json!(of_turn(mapping, turn, name)))).collect()
        }
        "prompt" => turns
            .iter()
            .map(|turn| template::fill(&mapping.turn, |name| of_turn(mapping, turn, name)))
            .collect::<String>()
            .into(),
        option => options
            .iter()
            .find(|(_facet, name, _value)| *name == option)
            .map_or(Value::Null, |(.., value)| value.clone()),
    };
    Ok(filled(&parsed(&mapping.call)?, &value))
}

/// Writes a call that is no conversation from its `fields`, an object under OpenAI's names. Those that the mapping does not name
/// are lost.
///
/// # Errors
/// [`Unfit`] where the answer would have another shape without one.
pub fn write_fields(mapping: &Mapping, fields: &Value, losses: &mut Losses) -> Result<Value, Unfit> {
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
                return Err(Unfit::new(name, "cannot be chosen in this model's API; leave it out"));
            }
            _spare => losses.drop(name, "this API has no such parameter"),
        }
    }
    Ok(filled(&parsed(&mapping.call)?, &|name| fields.get(name).cloned().unwrap_or_default()))
}

/// The most bytes, and so tokens, that a mapping's own words add to a call of so many `messages`.
#[must_use]
pub fn added_bytes(mapping: &Mapping, messages: usize) -> u64 {
    let role = mapping.roles.values().map(String::len).max().unwrap_or_default();
    let each = mapping.message.len().max(mapping.turn.len()).saturating_add(role);
    each.saturating_mul(messages).saturating_add(mapping.call.len()) as u64
}

fn parsed(template: &str) -> Result<Value, Unfit> {
    serde_json::from_str(template)
        .map_err(|_no_json| Unfit::new("model", "has a mapping that cannot be read; its operator must look"))
}

fn text(parts: &[Part]) -> String {
    parts.iter().filter_map(Part::as_text).collect::<Vec<_>>().join("\n")
}

fn of_turn<'a>(mapping: &'a Mapping, (role, text): &'a (Role, String), name: &str) -> &'a str {
    let role = role.as_str();
    if name == "text" { text } else { mapping.roles.get(role).map_or(role, String::as_str) }
}

fn filled(template: &Value, value: &dyn Fn(&str) -> Value) -> Value {
    match template {
        Value::String(text) => template::sole(text)
            .map_or_else(|| template::fill(text, |name| as_text(value(name))).into(), value),
        // Positions mean something, as among the parameters of JSON-RPC: what is absent stays, as null.
        Value::Array(items) => items.iter().map(|item| filled(item, value)).collect(),
        Value::Object(members) => {
            let members = members.iter().map(|(name, member)| (name, filled(member, value)));
            members.filter(|(_name, member)| !member.is_null()).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => template.clone(),
    }
}

/// A string as it is, null as nothing, and all else as JSON.
pub(super) fn as_text(value: Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text,
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => value.to_string(),
    }
}
