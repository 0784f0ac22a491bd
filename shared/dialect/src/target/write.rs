//! A canonical call as a request to a target, and what is guessed of its model from the model's name.

use super::UpstreamApi;
use crate::canon::{ChatCall, ConversionError, EmbeddingsCall, LossReport};
use crate::openai::chat::CapField;
use crate::{anthropic, gemini, openai};

impl UpstreamApi {
    /// Writes a conversation. `most`: the most tokens that the model answers with, for a call that says nothing of it.
    ///
    /// # Errors
    /// [`ConversionError`] names what the API cannot express.
    pub fn write_call(
        self,
        call: &ChatCall,
        max_output: Option<u64>,
        losses: &mut LossReport,
    ) -> Result<Vec<u8>, ConversionError> {
        match self {
            Self::Openai => openai::chat::write_call(call, CapField::default(), losses),
            Self::Anthropic => {
                let thinking_mode = anthropic::ThinkingMode::for_model(&call.model);
                anthropic::write_call(
                    call,
                    anthropic::AnthropicModelProfile { max_tokens: max_output, thinking_mode },
                    losses,
                )
            }
            Self::Gemini => {
                gemini::write_call(call, gemini::GeminiModelProfile::for_model(&call.model), losses)
            }
        }
    }

    /// Writes texts to be embedded.
    ///
    /// # Errors
    /// [`ConversionError`] names what the API cannot express; Anthropic's has no embeddings.
    pub fn write_embeddings_call(
        self,
        embed: &EmbeddingsCall,
        losses: &mut LossReport,
    ) -> Result<Vec<u8>, ConversionError> {
        match self {
            Self::Openai => Ok(openai::write_embeddings_call(embed, losses)),
            Self::Anthropic => {
                Err(ConversionError::new("model", "speaks an API without embeddings; name one that embeds"))
            }
            Self::Gemini => gemini::write_embeddings_call(embed, losses),
        }
    }
}
