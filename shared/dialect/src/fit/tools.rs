//! Fits the use of tools: forced calls, strict schemas, and a history with tool calls that no tool is offered for.

use std::mem;

use wire::catalog::traits::ModelTraits;

use super::names::conversation_path;
use crate::canon::{ApiFeature, ChatCall, ContentPart, ConversionError, LossReport, ToolChoice};

const HISTORY_AS_TEXT: &str = "earlier tool calls and results are sent as text: no tool may be called";

pub(super) fn fit(
    call: &mut ChatCall,
    traits: &ModelTraits,
    losses: &mut LossReport,
) -> Result<(), ConversionError> {
    let may_call = !call.tools.is_empty() && call.tool_choice != Some(ToolChoice::None);
    if may_call && !traits.accepts_tools() {
        let why = "is not supported by this model; remove it or use a model that supports tools";
        return Err(ConversionError::new(losses.field_path(ApiFeature::Tools), why));
    }
    if may_call && matches!(call.tool_choice, Some(ToolChoice::Any | ToolChoice::Named(_))) {
        check_forced_choice(traits, losses)?;
    }
    if traits.strict_tools == Some(false) {
        for tool in &mut call.tools {
            if tool.strict.take() == Some(true) {
                losses.drop(losses.field_path(ApiFeature::ToolStrict), "the model does not enforce schemas");
            }
        }
    }
    if !may_call && (!traits.accepts_tools() || traits.tool_history_needs_tools == Some(true)) {
        call.tools.clear();
        (call.tool_choice, call.parallel_tools) = (None, None);
        for turn in call.turns.iter_mut().filter(|turn| turn.parts.iter().any(is_tool_use)) {
            turn.parts = mem::take(&mut turn.parts).into_iter().flat_map(as_text).collect();
            losses.drop(conversation_path(losses), HISTORY_AS_TEXT);
        }
    }
    Ok(())
}

/// Rejects a forced tool call if the model does not support one.
pub(super) fn check_forced_choice(traits: &ModelTraits, losses: &LossReport) -> Result<(), ConversionError> {
    if traits.forced_tool_choice == Some(false) {
        let why = "forces a tool call, which this model does not support; let the model choose, or use a response schema";
        return Err(ConversionError::new(losses.field_path(ApiFeature::ToolChoiceAny), why));
    }
    Ok(())
}

const fn is_tool_use(part: &ContentPart) -> bool {
    matches!(part, ContentPart::ToolCall(_) | ContentPart::ToolResult(_))
}

/// The text is shorter than the JSON of the call or the result, so the hold covers it.
fn as_text(part: ContentPart) -> Vec<ContentPart> {
    match part {
        ContentPart::ToolCall(call) => {
            let text = format!("[Tool call {}: {} {}]", call.id, call.name, call.arguments);
            vec![ContentPart::Text { text, cache: call.cache }]
        }
        ContentPart::ToolResult(result) => {
            let outcome = if result.failed == Some(true) { "error" } else { "result" };
            let mut parts = vec![ContentPart::text(format!("[Tool {outcome} {}]", result.id))];
            let has_content = |part: &ContentPart| part.as_text().is_none_or(|text| !text.trim().is_empty());
            parts.extend(result.parts.into_iter().filter(has_content));
            if let Some(mark) = parts.last_mut().and_then(ContentPart::cache_mark) {
                *mark |= result.cache;
            }
            parts
        }
        other => vec![other],
    }
}
