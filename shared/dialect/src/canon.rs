//! The canonical call, response and stream: an API-neutral representation.
//!
//! Each dialect reads into and writes from these types, so N dialects need 2N conversions. Nothing is lost silently. A
//! reader takes an object's fields one by one, and each field left over becomes a [`FieldLoss`]. A writer looks up the
//! [`FeatureSupport`] of every [`ApiFeature`] that it encounters, which may yield a reported loss or a rejection.
//! Same-dialect calls bypass this module: they are scanned and patched.

mod assemble;
mod call;
mod conversation;
mod event;
mod event_builder;
mod features;
mod json_path;
mod loss;
mod object_reader;
mod part;
mod search;
pub mod signature;

use std::collections::BTreeMap;

use base::{MediaInput, NanoUsd, ServiceTier, Tokens, ToolUses};
use serde_json::Value;

pub use assemble::{EventOrderError, ResponseAssembler};
pub use call::{
    ChatCall, ChatRole, ChatTurn, Effort, ReasoningConfig, ResponseFormat, SamplingParams, Schema,
    ToolChoice, ToolDefinition,
};
pub use conversation::{CacheMarkField, ChatExtensions, ConversationOptions};
pub(crate) use conversation::{ONE_HOUR_NOT_SENT, put_conversation_last, take_cache_mark};
pub use event::{ChatEvent, PartDelta, PartStart};
pub(crate) use event_builder::EventBuilder;
pub(crate) use features::{media_feature, reasoning_feature};
pub use json_path::JsonPath;
pub use loss::{ApiFeature, ConversionError, FeatureSupport, FieldLoss, FieldPaths, LossReport};
pub(crate) use object_reader::not_an_object;
pub use object_reader::{ArrayItems, ObjectReader};
pub use part::{ContentPart, Media, MediaKind, MediaSource, ToolCall, ToolResult};
pub use search::WebSearch;

/// Longest name that is copied to results, several times what providers accept. Without a bound, one long name and many
/// results would use memory quadratic in the body size.
pub(crate) const MAX_TOOL_NAME_BYTES: usize = 512;

/// An API-neutral embeddings request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EmbeddingsCall {
    /// The model's name.
    pub model: String,
    /// The inputs, each embedded separately, in order. Never empty.
    pub inputs: Vec<EmbedInput>,
    /// Vector length; `None` uses the model's default.
    pub dimensions: Option<u64>,
    /// Google's task type, such as `RETRIEVAL_QUERY`.
    pub task: Option<String>,
    /// The client's identifier for the end user.
    pub user: Option<String>,
}

/// One input to embed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EmbedInput {
    /// A text.
    Text {
        /// The text.
        text: String,
        /// The title of the source document.
        title: Option<String>,
    },
    /// Token ids in the model's vocabulary.
    Tokens(Vec<u32>),
}

/// An API-neutral embeddings response.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EmbeddingsResponse {
    /// The model name reported by the provider; empty if it gave none.
    pub model: String,
    /// One vector per input, in input order.
    pub vectors: Vec<Vec<f32>>,
    /// Total input tokens, if reported.
    pub input_tokens: Option<u64>,
}

/// Gives each result the name of the latest preceding call with its id, in one pass.
pub(crate) fn fill_tool_result_names(turns: &mut [ChatTurn]) {
    let mut names = BTreeMap::new();
    for part in turns.iter_mut().flat_map(|turn| &mut turn.parts) {
        match part {
            ContentPart::ToolCall(call) => {
                names.insert(call.id.as_str(), call.name.as_str());
            }
            ContentPart::ToolResult(result) => {
                let name = names.get(result.id.as_str()).filter(|name| name.len() <= MAX_TOOL_NAME_BYTES);
                result.name = name.copied().unwrap_or_default().to_owned();
            }
            ContentPart::Text { .. }
            | ContentPart::Media(_)
            | ContentPart::Reasoning { .. }
            | ContentPart::EncryptedReasoning { .. }
            | ContentPart::Refusal { .. } => {}
        }
    }
}

