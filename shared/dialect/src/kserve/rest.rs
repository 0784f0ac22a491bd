//! Encodes inference messages as JSON, optionally followed by binary tensors (Triton's binary tensor data extension).

use std::collections::BTreeMap;

use bytes::Bytes;
use json::RawObject;
use json::shape::{self, ShapeCheck};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};
use tensors::elements;

use super::{
    Choice, InferDirection, InferMessage, InferParameter, InferParameters, InferTensor, MAX_TENSORS,
    RequestedOutput, datatype, flag, grpc,
};
use crate::adapter::values::{list, object};
use crate::canon::{ConversionError, LossReport};

/// The header that gives the length of a body's JSON part in bytes.
pub const JSON_LENGTH_HEADER: &str = "inference-header-content-length";

const BINARY_SIZE_PARAM: &str = "binary_data_size";
const BINARY_DATA_PARAM: &str = "binary_data";
const BINARY_OUTPUT_PARAM: &str = "binary_data_output";

/// An encoded REST body.
#[derive(Clone, Debug)]
pub struct RestBody {
    /// The JSON, followed by any binary tensors.
    pub pieces: Vec<Bytes>,
    /// The value of [`JSON_LENGTH_HEADER`], if binary tensors follow.
    pub json_length: Option<usize>,
}

/// The fields of one object, still as JSON text.
struct RawJsonObject<'a>(RawObject<'a>);

/// Parses a body; `json_length` is its [`JSON_LENGTH_HEADER`]. Fields that an [`InferMessage`] cannot hold are recorded
/// in `losses`.
///
/// # Errors
/// [`ConversionError`] names the offending tensor or header.
pub fn read(
    side: InferDirection,
    body: &Bytes,
    json_length: Option<&[u8]>,
    losses: &mut LossReport,
) -> Result<InferMessage, ConversionError> {
    let split = json_length.map_or(Some(body.len()), |header| {
        str::from_utf8(header).ok()?.parse().ok().filter(|len| *len <= body.len())
    });
    let split = split.ok_or_else(|| {
        ConversionError::new(
            JSON_LENGTH_HEADER,
            format!("must be the length of the JSON within the body's {} bytes", body.len()),
        )
    })?;
    let json = body.slice(..split);
    let mut binary = body.slice(split..);
    if side == InferDirection::Request {
        shape::check(&json, ShapeCheck::Tensors)?;
    }
    let body_error = |what| ConversionError::new("", format!("the body {what}"));
    let mut members = RawJsonObject::parse(&json).map_err(|what| {
        body_error(format!("{what}; where tensors follow it, `{JSON_LENGTH_HEADER}` must give its length"))
    })?;
    let mut message = envelope(&mut members, losses).map_err(body_error)?;
    for (at, one) in members
        .items(side.field())
        .map_err(body_error)?
        .ok_or_else(|| ConversionError::new(side.field(), "is missing"))?
        .into_iter()
        .enumerate()
    {
        message.tensors.push(tensor(one, &mut binary, losses).map_err(|what| side.tensor_error(at, what))?);
    }
    for (at, one) in members.items("outputs").map_err(body_error)?.into_iter().flatten().enumerate() {
        message
            .requested_outputs
            .push(wanted(one, losses).map_err(|what| InferDirection::Response.tensor_error(at, what))?);
    }
    if !binary.is_empty() {
        return Err(ConversionError::new(
            BINARY_SIZE_PARAM,
            format!("of all tensors leaves {} bytes of the body unused", binary.len()),
        ));
    }
    members.finish(losses);
    message.validate()
}

/// Writes a request. If the server supports `binary` tensors, both inputs and outputs use that form.
///
/// # Errors
/// [`ConversionError`] names a tensor that JSON cannot hold.
pub fn write_request(request: &InferMessage, binary: bool) -> Result<RestBody, ConversionError> {
    write_request_start(request, binary, 0)
}

/// Writes a request that was [`read`] and edited, with `binary` inputs or none. Its outputs keep the form that it asks for.
///
/// # Errors
/// [`ConversionError`] names a tensor that JSON cannot hold.
pub fn rewrite_request(request: &InferMessage, binary: bool) -> Result<RestBody, ConversionError> {
    write(InferDirection::Request, request, 0, |_name| binary)
}

