//! Measures a request from its [view], without parsing it into a call.
//!
//! The measurements bound the input at a model of any API. Every byte counts unless it is recognized as media, so an
//! unknown field cannot lower a bound.

use std::ops::Range;
use std::sync::Arc;

pub use audio::container::duration_s as video_duration_s;
use json::IndexedJson;
use json::index::Value;

use crate::ClientApi;
use crate::canon::{ChatRole, Effort, ReasoningConfig, WebSearch};
use crate::openai::chat::effort_for_budget;
use crate::openai::{InputSize, InputText, InputTexts, UsedFeatures};
use crate::view::prefix::Remainder;
use crate::view::{self, MediaType, PartKind};

/// Base64 characters per token of typical text.
const ENCODED_BYTES_PER_TOKEN: usize = 5;

/// The properties of a request that bound its input and select its models.
#[derive(Clone, Debug, Default)]
pub struct MeasuredRequest {
    /// The size without `reasoning_bytes` and `picture_bytes`.
    pub size: InputSize,
    /// Bytes of earlier reasoning with its signatures, which only some models get back.
    pub reasoning_bytes: usize,
    /// Bytes of generated pictures in the text of earlier answers, which a conversion removes.
    pub picture_bytes: usize,
    /// Whether the request has content or tools that its own provider may expand beyond their length.
    pub is_opaque: bool,
    /// The reasoning settings.
    pub thinking: Option<ReasoningConfig>,
    /// The most web searches that the request allows, if it offers a search tool.
    pub searches: Option<u32>,
    /// The texts that tokenizers count or estimate.
    pub texts: Arc<TextSpans>,
    pub media: Vec<MediaPart>,
    /// Whether a part is of no known type.
    pub has_unknown: bool,
}

/// An image, a recording or a file in a request.
#[derive(Clone, Debug)]
pub struct MediaPart {
    pub kind: MediaType,
    /// The position of the JSON string with its base64 or data URL; `None` if the request has only an address or an id.
    pub data: Option<Range<usize>>,
    /// The frames a second that Gemini takes from a video; `None` if its settings have no known bound.
    pub fps: Option<u8>,
}

/// The positions of a request's texts in its body.
#[derive(Debug, Default)]
pub struct TextSpans {
    contents: Vec<Range<usize>>,
    templated: Vec<Range<usize>>,
    /// Estimated tokens of the texts that are encoded as base64.
    encoded_tokens: usize,
}

impl MeasuredRequest {
    /// Measures a chat, token count or embeddings request.
    pub fn of(api: ClientApi, json: &IndexedJson) -> Self {
        let bytes = json.body().len();
        Self::of_remainder(api, json, &Remainder { turns: 0..bytes, bytes })
    }

    /// Measures what follows a prefix of the conversation.
    pub fn of_remainder(api: ClientApi, json: &IndexedJson, remainder: &Remainder) -> Self {
        let mut measurement =
            Measurement { api, found: Self::default(), texts: TextSpans::default(), last_role: None };
        measurement.found.size.bytes = remainder.bytes;
        view::visit(api, json, |kind, value: Value<'_>| {
            measurement.found.size.tools |= matches!(kind, PartKind::Tool(_));
            if value.is_absent() || remainder.turns.contains(&value.span().start) {
                measurement.add(kind, value);
            }
        });
        let Measurement { mut found, texts, .. } = measurement;
        found.size.bytes = found.size.bytes.saturating_sub(found.reasoning_bytes + found.picture_bytes);
        Self { texts: Arc::new(texts), ..found }
    }

    /// The features that the request uses, except for a forced tool call and several choices.
    pub fn uses(&self) -> UsedFeatures {
        let reasoning = match self.thinking {
            Some(ReasoningConfig::Effort(effort)) => effort > Effort::Low,
            Some(ReasoningConfig::Budget(tokens)) => effort_for_budget(tokens) > Effort::Low,
            Some(ReasoningConfig::Off | ReasoningConfig::Adaptive) | None => false,
        };
        let images = self.size.images > 0;
        let audio = self.size.audio.parts > 0;
        UsedFeatures { tools: self.size.tools, reasoning, images, audio, ..UsedFeatures::default() }
    }
}