/// Tracks the reported and unreported usage of one stream. Anthropic's first event reports one output token and no other
/// does until the end, so a client that disconnects just before the end would otherwise get the response for free.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UsageTracker {
    reported: Option<ReportedUsage>,
    /// Bytes written since the reported output last rose.
    unreported: u64,
}

impl UsageTracker {
    pub(crate) fn add(&mut self, event: &ChatEvent) {
        if let ChatEvent::Delta { delta: PartDelta::Text(text) | PartDelta::Arguments(text), .. } = event {
            self.add_bytes(text.len() as u64);
        } else if let ChatEvent::Usage(usage) = event
            && usage.output > self.reported.replace(*usage).map_or(0, |before| before.output)
        {
            self.unreported = 0;
        }
    }

    /// Records more bytes of generated text.
    pub(crate) const fn add_bytes(&mut self, bytes: u64) {
        self.unreported = self.unreported.saturating_add(bytes);
    }

    /// Returns the bytes of text that the latest report does not cover; 0 once the response is `complete`.
    pub(crate) const fn unreported(&self, complete: bool) -> u64 {
        if complete { 0 } else { self.unreported }
    }

    /// Returns the latest report. Unless the response is `complete`, adds one token per unreported byte.
    pub(crate) fn usage(&self, complete: bool) -> Option<ReportedUsage> {
        let more = self.unreported(complete);
        self.reported.map(|usage| ReportedUsage { output: usage.output.saturating_add(more), ..usage })
    }
}

/// A complete response to a chat call.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChatResponse {
    /// The provider's response id; empty if it gave none.
    pub id: String,
    /// The model name reported by the provider.
    pub model: String,
    /// Creation time in Unix seconds, if reported.
    pub created: Option<u64>,
    /// The choices, ordered by index.
    pub choices: Vec<ChatChoice>,
    /// Token usage, if reported.
    pub usage: Option<ReportedUsage>,
    /// The service tier that served the call.
    pub service_tier: Option<String>,
}

/// One generated alternative of a response.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChatChoice {
    /// The content, in order.
    pub parts: Vec<ContentPart>,
    /// The stop reason; `None` means that the choice is incomplete.
    pub stop: Option<StopReason>,
    /// Token log probabilities, in the format of OpenAI's `logprobs`.
    pub logprobs: Option<Value>,
}

/// The reason why generation stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The model finished.
    End,
    /// A stop sequence matched; holds the sequence if it was reported.
    Sequence(Option<String>),
    /// The output token limit was reached.
    Length,
    /// The context window is full.
    ContextWindow,
    /// The model is waiting for tool results.
    ToolCalls,
    /// A content filter blocked the output, or the model refused.
    ContentFilter,
    /// The provider paused the turn. Sending the response back unchanged continues it.
    Pause,
    /// A dialect-specific reason.
    Other(String),
}

/// Token counts of a response. `input` is the whole prompt, including cache reads and writes. `output` is everything
/// generated, including reasoning. `None` means not reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReportedUsage {
    /// All prompt tokens.
    pub input: u64,
    /// Part of `input` read from the provider's cache.
    pub cached: Option<u64>,
    /// Part of `input` written to the provider's cache.
    pub cache_written: Option<u64>,
    /// Part of `input` that is audio and not cached.
    pub input_audio: Option<u64>,
    /// Parts of `input` that are other media.
    pub media: MediaInput<Option<u64>>,
    /// All generated tokens.
    pub output: u64,
    /// Part of `output` that is reasoning.
    pub thinking: Option<u64>,
    /// Part of `output` that is audio.
    pub output_audio: Option<u64>,
    /// Part of `cache_written` that is cached for one hour.
    pub cache_written_1h: Option<u64>,
    /// Part of `output` that is images.
    pub output_image: Option<u64>,
    /// Web searches that the provider ran.
    pub web_searches: Option<u64>,
    /// Uses of the provider's other tools.
    pub tools: ToolUses,
    /// The provider's own figure for the cost.
    pub cost: Option<NanoUsd>,
    /// The service tier that the response names.
    pub service_tier: Option<ServiceTier>,
    /// Whether the response names a geography that has a surcharge.
    pub regional: Option<bool>,
}

