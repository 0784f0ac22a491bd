//! Writes a canonical call as an upstream request, in the form that its traits describe.

use super::UpstreamApi;
use crate::canon::{ChatCall, ConversionError, EmbeddingsCall, LossReport};
use crate::openai::chat::CapField;
use crate::{anthropic, gemini, openai};

impl UpstreamApi {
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
            Self::Responses => crate::ApiAdapter::Responses.write_call(call, losses),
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
