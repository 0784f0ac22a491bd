//! Writes a canonical call as a Bedrock request. The model and the streaming mode are in the URL path.

use json::tree::JsonText;
use serde_json::{Map, Value, json};

use super::block::{BedrockBlockWriter, cache_point};
use super::feature_support;
use crate::adapter::values::{list, object};
use crate::anthropic::write_claude_options;
use crate::canon::{
    ApiFeature, ChatCall, ChatRole, ContentPart, ConversionError, LossReport, ResponseFormat, ToolChoice,
    ToolDefinition, reasoning_feature,
};

/// The signature family of the models that take Claude's fields.
const CLAUDE: &str = "anthropic";

pub(crate) fn write_call(call: &ChatCall, losses: &mut LossReport) -> Result<Value, ConversionError> {
    call.check_features(feature_support, losses)?;
    let (system, messages) = conversation(call, &mut BedrockBlockWriter { losses, documents: 0 })?;
    let mut options = model_options(call, losses)?;
    let inference = object([
        ("maxTokens", json!(call.max_tokens)),
        ("temperature", options.shift_remove("temperature").into()),
        ("topP", options.shift_remove("top_p").into()),
        ("stopSequences", list(call.stops.iter().filter(|stop| !stop.is_empty()).cloned().collect())),
    ]);
    Ok(object([
        ("system", system),
        ("messages", messages),
        ("inferenceConfig", inference),
        ("toolConfig", tools(call, losses)?),
        ("outputConfig", format(&call.format)),
        ("additionalModelRequestFields", if options.is_empty() { Value::Null } else { options.into() }),
    ]))
}

/// Returns the system blocks, and messages with alternating roles.
fn conversation(
    call: &ChatCall,
    blocks: &mut BedrockBlockWriter<'_>,
) -> Result<(Value, Value), ConversionError> {
    let system = blocks.write_parts(&call.system)?;
    let mut turns = Vec::<(ChatRole, Vec<Value>)>::new();
    for turn in &call.turns {
        let content = blocks.write_parts(&turn.parts)?;
        // A later system message stays in its place, so that the start of the prompt does not change.
        let role = if turn.role == ChatRole::System { ChatRole::User } else { turn.role };
        match turns.last_mut() {
            _any if content.is_empty() => {}
            Some((last, before)) if *last == role => before.extend(content),
            Some(_) | None => turns.push((role, content)),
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
    let schema =
        tool.schema.as_ref().map_or_else(|| json!({"type": "object", "properties": {}}), JsonText::to_value);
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

/// Returns `temperature`, `top_p` and the fields that Bedrock passes through to the model.
fn model_options(call: &ChatCall, losses: &mut LossReport) -> Result<Map<String, Value>, ConversionError> {
    if call.traits.signature_family.as_deref() == Some(CLAUDE) {
        return write_claude_options(call, losses);
    }
    if let Some(thinking) = call.thinking {
        losses.drop(losses.field_path(reasoning_feature(thinking)), "the model's default reasoning is used");
    }
    if call.sampling.top_k.is_some() {
        losses.drop(losses.field_path(ApiFeature::TopK), "this API has no such parameter");
    }
    let sampling = [("temperature", &call.sampling.temperature), ("top_p", &call.sampling.top_p)];
    Ok(sampling.into_iter().map(|(name, number)| (name.to_owned(), json!(number))).collect())
}
