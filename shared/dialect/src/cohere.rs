//! Version 2 of Cohere's API, following the types of its Python SDK as of December 2026. Its messages are nearly
//! identical to OpenAI's.

use serde_json::{Value, json};

use crate::adapter::values::{count, items, list, object, text};
use crate::adapter::{NO_PARAMETER, UNSUPPORTED, openai_functions, openai_messages, upstream_failure};
use crate::canon::{
    ApiFeature, ChatCall, ConversionError, EmbeddingsCall, EventBuilder, FeatureSupport, LossReport,
    PartStart, ReasoningConfig, ReportedUsage, ResponseFormat, StopReason, ToolChoice,
};
use crate::openai::{self, StreamReadError};

/// Returns how an upstream of this API supports a feature.
pub(crate) const fn feature_support(feature: ApiFeature) -> FeatureSupport {
    match feature {
        ApiFeature::TopK
        | ApiFeature::ThinkingOff
        | ApiFeature::ThinkingAdaptive
        | ApiFeature::ThinkingBudget => FeatureSupport::Kept,
        ApiFeature::ToolChoiceNamed => {
            FeatureSupport::Changed("only this tool is offered, and must be called")
        }
        ApiFeature::ToolStrict => FeatureSupport::Changed("applies to all tools at once"),
        ApiFeature::Refusal => FeatureSupport::Changed("as text"),
        ApiFeature::Audio | ApiFeature::FileBytes | ApiFeature::Answers | ApiFeature::Logprobs => UNSUPPORTED,
        ApiFeature::SpeakerName
        | ApiFeature::ParallelTools
        | ApiFeature::LogitBias
        | ApiFeature::ThinkingEffort
        | ApiFeature::User
        | ApiFeature::Metadata
        | ApiFeature::ServiceTier => NO_PARAMETER,
        other_feature => openai::chat::feature_support(other_feature),
    }
}

pub(crate) fn write_call(call: &ChatCall, losses: &mut LossReport) -> Result<Value, ConversionError> {
    call.check_features(feature_support, losses)?;
    let choice = match call.tool_choice {
        None | Some(ToolChoice::Auto) => None,
        Some(ToolChoice::None) => Some("NONE"),
        Some(ToolChoice::Any | ToolChoice::Named(_)) => Some("REQUIRED"),
    };
    Ok(object([
        ("model", json!(call.model)),
        ("stream", json!(call.stream)),
        ("messages", openai_messages(call, losses)?.iter().map(message).collect()),
        ("tools", openai_functions(call)),
        ("tool_choice", json!(choice)),
        ("strict_tools", json!(call.tools.iter().any(|tool| tool.strict == Some(true)).then_some(true))),
        ("max_tokens", json!(call.max_tokens)),
        ("stop_sequences", list(call.stops.clone())),
        ("temperature", json!(call.sampling.temperature)),
        ("p", json!(call.sampling.top_p)),
        ("k", json!(call.sampling.top_k)),
        ("seed", json!(call.sampling.seed)),
        ("frequency_penalty", json!(call.sampling.frequency_penalty)),
        ("presence_penalty", json!(call.sampling.presence_penalty)),
        ("response_format", format(&call.format)),
        ("thinking", thinking(call.thinking)),
    ]))
}

/// Writes an embeddings request. The API requires an input type, which defaults to documents if the client's API has
/// none.
pub(crate) fn write_embed(embed: &EmbeddingsCall, texts: Value) -> Value {
    let purpose = match embed.task.as_deref().map(str::to_ascii_uppercase).as_deref() {
        Some("RETRIEVAL_QUERY" | "CODE_RETRIEVAL_QUERY" | "QUESTION_ANSWERING" | "FACT_VERIFICATION") => {
            "search_query"
        }
        Some("CLASSIFICATION") => "classification",
        Some("CLUSTERING" | "SEMANTIC_SIMILARITY") => "clustering",
        Some(_) | None => "search_document",
    };
    object([
        ("model", json!(embed.model)),
        ("texts", texts),
        ("input_type", json!(purpose)),
        ("embedding_types", json!(["float"])),
        ("output_dimension", json!(embed.dimensions)),
        ("truncate", json!("NONE")),
    ])
}

