//! Converts OpenAI embeddings to and from the canonical types.
//!
//! OpenAI's clients request base64 by default, which encodes little-endian 32-bit floats. Upstreams are asked for
//! numbers, which every compatible server supports; both forms are read.

use base::base64;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::response::{BadResponseError, check_embeddings};
use super::scan;
use crate::canon::{
    ConversionError, EmbedInput, EmbeddingsCall, EmbeddingsResponse, LossReport, ObjectReader,
};

/// The vector encoding that a client requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VectorEncoding {
    /// As numbers.
    #[default]
    Float,
    /// As base64 of little-endian floats of 32 bits.
    Base64,
}

/// Reads a request.
///
/// # Errors
/// [`ConversionError`] names the invalid field.
pub fn read_embeddings_call(
    body: &[u8],
    losses: &mut LossReport,
) -> Result<(EmbeddingsCall, VectorEncoding), ConversionError> {
    scan::check_object(body, &["model"])?;
    let body: Value = serde_json::from_slice(body)
        .map_err(|error| ConversionError::new("", format!("the body is not valid JSON: {error}")))?;
    let mut body = ObjectReader::new("", body)?;
    let embed = EmbeddingsCall {
        model: body.require_string("model")?,
        inputs: inputs(body.require("input")?)?,
        dimensions: body.count("dimensions")?,
        task: None,
        user: body.string("user")?,
    };
    let encoding = match body.string("encoding_format")?.as_deref() {
        None | Some("float") => VectorEncoding::Float,
        Some("base64") => VectorEncoding::Base64,
        Some(_other) => return Err(ConversionError::new("encoding_format", "must be float or base64")),
    };
    body.finish(losses);
    Ok((embed, encoding))
}

fn inputs(input: Value) -> Result<Vec<EmbedInput>, ConversionError> {
    let hint = "must be a string, a list of strings, or tokens";
    let list = match input {
        Value::String(_) => vec![input],
        Value::Array(list) if list.is_empty() => return Err(ConversionError::new("input", "is empty")),
        Value::Array(list) if list.iter().all(Value::is_number) => vec![Value::Array(list)],
        Value::Array(list) => list,
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => {
            return Err(ConversionError::new("input", hint));
        }
    };
    list.into_iter().map(|one| one_input(one).ok_or_else(|| ConversionError::new("input", hint))).collect()
}

