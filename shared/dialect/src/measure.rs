//! Measures a request of Anthropic's, Gemini's or the Responses API from its index, without parsing it into a call.
//!
//! The measurements bound the input at a model of any API. Every byte counts unless it is recognized as media, so an
//! unknown field cannot lower a bound. Nothing is validated: the upstream or the conversion rejects a bad request.

mod gemini;
mod messages;
mod responses;

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use json::IndexedJson;
use json::index::Value;

use crate::ClientApi;
use crate::canon::{ChatRole, Effort, ReasoningConfig, WebSearch};
use crate::openai::chat::effort_for_budget;
use crate::openai::chat::read::options::thinking;
use crate::openai::{InputSize, InputText, InputTexts, UsedFeatures};

/// Upper bound on the description and schema that stand for a tool which an API defines.
const DEFINED_TOOL_BYTES: usize = 2_048;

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
    /// Measures a chat, token count or embeddings request. A chat completion is measured by its scan instead.
    #[must_use]
    pub fn of(api: ClientApi, json: &IndexedJson) -> Self {
        let body = json.root().unwrap_or(Value::ABSENT);
        let mut walk =
            RequestWalk { api, found: Self::default(), texts: TextSpans::default(), last_role: None };
        walk.found.size.bytes = json.body().len();
        match api {
            ClientApi::Anthropic => messages::measure(&mut walk, body),
            ClientApi::Gemini => gemini::measure(&mut walk, body),
            ClientApi::Responses => responses::measure(&mut walk, body),
            ClientApi::Openai => walk.found.size.unbounded = Some("messages"),
        }
        let RequestWalk { mut found, texts, .. } = walk;
        found.size.bytes = found.size.bytes.saturating_sub(found.reasoning_bytes + found.picture_bytes);
        Self { texts: Arc::new(texts), ..found }
    }

    /// The features that the request uses, except for a forced tool call and several choices.
    #[must_use]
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
    #[must_use]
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

/// A measurement in progress. A missing or null member is [`Value::ABSENT`].
struct RequestWalk {
    api: ClientApi,
    found: MeasuredRequest,
    texts: TextSpans,
    /// The author of the latest message.
    last_role: Option<ChatRole>,
}

impl RequestWalk {
    /// The values of an object's members. A member in two spellings leaves the request without a bound.
    #[inline(always)]
    fn pick<'v, const N: usize>(&mut self, object: Value<'v>, names: [&str; N]) -> [Value<'v>; N] {
        let mut values = [Value::ABSENT; N];
        for (key, value) in object.members() {
            let position =
                names.iter().position(|name| *name == key).or_else(|| self.respelled(&names, &key));
            if let Some(slot) = position.and_then(|at| values.get_mut(at))
                && !value.is_null()
                && !std::mem::replace(slot, value).is_absent()
            {
                self.found.size.unbounded = Some("content part");
            }
        }
        values
    }

    /// The index of the name that `key` spells in another case, if the API allows that.
    fn respelled(&self, names: &[&str], key: &str) -> Option<usize> {
        (self.api == ClientApi::Gemini)
            .then(|| names.iter().position(|name| letters(name).eq(letters(key))))?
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

    /// Adds values of earlier reasoning, without their quotes or brackets.
    fn add_reasoning(&mut self, values: &[Value<'_>]) {
        let bytes: usize = values.iter().map(|value| value.span().len().saturating_sub(2)).sum();
        self.found.reasoning_bytes += bytes;
    }

    fn add_image(&mut self, data: Value<'_>) {
        self.found.size.images += 1;
        self.found.size.media_bytes += data.span().len();
    }

    fn add_file(&mut self, data: Value<'_>) {
        self.found.size.files += 1;
        self.found.size.media_bytes += data.span().len();
    }

    fn add_tool(&mut self, tool: Value<'_>) {
        self.found.size.tools = true;
        self.add_templated(tool);
    }

    fn add_search(&mut self, limit: Value<'_>) {
        let limit = limit.raw().parse::<u32>().ok().filter(|limit| *limit > 0);
        self.found.searches = Some(limit.unwrap_or(WebSearch::DEFAULT_MAX_USES));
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

/// Visits the elements of an array. Any other value is a list of one.
fn for_each_item<'a>(list: Value<'a>, mut visit: impl FnMut(Value<'a>)) {
    if list.is_array() {
        list.elements().for_each(visit);
    } else if !list.is_absent() {
        visit(list);
    }
}

/// The text of a JSON string; empty for any other value.
fn word(value: Value<'_>) -> Cow<'_, str> {
    value.string().unwrap_or_default()
}

/// A name without the differences between camel case and snake case.
fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
}

fn parse_role(value: Value<'_>) -> ChatRole {
    match &*word(value) {
        "assistant" | "model" => ChatRole::Assistant,
        "system" | "developer" => ChatRole::System,
        _user => ChatRole::User,
    }
}

fn parse_effort(value: Value<'_>) -> Option<ReasoningConfig> {
    if value.is_absent() { None } else { thinking("", &word(value).to_ascii_lowercase()).ok() }
}

#[cfg(test)]
mod tests;
