//! Writes a canonical call as a Bedrock request. The model and the streaming mode are in the URL path.

use serde_json::{Value, json};

use super::block::{BedrockBlockWriter, cache_point};
use super::feature_support;
use crate::adapter::json::{list, object};
use crate::canon::{
    ApiFeature, ChatCall, ChatRole, ContentPart, ConversionError, LossReport, ReasoningConfig,
    ResponseFormat, ToolChoice, ToolDefinition, reasoning_feature,
};

/// Claude's minimum thinking budget in tokens.
const MIN_THINKING_BUDGET: u64 = 1_024;

pub(crate) fn write_call(call: &ChatCall, losses: &mut LossReport) -> Result<Value, ConversionError> {
    call.check_features(feature_support, losses)?;
    let (system, messages) = conversation(call, &mut BedrockBlockWriter { losses, documents: 0 })?;
    let inference = object([
        ("maxTokens", json!(call.max_tokens)),
        ("temperature", json!(call.sampling.temperature)),
        ("topP", json!(call.sampling.top_p)),
        ("stopSequences", list(call.stops.iter().filter(|stop| !stop.is_empty()).cloned().collect())),
    ]);
    Ok(object([
        ("system", system),
        ("messages", messages),
        ("inferenceConfig", inference),
        ("toolConfig", tools(call, losses)?),
        ("outputConfig", format(&call.format)),
        ("additionalModelRequestFields", object([("thinking", thinking(call, losses))])),
    ]))
}

/// Returns the system blocks, and messages with alternating roles.
fn conversation(
    call: &ChatCall,
    blocks: &mut BedrockBlockWriter<'_>,
) -> Result<(Value, Value), ConversionError> {
    let (mut system, mut turns) = (blocks.write_parts(&call.system)?, Vec::<(ChatRole, Vec<Value>)>::new());
    for turn in &call.turns {
        let content = blocks.write_parts(&turn.parts)?;
        match turns.last_mut() {
            _any if turn.role == ChatRole::System => system.extend(content),
            _any if content.is_empty() => {}
            Some((role, before)) if *role == turn.role => before.extend(content),
            Some(_) | None => turns.push((turn.role, content)),
        }
    }
    let message = |(role, content): (ChatRole, Vec<Value>)| {
        object([("role", role.as_str().into()), ("content", content.into())])
    };
    Ok((list(system), turns.into_iter().map(message).collect()))
}

fn tools(call: &ChatCall, losses: &LossReport) -> Result<Value, ConversionError> {
    if call.tools.is_empty() || call.tool_choice == Some(ToolChoice::None) {
        let used = call
            .turns
            .iter()
            .flat_map(|turn| &turn.parts)
            .any(|part| matches!(part, ContentPart::ToolCall(_)));
        let why = "must be present and enabled for this model's API once the conversation has tool calls";
        return if used {
            Err(ConversionError::new(losses.field_path(ApiFeature::Tools), why))
        } else {
            Ok(Value::Null)
        };
    }
    let choice = match &call.tool_choice {
        None | Some(ToolChoice::Auto | ToolChoice::None) => Value::Null,
        Some(ToolChoice::Named(names)) if names.len() == 1 => json!({"tool": {"name": names.first()}}),
        Some(ToolChoice::Any | ToolChoice::Named(_)) => json!({"any": {}}),
    };
    let tools = call.offered_tools().flat_map(|one| [Some(tool(one)), one.cache.then(cache_point)]).flatten();
    Ok(object([("tools", tools.collect()), ("toolChoice", choice)]))
}

fn tool(tool: &ToolDefinition) -> Value {
    let schema = tool.schema.clone().unwrap_or_else(|| json!({"type": "object", "properties": {}}));
    let spec = object([
        ("name", json!(tool.name)),
        ("description", json!(tool.description.as_ref().filter(|text| !text.is_empty()))),
        ("inputSchema", object([("json", schema)])),
        ("strict", json!(tool.strict.filter(|strict| *strict))),
    ]);
    object([("toolSpec", spec)])
}

fn format(format: &ResponseFormat) -> Value {
    let ResponseFormat::Schema(schema) = format else { return Value::Null };
    let name = Some(&schema.name).filter(|name| !name.is_empty());
    let schema = object([
        ("schema", schema.schema.to_string().into()),
        ("name", json!(name)),
        ("description", json!(schema.description)),
    ]);
    json!({"textFormat": {"type": "json_schema", "structure": {"jsonSchema": schema}}})
}

/// Bedrock has no thinking field of its own and passes Claude's through.
fn thinking(call: &ChatCall, losses: &mut LossReport) -> Value {
    let Some(thinking) = call.thinking else { return Value::Null };
    let max_budget = call.max_tokens.unwrap_or(u64::MAX).saturating_sub(1);
    match (thinking, call.model.contains("anthropic.")) {
        (ReasoningConfig::Effort(_), _) => Value::Null,
        (ReasoningConfig::Off, true) => json!({"type": "disabled"}),
        (ReasoningConfig::Adaptive, true) => json!({"type": "adaptive"}),
        (ReasoningConfig::Budget(tokens), true) if tokens.min(max_budget) >= MIN_THINKING_BUDGET => {
            json!({"type": "enabled", "budget_tokens": tokens.min(max_budget)})
        }
        (ReasoningConfig::Off | ReasoningConfig::Adaptive | ReasoningConfig::Budget(_), _) => {
            losses.drop(
                losses.field_path(reasoning_feature(thinking)),
                "the model's default reasoning is used",
            );
            Value::Null
        }
    }
}
