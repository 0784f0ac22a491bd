//! Bounds a call's input tokens without tokenizing it.
//!
//! A byte-level BPE never yields more tokens than bytes, and a message's JSON is longer than its content plus what a
//! chat template adds. Media are the exception: an image URL is a few bytes but many tokens. Their bounds come from the
//! model's configuration; without one, the input is unbounded.

use base::Tokens;
use json::index::Value;

use super::BadRequestError;
use super::audio::{self, AudioInput};
use super::request::wrong_type;
use super::scan::{non_null, optional_string, unique_fields};
use crate::priced_fields::is_one_hour_cache_control;

/// Tokens that a template may add to a call: a default system prompt, dates, the generation prompt.
const TEMPLATE_TOKENS: u64 = 256;

/// Tokens that a template may add when tools are given, its explanation of how to call them.
const TOOL_TEMPLATE_TOKENS: u64 = 1024;

/// Measurements of a request that bound its input tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InputSize {
    /// Length of the body in bytes.
    pub bytes: usize,
    /// Characters to be spoken, by which speech is priced.
    pub characters: Option<usize>,
    /// Messages.
    pub messages: usize,
    /// Image parts.
    pub images: usize,
    /// Audio parts.
    pub audio: AudioInput,
    /// File parts.
    pub files: usize,
    /// Bytes of the body taken up by media parts.
    pub media_bytes: usize,
    /// Whether a message or a part asks to be cached for one hour.
    pub long_cache: bool,
    /// Whether tools are offered.
    pub tools: bool,
    /// A part of the call that has no bound at any model, such as an unknown content part or a provider-side search.
    pub unbounded: Option<&'static str>,
}

/// The result of tokenizing part of a body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CountedInput {
    /// Bytes of the body that were tokenized.
    pub bytes: usize,
    /// The token count of those bytes.
    pub tokens: Tokens,
    /// Extra tokens, beyond one per byte, that the other bytes may yield if the tokenizer normalizes text first.
    pub expansion: Tokens,
}

/// A model's upper bounds on media tokens, where known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MediaTokenBounds {
    /// Per image.
    pub image: Option<Tokens>,
    /// For all audio in the call.
    pub audio: Option<Tokens>,
    /// Per file.
    pub file: Option<Tokens>,
}

impl InputSize {
    /// Returns an upper bound on the input tokens at a model: the counted tokens plus one per remaining byte, which
    /// also covers the template around each message.
    ///
    /// # Errors
    /// The name of the part that has no bound.
    pub fn token_bound(
        &self,
        counted: CountedInput,
        media: MediaTokenBounds,
    ) -> Result<Tokens, &'static str> {
        if let Some(part) = self.unbounded {
            return Err(part);
        }
        let media = self.media_token_bound(media)?;
        let rest = to_u64(self.bytes.saturating_sub(counted.bytes).saturating_sub(self.media_bytes));
        // Templates pretty-print tool schemas, which makes them at most about twice as long.
        let rest =
            if self.tools { rest.saturating_mul(2).saturating_add(TOOL_TEMPLATE_TOKENS) } else { rest };
        let counted = counted.tokens.saturating_add(counted.expansion);
        Ok(counted.saturating_add(media).saturating_add(Tokens(rest.saturating_add(TEMPLATE_TOKENS))))
    }

    /// Returns an upper bound on the tokens of all media.
    ///
    /// # Errors
    /// The name of the part that has no bound.
    pub fn media_token_bound(&self, bounds: MediaTokenBounds) -> Result<Tokens, &'static str> {
        let each = |parts: usize, bounds: Option<Tokens>| match (parts, bounds) {
            (0, _) => Some(0),
            (parts, bounds) => Some(bounds?.0.saturating_mul(to_u64(parts))),
        };
        let images = each(self.images, bounds.image).ok_or("image_url")?;
        let files = each(self.files, bounds.file).ok_or("file")?;
        // The audio bound already covers all audio parts.
        let audio = each(self.audio.parts.min(1), bounds.audio).ok_or("input_audio")?;
        Ok(Tokens(images.saturating_add(audio).saturating_add(files)))
    }
}

fn to_u64(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

/// Measures a chat call whose body has `bytes` bytes.
pub(super) fn measure_messages(bytes: usize, messages: Value<'_>) -> Result<InputSize, BadRequestError> {
    if !messages.is_array() {
        return Err(wrong_type("messages", "an array of messages", messages));
    }
    let invalid = |what: &str| BadRequestError::field("messages", what.to_owned());
    let mut facts = InputSize { bytes, ..InputSize::default() };
    let mut is_readable = true;
    for message in messages.elements() {
        let [content, cache] = content_and_cache(message).ok_or_else(|| invalid("must hold objects only"))?;
        facts.messages += 1;
        facts.long_cache |= is_one_hour_cache_control(cache);
        for part in content.unwrap_or(Value::ABSENT).elements().filter(|part| part.is_object()) {
            is_readable &= count_part(part, &mut facts).is_some();
        }
    }
    if facts.messages == 0 {
        return Err(invalid("is empty; send at least one message"));
    }
    if is_readable { Ok(facts) } else { Err(invalid("has a `content` that cannot be read")) }
}

/// A message's `content` and `cache_control`. A pair in place of a message is left for the upstream to judge.
fn content_and_cache(message: Value<'_>) -> Option<[Option<Value<'_>>; 2]> {
    if !message.is_array() {
        return unique_fields(message, ["content", "cache_control"]);
    }
    let mut elements = message.elements();
    let pair = [elements.next(), elements.next()].map(non_null);
    elements.next().is_none().then_some(pair)
}

fn count_part(part: Value<'_>, facts: &mut InputSize) -> Option<()> {
    let [kind, cache] = unique_fields(part, ["type", "cache_control"])?;
    facts.long_cache |= is_one_hour_cache_control(cache);
    match optional_string(kind)?.as_deref() {
        Some("text" | "refusal") => return Some(()),
        Some("image_url") => facts.images += 1,
        Some("input_audio") => facts.audio = facts.audio.combine(audio::measure_part(part.raw())),
        Some("file") => facts.files += 1,
        Some(_) | None => {
            facts.unbounded = Some("content part");
            return Some(());
        }
    }
    facts.media_bytes += part.span().len();
    Some(())
}
