//! Reads the reasoning settings of a chat client: OpenAI's field, and those that other services and gateways have added.

use json::tree::Json;

use super::options::thinking;
use crate::canon::{ConversionError, LossReport, ObjectReader, ReasoningConfig};

/// The first field that says how much to reason decides. A field that only turns reasoning on leaves that to the others.
pub(super) fn read(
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
                read_object(ObjectReader::new(name, object)?, losses)?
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
fn read_object(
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