/// Writes a request whose last tensor has `following` more bytes, which the caller appends. Those need `binary`.
pub(super) fn write_request_start(
    request: &InferMessage,
    binary: bool,
    following: u64,
) -> Result<RestBody, ConversionError> {
    let mut request = InferMessage {
        model: String::new(),
        version: String::new(),
        ..request.clone().without_rest_params()
    };
    request.parameters.remove(grpc::EMPTY_FINAL_RESPONSE_PARAM);
    if binary {
        request.parameters.insert(BINARY_OUTPUT_PARAM.to_owned(), true.into());
        request
            .requested_outputs
            .iter_mut()
            .for_each(|one| drop(one.parameters.insert(BINARY_DATA_PARAM.to_owned(), true.into())));
    }
    write(InferDirection::Request, &request, following, |_name| binary)
}

/// Writes a response, each tensor in the form that `request` asked for.
///
/// # Errors
/// [`ConversionError`] names a tensor that JSON cannot hold.
pub fn write_response(response: &InferMessage, request: &InferMessage) -> Result<RestBody, ConversionError> {
    write(InferDirection::Response, response, 0, |name| {
        let own = request
            .requested_outputs
            .iter()
            .find(|one| one.name == name)
            .and_then(|one| flag(&one.parameters, BINARY_DATA_PARAM));
        own.unwrap_or_else(|| request.flag(BINARY_OUTPUT_PARAM))
    })
}

impl RestBody {
    /// Returns the `Content-Type`.
    pub const fn media_type(&self) -> &'static str {
        if self.json_length.is_some() { "application/octet-stream" } else { "application/json" }
    }
}

impl InferMessage {
    /// Removes the parameters that select between JSON and binary tensors in REST.
    pub(super) fn without_rest_params(mut self) -> Self {
        self.parameters.remove(BINARY_OUTPUT_PARAM);
        self.requested_outputs.iter_mut().for_each(|one| drop(one.parameters.remove(BINARY_DATA_PARAM)));
        self
    }
}

impl<'a> RawJsonObject<'a> {
    fn parse(json: &'a [u8]) -> Result<Self, String> {
        RawObject::parse(json).map(Self).ok_or_else(|| {
            let error = serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(json).err();
            let place = error.map(|error| format!(" (line {}, column {})", error.line(), error.column()));
            format!("is not a JSON object{}", place.unwrap_or_default())
        })
    }

    /// Removes a field, and returns its text unless it is null.
    fn take_text(&mut self, name: &str) -> Option<&'a str> {
        let text = self.0.get(name).and_then(json::utf8);
        self.0.remove(name);
        text
    }

    fn take<T: Deserialize<'a>>(&mut self, name: &str) -> Result<Option<T>, String> {
        self.take_text(name).map(serde_json::from_str).transpose().map_err(|_other| wrong_type(name))
    }

    fn require<T: Deserialize<'a>>(&mut self, name: &str) -> Result<T, String> {
        self.take(name)?.ok_or_else(|| format!("lacks `{name}`"))
    }

    fn items(&mut self, name: &str) -> Result<Option<Vec<&'a str>>, String> {
        let Some(list) = self.take_text(name) else { return Ok(None) };
        match json::elements(list.as_bytes()).ok_or_else(|| wrong_type(name))? {
            items if items.len() > MAX_TENSORS => Err(format!("has more than {MAX_TENSORS} `{name}`")),
            items => Ok(Some(items)),
        }
    }

    fn parameters(&mut self, losses: &mut LossReport) -> Result<InferParameters, String> {
        let given: Map<String, Value> = self.take("parameters")?.unwrap_or_default();
        let parameter = |(name, value): (String, Value)| {
            let choice = match value {
                Value::Null => return None,
                Value::Bool(flag) => Some(Choice::Bool(flag)),
                Value::Number(n) => n
                    .as_i64()
                    .map(Choice::Int)
                    .or_else(|| n.as_u64().map(Choice::Uint))
                    .or_else(|| n.as_f64().map(Choice::Double)),
                Value::String(text) => Some(Choice::Text(text)),
                Value::Array(_) | Value::Object(_) => {
                    losses.drop(format!("parameters.{name}"), "sent as a JSON string");
                    Some(Choice::Text(value.to_string()))
                }
            };
            Some((name, InferParameter { choice }))
        };
        Ok(given.into_iter().filter_map(parameter).collect())
    }

    fn finish(self, losses: &mut LossReport) {
        self.0.names().for_each(|name| losses.drop(name.to_owned(), ""));
    }
}

fn wrong_type(name: &str) -> String {
    format!("has `{name}` of the wrong type")
}

