//! Follows a session of OpenAI's Realtime API. Events pass as they came, but that the model cannot be changed, and that a budget holds for one
//! response at a time: a caller's `response.create` waits while another response is asked for or under way.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::{Code, Usage};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::{results, scan};
use crate::canon::ConversionError;

/// Most bytes of requests for responses that wait.
const MAX_QUEUED_BYTES: usize = 1 << 20;

/// One session.
#[derive(Debug)]
pub struct RealtimeSession {
    /// The `event_id` of each request for a response, which the caller cannot know: no other error is taken for its refusal.
    request_marker: String,
    tokens_per_s: Option<u32>,
    /// The caller's own id of the request that was sent and is not answered.
    pending_request: Option<Value>,
    /// Ids of responses under way.
    active: Vec<String>,
    /// Ids of the items whose transcripts have begun and not ended.
    transcribing: BTreeSet<String>,
    queued: VecDeque<Bytes>,
}

/// An event of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeteredServerEvent {
    /// For the caller.
    pub event: Bytes,
    /// Whether it ends work that is billed.
    pub is_billed: bool,
    /// What that used, where it says so.
    pub usage: Option<Usage>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RealtimeEvent<'a> {
    r#type: String,
    id: String,
    item_id: Option<String>,
    #[serde(borrow)]
    usage: Option<&'a RawValue>,
    response: Option<Box<Self>>,
}

impl RealtimeSession {
    /// `drawn` is a number that the caller cannot guess; `tokens_per_s`: what a transcribed second counts as.
    #[must_use]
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

    /// An event of the caller: what goes to the server now. Ask for [`Self::next_request`] afterwards.
    ///
    /// # Errors
    /// [`ConversionError`] when it is no event, or too many wait; the session goes on without it.
    pub fn on_client_event(&mut self, event: Bytes) -> Result<Option<Bytes>, ConversionError> {
        let [kind] = scan::object(&event, &["type"]).map_err(|bad| ConversionError::new("", bad.message))?;
        let kind: String = kind
            .and_then(|kind| serde_json::from_str(kind.get()).ok())
            .ok_or_else(|| ConversionError::new("type", "must name the event"))?;
        if kind == "session.update" {
            return without_model(&event)
                .map(Some)
                .map_err(|_other| ConversionError::new("session", "must be an object"));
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
                "cannot wait for its turn; send it again after `response.done`",
            ));
        }
        self.queued.push_back(event);
        Ok(None)
    }

    /// The request for a response whose turn it is.
    pub fn next_request(&mut self) -> Option<Bytes> {
        if self.is_busy() {
            return None;
        }
        let mut event: Map<String, Value> = serde_json::from_slice(&self.queued.pop_front()?).ok()?;
        self.pending_request =
            Some(event.insert("event_id".to_owned(), json!(self.request_marker)).unwrap_or_default());
        Some(Value::Object(event).to_string().into())
    }

    /// An event of the server; `None` when it is none, and nothing more can be metered.
    pub fn on_server_event(&mut self, event: &Bytes) -> Option<MeteredServerEvent> {
        let RealtimeEvent { r#type, usage, response, item_id, .. } = serde_json::from_slice(event).ok()?;
        let (response, item) = (response.unwrap_or_default(), item_id.unwrap_or_default());
        let usage = response.usage.or(usage).and_then(|raw| results::usage(raw, self.tokens_per_s));
        let mut metered = MeteredServerEvent { event: event.clone(), is_billed: false, usage };
        match r#type.as_str() {
            "response.created" => {
                self.pending_request = None;
                self.active.push(Some(response.id).filter(|id| id.len() <= 256 && self.active.len() < 64)?);
            }
            "response.done" => {
                if self.active.is_empty() {
                    self.pending_request = None;
                }
                self.active.retain(|id| *id != response.id);
                metered.is_billed = true;
            }
            "conversation.item.input_audio_transcription.delta" => {
                self.transcribing
                    .insert(Some(item).filter(|id| id.len() <= 256 && self.transcribing.len() < 64)?);
            }
            "conversation.item.input_audio_transcription.completed"
            | "conversation.item.input_audio_transcription.failed" => {
                self.transcribing.remove(&item);
                metered.is_billed = usage.is_some();
            }
            "error" if memchr::memmem::find(event, self.request_marker.as_bytes()).is_some() => {
                let (ours, theirs) = (
                    json!(self.request_marker).to_string(),
                    self.pending_request.take().unwrap_or_default().to_string(),
                );
                metered.event = String::from_utf8_lossy(event)
                    .replace(&ours, &theirs)
                    .replace(&self.request_marker, "")
                    .into();
            }
            _other => {}
        }
        Some(metered)
    }

    /// Whether a response is asked for or under way.
    #[must_use]
    pub const fn is_busy(&self) -> bool {
        self.pending_request.is_some() || !self.active.is_empty()
    }

    /// Whether work is under way that is not billed yet: a response, or a transcript.
    #[must_use]
    pub fn has_unbilled_work(&self) -> bool {
        self.is_busy() || !self.transcribing.is_empty()
    }

    /// The event that ends the response under way, which then tells what it used.
    #[must_use]
    pub fn cancel(&self) -> Option<Bytes> {
        self.active.first().map(|id| json!({"type": "response.cancel", "response_id": id}).to_string().into())
    }
}

/// SDKs repeat the model in their settings. Another would be served at this one's price.
fn without_model(update: &[u8]) -> serde_json::Result<Bytes> {
    type Members = BTreeMap<String, Box<RawValue>>;
    let mut update: Members = serde_json::from_slice(update)?;
    for (_name, session) in update.iter_mut().filter(|(name, _value)| name.eq_ignore_ascii_case("session")) {
        let mut settings: Members = serde_json::from_str(session.get())?;
        settings.retain(|name, _value| !name.eq_ignore_ascii_case("model"));
        *session = serde_json::value::to_raw_value(&settings)?;
    }
    serde_json::to_vec(&update).map(Bytes::from)
}

/// An error of the gateway as an event.
#[must_use]
pub fn error(code: Code, message: &str) -> Bytes {
    [&br#"{"type":"error","#[..], &super::error_body(code, message, None).slice(1..)].concat().into()
}
