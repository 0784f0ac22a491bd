//! Bounds a call's input tokens without tokenizing it.
//!
//! A byte-level BPE never yields more tokens than bytes, and a message's JSON is longer than its content plus what a
//! chat template adds. Media are the exception: an image URL is a few bytes but many tokens. Their bounds come from the
//! model's configuration; without one, the input is unbounded.

use base::Tokens;
use json::index::Value;

use super::BadRequestError;
use super::audio::AudioInput;
use super::request::wrong_type;
use crate::priced_fields::is_one_hour_cache_control;
use crate::view::{self, MediaType, PartKind};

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
    /// Bytes of tools' schemas and calls, which a template may print with more spaces.
    pub structured_bytes: usize,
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
        Ok(self.text_bound(counted).saturating_add(self.media_token_bound(media)?))
    }

    /// The part of [`Self::token_bound`] for everything but media.
    pub fn text_bound(&self, counted: CountedInput) -> Tokens {
        let rest = to_u64(self.bytes.saturating_sub(counted.bytes).saturating_sub(self.media_bytes));
        // Pretty-printing makes JSON at most about twice as long.
        let for_tools = if self.tools { to_u64(self.structured_bytes) + TOOL_TEMPLATE_TOKENS } else { 0 };
        let counted = counted.tokens.saturating_add(counted.expansion);
        counted.saturating_add(Tokens(rest.saturating_add(for_tools + TEMPLATE_TOKENS)))
    }

    /// Counts a part other than a message.
    #[inline]
    pub(crate) fn add(&mut self, kind: PartKind<'_>, value: Value<'_>) {
        match kind {
            PartKind::Structured => self.structured_bytes += value.span().len(),
            PartKind::Tool(added) => {
                self.bytes += added;
                self.structured_bytes += added + value.span().len();
            }
            PartKind::Media(kind, data) => {
                self.media_bytes += value.span().len();
                match kind {
                    MediaType::Image => self.images += 1,
                    MediaType::Audio => {
                        self.audio =
                            self.audio.combine(AudioInput::from_base64(&data.string().unwrap_or_default()));
                    }
                    MediaType::Video => self.unbounded = Some("content part"),
                    MediaType::File => self.files += 1,
                }
            }
            PartKind::CacheMark => self.long_cache |= is_one_hour_cache_control(Some(value)),
            PartKind::Unknown => self.unbounded = Some("content part"),
            _by_its_bytes => {}
        }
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
    let mut facts = InputSize { bytes, ..InputSize::default() };
    let mut fault = None;
    view::visit_messages(messages, &mut |kind, value| match kind {
        PartKind::Message(_) => facts.messages += 1,
        PartKind::Malformed(what) => fault = Some(what),
        other => facts.add(other, value),
    });
    let fault = fault.or_else(|| (facts.messages == 0).then_some("is empty; send at least one message"));
    fault.map_or(Ok(facts), |what| Err(BadRequestError::field("messages", what.to_owned())))
}