fn one_input(one: Value) -> Option<EmbedInput> {
    match one {
        Value::String(text) => Some(EmbedInput::Text { text, title: None }),
        Value::Array(tokens) => {
            let token = |token: &Value| u32::try_from(token.as_u64()?).ok();
            tokens.iter().map(token).collect::<Option<Vec<_>>>().map(EmbedInput::Tokens)
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => None,
    }
}

/// Writes an upstream request.
pub fn write_embeddings_call(embed: &EmbeddingsCall, losses: &mut LossReport) -> Vec<u8> {
    let EmbeddingsCall { model, inputs, dimensions, task, user } = embed;
    let mut body = Map::new();
    body.insert("model".to_owned(), model.as_str().into());
    let mut list = Vec::new();
    for input in inputs {
        list.push(match input {
            EmbedInput::Text { text, title } => {
                if title.is_some() {
                    losses.drop("title", "");
                }
                Value::from(text.as_str())
            }
            EmbedInput::Tokens(tokens) => Value::from(tokens.as_slice()),
        });
    }
    body.insert("input".to_owned(), list.into());
    body.extend(dimensions.map(|count| ("dimensions".to_owned(), count.into())));
    body.extend(user.as_ref().map(|user| ("user".to_owned(), user.as_str().into())));
    if task.is_some() {
        losses.drop("taskType", "");
    }
    Value::Object(body).to_string().into_bytes()
}

/// The body of an OpenAI embeddings response.
#[derive(Deserialize)]
struct OpenaiEmbeddingsBody {
    #[serde(default)]
    model: Option<String>,
    data: Vec<EmbeddingItem>,
}

/// An entry of `data` in an embeddings response.
#[derive(Deserialize)]
struct EmbeddingItem {
    #[serde(default)]
    index: Option<usize>,
    embedding: EncodedVector,
}

/// An embedding as a JSON array of numbers or as a base64 string.
#[derive(Deserialize)]
#[serde(untagged)]
enum EncodedVector {
    Numbers(Vec<f32>),
    Text(String),
}

/// Parses an upstream response and sorts the vectors into input order.
///
/// # Errors
/// [`BadResponseError`] if the body is not a valid response.
pub fn read_embeddings(body: &[u8]) -> Result<EmbeddingsResponse, BadResponseError> {
    let usage = check_embeddings(body)?;
    let mut reply: OpenaiEmbeddingsBody =
        serde_json::from_slice(body).map_err(|_other_shape| BadResponseError::Malformed)?;
    reply.data.sort_by_key(|item| item.index);
    let vectors = reply.data.into_iter().map(|item| vector(item.embedding));
    let vectors = vectors.collect::<Option<_>>().ok_or(BadResponseError::Malformed)?;
    let model = reply.model.unwrap_or_default();
    Ok(EmbeddingsResponse { model, vectors, input_tokens: usage.map(|usage| usage.input.0) })
}

fn vector(encoded: EncodedVector) -> Option<Vec<f32>> {
    let numbers = match encoded {
        EncodedVector::Numbers(numbers) => numbers,
        EncodedVector::Text(text) => {
            let bytes = base64::decode(text).ok().filter(|bytes| bytes.len() % 4 == 0)?;
            bytes.as_chunks().0.iter().copied().map(f32::from_le_bytes).collect()
        }
    };
    numbers.iter().all(|number| number.is_finite()).then_some(numbers)
}

/// Writes a response for a client. `model` is the requested name, used if the upstream gave none.
pub fn write_embeddings(embeddings: &EmbeddingsResponse, encoding: VectorEncoding, model: &str) -> Vec<u8> {
    let EmbeddingsResponse { model: named, vectors, input_tokens } = embeddings;
    let data = vectors.iter().enumerate().map(|(index, vector)| {
        let embedding = match encoding {
            VectorEncoding::Float => Value::from(vector.as_slice()),
            VectorEncoding::Base64 => {
                let bytes: Vec<u8> = vector.iter().flat_map(|number| number.to_le_bytes()).collect();
                base64::encode(bytes).into()
            }
        };
        json!({"object": "embedding", "index": index, "embedding": embedding})
    });
    let data: Vec<_> = data.collect();
    let model = if named.is_empty() { model } else { named };
    let mut body = json!({"object": "list", "model": model, "data": data});
    if let (Some(fields), Some(tokens)) = (body.as_object_mut(), input_tokens) {
        fields.insert("usage".to_owned(), json!({"prompt_tokens": tokens, "total_tokens": tokens}));
    }
    body.to_string().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn losses() -> LossReport {
        LossReport::new(|_facet| "")
    }

    /// Case B084.
    #[test]
    fn vectors_are_written_as_asked() {
        let call = br#"{"model":"e","input":"x","encoding_format":"base64"}"#;
        let (embed, encoding) = read_embeddings_call(call, &mut losses()).unwrap();
        assert_eq!(embed.inputs, [EmbedInput::Text { text: "x".to_owned(), title: None }]);
        let vectors = vec![vec![1.0, -2.0, 0.5]];
        let answer = EmbeddingsResponse { model: String::new(), vectors, input_tokens: Some(1) };
        let body: Value = serde_json::from_slice(&write_embeddings(&answer, encoding, "e")).unwrap();
        assert_eq!(body["data"][0]["embedding"], "AACAPwAAAMAAAAA/");
        let body: Value =
            serde_json::from_slice(&write_embeddings(&answer, VectorEncoding::Float, "e")).unwrap();
        assert_eq!(body["data"][0]["embedding"], json!([1.0, -2.0, 0.5]));
        assert_eq!(body["usage"], json!({"prompt_tokens": 1, "total_tokens": 1}));
    }

    #[test]
    fn both_encodings_are_read_in_the_order_of_the_inputs() {
        let body = br#"{"data":[{"index":1,"embedding":"AACAPwAAAMAAAAA/"},{"index":0,"embedding":[0.1,2]}],
            "model":"e","usage":{"prompt_tokens":3,"total_tokens":3}}"#;
        let read = read_embeddings(body).unwrap();
        assert_eq!(read.vectors, [vec![0.1, 2.0], vec![1.0, -2.0, 0.5]]);
        assert_eq!((read.model.as_str(), read.input_tokens), ("e", Some(3)));
        for bad in ["\"AAAA\"", "[1e300]", "\"?\"", "{}", "null"] {
            let body = format!(r#"{{"data":[{{"embedding":{bad}}}]}}"#);
            assert_eq!(read_embeddings(body.as_bytes()), Err(BadResponseError::Malformed), "{bad}");
        }
        assert_eq!(read_embeddings(br#"{"data":[]}"#), Err(BadResponseError::Empty));
    }

    #[test]
    fn tokens_and_lists_are_told_apart() {
        let read = |input: &str| {
            let body = format!(r#"{{"model":"e","input":{input},"dimensions":2,"user":"u"}}"#);
            read_embeddings_call(body.as_bytes(), &mut losses()).map(|(embed, _encoding)| embed)
        };
        assert_eq!(read("[1,2]").unwrap().inputs, [EmbedInput::Tokens(vec![1, 2])]);
        assert_eq!(read("[[1],[2]]").unwrap().inputs.len(), 2);
        for bad in ["[]", "7", "[1,\"a\"]", "[-1]", "[[1.5]]"] {
            assert_eq!(read(bad).unwrap_err().param, "input", "{bad}");
        }
        let embed =
            EmbeddingsCall { task: Some("RETRIEVAL_QUERY".to_owned()), ..read("[\"a\",\"b\"]").unwrap() };
        let mut losses = losses();
        let encoded: Value = serde_json::from_slice(&write_embeddings_call(&embed, &mut losses)).unwrap();
        assert_eq!(encoded, json!({"model": "e", "input": ["a", "b"], "dimensions": 2, "user": "u"}));
        assert_eq!(losses.listed()[0].path, "taskType");
    }
}
