//! Reads upstream responses and their events. Complete content that an event repeats is used only if no delta of it
//! arrived.

use std::collections::BTreeSet;

use json::tree::Json;
use serde_json::Value;

use crate::adapter::values::{count, items, text};
use crate::adapter::{embedded_error, upstream_failure};
use crate::canon::{EventBuilder, PartStart, ReportedUsage, StopReason, signature};
use crate::openai::StreamReadError;
use crate::priced_fields::parse_served_tier;
use crate::usage::{ToolTally, UsageCounts};

/// Limits on the number of unfinished items with deltas, and on the length of an item id.
const MAX_OPEN_ITEMS: usize = 64;
const MAX_ID_BYTES: usize = 1_024;

const SUMMARY_SEPARATOR: &str = "\n\n";

/// Reads the events of one upstream stream.
#[derive(Debug, Default)]
pub(crate) struct ResponsesStreamReader {
    /// Message and reasoning items that have received deltas.
    streamed_items: BTreeSet<String>,
    tools: ToolTally,
}

impl ResponsesStreamReader {
    pub(crate) fn read(
        &mut self,
        event: &Json<'_>,
        builder: &mut EventBuilder,
    ) -> Result<(), StreamReadError> {
        let key = key(event);
        let delta = event.text("delta");
        let item = &event.get("item").map(Json::to_value).unwrap_or_default();
        if event.text("type") == "response.output_item.done" {
            // A stream that ends before its usage still pays for the tools that ran.
            self.tools.add_item(|pointer| text(item, pointer));
            builder.push_usage(self.tools.complete(None));
        }
        match event.text("type").trim_start_matches("response.") {
            "output_text.delta" => self.read_delta(key, PartStart::Text, delta, builder),
            "refusal.delta" => self.read_delta(key, PartStart::Refusal, delta, builder),
            "reasoning_text.delta" | "reasoning_summary_text.delta" => {
                self.read_delta(key, PartStart::Reasoning, delta, builder)
            }
            "output_item.added" if matches!(text(item, "/type"), "function_call" | "custom_tool_call") => {
                builder.start_tool_call(&key, text(item, "/call_id"), text(item, "/name"))
            }
            "function_call_arguments.delta" | "custom_tool_call_input.delta" => {
                builder.push_arguments(&key, delta)
            }
            "function_call_arguments.done" => builder.set_arguments(&key, event.text("arguments")),
            "reasoning_summary_part.added" if self.streamed_items.contains(&key) => {
                builder.push_text(PartStart::Reasoning, SUMMARY_SEPARATOR)
            }
            "output_item.done" if !self.streamed_items.remove(&key) => read_item(&key, item, builder),
            "output_item.done" if text(item, "/type") == "reasoning" => end_reasoning(&key, item, builder),
            "completed" | "incomplete" | "failed" => {
                let response = &event.get("response").ok_or(StreamReadError::Malformed)?.to_value();
                if builder.is_empty() {
                    read_output(response, builder)?;
                }
                builder.push_usage(self.tools.complete(usage(response)));
                end(response, builder)
            }
            _other => {
                embedded_error(&event.to_value()).map_or(Ok(()), |error| Err(StreamReadError::Error(error)))
            }
        }
    }

    fn read_delta(
        &mut self,
        key: String,
        kind: PartStart,
        delta: &str,
        builder: &mut EventBuilder,
    ) -> Result<(), StreamReadError> {
        if self.streamed_items.len() > MAX_OPEN_ITEMS || key.len() > MAX_ID_BYTES {
            return Err(StreamReadError::Malformed);
        }
        self.streamed_items.extend((!delta.is_empty()).then_some(key));
        builder.push_text(kind, delta)
    }
}

/// Identifies an event's item by output index, or by id for servers that omit the index.
fn key(event: &Json<'_>) -> String {
    let id = || {
        let item = event.get("item").unwrap_or(&Json::Null);
        [event.text("item_id"), item.text("id"), item.text("call_id")].into_iter().find(|id| !id.is_empty())
    };
    event
        .get("output_index")
        .and_then(|index| count(&index.to_value(), ""))
        .map_or_else(|| id().unwrap_or_default().to_owned(), |index| index.to_string())
}

pub(crate) fn read_response(response: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    read_output(response, builder)?;
    builder.push_usage(usage(response));
    end(response, builder)
}

fn read_output(response: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    for (index, item) in items(response, "/output").iter().enumerate() {
        read_item(&index.to_string(), item, builder)?;
    }
    Ok(())
}

fn read_item(key: &str, item: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    let mut parts = items(item, "/summary").iter().chain(items(item, "/content"));
    match text(item, "/type") {
        "function_call" => {
            builder.start_tool_call(key, text(item, "/call_id"), text(item, "/name"))?;
            builder.set_arguments(key, text(item, "/arguments"))?;
        }
        "custom_tool_call" => {
            builder.start_tool_call(key, text(item, "/call_id"), text(item, "/name"))?;
            builder.set_arguments(key, text(item, "/input"))?;
        }
        "reasoning" => {
            let texts: Vec<_> = parts.map(|part| text(part, "/text")).collect();
            builder.push_text(PartStart::Reasoning, &texts.join(SUMMARY_SEPARATOR))?;
            return end_reasoning(key, item, builder);
        }
        "message" => parts.try_for_each(|part| {
            builder.push_text(PartStart::Text, text(part, "/text"))?;
            builder.push_text(PartStart::Refusal, text(part, "/refusal"))
        })?,
        // The items of hosted tools have no canonical form.
        _other => return Ok(()),
    }
    builder.close(key);
    Ok(())
}

/// Ends a reasoning item. Its id and encrypted content become the signature, with which it can be sent back.
fn end_reasoning(key: &str, item: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    let encrypted = text(item, "/encrypted_content");
    if !encrypted.is_empty() {
        builder.push_signature(&signature::join_item(text(item, "/id"), encrypted))?;
    }
    builder.close(key);
    Ok(())
}

fn end(response: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    if let Some(error) = embedded_error(response) {
        return Err(StreamReadError::Error(error));
    }
    builder.stop(match (text(response, "/status"), text(response, "/incomplete_details/reason")) {
        ("completed", _) => StopReason::End,
        // A compaction has no status.
        ("", _) if text(response, "/object") == "response.compaction" => StopReason::End,
        ("incomplete", "max_output_tokens") => StopReason::Length,
        ("incomplete", "content_filter") => StopReason::ContentFilter,
        ("incomplete", "") => StopReason::Other("incomplete".to_owned()),
        ("incomplete", reason) => StopReason::Other(reason.to_owned()),
        ("", _) => return Err(StreamReadError::Malformed),
        (status, reason) => return Err(upstream_failure(format!("the response is {status} {reason}"), None)),
    });
    builder.end();
    Ok(())
}

fn usage(response: &Value) -> Option<ReportedUsage> {
    let usage = UsageCounts::read(&response.get("usage")?.to_string()).usage()?;
    let mut tools = ToolTally::default();
    items(response, "/output").iter().for_each(|item| tools.add_item(|pointer| text(item, pointer)));
    tools.complete(Some(ReportedUsage {
        service_tier: parse_served_tier(text(response, "/service_tier")),
        ..usage
    }))
}