fn envelope(members: &mut RawJsonObject<'_>, losses: &mut LossReport) -> Result<InferMessage, String> {
    let [model, version, id] =
        ["model_name", "model_version", "id"].map(|name| members.take(name).map(Option::unwrap_or_default));
    Ok(InferMessage {
        model: model?,
        version: version?,
        id: id?,
        parameters: members.parameters(losses)?,
        ..InferMessage::default()
    })
}

fn tensor(json: &str, binary: &mut Bytes, losses: &mut LossReport) -> Result<InferTensor, String> {
    let mut members = RawJsonObject::parse(json.as_bytes())?;
    let name = members.require("name")?;
    let shape = members.require("shape")?;
    let datatype = datatype(&members.require::<String>("datatype")?)?;
    let mut parameters = members.parameters(losses)?;
    let data = match (
        parameters.remove(BINARY_SIZE_PARAM).and_then(|size| size.choice),
        members.take_text("data"),
    ) {
        (Some(Choice::Int(size)), None) => {
            let within = usize::try_from(size).ok().filter(|size| *size <= binary.len());
            binary.split_to(within.ok_or_else(|| {
                format!(
                    "has a `{BINARY_SIZE_PARAM}` of {size}, and {} bytes of the body are left",
                    binary.len()
                )
            })?)
        }
        (None, Some(data)) => elements::from_json(datatype, data)
            .ok_or_else(|| format!("has `data` that is not all {}", datatype.as_str()))?
            .into(),
        _both_or_neither => {
            return Err(format!("must have either `data` or the parameter `{BINARY_SIZE_PARAM}`"));
        }
    };
    members.finish(losses);
    InferTensor { name, datatype, shape, parameters, data }.validate()
}

fn wanted(json: &str, losses: &mut LossReport) -> Result<RequestedOutput, String> {
    let mut members = RawJsonObject::parse(json.as_bytes())?;
    let wanted = RequestedOutput { name: members.require("name")?, parameters: members.parameters(losses)? };
    members.finish(losses);
    Ok(wanted)
}

fn write(
    side: InferDirection,
    message: &InferMessage,
    following: u64,
    is_binary: impl Fn(&str) -> bool,
) -> Result<RestBody, ConversionError> {
    let mut tensors = Vec::new();
    let mut pieces = Vec::new();
    for (at, (tensor, len)) in message.tensors.iter().zip(message.data_lens(following)).enumerate() {
        let binary = is_binary(&tensor.name);
        let why =
            "has values that JSON cannot hold (non-UTF-8 bytes or non-finite numbers); use binary tensors";
        tensors.push(write_tensor(tensor, len, binary).ok_or_else(|| side.tensor_error(at, why))?);
        pieces.extend(binary.then(|| tensor.data.clone()));
    }
    let text = |text: &str| json!((!text.is_empty()).then_some(text));
    let wanted = message
        .requested_outputs
        .iter()
        .map(|one| object([("name", json!(one.name)), ("parameters", write_parameters(&one.parameters))]));
    let head = object([
        ("model_name", text(&message.model)),
        ("model_version", text(&message.version)),
        ("id", text(&message.id)),
        ("parameters", write_parameters(&message.parameters)),
        ("outputs", list(wanted.collect())),
    ]);
    let json = with_raw_field(&head, side.field(), &format!("[{}]", tensors.join(",")));
    let json_length = (!pieces.is_empty()).then_some(json.len());
    pieces.insert(0, json.into());
    Ok(RestBody { pieces, json_length })
}

fn write_tensor(tensor: &InferTensor, len: u64, binary: bool) -> Option<String> {
    let mut parameters = tensor.parameters.clone();
    parameters.extend(
        binary.then(|| (BINARY_SIZE_PARAM.to_owned(), InferParameter { choice: Some(Choice::Uint(len)) })),
    );
    let head = object([
        ("name", json!(tensor.name)),
        ("datatype", json!(tensor.datatype)),
        ("shape", json!(tensor.shape)),
        ("parameters", write_parameters(&parameters)),
    ]);
    Some(if binary {
        head.to_string()
    } else {
        with_raw_field(&head, "data", &elements::to_json(tensor.datatype, &tensor.data)?)
    })
}

fn write_parameters(parameters: &InferParameters) -> Value {
    if parameters.is_empty() {
        Value::Null
    } else {
        parameters.iter().map(|(name, one)| (name, json!(one.choice))).collect()
    }
}

/// Serializes an [`object`] with one more field whose value is already JSON.
fn with_raw_field(object: &Value, name: &str, json: &str) -> String {
    let before =
        object.to_string().strip_suffix('}').map_or_else(|| "{".to_owned(), |members| format!("{members},"));
    format!("{before}\"{name}\":{json}}}")
}
