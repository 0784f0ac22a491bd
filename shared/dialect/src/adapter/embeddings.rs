//! Embeddings at adapted APIs: texts go there, and vectors come back as OpenAI's numbers.

use bytes::Bytes;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::json::{count, object, parse};
use super::{Adapter, error_member};
use crate::canon::{Embed, EmbedInput, Embeddings, Losses, Unfit};
use crate::openai::chat::Stamp;
use crate::openai::{BadReply, Encoding, write_embeddings};
use crate::{cohere, mapped};

impl Adapter {
    /// Writes texts to be embedded. A text that is too long is to be refused, not cut.
    ///
    /// # Errors
    /// [`Unfit`] names what the API cannot express.
    pub fn write_embeddings_call(&self, embed: &Embed, losses: &mut Losses) -> Result<Vec<u8>, Unfit> {
        let texts = embed.inputs.iter().map(|input| text(input, losses)).collect::<Result<Value, _>>()?;
        for (name, lost) in
            [("user", embed.user.is_some()), ("taskType", embed.task.is_some() && *self != Self::Cohere)]
        {
            if lost {
                losses.drop(name, "");
            }
        }
        let (model, dimensions) = (("model", json!(embed.model)), ("dimensions", json!(embed.dimensions)));
        let body = match self {
            Self::Cohere => cohere::write_embed(embed, texts),
            Self::Ollama => object([model, ("input", texts), dimensions, ("truncate", json!(false))]),
            Self::Mapped(mapping) => {
                mapped::write_fields(mapping, &object([model, ("input", texts), dimensions]), losses)?
            }
            Self::Responses | Self::Bedrock => {
                return Err(Unfit::new("model", "speaks an API without embeddings; name one that embeds"));
            }
        };
        Ok(body.to_string().into_bytes())
    }

    pub(super) fn vectors(&self, body: &[u8], stamp: &Stamp<'_>) -> Result<Bytes, BadReply> {
        let body = parse(body)?;
        if let Some(error) =
            self.mapping().map_or_else(|| error_member(&body), |mapping| mapped::error(mapping, &body))
        {
            return Err(BadReply::Error(error));
        }
        let (vectors, tokens) = match self {
            Self::Cohere => ("/embeddings/float", Some("/meta/billed_units/input_tokens")),
            Self::Ollama => ("/embeddings", Some("/prompt_eval_count")),
            Self::Mapped(mapping) => (mapping.answer.text.as_str(), mapping.answer.input_tokens.as_deref()),
            Self::Responses | Self::Bedrock => return Err(BadReply::Malformed),
        };
        let vectors = Vec::deserialize(body.pointer(vectors).ok_or(BadReply::Empty)?)
            .map_err(|_other_shape| BadReply::Malformed)?;
        let embeddings = Embeddings {
            model: String::new(),
            vectors,
            input_tokens: tokens.and_then(|at| count(&body, at)),
        };
        Ok(write_embeddings(&embeddings, Encoding::Float, stamp.model).into())
    }
}

fn text(input: &EmbedInput, losses: &mut Losses) -> Result<Value, Unfit> {
    let EmbedInput::Text { text, title } = input else {
        return Err(Unfit::new("input", "holds tokens, which this model's API does not take; send texts"));
    };
    if title.is_some() {
        losses.drop("title", "");
    }
    Ok(json!(text))
}