impl ReportedUsage {
    /// Returns input plus output tokens.
    pub const fn total(&self) -> u64 {
        self.input.saturating_add(self.output)
    }

    /// Converts to billable usage, clamping each part to its total.
    pub fn to_billable(&self) -> base::Usage {
        let part = |count: Option<u64>, of: u64| Tokens(count.unwrap_or(0).min(of));
        let Self { input, cached, cache_written, input_audio, output, thinking, output_audio, .. } = *self;
        base::Usage {
            cached_input: part(cached, input),
            cache_write: part(cache_written, input),
            audio_input: part(input_audio, input),
            reasoning: part(thinking, output),
            audio_output: part(output_audio, output),
            cache_write_1h: part(self.cache_written_1h, part(cache_written, input).0),
            image_output: part(self.output_image, output),
            web_searches: u32::try_from(self.web_searches.unwrap_or(0)).unwrap_or(u32::MAX),
            service_tier: self.service_tier,
            regional: self.regional,
            tool_uses: self.tools,
            reported_cost: self.cost,
            media: self.media.map(|count| u32::try_from(part(count, input).0).unwrap_or(u32::MAX)),
            ..base::Usage::of_text(Tokens(input), Tokens(output))
        }
    }
}

/// Returns the events that would have streamed this response. Tool results, which no stream carries, are omitted.
pub fn response_to_events(answer: &ChatResponse) -> Vec<ChatEvent> {
    let start =
        ChatEvent::Start { id: answer.id.clone(), model: answer.model.clone(), created: answer.created };
    let mut events = vec![start];
    for (choice, chat_choice) in (0_u32..).zip(&answer.choices) {
        push_choice(choice, chat_choice, &mut events);
    }
    events.extend(answer.usage.map(ChatEvent::Usage));
    events.push(ChatEvent::End);
    events
}

fn push_choice(choice: u32, chat_choice: &ChatChoice, events: &mut Vec<ChatEvent>) {
    for (part, (opening, deltas)) in (0_u32..).zip(chat_choice.parts.iter().filter_map(part_deltas)) {
        events.push(ChatEvent::Open { choice, part, opening });
        events.extend(deltas.into_iter().map(|delta| ChatEvent::Delta { choice, part, delta }));
        events.push(ChatEvent::Close { choice, part });
    }
    if let Some(logprobs) = chat_choice.logprobs.clone() {
        events.push(ChatEvent::Logprobs { choice, logprobs });
    }
    if let Some(stop) = chat_choice.stop.clone() {
        events.push(ChatEvent::Stop { choice, stop });
    }
}

fn part_deltas(part: &ContentPart) -> Option<(PartStart, Vec<PartDelta>)> {
    match part {
        ContentPart::Text { text, .. } => Some((PartStart::Text, vec![PartDelta::Text(text.clone())])),
        ContentPart::Reasoning { text, signature } => {
            let signed = signature.clone().map(PartDelta::Signature);
            let text = Some(text).filter(|text| !text.is_empty()).cloned().map(PartDelta::Text);
            Some((PartStart::Reasoning, text.into_iter().chain(signed).collect()))
        }
        ContentPart::EncryptedReasoning { data } => {
            Some((PartStart::EncryptedReasoning(data.clone()), Vec::new()))
        }
        ContentPart::Refusal { text } => Some((PartStart::Refusal, vec![PartDelta::Text(text.clone())])),
        ContentPart::ToolCall(call) => {
            let opening = PartStart::ToolCall {
                id: call.id.clone(),
                name: call.name.clone(),
                signature: call.signature.clone(),
            };
            Some((opening, vec![PartDelta::Arguments(call.arguments.clone())]))
        }
        ContentPart::Media(media) => Some((PartStart::Media(Box::new(media.clone())), Vec::new())),
        ContentPart::ToolResult(_) => None,
    }
}
