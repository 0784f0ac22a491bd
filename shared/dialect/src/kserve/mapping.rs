//! Maps a request's bytes and parameters to a model's input tensors, and its output tensors to JSON, as the model's
//! `tensors` setting describes. The request's bytes never pass through here: they follow the encoded request.

#[cfg(test)]
mod tests;
mod transcript;

use base::base64;
use bytes::Bytes;
use serde_json::{Map, Value, json};
use tensors::elements;
use tensors::values::{self, describe};
use wire::catalog::policy::inference::{
    InputBinding, InputSource, OutputBinding, OutputFormat, TensorMapping,
};
use wire::catalog::schema::{Datatype, TensorSpec};
use wire::catalog::{Dialect, Model};

use super::rest::{self, RestBody};
use super::{InferDirection, InferMessage, InferTensor, RequestedOutput, grpc, split_name};
use crate::canon::ConversionError;

pub use transcript::{TranscriptFormat, TranscriptRequest};

/// The parts of a request that tensors are made from.
#[derive(Clone, Copy, Debug)]
pub struct MappedInputs<'a> {
    /// The request's parameters. A string is parsed if its tensor is not `BYTES`.
    pub parameters: &'a Map<String, Value>,
    /// The size of the request's bytes, or of its samples, as the model gets them; `None` if it has none.
    pub content_len: Option<u64>,
    /// The converted recording's samples per channel, and its sample rate in Hz.
    pub audio: Option<(u64, u32)>,
}

/// An encoded request up to its content.
#[derive(Clone, Debug)]
pub struct MappedRequest {
    /// The start of the body. With gRPC it has no `json_length`.
    pub start: RestBody,
    /// Whether the content must be sent after `start`.
    pub takes_content: bool,
}

/// The names of the parameters that a mapping reads.
pub fn parameter_names(mapping: &TensorMapping) -> impl Iterator<Item = &str> {
    mapping.inputs.iter().filter_map(|binding| match &binding.source {
        InputSource::Parameter { name, .. } => Some(name.as_str()),
        _other => None,
    })
}

/// Encodes the request to `model`, with binary tensors unless its server has none.
///
/// # Errors
/// [`ConversionError`] names the parameter that is missing or does not fit its tensor.
pub fn write_inputs(
    model: &Model,
    mapping: &TensorMapping,
    inputs: MappedInputs<'_>,
) -> Result<MappedRequest, ConversionError> {
    let (name, version) = split_name(model.upstream_name());
    let mut message = InferMessage { model: name.into(), version: version.into(), ..InferMessage::default() };
    let mut content = None;
    for binding in &mapping.inputs {
        let Some(spec) = model.schema.inputs.iter().find(|spec| spec.name == binding.tensor) else {
            continue;
        };
        if binding.source.is_content() {
            content = content_tensor(spec, inputs.content_len)?;
        } else {
            message.tensors.extend(value_tensor(binding, spec, inputs)?);
        }
    }
    for binding in &mapping.outputs {
        if message.requested_outputs.iter().all(|output| output.name != binding.tensor) {
            let output = RequestedOutput { name: binding.tensor.clone(), ..RequestedOutput::default() };
            message.requested_outputs.push(output);
        }
    }
    let takes_content = content.is_some();
    let following = inputs.content_len.filter(|_len| takes_content).unwrap_or(0);
    message.tensors.extend(content);
    let start = if model.dialect.is_grpc() {
        RestBody {
            pieces: grpc::write_start(InferDirection::Request, &message, following),
            json_length: None,
        }
    } else {
        rest::write_request_start(&message, model.dialect == Dialect::Triton, following)?
    };
    Ok(MappedRequest { start, takes_content })
}

/// The tensor that holds `len` bytes of content. Its data is only what precedes them.
fn content_tensor(spec: &TensorSpec, len: Option<u64>) -> Result<Option<InferTensor>, ConversionError> {
    let Some(len) = len else {
        let hint = "is missing; send the bytes as the body, as the file of a form, or as base64 in `data`";
        return if spec.optional { Ok(None) } else { Err(ConversionError::new("file", hint)) };
    };
    let (elements, data) = match spec.datatype.width() {
        Some(width) => (len.is_multiple_of(width as u64).then_some(len / width as u64), Bytes::new()),
        None => {
            let prefix = u32::try_from(len).ok().map(u32::to_le_bytes);
            (prefix.map(|_fits| 1), Bytes::copy_from_slice(&prefix.unwrap_or_default()))
        }
    };
    let shape = elements.and_then(|elements| values::fill_shape(&spec.shape, elements)).ok_or_else(|| {
        ConversionError::new("file", format!("has {len} bytes, which do not fill {}", describe(spec)))
    })?;
    Ok(Some(new_tensor(spec, shape, data)))
}