impl TextSpans {
    /// The texts in the body of `json`, which must be the measured request.
    pub fn in_body<'a>(&self, json: &'a IndexedJson) -> InputTexts<'a> {
        let body = json.text();
        let text = |span: &Range<usize>| body.get(span.clone());
        InputTexts {
            contents: self.contents.iter().filter_map(text).map(|raw| InputText { raw }).collect(),
            templated_json: self.templated.iter().filter_map(text).collect(),
            token_ids: self.encoded_tokens,
        }
    }
}

/// A measurement in progress.
struct Measurement {
    api: ClientApi,
    found: MeasuredRequest,
    texts: TextSpans,
    /// The author of the latest message.
    last_role: Option<ChatRole>,
}

impl Measurement {
    fn add(&mut self, kind: PartKind<'_>, value: Value<'_>) {
        let found = &mut self.found;
        found.size.add(kind, value);
        match kind {
            PartKind::Message(role) => self.add_message(role),
            PartKind::Text(author) => self.add_text(value, author),
            PartKind::EncodedText => {
                self.texts.encoded_tokens += value.span().len() / ENCODED_BYTES_PER_TOKEN;
            }
            PartKind::Structured | PartKind::Tool(_) => self.add_templated(value),
            // Without its quotes or brackets.
            PartKind::Reasoning => found.reasoning_bytes += value.span().len().saturating_sub(2),
            PartKind::Media(kind, data) => {
                let has_scheme = data.bytes().iter().take(8).any(|byte| *byte == b':');
                let is_inline = data.is_string() && (!has_scheme || data.bytes().starts_with(b"\"data:"));
                found.media.push(MediaPart { kind, data: is_inline.then(|| data.span()), fps: Some(1) });
            }
            PartKind::FrameRate(fps) => found.media.last_mut().into_iter().for_each(|video| video.fps = fps),
            PartKind::Search => {
                let limit = value.raw().parse::<u32>().ok().filter(|limit| *limit > 0);
                found.searches = Some(limit.unwrap_or(WebSearch::DEFAULT_MAX_USES));
            }
            PartKind::Thinking(config) => found.thinking = found.thinking.or(config),
            PartKind::ProviderContent => self.add_opaque(value),
            PartKind::ProviderState => found.is_opaque = true,
            PartKind::Unknown | PartKind::Malformed(_) => found.has_unknown = true,
            PartKind::CacheMark => {}
        }
    }

    /// Counts a message. Consecutive items of the model are one message, and so is the leading system content.
    fn add_message(&mut self, role: ChatRole) {
        let continues = self.last_role.replace(role) == Some(role)
            && self.api != ClientApi::Anthropic
            && (role == ChatRole::Assistant || (role == ChatRole::System && self.found.size.messages == 1));
        self.found.size.messages += usize::from(!continues);
    }

    /// Adds the text of a message by `author`, or without one that of a tool.
    fn add_text(&mut self, value: Value<'_>, author: Option<ChatRole>) {
        if author.is_none() || !value.is_string() {
            return self.add_templated(value);
        }
        let pictures = if author == Some(ChatRole::Assistant) && self.api != ClientApi::Gemini {
            crate::history::picture_bytes(value.bytes())
        } else {
            0
        };
        self.found.picture_bytes += pictures;
        if pictures == 0 {
            self.texts.contents.push(value.span());
        }
    }

    /// Adds a value that the model's template renders, so that its tokens can only be estimated.
    fn add_templated(&mut self, value: Value<'_>) {
        if !value.is_absent() {
            self.texts.templated.push(value.span());
        }
    }

    /// Adds provider-specific content, of which a model of another API gets at most the text.
    fn add_opaque(&mut self, part: Value<'_>) {
        self.found.is_opaque = true;
        part.for_each_string(|keys, string| {
            if keys.last().is_some_and(|key| crate::history::flatten::is_readable(key)) {
                let start = part.span().start + (string.as_ptr().addr() - part.bytes().as_ptr().addr());
                self.texts.templated.push(start..start + string.len());
            }
        });
    }
}

#[cfg(test)]
mod tests;
