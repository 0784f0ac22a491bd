//! The response object, which is both the non-streaming response and the payload of a stream's first and last events.

use serde_json::{Value, json};

use super::item::{OutputItem, OutputStatus};
use crate::ResponseDefaults;
use crate::canon::{ChatEvent, ChatResponse, ReportedUsage, StopReason, response_to_events};

/// Writes a response. Only the first choice is written, since this API cannot request more.
pub fn write_response(answer: &ChatResponse, stamp: &ResponseDefaults) -> Vec<u8> {
    let stop = answer.choices.first().and_then(|choice| choice.stop.clone());
    let mut response = ResponseObject {
        items: items(answer, stamp),
        stop,
        usage: answer.usage,
        ..ResponseObject::new(stamp)
    };
    response.set_model(&answer.model);
    let status = response.final_status();
    if let Some((last, others)) = response.items.split_last_mut() {
        others.iter_mut().for_each(|item| item.status = OutputStatus::Completed);
        last.status = status;
    }
    response.to_json(status).to_string().into_bytes()
}

fn items(answer: &ChatResponse, response: &ResponseDefaults) -> Vec<OutputItem> {
    let mut items = Vec::new();
    for event in response_to_events(answer) {
        if let ChatEvent::Open { choice: 0, opening, .. } = &event {
            items.extend(OutputItem::for_tool_signature(opening, response, items.len()));
            items.push(OutputItem::new(opening, response, items.len()));
        } else if let (ChatEvent::Delta { choice: 0, delta, .. }, Some(item)) = (&event, items.last_mut()) {
            item.append(delta);
        }
    }
    items
}

/// A response object, possibly still in progress.
#[derive(Debug)]
pub(super) struct ResponseObject {
    pub(super) stamp: ResponseDefaults,
    pub(super) items: Vec<OutputItem>,
    pub(super) stop: Option<StopReason>,
    pub(super) usage: Option<ReportedUsage>,
}

impl ResponseObject {
    pub(super) fn new(stamp: &ResponseDefaults) -> Self {
        Self { stamp: stamp.clone(), items: Vec::new(), stop: None, usage: None }
    }

    /// Uses the upstream's model name, if it gave one.
    pub(super) fn set_model(&mut self, model: &str) {
        if !model.is_empty() {
            model.clone_into(&mut self.stamp.model);
        }
    }

    /// Returns the status after the upstream has ended the response normally.
    pub(super) fn final_status(&self) -> OutputStatus {
        self.stop
            .as_ref()
            .and_then(incomplete_details)
            .map_or(OutputStatus::Completed, |_why| OutputStatus::Incomplete)
    }

    pub(super) fn to_json(&self, status: OutputStatus) -> Value {
        let ResponseDefaults { id, created, model, echo } = &self.stamp;
        let response = json!({
            "id": id,
            "object": "response",
            "created_at": created,
            "model": model,
            "status": status,
            "error": null,
            "incomplete_details": self.stop.as_ref().and_then(incomplete_details),
            "output": self.items.iter().map(OutputItem::to_json).collect::<Value>(),
            "usage": self.usage.as_ref().map(usage),
            "store": false,
        });
        merge_objects(response, echo.to_json())
    }
}

/// Merges the fields of `more` into `object`, replacing existing ones.
pub(super) fn merge_objects(mut object: Value, more: Value) -> Value {
    if let (Some(members), Value::Object(more)) = (object.as_object_mut(), more) {
        members.extend(more);
    }
    object
}

/// Returns the reason why the response is incomplete. Reasons that the API does not define go in `native_reason`.
fn incomplete_details(stop: &StopReason) -> Option<Value> {
    match stop {
        StopReason::End | StopReason::Sequence(_) | StopReason::ToolCalls => None,
        StopReason::Length | StopReason::ContextWindow => Some(json!({"reason": "max_output_tokens"})),
        StopReason::ContentFilter => Some(json!({"reason": "content_filter"})),
        StopReason::Pause => Some(json!({"native_reason": "pause_turn"})),
        StopReason::Other(native) => Some(json!({"native_reason": native})),
    }
}

/// The API requires the details, so unreported counts are written as 0.
fn usage(usage: &ReportedUsage) -> Value {
    json!({
        "input_tokens": usage.input,
        "input_tokens_details": {
            "cached_tokens": usage.cached.unwrap_or(0),
            "cache_write_tokens": usage.cache_written.unwrap_or(0),
        },
        "output_tokens": usage.output,
        "output_tokens_details": {"reasoning_tokens": usage.thinking.unwrap_or(0)},
        "total_tokens": usage.total(),
    })
}
