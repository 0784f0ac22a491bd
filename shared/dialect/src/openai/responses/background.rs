//! The events and objects of background responses.

use base::Code;
use bytes::Bytes;
use json::framing::sse;
use json::{RawObject, quoted};
use memchr::memmem;
use serde_json::{Value, json};

/// The events that carry the final response object.
pub const FINAL_EVENTS: [&str; 3] = ["response.completed", "response.incomplete", "response.failed"];
/// The type of a stream's first event.
pub const CREATED: &str = "response.created";
const ERROR_COMMENT: &[u8] = b": error ";
const CANCELLED_COMMENT: &[u8] = b": cancelled\n\n";
const MAX_ID_BYTES: usize = 512;

/// The members of an event that describe the progress of its response.
#[derive(Debug)]
pub struct EventSummary {
    /// The event's `sequence_number`.
    pub number: Option<u64>,
    /// The response object, if the event has it.
    pub response: Option<Bytes>,
    /// Whether its type is among [`FINAL_EVENTS`].
    pub is_final: bool,
}

impl EventSummary {
    /// `None` for a comment.
    pub fn of(event: &[u8]) -> Option<Self> {
        let data = data(event);
        let payload = RawObject::parse(&data)?;
        Some(Self {
            number: payload.get("sequence_number").and_then(|number| serde_json::from_slice(number).ok()),
            response: payload.get("response").map(Bytes::copy_from_slice),
            is_final: payload.string("type").is_some_and(|kind| FINAL_EVENTS.contains(&kind.as_str())),
        })
    }
}

/// The id of the event's response, if its provider runs it in the background. The id is safe in a path.
pub fn provider_id(event: &[u8]) -> Option<String> {
    memmem::find(event, b"\"background\"")?;
    let response = EventSummary::of(event)?.response.filter(|response| is_background(response))?;
    let id = RawObject::parse(&response)?.string("id")?;
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_=".contains(&byte));
    (is_plain && (1..=MAX_ID_BYTES).contains(&id.len())).then_some(id)
}

/// Whether a response object has `background: true`.
pub fn is_background(response: &[u8]) -> bool {
    RawObject::parse(response).is_some_and(|members| members.get("background") == Some(b"true"))
}

/// The `status` of a response object.
pub fn status(response: &[u8]) -> Option<String> {
    RawObject::parse(response)?.string("status")
}

/// A queued response with the members that OpenAI's SDKs require.
pub fn queued(id: &str, model: &str, created_s: u64) -> Bytes {
    let response = json!({
        "id": id, "object": "response", "created_at": created_s, "status": "queued", "background": true, "model": model,
        "error": null, "incomplete_details": null, "output": [], "usage": null, "metadata": {},
        "parallel_tool_calls": true, "tool_choice": "auto", "tools": [],
    });
    response.to_string().into()
}

/// The response with another status, and with an error if there is a `failure` to describe.
pub fn with_status(response: &[u8], status: &str, failure: Option<&str>) -> Bytes {
    let mut members = RawObject::parse(response).unwrap_or_default();
    members.set("status", quoted(status));
    if let Some(message) = failure {
        members.set("error", json!({"code": "server_error", "message": message}).to_string());
    }
    members.write()
}

/// An event that carries `response`.
pub fn event(kind: &str, number: u64, response: &[u8]) -> Bytes {
    let mut payload = RawObject::default();
    payload.set("type", quoted(kind));
    payload.set("response", response);
    write(kind, number, payload).into()
}

/// The last event of a response that has ended. The API has no event for a cancellation, so that counts as incomplete.
pub fn final_event(number: u64, response: &[u8]) -> Bytes {
    let kind = match status(response).as_deref() {
        Some("completed") => "response.completed",
        Some("failed") => "response.failed",
        Some(_) | None => "response.incomplete",
    };
    event(kind, number, response)
}

/// A comment with the `error` or the cancellation of a response, if any. The gateway replaces an upstream's failed event
/// with its own, and [`BackgroundStream`] restores the reason from this comment if the request was at fault.
pub fn error_comment(response: &[u8]) -> Vec<u8> {
    if status(response).is_some_and(|status| status == "cancelled") {
        return CANCELLED_COMMENT.to_vec();
    }
    let error = RawObject::parse(response)
        .and_then(|members| serde_json::from_slice::<Value>(members.get("error")?).ok());
    error.map(|error| [ERROR_COMMENT, error.to_string().as_bytes(), b"\n\n"].concat()).unwrap_or_default()
}

/// Turns any stream of the Responses API into that of one background response. The result starts with [`CREATED`], has
/// one id and consecutive numbers, and has nothing after its final event.
#[derive(Debug)]
pub struct BackgroundStream {
    /// The response of the first event. Until that is written, the one to use if the upstream sends none in time.
    first: Bytes,
    written: u64,
    has_ended: bool,
    /// The error in the last [`error_comment`].
    provider_error: Option<Value>,
}

impl BackgroundStream {
    /// `queued` has the id that applies unless a provider gives its own first.
    pub const fn new(queued: Bytes) -> Self {
        Self { first: queued, written: 0, has_ended: false, provider_error: None }
    }

