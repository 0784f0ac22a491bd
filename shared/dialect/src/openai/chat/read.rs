//! Parses a client's request into a canonical call.

pub(crate) mod content;
pub(crate) mod message;
pub(crate) mod options;

use json::tree::Json;
use serde_json::Value;

use crate::canon::{ChatCall, ConversionError, LossReport, ObjectReader, ReasoningConfig, take_cache_mark};
use crate::openai::scan;
use options::thinking;

/// Fields that affect how the response is produced but not its content, so other APIs can do without them.
const DROPPED_FIELDS: [&str; 6] =
    ["store", "prediction", "prompt_cache_retention", "safety_identifier", "verbosity", "stream_options"];

/// Fields that cannot be dropped without changing the meaning of the call.
const REJECTED_FIELDS: [(&str, &str); 3] = [
    ("audio", "requests audio output, which this model cannot produce; remove it"),
    ("functions", "is the former name of `tools`; send `tools`"),
    ("function_call", "is the former name of `tool_choice`; send `tool_choice`"),
];

/// Reads a request.
///
/// # Errors
/// [`ConversionError`] names the field that is invalid or that no other API can express.
pub fn read_call(body: &[u8], losses: &mut LossReport) -> Result<ChatCall, ConversionError> {
    let mut body = ObjectReader::new("", parse_body(body)?)?;
    for (name, hint) in REJECTED_FIELDS {
        if body.has(name) {
            return Err(ConversionError::new(name, hint));
        }
    }
    require_text_output(&mut body)?;
    let mut call = ChatCall { model: body.require_string("model")?, ..ChatCall::default() };
    call.stream = body.flag("stream")?.unwrap_or(false);
    message::messages(body.items("messages")?, &mut call, losses)?;
    if take_cache_mark(&mut body, losses)? {
        message::mark_last_part(&mut call);
    }
    options::tools(&mut body, &mut call, losses)?;
    options::limits(&mut body, &mut call)?;
    options::sampling(&mut body, &mut call)?;
    options::output(&mut body, &mut call, losses)?;
    options::read_metadata(&mut body, &mut call)?;
    call.conversation.cache_key = body.string("prompt_cache_key")?;
    if call.conversation.cache_key.is_some() {
        losses.drop("prompt_cache_key", "does not affect the response");
    }
    for name in DROPPED_FIELDS {
        if body.take(name).is_some_and(|value| value != Value::Bool(false)) && name != "stream_options" {
            losses.drop(name, "does not affect the response");
        }
    }
    body.finish(losses);
    Ok(call)
}

pub(crate) fn parse_body(body: &[u8]) -> Result<Json<'_>, ConversionError> {
    scan::parse_body(body, &["model"])
}

/// Only text output can be converted.
fn require_text_output(body: &mut ObjectReader<'_>) -> Result<(), ConversionError> {
    let modalities = body.strings("modalities")?;
    match modalities.iter().any(|modality| modality != "text") {
        true => Err(ConversionError::new(
            "modalities",
            "requests non-text output, which this model cannot produce; send [\"text\"]",
        )),
        false => Ok(()),
    }
}

/// The first field that says how much to reason decides. A field that only turns reasoning on leaves that to the others.
fn read_reasoning(
    body: &mut ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<Option<ReasoningConfig>, ConversionError> {
    let mut chosen = None;
    for name in ["reasoning_effort", "reasoning", "thinking", "enable_thinking"] {
        let Some(value) = body.take_json(name) else { continue };
        let setting = match value {
            Json::String(word) if matches!(&*word, "default" | "auto") => None,
            Json::String(word) if name == "reasoning_effort" => Some(thinking(name, &word)?),
            Json::Bool(false) if name != "reasoning_effort" => Some(ReasoningConfig::Off),
            Json::Bool(true) if name == "enable_thinking" => Some(
                body.count("thinking_budget")?.map_or(ReasoningConfig::Adaptive, ReasoningConfig::Budget),
            ),
            object @ Json::Object(_) if matches!(name, "reasoning" | "thinking") => {
                read_reasoning_object(ObjectReader::new(name, object)?, losses)?
            }
            _other if name == "reasoning_effort" => {
                return Err(ConversionError::new(name, "must be a string"));
            }
            _other => {
                losses.drop(name, "");
                None
            }
        };
        if matches!(chosen, None | Some(ReasoningConfig::Adaptive)) {
            chosen = setting.or(chosen);
        } else if !matches!(setting, None | Some(ReasoningConfig::Adaptive)) && setting != chosen {
            losses.drop(name, "another reasoning setting takes precedence");
        }
    }
    Ok(chosen)
}

/// Reads Anthropic's `thinking` or `OpenRouter`'s `reasoning`.
fn read_reasoning_object(
    mut fields: ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<Option<ReasoningConfig>, ConversionError> {
    let kind = fields.text("type")?;
    let enabled = fields.flag("enabled")?;
    let is_on = kind.map(|kind| kind != "disabled").or(enabled);
    let budgets = [fields.count("budget_tokens")?, fields.count("max_tokens")?];
    let effort = fields.string("effort")?.map(|word| thinking(&fields.path("effort"), &word)).transpose()?;
    fields.finish(losses);
    Ok(match (is_on, effort, budgets.into_iter().flatten().next()) {
        (Some(false), _, _) | (_, None, Some(0)) => Some(ReasoningConfig::Off),
        (_, Some(effort), _) => Some(effort),
        (_, None, Some(tokens)) => Some(ReasoningConfig::Budget(tokens)),
        (is_on, None, None) => is_on.and(Some(ReasoningConfig::Adaptive)),
    })
}
