//! Messages as protocol buffers. Of two values of a field the later counts, so that a message is patched by appending to it.

use bytes::Bytes;
use prost::Message as _;

use super::proto::{self, Envelope, Request, Response, StreamResponse};
use super::{MOST_TENSORS, Message, Side, Tensor, datatype, elements, flag, split_name};
use crate::canon::Unfit;

/// What the paths of the service's methods begin with.
pub const SERVICE: &str = "/inference.GRPCInferenceService/";

/// The media type of messages in their frames.
pub const FRAMED: &str = "application/grpc";

/// The media type of one bare message.
pub const BARE: &str = "application/x-protobuf";

/// Asks for a last response of a stream even where that has no tensors.
pub const WANTS_FINAL: &str = "triton_enable_empty_final_response";

/// Marks the last response to a request.
pub const FINAL: &str = "triton_final_response";

/// Reads a message.
///
/// # Errors
/// [`Unfit`] names the tensor at fault.
pub fn read(side: Side, body: &Bytes) -> Result<Message, Unfit> {
    let Request { model, version, id, parameters, inputs, outputs: wanted, raw } = match side {
        Side::Request => decode(body)?,
        Side::Response => {
            let Response { model, version, id, parameters, outputs, raw } = decode(body)?;
            Request { model, version, id, parameters, inputs: outputs, outputs: Vec::new(), raw }
        }
    };
    if !raw.is_empty() && raw.len() != inputs.len() {
        return Err(Unfit::new(
            side.field(),
            format!("are {}, and have {} raw contents; give each its own", inputs.len(), raw.len()),
        ));
    }
    let tensors = inputs
        .into_iter()
        .enumerate()
        .map(|(at, one)| tensor(one, raw.get(at)).map_err(|what| side.unfit(at, what)));
    Message { model, version, id, parameters, tensors: tensors.collect::<Result<_, _>>()?, wanted }.checked()
}

/// Writes a message in pieces, of which its tensors' data are some.
#[must_use]
pub fn write(side: Side, message: &Message) -> Vec<Bytes> {
    let Message { model, version, id, parameters, tensors, wanted } = message.clone().without_rest();
    let head = |Tensor { name, datatype, shape, parameters, data: _raw }| proto::Tensor {
        name,
        datatype: datatype.as_str().to_owned(),
        shape,
        parameters,
        contents: None,
    };
    // Up to its tensors, a response has the field numbers of a request.
    let head = Request {
        model,
        version,
        id,
        parameters,
        inputs: tensors.into_iter().map(head).collect(),
        outputs: wanted,
        raw: Vec::new(),
    };
    let key: u8 = match side {
        Side::Request => 7 << 3 | 2,
        Side::Response => 6 << 3 | 2,
    };
    let raw = message.tensors.iter().flat_map(|tensor| {
        let mut prefix = vec![key];
        prost::encoding::encode_varint(tensor.data.len() as u64, &mut prefix);
        [prefix.into(), tensor.data.clone()]
    });
    [head.encode_to_vec().into()].into_iter().chain(raw).collect()
}

/// What follows a request so that it asks the model `name`, and in a `stream` for its last response.
#[must_use]
pub fn addressed(name: &str, stream: bool) -> Bytes {
    let (model, version) = split_name(name);
    let parameters = stream.then(|| (WANTS_FINAL.to_owned(), true.into())).into_iter().collect();
    Envelope { model: Some(model.to_owned()), version: Some(version.to_owned()), id: None, parameters }
        .encode_to_vec()
        .into()
}

/// The last message of a stream about the request `id`: its only `response`, or an `error`.
#[must_use]
pub fn last(id: &str, response: &[u8], error: String) -> Bytes {
    let mark = Envelope {
        id: Some(id.to_owned()),
        parameters: [(FINAL.to_owned(), true.into())].into(),
        ..Envelope::default()
    };
    StreamResponse { error, response: [response, &mark.encode_to_vec()].concat().into() }
        .encode_to_vec()
        .into()
}

/// Decodes any message of the service.
///
/// # Errors
/// [`Unfit`] when it is none, or has more fields than any: two bytes of one become hundreds in memory.
pub fn decode<T: prost::Message + Default>(body: &Bytes) -> Result<T, Unfit> {
    let bad =
        |_error| Unfit::new("", "the message is none of this method's; send it as KServe V2 defines it");
    let mut rest = body.as_ref();
    for _field in 0..4 * MOST_TENSORS {
        if rest.is_empty() {
            return T::decode(body.clone()).map_err(bad);
        }
        let (tag, kind) = prost::encoding::decode_key(&mut rest).map_err(bad)?;
        prost::encoding::skip_field(kind, tag, &mut rest, prost::encoding::DecodeContext::default())
            .map_err(bad)?;
    }
    Err(Unfit::new("", format!("the message has too many fields; send at most {MOST_TENSORS} tensors")))
}

impl Envelope {
    /// Whether a parameter is `true`.
    #[must_use]
    pub fn flag(&self, name: &str) -> bool {
        flag(&self.parameters, name) == Some(true)
    }

    /// The model as the mesh names it.
    #[must_use]
    pub fn name(&self) -> String {
        super::join_name(self.model(), self.version())
    }
}

fn tensor(given: proto::Tensor, raw: Option<&Bytes>) -> Result<Tensor, String> {
    let datatype = datatype(&given.datatype)?;
    let data = raw
        .cloned()
        .or_else(|| elements::from_contents(datatype, &given.contents.unwrap_or_default()).map(Bytes::from));
    let data = data.ok_or("has contents that its datatype cannot hold; send them raw")?;
    Tensor { name: given.name, datatype, shape: given.shape, parameters: given.parameters, data }.checked()
}
