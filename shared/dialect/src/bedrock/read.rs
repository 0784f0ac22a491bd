//! Answers and events. A kind of content that no caller could be told fails the answer.

use serde_json::Value;

use crate::adapter::failure;
use crate::adapter::json::{count, items, parse, text};
use crate::canon::{Opening, Sequence, Stop, Usage};
use crate::extras::tier;
use crate::framing::eventstream::Message;
use crate::openai::StreamFault;

pub(crate) fn read_answer(body: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
    for (index, block) in items(body, "/output/message/content").iter().enumerate() {
        let key = index.to_string();
        if let Some(call) = block.get("toolUse") {
            said.call(&key, text(call, "/toolUseId"), text(call, "/name"))?;
            said.arguments(&key, &call.get("input").map(Value::to_string).unwrap_or_default())?;
        } else {
            prose(block, said)?;
        }
        said.close(&key);
    }
    said.used(usage(body));
    said.stop(stop(body)?);
    Ok(())
}

pub(crate) fn read_event(message: &Message<'_>, said: &mut Sequence) -> Result<(), StreamFault> {
    if message.failed {
        return Err(exception(message));
    }
    let event = parse(message.payload)?;
    let key = count(&event, "/contentBlockIndex").unwrap_or_default().to_string();
    match (message.kind, event.pointer("/start/toolUse"), event.get("delta")) {
        (b"contentBlockStart", Some(call), _) => {
            said.call(&key, text(call, "/toolUseId"), text(call, "/name"))?;
        }
        (b"contentBlockDelta", _, Some(delta)) => match delta.get("toolUse") {
            Some(call) => said.arguments(&key, text(call, "/input"))?,
            None => prose(delta, said)?,
        },
        (b"contentBlockStop", ..) => said.close(&key),
        (b"messageStop", ..) => said.stop(stop(&event)?),
        (b"metadata", ..) => {
            said.used(usage(&event));
            said.end();
        }
        _other => {}
    }
    Ok(())
}

/// A block of text or thoughts, or a piece of one.
fn prose(block: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
    if let Some(Value::String(text)) = block.get("text") {
        return said.say(Opening::Text, text);
    }
    let reasoning = block.get("reasoningContent").ok_or(StreamFault::Malformed)?;
    if let Some(Value::String(data)) = reasoning.get("redactedContent") {
        return said.seal(data);
    }
    let thought = reasoning.get("reasoningText").unwrap_or(reasoning);
    said.say(Opening::Thought, text(thought, "/text"))?;
    match text(thought, "/signature") {
        "" => Ok(()),
        signature => said.sign(signature),
    }
}

fn stop(body: &Value) -> Result<Stop, StreamFault> {
    match text(body, "/stopReason") {
        "end_turn" => Ok(Stop::End),
        "tool_use" => Ok(Stop::Tools),
        "max_tokens" => Ok(Stop::Length),
        "stop_sequence" => Ok(Stop::Sequence(None)),
        "guardrail_intervened" | "content_filtered" => Ok(Stop::Filter),
        "model_context_window_exceeded" => Ok(Stop::Context),
        // The server did its work, and bills it.
        word @ ("malformed_tool_use" | "malformed_model_output") => Ok(Stop::Other(word.to_owned())),
        "" => Err(StreamFault::Malformed),
        other => Err(failure(format!("the model stopped with {other}"), None)),
    }
}

/// `inputTokens` leaves out what was read from a cache and written to one.
fn usage(body: &Value) -> Option<Usage> {
    let (cached, cache_written) =
        (count(body, "/usage/cacheReadInputTokens"), count(body, "/usage/cacheWriteInputTokens"));
    let input =
        cached.into_iter().chain(cache_written).fold(count(body, "/usage/inputTokens")?, u64::saturating_add);
    let for_an_hour = items(body, "/usage/cacheDetails").iter().filter(|detail| text(detail, "/ttl") == "1h");
    Some(Usage {
        cache_written_1h: for_an_hour
            .filter_map(|detail| count(detail, "/inputTokens"))
            .reduce(u64::saturating_add),
        service_tier: tier::served(text(body, "/serviceTier/type")),
        input,
        cached,
        cache_written,
        output: count(body, "/usage/outputTokens")?,
        ..Usage::default()
    })
}

fn exception(message: &Message<'_>) -> StreamFault {
    let status = match message.kind {
        b"validationException" => 400,
        b"throttlingException" => 429,
        b"serviceUnavailableException" => 503,
        _other => 500,
    };
    failure(text(&parse(message.payload).unwrap_or_default(), "/message"), Some(status))
}
