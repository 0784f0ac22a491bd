//! Tracks a session of OpenAI's Realtime API. Events pass through unchanged, with two exceptions: the model cannot be
//! changed, and a client's `response.create` is queued while another response is pending or active, because a hold
//! covers one response at a time.

use std::collections::{BTreeSet, VecDeque};

use base::{Code, Usage};
use bytes::Bytes;
use json::RawObject;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};

use super::{results, scan};
use crate::canon::ConversionError;

/// Limit on the total size of queued `response.create` events.
const MAX_QUEUED_BYTES: usize = 1 << 20;

/// The state of one Realtime API session.
#[derive(Debug)]
pub struct RealtimeSession {
    /// The `event_id` put on each `response.create`. The client cannot guess it, so no other error is mistaken for that
    /// request's rejection.
    request_marker: String,
    tokens_per_s: Option<u32>,
    /// The client's own id for the request that was sent and not yet acknowledged.
    pending_request: Option<Value>,
    /// Ids of active responses.
    active: Vec<String>,
    /// Ids of the items whose transcripts have begun and not ended.
    transcribing: BTreeSet<String>,
    queued: VecDeque<Bytes>,
}

/// A server event with its billing information.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeteredServerEvent {
    /// The event to forward to the client.
    pub event: Bytes,
    /// Whether the event ends billable work.
    pub is_billed: bool,
    /// Whether the event begins a response that the client did not request, as voice activity detection does.
    pub is_unrequested: bool,
    /// Whether the event holds the whole text of a response or a transcription.
    pub has_final_text: bool,
    /// The usage of that work, if reported.
    pub usage: Option<Usage>,
}

/// The fields that session tracking reads from a Realtime event or from the `response` nested in it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RealtimeEvent {
    r#type: String,
    id: String,
    item_id: Option<String>,
    usage: Option<IgnoredAny>,
    response: Option<Box<Self>>,
}

impl RealtimeSession {
    /// Creates a session. `random` must be unguessable by the client; `tokens_per_s` is the token count of one
    /// transcribed second.
    pub fn new(random: u64, tokens_per_s: Option<u32>) -> Self {
        Self {
            request_marker: format!("event_{random:016x}"),
            tokens_per_s,
            pending_request: None,
            active: Vec::new(),
            transcribing: BTreeSet::new(),
            queued: VecDeque::new(),
        }
    }

    /// Handles a client event and returns what to send to the server now. Call [`Self::next_request`] afterwards.
    ///
    /// # Errors
    /// [`ConversionError`] if the event is invalid or the queue is full. The session continues without the event.
    pub fn on_client_event(&mut self, event: Bytes) -> Result<Option<Bytes>, ConversionError> {
        let indexed = json::IndexedJson::new(event.clone());
        let [kind] =
            scan::object(&indexed, &["type"]).map_err(|bad| ConversionError::new("", bad.message))?;
        let kind: String = kind
            .and_then(|kind| serde_json::from_str(kind.raw()).ok())
            .ok_or_else(|| ConversionError::new("type", "must name the event"))?;
        if kind == "session.update" {
            return without_model(&event)
                .map(Some)
                .ok_or_else(|| ConversionError::new("session", "must be an object"));
        }
        if kind != "response.create" {
            return Ok(Some(event));
        }
        if (self.is_busy()
            && self.queued.iter().chain([&event]).map(|one| one.len() + 1024).sum::<usize>()
                > MAX_QUEUED_BYTES)
            || serde_json::from_slice::<Value>(&event).is_err()
        {
            return Err(ConversionError::new(
                "response.create",
                "cannot be queued; send it again after `response.done`",
            ));
        }
        self.queued.push_back(event);
        Ok(None)
    }

    /// Whether [`Self::next_request`] has one.
    pub fn has_next_request(&self) -> bool {
        !self.is_busy() && !self.queued.is_empty()
    }

    /// Discards the next queued `response.create`.
    pub fn refuse_next_request(&mut self) {
        self.queued.pop_front();
    }

