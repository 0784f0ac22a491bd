//! The response object: a whole answer, and what the first and last events of a stream hold.

use serde_json::{Value, json};

use super::item::{Item, Status};
use crate::Stamp;
use crate::canon::{Answer, Event, Stop, Usage, spread};

/// Writes an answer. Of several the first is told: no call of this API asks for more.
#[must_use]
pub fn write_answer(answer: &Answer, stamp: &Stamp) -> Vec<u8> {
    let stop = answer.choices.first().and_then(|choice| choice.stop.clone());
    let mut response =
        Response { items: items(answer, &stamp.id), stop, usage: answer.usage, ..Response::new(stamp) };
    response.made_by(&answer.model);
    let status = response.ending();
    if let Some((last, others)) = response.items.split_last_mut() {
        others.iter_mut().for_each(|item| item.status = Status::Completed);
        last.status = status;
    }
    response.written(status).to_string().into_bytes()
}

fn items(answer: &Answer, response: &str) -> Vec<Item> {
    let mut items = Vec::new();
    for event in spread(answer) {
        if let Event::Open { choice: 0, opening, .. } = &event {
            items.extend(Item::before(opening, response, items.len()));
            items.push(Item::of(opening, response, items.len()));
        } else if let (Event::Piece { choice: 0, delta, .. }, Some(item)) = (&event, items.last_mut()) {
            item.grow(delta);
        }
    }
    items
}

/// A response, as far as it came.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) stamp: Stamp,
    pub(super) items: Vec<Item>,
    pub(super) stop: Option<Stop>,
    pub(super) usage: Option<Usage>,
}

impl Response {
    pub(super) fn new(stamp: &Stamp) -> Self {
        Self { stamp: stamp.clone(), items: Vec::new(), stop: None, usage: None }
    }

    /// Takes the target's name of the model, where it gave one.
    pub(super) fn made_by(&mut self, model: &str) {
        if !model.is_empty() {
            model.clone_into(&mut self.stamp.model);
        }
    }

    /// Its status once the target has ended it in order.
    pub(super) fn ending(&self) -> Status {
        self.stop.as_ref().and_then(incomplete).map_or(Status::Completed, |_why| Status::Incomplete)
    }

    pub(super) fn written(&self, status: Status) -> Value {
        let Stamp { id, created, model, echo } = &self.stamp;
        let response = json!({
            "id": id,
            "object": "response",
            "created_at": created,
            "model": model,
            "status": status,
            "error": null,
            "incomplete_details": self.stop.as_ref().and_then(incomplete),
            "output": self.items.iter().map(Item::written).collect::<Value>(),
            "usage": self.usage.as_ref().map(usage),
            "store": false,
        });
        joined(response, echo.members())
    }
}

/// An object with the members of another, which take the place of its own.
pub(super) fn joined(mut object: Value, more: Value) -> Value {
    if let (Some(members), Value::Object(more)) = (object.as_object_mut(), more) {
        members.extend(more);
    }
    object
}

/// Why the model was not done. What the API's closed set of reasons has no word for stands beside it.
fn incomplete(stop: &Stop) -> Option<Value> {
    match stop {
        Stop::End | Stop::Sequence(_) | Stop::Tools => None,
        Stop::Length | Stop::Context => Some(json!({"reason": "max_output_tokens"})),
        Stop::Filter => Some(json!({"reason": "content_filter"})),
        Stop::Pause => Some(json!({"native_reason": "pause_turn"})),
        Stop::Other(native) => Some(json!({"native_reason": native})),
    }
}

/// The API requires the details: what was not reported is 0.
fn usage(usage: &Usage) -> Value {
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