    /// Whether the first event is written.
    pub const fn has_begun(&self) -> bool {
        self.written > 0
    }

    /// Whether the final event is written.
    pub const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// The first event, unless it is written already.
    pub fn begin(&mut self) -> Bytes {
        if self.has_begun() {
            return Bytes::new();
        }
        self.written = 1;
        event(CREATED, 0, &self.first)
    }

    /// The events that end the response early, as [`with_status`] describes it.
    pub fn end(&mut self, status: &str, failure: Option<&str>) -> Bytes {
        self.push(&final_event(0, &with_status(&self.first, status, failure)))
    }

    /// Rewrites whole events, and drops comments.
    pub fn push(&mut self, events: &Bytes) -> Bytes {
        let mut out = Vec::new();
        for event in sse::split_events(events) {
            if event == CANCELLED_COMMENT {
                out.extend_from_slice(&self.end("cancelled", None));
            }
            if let Some(error) = event.strip_prefix(ERROR_COMMENT) {
                self.provider_error = serde_json::from_slice(error).ok();
            }
            let data = data(&event);
            let Some(mut payload) = RawObject::parse(&data) else { continue };
            let kind = payload.string("type").unwrap_or_default();
            if self.has_ended || (kind == CREATED && self.has_begun()) {
                continue;
            }
            match payload.get("response") {
                Some(own) if kind == CREATED && provider_id(&event).is_some() => {
                    self.first = Bytes::copy_from_slice(own);
                }
                Some(other) => {
                    let adopted = self.adopt(other);
                    if kind == CREATED {
                        self.first = adopted.clone();
                    }
                    payload.set("response", adopted);
                }
                None => {}
            }
            if kind != CREATED {
                out.extend_from_slice(&self.begin());
            }
            out.extend(write(&kind, self.written, payload));
            (self.written, self.has_ended) = (self.written + 1, FINAL_EVENTS.contains(&kind.as_str()));
        }
        out.into()
    }

    /// Gives a response object this response's id. That of an error event lacks the other members too.
    fn adopt(&self, response: &[u8]) -> Bytes {
        let first = RawObject::parse(&self.first).unwrap_or_default();
        let mut members = RawObject::parse(response).unwrap_or_default();
        let is_bare = members.get("id").is_none() || members.string("status").as_deref() == Some("failed");
        for (name, value) in first.iter() {
            if matches!(name, "id" | "background") || (is_bare && members.original(name).is_none()) {
                members.set(name, value);
            }
        }
        // Any other error may describe the operator's account.
        let code = members.get("error").and_then(RawObject::parse).and_then(|error| error.string("code"));
        if let Some(error) = self
            .provider_error
            .as_ref()
            .filter(|_error| code.as_deref() == Some(Code::InvalidRequest.as_str()))
        {
            members.set("error", error.to_string());
        }
        members.write()
    }
}

/// JSON has line breaks only between tokens, so the lines of an event can be joined by spaces.
pub(super) fn data(event: &[u8]) -> Vec<u8> {
    sse::read_event(event).data.lines().join(&b' ')
}

pub(super) fn write(kind: &str, number: u64, mut payload: RawObject<'_>) -> Vec<u8> {
    payload.set("sequence_number", number.to_string());
    let mut data = Vec::from(payload.write());
    data.retain(|byte| !matches!(byte, b'\n' | b'\r'));
    [format!("event: {}\ndata: ", kind.escape_default()).as_bytes(), &data, b"\n\n"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NATIVE: &[u8] = b"{\n\"id\": \"resp_p\",\n\"background\": true, \"status\": \"queued\"}";

    #[test]
    fn a_providers_id_is_kept_only_if_it_comes_first() {
        for (is_late, id) in [(false, "resp_p"), (true, "resp_gw1")] {
            let mut stream = BackgroundStream::new(queued("resp_gw1", "m", 1));
            let early = if is_late { stream.begin() } else { Bytes::new() };
            let all = [
                early,
                stream.push(&event(CREATED, 7, NATIVE)),
                stream.end("cancelled", None),
                stream.end("failed", None),
            ];
            assert_eq!(outline(&all), [json!([0, id, "queued"]), json!([1, id, "cancelled"])]);
        }
    }

    #[test]
    fn an_error_before_any_event_becomes_a_whole_failed_response() {
        let mut stream = BackgroundStream::new(queued("r", "m", 1));
        let all = [stream.push(&super::super::error_event(Code::NoTarget, "down"))];
        assert_eq!(
            outline(&all),
            [json!([0, "r", "queued"]), json!([1, null, null]), json!([2, "r", "failed"])]
        );
        assert!(stream.has_ended());
    }

    fn outline(chunks: &[Bytes]) -> Vec<Value> {
        let events =
            chunks.iter().flat_map(sse::payloads).map(|one| serde_json::from_slice::<Value>(&one).unwrap());
        events
            .map(|one| json!([one["sequence_number"], one["response"]["id"], one["response"]["status"]]))
            .collect()
    }
}