    /// Returns the next queued `response.create`, if the session is idle.
    pub fn next_request(&mut self) -> Option<Bytes> {
        if self.is_busy() {
            return None;
        }
        let mut event: Map<String, Value> = serde_json::from_slice(&self.queued.pop_front()?).ok()?;
        self.pending_request =
            Some(event.insert("event_id".to_owned(), json!(self.request_marker)).unwrap_or_default());
        Some(Value::Object(event).to_string().into())
    }

    /// Handles a server event. Returns `None` if it is invalid, after which the session cannot be metered.
    pub fn on_server_event(&mut self, event: &Bytes) -> Option<MeteredServerEvent> {
        let RealtimeEvent { r#type, usage, response, item_id, .. } = serde_json::from_slice(event).ok()?;
        let response = response.unwrap_or_default();
        let item = item_id.unwrap_or_default();
        let of_response = response
            .usage
            .and_then(|IgnoredAny| json::member(json::member_bytes(event, "response")?, "usage"));
        let report = of_response.or_else(|| usage.and_then(|IgnoredAny| json::member(event, "usage")));
        let usage = report.and_then(|raw| results::usage(raw, self.tokens_per_s));
        let mut metered = MeteredServerEvent {
            event: event.clone(),
            is_billed: false,
            is_unrequested: false,
            has_final_text: false,
            usage,
        };
        match r#type.as_str() {
            "response.created" => {
                metered.is_unrequested = self.pending_request.take().is_none();
                self.active.push(Some(response.id).filter(|id| id.len() <= 256 && self.active.len() < 64)?);
            }
            "response.done" => {
                if self.active.is_empty() {
                    self.pending_request = None;
                }
                self.active.retain(|id| *id != response.id);
                (metered.is_billed, metered.has_final_text) = (true, true);
            }
            "conversation.item.input_audio_transcription.delta" => {
                self.transcribing
                    .insert(Some(item).filter(|id| id.len() <= 256 && self.transcribing.len() < 64)?);
            }
            "conversation.item.input_audio_transcription.completed"
            | "conversation.item.input_audio_transcription.failed" => {
                self.transcribing.remove(&item);
                (metered.is_billed, metered.has_final_text) = (usage.is_some(), true);
            }
            "error" if memchr::memmem::find(event, self.request_marker.as_bytes()).is_some() => {
                let ours = json!(self.request_marker).to_string();
                let theirs = self.pending_request.take().unwrap_or_default().to_string();
                metered.event = String::from_utf8_lossy(event)
                    .replace(&ours, &theirs)
                    .replace(&self.request_marker, "")
                    .into();
            }
            _other => {}
        }
        Some(metered)
    }

    /// Whether a response is pending or active.
    pub const fn is_busy(&self) -> bool {
        self.pending_request.is_some() || !self.active.is_empty()
    }

    /// Whether a response or transcription is in progress and not yet billed.
    pub fn has_unbilled_work(&self) -> bool {
        self.is_busy() || !self.transcribing.is_empty()
    }

    /// Returns the event that cancels the active response, which then reports its usage.
    pub fn cancel(&self) -> Option<Bytes> {
        self.active.first().map(|id| json!({"type": "response.cancel", "response_id": id}).to_string().into())
    }
}

/// Removes the model from a session update. SDKs repeat it there, and a different model would be served at this one's
/// price.
fn without_model(update: &[u8]) -> Option<Bytes> {
    let given = RawObject::parse(update)?;
    let mut update = given.clone();
    for (name, session) in given.iter().filter(|(name, _value)| name.eq_ignore_ascii_case("session")) {
        let given = RawObject::parse(session)?;
        let mut settings = given.clone();
        given
            .names()
            .filter(|name| name.eq_ignore_ascii_case("model"))
            .for_each(|name| settings.remove(name));
        update.set(name, settings.write());
    }
    Some(update.write())
}

/// Builds an event for a gateway error.
pub fn error(code: Code, message: &str) -> Bytes {
    [&br#"{"type":"error","#[..], &super::error_body(code, message, None).slice(1..)].concat().into()
}
