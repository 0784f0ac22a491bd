//! Generates the requests of each operation, in OpenAI's API, as KServe V2 tensors or as bytes for a tensor mapping. Every
//! request is small and fixed.

use base::base64;
use bytes::Bytes;
use serde_json::{Map, Value, json};
use wire::catalog::policy::inference::{InputBinding, InputSource};
use wire::catalog::schema::{Datatype, TensorSpec};
use wire::catalog::{Model, Operation};

use super::caller::ModelCaller;

pub(super) const PROMPT: &str = "Reply with one word: ready.";
/// The output cap of the usual request.
const OUTPUT_CAP: u64 = 32;
/// Generated input tensors have at most this many elements together.
const MAX_ELEMENTS: u64 = 1 << 20;
const NOT_AUDIO: &str = "This is not audio.";
const FORM_MEDIA_TYPE: &str = "multipart/form-data; boundary=portolan-verification";
const FORM_DELIMITER: &str = "--portolan-verification";

/// The reason why no request can be generated for the caller's operation.
pub(super) fn obstacle(caller: &ModelCaller<'_>) -> Option<&'static str> {
    match caller.operation {
        Operation::Realtime
        | Operation::ImageEdits
        | Operation::Mcp
        | Operation::Passthrough
        | Operation::Extension => Some("requests of this operation are not generated"),
        Operation::Infer if is_mapped(caller) => None,
        Operation::Infer
            if tensors(caller.model).is_none() && !sample(caller.model).contains_key("inputs") =>
        {
            Some(
                "declare `schema.inputs` of at most 1,048,576 elements, or give `inputs` in `verify.sample_request`",
            )
        }
        _generated => None,
    }
}

/// Whether the caller uses the generic endpoint, as the clients of a model with a tensor mapping do. Tensors are sent
/// instead if the sample has them, or if the model takes bytes of an unknown format.
pub(super) fn is_mapped(caller: &ModelCaller<'_>) -> bool {
    let model = caller.model;
    if caller.operation != Operation::Infer || model.policy.inference.tensors.is_none() {
        return false;
    }
    let sample = sample(model);
    model.schema.wav.is_some()
        || sample.contains_key("data")
        || !(takes_bytes(model) || sample.contains_key("inputs"))
}

fn bindings(model: &Model) -> impl Iterator<Item = &InputBinding> {
    model.policy.inference.tensors.iter().flat_map(|mapping| &mapping.inputs)
}

fn takes_bytes(model: &Model) -> bool {
    bindings(model).any(|binding| binding.source.is_content())
}

/// `tokens`, or the model's output cap if that is smaller.
pub(super) fn output_cap(model: &Model, tokens: u64) -> u64 {
    model.output_cap.map_or(tokens, |cap| cap.0.min(tokens))
}

/// The fields that make `text` the only input of a chat, a completion or an embedding.
pub(super) fn with_text(operation: Operation, text: &str) -> Value {
    match operation {
        Operation::Chat => json!({"messages": [{"role": "user", "content": text}]}),
        Operation::Completions => json!({"prompt": text}),
        _others => json!({"input": text}),
    }
}

/// The members of the object `fields`, and then those of `more`.
pub(super) fn merged(fields: Value, more: Value) -> Value {
    let members = |value| if let Value::Object(members) = value { members } else { Map::new() };
    members(fields).into_iter().chain(members(more)).collect()
}

/// Fields that each make a request invalid. Upstreams differ in the ones that they reject.
pub(super) fn invalid(caller: &ModelCaller<'_>) -> Vec<Value> {
    match caller.operation {
        Operation::Chat => {
            vec![
                json!({"response_format": {"type": "none"}}),
                json!({"top_p": "high"}),
                json!({"temperature": -5}),
                json!({"messages": []}),
            ]
        }
        Operation::Completions => vec![json!({"top_p": "high"}), json!({"temperature": -5})],
        Operation::Embeddings => vec![json!({"encoding_format": "none"}), json!({"input": [""]})],
        Operation::Moderations => vec![json!({"input": 1})],
        Operation::Rerank => vec![json!({"documents": []}), json!({"query": 1})],
        Operation::Images => vec![json!({"size": "1x0"})],
        Operation::Speech => vec![json!({"response_format": "none"}), json!({"input": ""})],
        Operation::Transcriptions | Operation::Translations => vec![json!({"file": NOT_AUDIO})],
        Operation::Infer if is_mapped(caller) => vec![json!({"data": base64::encode(NOT_AUDIO)})],
        Operation::Infer => {
            vec![
                json!({"inputs": [{"name": "no-such-tensor", "datatype": "INT32", "shape": [1], "data": [0]}]}),
            ]
        }
        Operation::Realtime
        | Operation::ImageEdits
        | Operation::Mcp
        | Operation::Passthrough
        | Operation::Extension => Vec::new(),
    }
}

/// The media type and the body of a request: the usual fields, then the operator's sample, then `fields`.
pub(super) fn encode(caller: &ModelCaller<'_>, fields: &Value) -> (&'static str, Bytes) {
    let model = caller.model;
    let operation = caller.operation;
    let is_mapped = is_mapped(caller);
    let given =
        if is_mapped { mapped(model) } else { merged(usual(model, operation), Value::Object(sample(model))) };
    let mut body = merged(given, fields.clone());
    if is_mapped || operation != Operation::Infer {
        body = merged(body, json!({"model": caller.name}));
    }
    if operation.takes_audio() {
        (FORM_MEDIA_TYPE, form(&body, model))
    } else {
        ("application/json", body.to_string().into())
    }
}

fn usual(model: &Model, operation: Operation) -> Value {
    match operation {
        Operation::Chat | Operation::Completions => {
            merged(with_text(operation, PROMPT), json!({"max_tokens": output_cap(model, OUTPUT_CAP)}))
        }
        Operation::Embeddings => json!({"input": ["The harbour is calm.", "Seven is a prime number."]}),
        Operation::Moderations => json!({"input": "The harbour is calm."}),
        Operation::Rerank => {
            json!({"query": "weather", "documents": ["It is raining.", "Seven is a prime number."]})
        }
        Operation::Images => json!({"prompt": "A grey circle."}),
        Operation::Speech => json!({"input": "Ready.", "voice": "alloy"}),
        Operation::Infer => json!({"inputs": tensors(model)}),
        Operation::Transcriptions
        | Operation::Translations
        | Operation::Realtime
        | Operation::ImageEdits
        | Operation::Mcp
        | Operation::Passthrough
        | Operation::Extension => {
            json!({})
        }
    }
}

/// A request to the generic endpoint. The sample's `data` replaces the tone, and its other fields replace the defaults
/// and zeros of the mapping's parameters. A field that the mapping lacks may be meant for transcriptions.
fn mapped(model: &Model) -> Value {
    let sample = sample(model);
    let zeros = tensors(model).unwrap_or_default();
    let parameter = |binding: &InputBinding| {
        let InputSource::Parameter { name, default } = &binding.source else { return None };
        let is_own =
            |tensor: &&Value| tensor.get("name").and_then(Value::as_str) == Some(binding.tensor.as_str());
        let generated = zeros.iter().find(is_own).filter(|_tensor| default.is_none());
        let value = sample.get(name).or_else(|| generated?.get("data"))?;
        Some((name.clone(), value.clone()))
    };
    let parameters: Map<String, Value> = bindings(model).filter_map(parameter).collect();
    let tone = || takes_bytes(model).then(|| Value::from(base64::encode(tone(model))));
    let data = sample.get("data").cloned().or_else(tone).map(|data| json!({"data": data}));
    merged(json!({"parameters": parameters}), data.unwrap_or_default())
}

fn sample(model: &Model) -> Map<String, Value> {
    let text = model.policy.verification.sample_request.as_deref();
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// The required inputs, filled with zeros; a dimension of any size has size 1.
fn tensors(model: &Model) -> Option<Vec<Value>> {
    let mut left = MAX_ELEMENTS;
    let tensor = |spec: &TensorSpec| {
        let shape: Vec<u64> = spec.shape.iter().map(|size| u64::try_from(*size).unwrap_or(1)).collect();
        let count = shape.iter().try_fold(1_u64, |count, size| count.checked_mul(*size))?;
        left = left.checked_sub(count)?;
        let element = match spec.datatype {
            Datatype::Bool => json!(false),
            Datatype::Bytes => json!("ready"),
            _numeric => json!(0),
        };
        let data = vec![element; usize::try_from(count).ok()?];
        Some(json!({"name": spec.name, "datatype": spec.datatype.as_str(), "shape": shape, "data": data}))
    };
    let inputs: Option<Vec<_>> =
        model.schema.inputs.iter().filter(|spec| !spec.optional).map(tensor).collect();
    inputs.filter(|inputs| !inputs.is_empty())
}

/// A multipart form of `fields` and a recording. A field named `file` replaces the recording.
fn form(fields: &Value, model: &Model) -> Bytes {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let mut body = Vec::new();
    for (name, value) in fields.as_object().into_iter().flatten().filter(|(name, _value)| *name != "file") {
        let head = format!("{FORM_DELIMITER}\r\ncontent-disposition: form-data; name={name:?}");
        body.extend(format!("{head}\r\n\r\n{}\r\n", text(value)).bytes());
    }
    let head =
        "content-disposition: form-data; name=\"file\"; filename=\"tone.wav\"\r\ncontent-type: audio/wav";
    body.extend(format!("{FORM_DELIMITER}\r\n{head}\r\n\r\n").bytes());
    body.extend(fields.get("file").map_or_else(|| tone(model), |file| text(file).into_bytes()));
    body.extend(format!("\r\n{FORM_DELIMITER}--\r\n").bytes());
    body.into()
}

/// One second of a quiet square wave as 16-bit WAV, at the rate and with the channels that the model takes.
fn tone(model: &Model) -> Vec<u8> {
    let rate = model.schema.wav.and_then(|wav| wav.rate).unwrap_or(16_000).min(192_000);
    let channels = model.schema.wav.and_then(|wav| wav.channels).unwrap_or(1).min(8);
    let frame = 2 * channels;
    let length = rate * 2 * u32::from(channels);
    let header: [&[u8]; 12] = [
        b"RIFF",
        &(36 + length).to_le_bytes(),
        b"WAVEfmt ",
        &16_u32.to_le_bytes(),
        &1_u16.to_le_bytes(),
        &channels.to_le_bytes(),
        &rate.to_le_bytes(),
        &length.to_le_bytes(),
        &frame.to_le_bytes(),
        &16_u16.to_le_bytes(),
        b"data",
        &length.to_le_bytes(),
    ];
    let sample = |at: u32| if at % 40 < 20 { 1_000_i16 } else { -1_000 }.to_le_bytes();
    let samples = (0..rate).flat_map(|at| std::iter::repeat_n(sample(at), channels.into())).flatten();
    header.concat().into_iter().chain(samples).collect()
}
