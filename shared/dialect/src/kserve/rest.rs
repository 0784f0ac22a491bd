//! Messages as JSON, with or without tensors in binary behind it (Triton's binary tensor data extension).

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::{
    Choice, MOST_TENSORS, Message, Parameter, Parameters, Side, Tensor, Wanted, datatype, elements, flag,
    grpc,
};
use crate::adapter::json::{list, object};
use crate::canon::{Losses, Unfit};
use crate::shape::{self, Look};

/// The header that says how many of a body's bytes are JSON.
pub const JSON_LENGTH: &str = "inference-header-content-length";

const SIZE: &str = "binary_data_size";
const ONE_BINARY: &str = "binary_data";
const ALL_BINARY: &str = "binary_data_output";

/// A body.
#[derive(Clone, Debug)]
pub struct Written {
    /// Its JSON, and tensors in binary.
    pub pieces: Vec<Bytes>,
    /// The value of [`JSON_LENGTH`], where tensors follow.
    pub json_length: Option<usize>,
}

/// The members of one object, still as text.
struct Raw<'a>(BTreeMap<String, &'a RawValue>);

/// Reads a body; `json_length` is its header [`JSON_LENGTH`]. What a [`Message`] has no place for goes into `losses`.
///
/// # Errors
/// [`Unfit`] names the tensor or the header at fault.
pub fn read(
    side: Side,
    body: &Bytes,
    json_length: Option<&[u8]>,
    losses: &mut Losses,
) -> Result<Message, Unfit> {
    let split = json_length.map_or(Some(body.len()), |told| {
        str::from_utf8(told).ok()?.parse().ok().filter(|len| *len <= body.len())
    });
    let split = split.ok_or_else(|| {
        Unfit::new(
            JSON_LENGTH,
            format!("must be the length of the JSON within the body's {} bytes", body.len()),
        )
    })?;
    let (json, mut binary) = (body.slice(..split), body.slice(split..));
    if side == Side::Request {
        shape::check(&json, Look::Tensors)?;
    }
    let of_body = |what| Unfit::new("", format!("the body {what}"));
    let mut members = Raw::of(&json).map_err(|what| {
        of_body(format!("{what}; where tensors follow it, `{JSON_LENGTH}` must give its length"))
    })?;
    let mut message = envelope(&mut members, losses).map_err(of_body)?;
    for (at, one) in members
        .items(side.field())
        .map_err(of_body)?
        .ok_or_else(|| Unfit::new(side.field(), "is missing"))?
        .into_iter()
        .enumerate()
    {
        message.tensors.push(tensor(one, &mut binary, losses).map_err(|what| side.unfit(at, what))?);
    }
    for (at, one) in members.items("outputs").map_err(of_body)?.into_iter().flatten().enumerate() {
        message.wanted.push(wanted(one, losses).map_err(|what| Side::Response.unfit(at, what))?);
    }
    if !binary.is_empty() {
        return Err(Unfit::new(
            SIZE,
            format!("of all tensors leaves {} bytes of the body over", binary.len()),
        ));
    }
    members.finish(losses);
    message.checked()
}

/// Writes a request; where its server knows `binary` tensors, those of both ways are such.
///
/// # Errors
/// [`Unfit`] names a tensor that JSON cannot hold.
pub fn write_request(request: &Message, binary: bool) -> Result<Written, Unfit> {
    let mut request =
        Message { model: String::new(), version: String::new(), ..request.clone().without_rest() };
    request.parameters.remove(grpc::WANTS_FINAL);
    if binary {
        request.parameters.insert(ALL_BINARY.to_owned(), true.into());
        request
            .wanted
            .iter_mut()
            .for_each(|one| drop(one.parameters.insert(ONE_BINARY.to_owned(), true.into())));
    }
    write(Side::Request, &request, |_name| binary)
}

/// Writes a response, each tensor in the form that `request` asked for.
///
/// # Errors
/// [`Unfit`] names a tensor that JSON cannot hold.
pub fn write_response(response: &Message, request: &Message) -> Result<Written, Unfit> {
    write(Side::Response, response, |name| {
        let own = request
            .wanted
            .iter()
            .find(|one| one.name == name)
            .and_then(|one| flag(&one.parameters, ONE_BINARY));
        own.unwrap_or_else(|| request.flag(ALL_BINARY))
    })
}

impl Written {
    /// Its `Content-Type`.
    #[must_use]
    pub const fn media_type(&self) -> &'static str {
        if self.json_length.is_some() { "application/octet-stream" } else { "application/json" }
    }
}

impl Message {
    /// Without the parameters that choose among the forms of REST.
    pub(super) fn without_rest(mut self) -> Self {
        self.parameters.remove(ALL_BINARY);
        self.wanted.iter_mut().for_each(|one| drop(one.parameters.remove(ONE_BINARY)));
        self
    }
}

impl<'a> Raw<'a> {
    fn of(json: &'a [u8]) -> Result<Self, String> {
        serde_json::from_slice(json)
            .map(Self)
            .map_err(|error| format!("is no JSON object (line {}, column {})", error.line(), error.column()))
    }