fn value_tensor(
    binding: &InputBinding,
    spec: &TensorSpec,
    inputs: MappedInputs<'_>,
) -> Result<Option<InferTensor>, ConversionError> {
    let (field, value) = match &binding.source {
        InputSource::Parameter { name, default } => {
            let given = inputs.parameters.get(name).filter(|value| !value.is_null()).cloned();
            (name.as_str(), given.or_else(|| default.as_ref()?.parse().ok()))
        }
        InputSource::Constant(json) => (spec.name.as_str(), json.parse().ok()),
        InputSource::SampleCount => ("file", inputs.audio.map(|(frames, _rate)| json!(frames))),
        InputSource::SampleRate => ("file", inputs.audio.map(|(_frames, rate)| json!(rate))),
        InputSource::Bytes | InputSource::Samples => ("file", None),
    };
    match value {
        Some(value) => to_tensor(spec, value).map(Some).ok_or_else(|| {
            ConversionError::new(
                field,
                format!("does not fit {}; send values of that type and shape", describe(spec)),
            )
        }),
        None if spec.optional => Ok(None),
        None => Err(ConversionError::new(field, format!("is missing; it fills {}", describe(spec)))),
    }
}

fn new_tensor(spec: &TensorSpec, shape: Vec<i64>, data: Bytes) -> InferTensor {
    let parameters = super::InferParameters::new();
    InferTensor { name: spec.name.clone(), datatype: spec.datatype, shape, parameters, data }
}

fn to_tensor(spec: &TensorSpec, value: Value) -> Option<InferTensor> {
    values::shape_and_data(spec, value).map(|(shape, data)| new_tensor(spec, shape, data.into()))
}

/// Writes the response of the generic endpoint. Returns `None` if an output is missing or does not have its format.
pub fn write_outputs(model: &str, mapping: &TensorMapping, response: &InferMessage) -> Option<String> {
    let member = |field: &str, json: Option<String>| Some(format!("{}:{}", json!(field), json?));
    let members: Option<Vec<String>> = if mapping.outputs.is_empty() {
        response
            .tensors
            .iter()
            .map(|tensor| member(&tensor.name, to_json(tensor, OutputFormat::Nested)))
            .collect()
    } else {
        mapping.outputs.iter().map(|binding| member(&binding.field, bound_json(binding, response))).collect()
    };
    Some(format!(r#"{{"model":{},"outputs":{{{}}}}}"#, json!(model), members?.join(",")))
}

fn bound_json(binding: &OutputBinding, response: &InferMessage) -> Option<String> {
    to_json(response.tensors.iter().find(|tensor| tensor.name == binding.tensor)?, binding.format)
}

fn to_json(tensor: &InferTensor, format: OutputFormat) -> Option<String> {
    let datatype = tensor.datatype;
    let mut all = elements::split_elements(tensor.datatype, &tensor.data);
    let count = elements::count(datatype, &tensor.data)?;
    // JSON has no number that is not finite.
    let word = |element: &[u8]| {
        elements::word(datatype, element).or_else(|| (datatype != Datatype::Bytes).then(|| "null".to_owned()))
    };
    match format {
        OutputFormat::Nested if count > 0 => nest(&tensor.shape, &mut all.map(|element| word(element?))),
        OutputFormat::Nested | OutputFormat::List => {
            nest(&[count.try_into().ok()?], &mut all.map(|element| word(element?)))
        }
        OutputFormat::Milliseconds => {
            let seconds = |ms: String| Some(Value::from(ms.parse::<f64>().ok()? / 1_000.0).to_string());
            nest(&[count.try_into().ok()?], &mut all.map(|element| seconds(word(element?)?)))
        }
        OutputFormat::Base64 if datatype != Datatype::Bytes => {
            Some(json!(base64::encode(&tensor.data)).to_string())
        }
        OutputFormat::Scalar | OutputFormat::Json | OutputFormat::Base64 if count != 1 => None,
        OutputFormat::Scalar => word(all.next()??),
        OutputFormat::Json => json::whole_value(all.next()??).map(str::to_owned),
        OutputFormat::Base64 => Some(json!(base64::encode(all.next()??)).to_string()),
    }
}

/// Writes `words` as lists that are nested as `shape`.
fn nest(shape: &[i64], words: &mut dyn Iterator<Item = Option<String>>) -> Option<String> {
    let Some((len, inner)) = shape.split_first() else { return words.next()? };
    let mut json = "[".to_owned();
    for at in 0..*len {
        if at > 0 {
            json.push(',');
        }
        json.push_str(&nest(inner, words)?);
    }
    Some(json + "]")
}
