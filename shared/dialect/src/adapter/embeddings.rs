//! Embeddings for adapted APIs: writes text inputs, and converts the returned vectors to OpenAI's float format.

use bytes::Bytes;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::values::{count, object, parse};
use super::{ApiAdapter, embedded_error};
use crate::canon::{ConversionError, EmbedInput, EmbeddingsCall, EmbeddingsResponse, LossReport};
use crate::openai::chat::OpenaiResponseDefaults;
use crate::openai::{BadResponseError, VectorEncoding, write_embeddings};
use crate::{bedrock, cohere, mapped};

impl ApiAdapter {
    /// Writes an embeddings request that asks the upstream to reject overlong input instead of truncating it.
    ///
    /// # Errors
    /// [`ConversionError`] names the field that the API cannot express.
    pub fn write_embeddings_call(
        &self,
        embed: &EmbeddingsCall,
        losses: &mut LossReport,
    ) -> Result<Vec<u8>, ConversionError> {
        let texts = embed.inputs.iter().map(|input| text(input, losses)).collect::<Result<Value, _>>()?;
        for (name, lost) in
            [("user", embed.user.is_some()), ("taskType", embed.task.is_some() && *self != Self::Cohere)]
        {
            if lost {
                losses.drop(name, "");
            }
        }
        let model = ("model", json!(embed.model));
        let dimensions = ("dimensions", json!(embed.dimensions));
        let body = match self {
            Self::Cohere => cohere::write_embed(embed, texts),
            Self::Ollama => object([model, ("input", texts), dimensions, ("truncate", json!(false))]),
            Self::Mapped(mapping) => {
                mapped::write_fields(mapping, &object([model, ("input", texts), dimensions]), losses)?
            }
            Self::Bedrock => bedrock::embed::write_embed(embed, texts.as_array().map_or(&[], Vec::as_slice))?,
        };
        Ok(body.to_string().into_bytes())
    }

    pub(super) fn to_openai_embeddings(
        &self,
        body: &[u8],
        stamp: &OpenaiResponseDefaults<'_>,
    ) -> Result<Bytes, BadResponseError> {
        let body = parse(body)?;
        if let Some(error) =
            self.mapping().map_or_else(|| embedded_error(&body), |mapping| mapped::error(mapping, &body))
        {
            return Err(BadResponseError::Error(error));
        }
        let (vectors, tokens) = match self {
            Self::Cohere => ("/embeddings/float", Some("/meta/billed_units/input_tokens")),
            Self::Ollama => ("/embeddings", Some("/prompt_eval_count")),
            Self::Mapped(mapping) => (mapping.answer.text.as_str(), mapping.answer.input_tokens.as_deref()),
            Self::Bedrock if body.get("embedding").is_some() => ("/embedding", Some("/inputTextTokenCount")),
            Self::Bedrock => ("/embeddings/float", None),
        };
        let found = body.pointer(vectors).ok_or(BadResponseError::Empty)?;
        let is_single = *self == Self::Bedrock && tokens.is_some();
        let vectors =
            if is_single { Vec::deserialize(found).map(|only| vec![only]) } else { Vec::deserialize(found) };
        let vectors = vectors.map_err(|_other_shape| BadResponseError::Malformed)?;
        let embeddings = EmbeddingsResponse {
            model: String::new(),
            vectors,
            input_tokens: tokens.and_then(|at| count(&body, at)),
        };
        Ok(write_embeddings(&embeddings, VectorEncoding::Float, stamp.model).into())
    }
}

fn text(input: &EmbedInput, losses: &mut LossReport) -> Result<Value, ConversionError> {
    let EmbedInput::Text { text, title } = input else {
        return Err(ConversionError::new(
            "input",
            "contains token ids, which this model's API does not accept; send strings",
        ));
    };
    if title.is_some() {
        losses.drop("title", "");
    }
    Ok(json!(text))
}