    fn take<T: Deserialize<'a>>(&mut self, name: &str) -> Result<Option<T>, String> {
        self.0.remove(name).map_or(Ok(None), |raw| {
            serde_json::from_str(raw.get()).map_err(|_other| format!("has `{name}` of the wrong type"))
        })
    }

    fn need<T: Deserialize<'a>>(&mut self, name: &str) -> Result<T, String> {
        self.take(name)?.ok_or_else(|| format!("lacks `{name}`"))
    }

    fn items(&mut self, name: &str) -> Result<Option<Vec<&'a RawValue>>, String> {
        match self.take::<Vec<_>>(name)? {
            Some(items) if items.len() > MOST_TENSORS => {
                Err(format!("has more than {MOST_TENSORS} `{name}`"))
            }
            items => Ok(items),
        }
    }

    fn parameters(&mut self, losses: &mut Losses) -> Result<Parameters, String> {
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
                    losses.drop(format!("parameters.{name}"), "sent as the text of its JSON");
                    Some(Choice::Text(value.to_string()))
                }
            };
            Some((name, Parameter { choice }))
        };
        Ok(given.into_iter().filter_map(parameter).collect())
    }

    fn finish(self, losses: &mut Losses) {
        self.0.into_keys().for_each(|name| losses.drop(name, ""));
    }
}

fn envelope(members: &mut Raw<'_>, losses: &mut Losses) -> Result<Message, String> {
    let [model, version, id] =
        ["model_name", "model_version", "id"].map(|name| members.take(name).map(Option::unwrap_or_default));
    Ok(Message {
        model: model?,
        version: version?,
        id: id?,
        parameters: members.parameters(losses)?,
        ..Message::default()
    })
}

fn tensor(json: &RawValue, binary: &mut Bytes, losses: &mut Losses) -> Result<Tensor, String> {
    let mut members = Raw::of(json.get().as_bytes())?;
    let (name, shape, datatype) =
        (members.need("name")?, members.need("shape")?, datatype(&members.need::<String>("datatype")?)?);
    let mut parameters = members.parameters(losses)?;
    let data =
        match (parameters.remove(SIZE).and_then(|size| size.choice), members.take::<&RawValue>("data")?) {
            (Some(Choice::Int(size)), None) => {
                let within = usize::try_from(size).ok().filter(|size| *size <= binary.len());
                binary.split_to(within.ok_or_else(|| {
                    format!("has a `{SIZE}` of {size}, and {} bytes of the body are left", binary.len())
                })?)
            }
            (None, Some(data)) => elements::from_json(datatype, data.get())
                .ok_or_else(|| format!("has `data` that is not all {}", datatype.as_str()))?
                .into(),
            _both_or_neither => return Err(format!("must have either `data` or the parameter `{SIZE}`")),
        };
    members.finish(losses);
    Tensor { name, datatype, shape, parameters, data }.checked()
}

fn wanted(json: &RawValue, losses: &mut Losses) -> Result<Wanted, String> {
    let mut members = Raw::of(json.get().as_bytes())?;
    let wanted = Wanted { name: members.need("name")?, parameters: members.parameters(losses)? };
    members.finish(losses);
    Ok(wanted)
}

fn write(side: Side, message: &Message, is_binary: impl Fn(&str) -> bool) -> Result<Written, Unfit> {
    let (mut tensors, mut pieces) = (Vec::new(), Vec::new());
    for (at, tensor) in message.tensors.iter().enumerate() {
        let binary = is_binary(&tensor.name);
        let why = "holds what JSON cannot (bytes that are no text, or numbers that are not finite); it needs the binary form";
        tensors.push(write_tensor(tensor, binary).ok_or_else(|| side.unfit(at, why))?);
        pieces.extend(binary.then(|| tensor.data.clone()));
    }
    let text = |text: &str| json!((!text.is_empty()).then_some(text));
    let wanted = message
        .wanted
        .iter()
        .map(|one| object([("name", json!(one.name)), ("parameters", write_parameters(&one.parameters))]));
    let head = object([
        ("model_name", text(&message.model)),
        ("model_version", text(&message.version)),
        ("id", text(&message.id)),
        ("parameters", write_parameters(&message.parameters)),
        ("outputs", list(wanted.collect())),
    ]);
    let json = with(&head, side.field(), &format!("[{}]", tensors.join(",")));
    let json_length = (!pieces.is_empty()).then_some(json.len());
    pieces.insert(0, json.into());
    Ok(Written { pieces, json_length })
}

fn write_tensor(tensor: &Tensor, binary: bool) -> Option<String> {
    let mut parameters = tensor.parameters.clone();
    parameters.extend(
        binary.then(|| (SIZE.to_owned(), Parameter { choice: Some(Choice::Uint(tensor.data.len() as u64)) })),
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
        with(&head, "data", &elements::to_json(tensor.datatype, &tensor.data)?)
    })
}

fn write_parameters(parameters: &Parameters) -> Value {
    if parameters.is_empty() {
        Value::Null
    } else {
        parameters.iter().map(|(name, one)| (name, json!(one.choice))).collect()
    }
}

/// An [`object`] and one more member, which is JSON already.
fn with(object: &Value, name: &str, json: &str) -> String {
    let before =
        object.to_string().strip_suffix('}').map_or_else(|| "{".to_owned(), |members| format!("{members},"));
    format!("{before}\"{name}\":{json}}}")
}
