//! Reads Bedrock responses and stream events. Content that no client API can represent fails the response.

use serde_json::Value;

use crate::adapter::upstream_failure;
use crate::adapter::values::{count, items, parse, text};
use crate::canon::{EventBuilder, PartStart, ReportedUsage, StopReason};
use crate::framing::eventstream::EventStreamMessage;
use crate::openai::StreamReadError;
use crate::priced_fields::parse_served_tier;

pub(crate) fn read_response(body: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    for (index, block) in items(body, "/output/message/content").iter().enumerate() {
        let key = index.to_string();
        if let Some(call) = block.get("toolUse") {
            builder.start_tool_call(&key, text(call, "/toolUseId"), text(call, "/name"))?;
            builder.push_arguments(&key, &call.get("input").map(Value::to_string).unwrap_or_default())?;
        } else {
            read_text_block(block, builder)?;
        }
        builder.close(&key);
    }
    builder.push_usage(usage(body));
    builder.stop(stop(body)?);
    Ok(())
}

pub(crate) fn read_event(
    message: &EventStreamMessage<'_>,
    builder: &mut EventBuilder,
) -> Result<(), StreamReadError> {
    if message.failed {
        return Err(exception(message));
    }
    let event = parse(message.payload)?;
    let key = count(&event, "/contentBlockIndex").unwrap_or_default().to_string();
    match (message.kind, event.pointer("/start/toolUse"), event.get("delta")) {
        (b"contentBlockStart", Some(call), _) => {
            builder.start_tool_call(&key, text(call, "/toolUseId"), text(call, "/name"))?;
        }
        (b"contentBlockDelta", _, Some(delta)) => match delta.get("toolUse") {
            Some(call) => builder.push_arguments(&key, text(call, "/input"))?,
            None => read_text_block(delta, builder)?,
        },
        (b"contentBlockStop", ..) => builder.close(&key),
        (b"messageStop", ..) => builder.stop(stop(&event)?),
        (b"metadata", ..) => {
            builder.push_usage(usage(&event));
            builder.end();
        }
        _other => {}
    }
    Ok(())
}

/// Reads a text or reasoning block, or a delta of one.
fn read_text_block(block: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    if let Some(Value::String(text)) = block.get("text") {
        return builder.push_text(PartStart::Text, text);
    }
    let reasoning = block.get("reasoningContent").ok_or(StreamReadError::Malformed)?;
    if let Some(Value::String(data)) = reasoning.get("redactedContent") {
        return builder.push_encrypted(data);
    }
    let reasoning_text = reasoning.get("reasoningText").unwrap_or(reasoning);
    builder.push_text(PartStart::Reasoning, text(reasoning_text, "/text"))?;
    match text(reasoning_text, "/signature") {
        "" => Ok(()),
        signature => builder.push_signature(signature),
    }
}

fn stop(body: &Value) -> Result<StopReason, StreamReadError> {
    match text(body, "/stopReason") {
        "end_turn" => Ok(StopReason::End),
        "tool_use" => Ok(StopReason::ToolCalls),
        "max_tokens" => Ok(StopReason::Length),
        "stop_sequence" => {
            let sequence =
                body.pointer("/additionalModelResponseFields/stop_sequence").and_then(Value::as_str);
            Ok(StopReason::Sequence(sequence.map(str::to_owned)))
        }
        "guardrail_intervened" | "content_filtered" => Ok(StopReason::ContentFilter),
        "model_context_window_exceeded" => Ok(StopReason::ContextWindow),
        // The upstream did the work and bills for it.
        word @ ("malformed_tool_use" | "malformed_model_output") => Ok(StopReason::Other(word.to_owned())),
        "" => Err(StreamReadError::Malformed),
        other => Err(upstream_failure(format!("the model stopped with {other}"), None)),
    }
}

/// `inputTokens` excludes cache reads and writes.
fn usage(body: &Value) -> Option<ReportedUsage> {
    let cached = count(body, "/usage/cacheReadInputTokens");
    let cache_written = count(body, "/usage/cacheWriteInputTokens");
    let input =
        cached.into_iter().chain(cache_written).fold(count(body, "/usage/inputTokens")?, u64::saturating_add);
    let written_1h = items(body, "/usage/cacheDetails").iter().filter(|detail| text(detail, "/ttl") == "1h");
    Some(ReportedUsage {
        cache_written_1h: written_1h
            .filter_map(|detail| count(detail, "/inputTokens"))
            .reduce(u64::saturating_add),
        service_tier: parse_served_tier(text(body, "/serviceTier/type")),
        input,
        cached,
        cache_written,
        output: count(body, "/usage/outputTokens")?,
        ..ReportedUsage::default()
    })
}

fn exception(message: &EventStreamMessage<'_>) -> StreamReadError {
    let status = match message.kind {
        b"validationException" => 400,
        b"throttlingException" => 429,
        b"serviceUnavailableException" => 503,
        _other => 500,
    };
    upstream_failure(text(&parse(message.payload).unwrap_or_default(), "/message"), Some(status))
}
