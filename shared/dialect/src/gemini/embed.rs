//! Converts `embedContent`, `batchEmbedContents` and Vertex AI's `predict` to and from the canonical embeddings types.

use json::tree::Json;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::error::upstream_error;
use super::{chunk, names};
use crate::adapter::values::object;
use crate::bedrock::embed::check_text_count;
use crate::canon::{
    ConversionError, EmbedInput, EmbeddingsCall, EmbeddingsResponse, LossReport, ObjectReader,
};
use crate::openai::BadResponseError;

/// Vertex AI takes 20,000 tokens in a request, and 2,048 in a text.
const MAX_VERTEX_TEXTS: usize = 9;

/// The embeddings method that a URL names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmbedMethod {
    /// `embedContent`: one content.
    Single,
    /// `batchEmbedContents`: a list of requests.
    Batch,
}

/// Dimensions and task type. This API sets them per request of a batch, but other APIs only once per call.
type SharedSettings = (Option<u64>, Option<String>);

/// Parses a request. The model comes from the URL.
///
/// # Errors
/// [`ConversionError`] names the field that is invalid or that no other API can express.
pub fn read_embeddings_call(
    model: &str,
    batch: EmbedMethod,
    body: &[u8],
    losses: &mut LossReport,
) -> Result<EmbeddingsCall, ConversionError> {
    let mut body = names::body(body)?;
    let requests = match batch {
        EmbedMethod::Single => vec![body],
        EmbedMethod::Batch => {
            let requests = names::objects(&mut body, "requests")?.collect();
            body.finish(losses);
            requests
        }
    };
    let mut settings: Option<SharedSettings> = None;
    let mut inputs = Vec::new();
    for request in requests {
        let place = request.own_path().to_owned();
        let (input, own_settings) = read_request(request, losses)?;
        if settings.get_or_insert_with(|| own_settings.clone()) != &own_settings {
            let hint =
                "differs from earlier requests in taskType or outputDimensionality; send it separately";
            return Err(ConversionError::new(place, hint));
        }
        inputs.push(input);
    }
    let Some((dimensions, task)) = settings else { return Err(ConversionError::new("requests", "is empty")) };
    let model = model.trim_prefix("models/").to_owned();
    Ok(EmbeddingsCall { model, inputs, dimensions, task, user: None })
}

fn read_request(
    mut request: ObjectReader<'_>,
    losses: &mut LossReport,
) -> Result<(EmbedInput, SharedSettings), ConversionError> {
    drop(request.take("model"));
    let place = request.path("content");
    let mut content = names::object(&mut request, "content")?
        .ok_or_else(|| ConversionError::new(place.as_str(), "is missing"))?;
    drop(content.take("role"));
    let mut texts = Vec::new();
    for mut part in names::objects(&mut content, "parts")? {
        if part.has("inlineData") || part.has("fileData") {
            return Err(ConversionError::new(
                part.own_path(),
                "contains media, which other models cannot embed; send text",
            ));
        }
        texts.push(part.require_string("text")?);
        part.finish(losses);
    }
    if texts.is_empty() {
        return Err(ConversionError::new(place, "is empty; send a text part"));
    }
    content.finish(losses);
    let settings = (request.count("outputDimensionality")?, request.string("taskType")?);
    let input = EmbedInput::Text { text: texts.join("\n"), title: request.string("title")? };
    request.finish(losses);
    Ok((input, settings))
}

/// Writes an upstream request, always as a batch.
///
/// # Errors
/// [`ConversionError`] if the inputs are token ids.
pub fn write_embeddings_call(
    embed: &EmbeddingsCall,
    losses: &mut LossReport,
) -> Result<Vec<u8>, ConversionError> {
    let EmbeddingsCall { model, inputs, dimensions, task, user } = embed;
    if user.is_some() {
        losses.drop("user", "this API has no such parameter");
    }
    let model = if model.contains('/') { model.clone() } else { format!("models/{model}") };
    let mut requests = Vec::new();
    for input in inputs {
        let (text, title) = text_and_title(input)?;
        let mut request = Map::new();
        request.insert("model".to_owned(), model.as_str().into());
        request.insert("content".to_owned(), json!({"parts": [{"text": text}]}));
        request.extend(task.as_ref().map(|task| ("taskType".to_owned(), task.as_str().into())));
        request.extend(title.map(|title| ("title".to_owned(), title.into())));
        request.extend(dimensions.map(|count| ("outputDimensionality".to_owned(), count.into())));
        requests.push(Value::Object(request));
    }
    Ok(json!({"requests": requests}).to_string().into_bytes())
}

