//! Upstream APIs: dispatches reading, metering and validation of each API's responses and streams.
//!
//! Upstream output is passed through unchanged. The exception is a stream in reply to a non-streaming request, or the
//! reverse, which is converted to the requested kind within the upstream's own API.

mod ending;
mod fast_path;
mod meter;
mod reader;
mod repeats;
mod reshape;
mod tracker;

use std::time::Duration;

use base::Usage;

use crate::canon::{ChatCall, ChatResponse, ConversionError, EmbeddingsCall, EmbeddingsResponse, LossReport};
use crate::openai::chat::CapField;
use crate::openai::responses::target::events as responses;
use crate::openai::{BadResponseError, UpstreamError, check_embeddings};
use crate::{anthropic, gemini, openai};
pub use meter::UpstreamStreamMeter;
pub use reader::UpstreamStreamReader;
use tracker::ResponseTracker;

/// An API that upstreams serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, strum::VariantArray)]
pub enum UpstreamApi {
    /// OpenAI's API.
    #[default]
    Openai,
    /// Anthropic's Messages API.
    Anthropic,
    /// Google's Gemini API.
    Gemini,
    /// OpenAI's Responses API.
    Responses,
}

/// The facts that the check of a response has established, each of which spares another pass. False means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseFindings {
    /// The response has text.
    pub has_text: bool,
    /// The response reports usage, and every counter in it is known or zero.
    pub knows_counters: bool,
}

impl UpstreamApi {
    /// Every upstream API.
    pub const ALL: [Self; 4] = base::variants();

    /// Parses a non-streaming chat response.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body is not a valid response.
    pub fn read_response(self, body: &[u8]) -> Result<ChatResponse, BadResponseError> {
        match self {
            Self::Openai => openai::chat::read_response(body),
            Self::Anthropic => anthropic::read_response(body),
            Self::Gemini => gemini::read_response(body),
            Self::Responses => responses::read_body(body),
        }
    }

    /// Parses an embeddings response. Anthropic's API has none.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body holds no valid vectors.
    pub fn read_embeddings(self, body: &[u8]) -> Result<EmbeddingsResponse, BadResponseError> {
        match self {
            Self::Openai => openai::read_embeddings(body),
            Self::Anthropic | Self::Responses => Err(BadResponseError::Malformed),
            Self::Gemini => gemini::read_embeddings(body),
        }
    }

    /// Checks that a non-streaming chat response has a result, of whatever type, and reads its usage.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body is not a valid response.
    pub fn check_response(self, body: &[u8]) -> Result<Option<Usage>, BadResponseError> {
        self.examine_response(body, &mut ResponseFindings::default())
    }

    /// As [`Self::check_response`], and sets `findings`.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body is not a valid response.
    pub fn examine_response(
        self,
        body: &[u8],
        findings: &mut ResponseFindings,
    ) -> Result<Option<Usage>, BadResponseError> {
        match self {
            Self::Openai => openai::response::examine_chat(body, findings),
            Self::Anthropic | Self::Gemini | Self::Responses => {
                let mut tracker = ResponseTracker::new(self);
                tracker.read_body(body)?;
                Ok(tracker.usage())
            }
        }
    }

    /// Returns the usage in a response whatever its outcome, such as in an error.
    pub fn usage_of_failure(self, body: &[u8]) -> Option<Usage> {
        let mut tracker = ResponseTracker::new(self);
        let _outcome = tracker.read_body(body);
        tracker.usage()
    }

    /// Validates an embeddings response and reads its usage.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body holds no valid vectors.
    pub fn check_embeddings(self, body: &[u8]) -> Result<Option<Usage>, BadResponseError> {
        match self {
            Self::Openai => check_embeddings(body),
            Self::Anthropic | Self::Gemini | Self::Responses => {
                let used = self.read_embeddings(body)?.input_tokens;
                Ok(used.map(|input| Usage::of_text(base::Tokens(input), base::Tokens(0))))
            }
        }
    }

    /// Parses an error body; `None` if it is not one.
    pub fn upstream_error(self, body: &[u8]) -> Option<UpstreamError> {
        match self {
            Self::Openai | Self::Responses => openai::upstream_error(body),
            Self::Anthropic => anthropic::upstream_error(body),
            Self::Gemini => gemini::upstream_error(body),
        }
    }

    /// Returns the retry delay in an error body. Headers are handled elsewhere.
    pub fn retry_after(self, body: &[u8]) -> Option<Duration> {
        match self {
            Self::Openai | Self::Anthropic | Self::Responses => None,
            Self::Gemini => gemini::retry_after(body),
        }
    }

    /// Passes each generated text in complete `events` to `take`, in order: content, reasoning and tool calls.
    /// Unparsable events are skipped.
    pub fn for_each_output_text(self, events: &[u8], take: impl FnMut(&str)) {
        match self {
            Self::Openai => openai::for_each_output_text(events, take),
            Self::Anthropic => anthropic::for_each_output_text(events, take),
            Self::Gemini => gemini::for_each_output_text(events, take),
            Self::Responses => responses::for_each_output_text(events, take),
        }
    }

    /// Writes a chat request. `max_output` is the model's output token limit, used if the call has none.
    ///
    /// # Errors
    /// [`ConversionError`] names the field that the API cannot express.
    pub fn write_call(
        self,
        call: &ChatCall,
        max_output: Option<u64>,
        losses: &mut LossReport,
    ) -> Result<Vec<u8>, ConversionError> {
        match self {
            Self::Openai => openai::chat::write_call(call, CapField::default(), losses),
            Self::Responses => {
                let mut body = openai::responses::target::write_call(call, losses)?;
                body.as_object_mut().into_iter().for_each(crate::canon::put_conversation_last);
                Ok(body.to_bytes())
            }
            Self::Anthropic => {
                let thinking_mode = anthropic::ThinkingMode::of(call);
                anthropic::write_call(
                    call,
                    anthropic::AnthropicModelProfile { max_tokens: max_output, thinking_mode },
                    losses,
                )
            }
            Self::Gemini => gemini::write_call(call, gemini::GeminiModelProfile::of(&call.traits), losses),
        }
    }

    /// Writes an embeddings request.
    ///
    /// # Errors
    /// [`ConversionError`] names the field that the API cannot express. Anthropic's API has no embeddings.
    pub fn write_embeddings_call(
        self,
        embed: &EmbeddingsCall,
        losses: &mut LossReport,
    ) -> Result<Vec<u8>, ConversionError> {
        match self {
            Self::Openai => Ok(openai::write_embeddings_call(embed, losses)),
            Self::Anthropic | Self::Responses => Err(ConversionError::new(
                "model",
                "uses an API without embeddings; choose an embedding model",
            )),
            Self::Gemini => gemini::write_embeddings_call(embed, losses),
        }
    }
}

#[cfg(test)]
mod tests;