pub(crate) fn read_response(body: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    builder.push_text(PartStart::Reasoning, text(body, "/message/tool_plan"))?;
    items(body, "/message/content").iter().try_for_each(|block| read_text_block(block, builder))?;
    for (index, call) in items(body, "/message/tool_calls").iter().enumerate() {
        tool_call(&index.to_string(), call, builder)?;
    }
    finish(body, builder)
}

pub(crate) fn read_event(event: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    let key = count(event, "/index").unwrap_or_default().to_string();
    let at = |pointer| event.pointer(pointer).unwrap_or(&Value::Null);
    match text(event, "/type") {
        "content-start" | "content-delta" => read_text_block(at("/delta/message/content"), builder)?,
        "tool-plan-delta" => {
            builder.push_text(PartStart::Reasoning, text(event, "/delta/message/tool_plan"))?;
        }
        "tool-call-start" | "tool-call-delta" => tool_call(&key, at("/delta/message/tool_calls"), builder)?,
        "tool-call-end" => builder.close(&key),
        "message-end" => finish(at("/delta"), builder)?,
        _other => {}
    }
    Ok(())
}

/// Converts an OpenAI message. Text that accompanies tool calls becomes their `tool_plan`.
fn message(message: &Value) -> Value {
    let field = |name| message.get(name).cloned().unwrap_or_default();
    let name = if message.get("tool_calls").is_some() && field("content").is_string() {
        "tool_plan"
    } else {
        "content"
    };
    object([
        ("role", field("role")),
        (name, field("content")),
        ("tool_calls", field("tool_calls")),
        ("tool_call_id", field("tool_call_id")),
    ])
}

fn format(format: &ResponseFormat) -> Value {
    match format {
        ResponseFormat::Text => Value::Null,
        ResponseFormat::Json => json!({"type": "json_object"}),
        ResponseFormat::Schema(of) => json!({"type": "json_object", "json_schema": of.schema}),
    }
}

fn thinking(thinking: Option<ReasoningConfig>) -> Value {
    match thinking {
        None | Some(ReasoningConfig::Effort(_)) => Value::Null,
        Some(ReasoningConfig::Off) => json!({"type": "disabled"}),
        Some(ReasoningConfig::Adaptive) => json!({"type": "enabled"}),
        Some(ReasoningConfig::Budget(tokens)) => json!({"type": "enabled", "token_budget": tokens}),
    }
}

fn read_text_block(block: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    builder.push_text(PartStart::Reasoning, text(block, "/thinking"))?;
    builder.push_text(PartStart::Text, text(block, "/text"))
}

fn tool_call(key: &str, call: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    builder.start_tool_call(key, text(call, "/id"), text(call, "/function/name"))?;
    let arguments = text(call, "/function/arguments");
    builder.push_arguments(key, if arguments == "null" { "{}" } else { arguments })
}

/// Reads the usage and the finish reason. Billed units exclude the tokens of Cohere's own template.
fn finish(body: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    let usage = |of| {
        let [input, output] =
            ["input", "output"].map(|side| count(body, &format!("/usage/{of}/{side}_tokens")));
        Some(ReportedUsage { input: input?, output: output?, ..ReportedUsage::default() })
    };
    builder.push_usage(["billed_units", "tokens"].into_iter().find_map(usage));
    builder.stop(match text(body, "/finish_reason") {
        "COMPLETE" => StopReason::End,
        "STOP_SEQUENCE" => StopReason::Sequence(None),
        "MAX_TOKENS" => StopReason::Length,
        "TOOL_CALL" => StopReason::ToolCalls,
        "" => return Err(StreamReadError::Malformed),
        other => {
            return Err(upstream_failure(
                format!("the model stopped with {other} {}", text(body, "/error")),
                (other == "TIMEOUT").then_some(504),
            ));
        }
    });
    builder.end();
    Ok(())
}