/// Writes a request to Vertex AI's `predict`, or a list of requests that the serving node sends one by one.
///
/// # Errors
/// [`ConversionError`] if the inputs are token ids, or too many.
pub fn write_vertex_embeddings_call(
    embed: &EmbeddingsCall,
    losses: &mut LossReport,
) -> Result<Vec<u8>, ConversionError> {
    check_text_count(embed.inputs.len())?;
    if embed.user.is_some() {
        losses.drop("user", "this API has no such parameter");
    }
    let mut instances = Vec::new();
    for input in &embed.inputs {
        let (text, title) = text_and_title(input)?;
        instances.push(object([
            ("content", json!(text)),
            ("title", json!(title)),
            ("task_type", json!(embed.task)),
        ]));
    }
    let parameters = object([("outputDimensionality", json!(embed.dimensions))]);
    let requests: Vec<_> = instances
        .chunks(if embed.model.contains("gemini") { 1 } else { MAX_VERTEX_TEXTS })
        .map(|instances| object([("instances", instances.into()), ("parameters", parameters.clone())]))
        .collect();
    Ok(<[Value; 1]>::try_from(requests).map_or_else(Value::Array, |[only]| only).to_string().into_bytes())
}

fn text_and_title(input: &EmbedInput) -> Result<(&str, Option<&str>), ConversionError> {
    let EmbedInput::Text { text, title } = input else {
        return Err(ConversionError::new(
            "input",
            "contains token ids, which this model's API does not accept; send strings",
        ));
    };
    Ok((text, title.as_deref()))
}

/// The response body of any of the methods.
#[derive(Deserialize)]
struct GeminiEmbeddingsBody {
    #[serde(default)]
    embedding: Option<ContentEmbedding>,
    #[serde(default)]
    embeddings: Vec<ContentEmbedding>,
    #[serde(default, rename = "usageMetadata")]
    usage: Option<Value>,
    #[serde(default)]
    predictions: Vec<Prediction>,
}

/// The result for one text at Vertex AI.
#[derive(Deserialize)]
struct Prediction {
    embeddings: ContentEmbedding,
}

/// One embedding vector in a Gemini response.
#[derive(Deserialize)]
struct ContentEmbedding {
    values: Vec<f32>,
    #[serde(default)]
    statistics: Value,
}

impl Prediction {
    /// The count is a floating-point field, so it may be written as `4.0`.
    fn tokens(&self) -> Option<u64> {
        let count = self.embeddings.statistics.get("token_count")?.as_f64()?;
        count.to_string().parse::<u32>().ok().map(u64::from)
    }
}

/// Parses an upstream response to any of the methods.
///
/// # Errors
/// [`BadResponseError`] if the body is not a valid response.
pub fn read_embeddings(body: &[u8]) -> Result<EmbeddingsResponse, BadResponseError> {
    let payload: Value = serde_json::from_slice(body).map_err(|_not_json| BadResponseError::Malformed)?;
    if chunk::is_error(&Json::from(&payload)) {
        return Err(BadResponseError::Error(upstream_error(body).unwrap_or_default()));
    }
    let reply: GeminiEmbeddingsBody =
        serde_json::from_slice(body).map_err(|_other_shape| BadResponseError::Malformed)?;
    let counted: Option<u64> = reply.predictions.iter().map(Prediction::tokens).sum();
    let predicted = reply.predictions.into_iter().map(|prediction| prediction.embeddings);
    let vectors =
        reply.embedding.into_iter().chain(reply.embeddings).chain(predicted).map(|vector| vector.values);
    let vectors: Vec<_> = vectors.collect();
    let is_valid = |vector: &Vec<f32>| !vector.is_empty() && vector.iter().all(|number| number.is_finite());
    if vectors.is_empty() {
        return Err(BadResponseError::Empty);
    }
    if !vectors.iter().all(is_valid) {
        return Err(BadResponseError::Malformed);
    }
    let usage = reply.usage.as_ref().and_then(super::usage::read);
    let input_tokens = usage.map(|usage| usage.input).or_else(|| counted.filter(|sum| *sum > 0));
    Ok(EmbeddingsResponse { model: String::new(), vectors, input_tokens })
}

