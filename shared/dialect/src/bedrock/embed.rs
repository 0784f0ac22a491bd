//! Embeddings by Bedrock's `InvokeModel`, whose body depends on the model.
//!
//! Titan takes one text in a request. The body for several is a list of requests, which the serving node sends one by one.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::adapter::values::object;
use crate::canon::{ConversionError, EmbeddingsCall};
use crate::openai::{VectorEncoding, write_embeddings};
use crate::{UpstreamApi, cohere, gemini};

/// Maximum texts in one call, as in OpenAI's API.
const MAX_TEXTS: usize = 2_048;
/// Maximum texts in one request to a model of Cohere.
const MAX_COHERE_TEXTS: usize = 96;

pub(crate) fn check_text_count(count: usize) -> Result<(), ConversionError> {
    if count > MAX_TEXTS {
        return Err(ConversionError::new(
            "input",
            format!("has more than {MAX_TEXTS} texts; send fewer at a time"),
        ));
    }
    Ok(())
}

pub(crate) fn write_embed(embed: &EmbeddingsCall, texts: &[Value]) -> Result<Value, ConversionError> {
    check_text_count(texts.len())?;
    let of_cohere = |texts: &[Value]| {
        let mut request = cohere::write_embed(embed, texts.into());
        if let Some(fields) = request.as_object_mut() {
            fields.shift_remove("model");
        }
        request
    };
    let of_titan =
        |text: &Value| object([("inputText", text.clone()), ("dimensions", json!(embed.dimensions))]);
    let requests: Vec<_> = if embed.model.contains("cohere.") {
        texts.chunks(MAX_COHERE_TEXTS).map(of_cohere).collect()
    } else {
        texts.iter().map(of_titan).collect()
    };
    Ok(<[Value; 1]>::try_from(requests).map_or_else(Value::Array, |[only]| only))
}

/// The requests in the body of an embeddings call to Bedrock or Vertex AI; `None` if it is a single one.
pub fn split_embeddings_call(body: &Bytes) -> Option<Vec<Bytes>> {
    let requests = json::elements(body)?;
    Some(requests.iter().map(|request| body.slice_ref(request.as_bytes())).collect())
}

/// Joins their responses, which are in the format of `api`.
pub fn join_embeddings(api: UpstreamApi, responses: &[Bytes]) -> Option<Bytes> {
    let (first, others) = responses.split_first()?;
    let mut all = api.read_embeddings(first).ok()?;
    for response in others {
        let more = api.read_embeddings(response).ok()?;
        all.vectors.extend(more.vectors);
        all.input_tokens =
            all.input_tokens.zip(more.input_tokens).map(|(sum, more)| sum.saturating_add(more));
    }
    if api == UpstreamApi::Gemini {
        return Some(gemini::write_embeddings(&all, gemini::EmbedMethod::Batch).into());
    }
    Some(write_embeddings(&all, VectorEncoding::Float, &all.model).into())
}
