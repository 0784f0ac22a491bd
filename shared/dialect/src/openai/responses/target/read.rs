//! Reads upstream responses and their events. Complete content that an event repeats is used only if no delta of it
//! arrived.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::adapter::json::{count, items, text};
use crate::adapter::{embedded_error, upstream_failure};
use crate::canon::{EventBuilder, PartStart, ReportedUsage, StopReason};
use crate::extras::tier;
use crate::openai::StreamReadError;

/// Limits on the number of unfinished items with deltas, and on the length of an item id.
const MAX_OPEN_ITEMS: usize = 64;
const MAX_ID_BYTES: usize = 1_024;

/// Reads the events of one upstream stream.
#[derive(Debug, Default)]
pub(crate) struct ResponsesStreamReader {
    /// Message and reasoning items that have received deltas.
    streamed_items: BTreeSet<String>,
}

impl ResponsesStreamReader {
    pub(crate) fn read(&mut self, event: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
        let (key, delta) = (key(event), text(event, "/delta"));
        let item = event.get("item").unwrap_or(&Value::Null);
        match text(event, "/type").trim_start_matches("response.") {
            "output_text.delta" => self.read_delta(key, PartStart::Text, delta, builder),
            "refusal.delta" => self.read_delta(key, PartStart::Refusal, delta, builder),
            "reasoning_text.delta" | "reasoning_summary_text.delta" => {
                self.read_delta(key, PartStart::Reasoning, delta, builder)
            }
            "output_item.added" if text(item, "/type") == "function_call" => {
                builder.start_tool_call(&key, text(item, "/call_id"), text(item, "/name"))
            }
            "function_call_arguments.delta" => builder.push_arguments(&key, delta),
            "function_call_arguments.done" => builder.set_arguments(&key, text(event, "/arguments")),
            "output_item.done" if !self.streamed_items.remove(&key) => read_item(&key, item, builder),
            "completed" | "incomplete" | "failed" => {
                let response = event.get("response").ok_or(StreamReadError::Malformed)?;
                if builder.is_empty() { read_response(response, builder) } else { end(response, builder) }
            }
            _other => embedded_error(event).map_or(Ok(()), |error| Err(StreamReadError::Error(error))),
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
fn key(event: &Value) -> String {
    let id = || {
        ["/item_id", "/item/id", "/item/call_id"]
            .into_iter()
            .map(|at| text(event, at))
            .find(|id| !id.is_empty())
    };
    count(event, "/output_index")
        .map_or_else(|| id().unwrap_or_default().to_owned(), |index| index.to_string())
}

pub(crate) fn read_response(response: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    for (index, item) in items(response, "/output").iter().enumerate() {
        read_item(&index.to_string(), item, builder)?;
    }
    end(response, builder)
}

fn read_item(key: &str, item: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    let mut parts = items(item, "/summary").iter().chain(items(item, "/content"));
    match text(item, "/type") {
        "function_call" => {
            builder.start_tool_call(key, text(item, "/call_id"), text(item, "/name"))?;
            builder.set_arguments(key, text(item, "/arguments"))?;
        }
        "reasoning" => {
            parts.try_for_each(|part| builder.push_text(PartStart::Reasoning, text(part, "/text")))?;
        }
        "message" => parts.try_for_each(|part| {
            builder.push_text(PartStart::Text, text(part, "/text"))?;
            builder.push_text(PartStart::Refusal, text(part, "/refusal"))
        })?,
        _not_asked_for => return Err(StreamReadError::Malformed),
    }
    builder.close(key);
    Ok(())
}

fn end(response: &Value, builder: &mut EventBuilder) -> Result<(), StreamReadError> {
    builder.push_usage(usage(response));
    if let Some(error) = embedded_error(response) {
        return Err(StreamReadError::Error(error));
    }
    builder.stop(match (text(response, "/status"), text(response, "/incomplete_details/reason")) {
        ("completed", _) => StopReason::End,
        ("incomplete", "max_output_tokens") => StopReason::Length,
        ("incomplete", "content_filter") => StopReason::ContentFilter,
        ("", _) => return Err(StreamReadError::Malformed),
        (status, reason) => return Err(upstream_failure(format!("the response is {status} {reason}"), None)),
    });
    builder.end();
    Ok(())
}

fn usage(response: &Value) -> Option<ReportedUsage> {
    let usage = response.get("usage")?;
    Some(ReportedUsage {
        input: count(usage, "/input_tokens")?,
        cached: count(usage, "/input_tokens_details/cached_tokens"),
        cache_written: count(usage, "/input_tokens_details/cache_write_tokens"),
        output: count(usage, "/output_tokens")?,
        thinking: count(usage, "/output_tokens_details/reasoning_tokens"),
        service_tier: tier::parse_served_tier(text(response, "/service_tier")),
        ..ReportedUsage::default()
    })
}