/// Writes the client response for either method.
pub fn write_embeddings(embeddings: &EmbeddingsResponse, batch: EmbedMethod) -> Vec<u8> {
    let EmbeddingsResponse { model: _, vectors, input_tokens } = embeddings;
    let mut values = vectors.iter().map(|vector| json!({"values": vector}));
    let mut body = match batch {
        EmbedMethod::Single => json!({"embedding": values.next()}),
        EmbedMethod::Batch => json!({"embeddings": values.collect::<Vec<_>>()}),
    };
    if let (Some(fields), Some(tokens)) = (body.as_object_mut(), input_tokens) {
        let usage = json!({"promptTokenCount": tokens, "totalTokenCount": tokens});
        fields.insert("usageMetadata".to_owned(), usage);
    }
    body.to_string().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn losses() -> LossReport {
        LossReport::new(|_facet| "")
    }

    #[test]
    fn vertex_gets_instances_and_its_predictions_are_joined() {
        let embed = EmbeddingsCall {
            model: "gemini-embedding-001".to_owned(),
            inputs: vec![EmbedInput::Text { text: "a".to_owned(), title: None }; 2],
            dimensions: Some(1),
            ..EmbeddingsCall::default()
        };
        let body = write_vertex_embeddings_call(&embed, &mut losses()).unwrap();
        let request = r#"{"instances":[{"content":"a"}],"parameters":{"outputDimensionality":1}}"#;
        assert_eq!(crate::split_embeddings_call(&body.into()).unwrap(), [request; 2]);
        let responses = [json!(3), json!(4.0)].map(|count| {
            let vector = json!({"values": [count], "statistics": {"token_count": count}});
            bytes::Bytes::from(json!({"predictions": [{"embeddings": vector}]}).to_string())
        });
        let joined = crate::join_embeddings(crate::UpstreamApi::Gemini, &responses).unwrap();
        let read = read_embeddings(&joined).unwrap();
        assert_eq!((read.vectors, read.input_tokens), (vec![vec![3.0], vec![4.0]], Some(7)));
    }

    #[test]
    fn a_batch_is_written_and_read_the_same() {
        let inputs = ["a", "b"].map(|text| EmbedInput::Text { text: text.to_owned(), title: None }).to_vec();
        let embed = EmbeddingsCall {
            model: "gemini-embedding-001".to_owned(),
            inputs,
            dimensions: Some(64),
            task: Some("RETRIEVAL_QUERY".to_owned()),
            user: None,
        };
        let body = write_embeddings_call(&embed, &mut losses()).unwrap();
        let read =
            read_embeddings_call("models/gemini-embedding-001", EmbedMethod::Batch, &body, &mut losses())
                .unwrap();
        assert_eq!(read, embed);
        let single: Value = serde_json::from_slice(&body).unwrap();
        let single = single["requests"][0].to_string();
        let read = read_embeddings_call(
            "gemini-embedding-001",
            EmbedMethod::Single,
            single.as_bytes(),
            &mut losses(),
        );
        assert_eq!(read.unwrap().inputs, embed.inputs[..1]);
    }

    #[test]
    fn what_no_other_api_can_say_is_refused() {
        let two = |second: &str| {
            let body = format!(
                r#"{{"requests":[{{"content":{{"parts":[{{"text":"a"}}]}}}},{{"content":{{"parts":[{{"text":"b"}}]}}{second}}}]}}"#
            );
            read_embeddings_call("m", EmbedMethod::Batch, body.as_bytes(), &mut losses())
        };
        assert_eq!(two("").unwrap().inputs.len(), 2);
        assert_eq!(two(r#","taskType":"CLUSTERING""#).unwrap_err().param, "requests[1]");
        let media = br#"{"content":{"parts":[{"inline_data":{"data":""}}]}}"#;
        let error = read_embeddings_call("m", EmbedMethod::Single, media, &mut losses()).unwrap_err();
        assert_eq!(error.param, "content.parts[0]");
        let tokens =
            EmbeddingsCall { inputs: vec![EmbedInput::Tokens(vec![1])], ..EmbeddingsCall::default() };
        assert_eq!(write_embeddings_call(&tokens, &mut losses()).unwrap_err().param, "input");
    }

    #[test]
    fn vectors_are_read_and_written() {
        let both = [&br#"{"embedding":{"values":[0.1,-2]}}"#[..], br#"{"embeddings":[{"values":[0.1,-2]}]}"#];
        for body in both {
            assert_eq!(read_embeddings(body).unwrap().vectors, [vec![0.1, -2.0]]);
        }
        let read = read_embeddings(both[1]).unwrap();
        assert_eq!(read_embeddings(&write_embeddings(&read, EmbedMethod::Single)), Ok(read.clone()));
        assert_eq!(read_embeddings(&write_embeddings(&read, EmbedMethod::Batch)), Ok(read));
        assert_eq!(read_embeddings(b"{}"), Err(BadResponseError::Empty));
        assert_eq!(read_embeddings(br#"{"embedding":{"values":[]}}"#), Err(BadResponseError::Malformed));
        let error = read_embeddings(br#"{"error":{"code":429,"message":"m","status":"RESOURCE_EXHAUSTED"}}"#);
        assert!(matches!(error, Err(BadResponseError::Error(error)) if error.status == Some(429)));
    }
}
