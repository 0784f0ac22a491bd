//! Encodes inference messages as protocol buffers. The last value of a field wins, so a message is patched by appending
//! to it.

use bytes::Bytes;
use prost::Message as _;
use tensors::elements;
use wire::catalog::schema::Datatype;

use super::proto::{self, InferHeader, ModelInferRequest, ModelInferResponse, ModelStreamInferResponse};
use super::{InferDirection, InferMessage, InferTensor, MAX_TENSORS, datatype, flag, split_name};
use crate::canon::ConversionError;

/// Path prefix of the service's methods.
pub const SERVICE_PREFIX: &str = "/inference.GRPCInferenceService/";

/// The media type of gRPC-framed messages.
pub const FRAMED_MEDIA_TYPE: &str = "application/grpc";

/// The HTTP status that stands for gRPC's `UNKNOWN` between nodes and in records. Proxies use it for an unknown error.
pub const UNKNOWN_STATUS: u16 = 520;

/// The media type of one unframed message.
pub const UNFRAMED_MEDIA_TYPE: &str = "application/x-protobuf";

/// Requests a final stream response even if it has no tensors.
pub const EMPTY_FINAL_RESPONSE_PARAM: &str = "triton_enable_empty_final_response";

/// Marks the last response to a request.
pub const FINAL_RESPONSE_PARAM: &str = "triton_final_response";

/// Reads a message.
///
/// # Errors
/// [`ConversionError`] names the offending tensor.
pub fn read(side: InferDirection, body: &Bytes) -> Result<InferMessage, ConversionError> {
    let ModelInferRequest { model, version, id, parameters, inputs, outputs: requested_outputs, raw } =
        match side {
            InferDirection::Request => decode(body)?,
            InferDirection::Response => {
                let ModelInferResponse { model, version, id, parameters, outputs, raw } = decode(body)?;
                ModelInferRequest {
                    model,
                    version,
                    id,
                    parameters,
                    inputs: outputs,
                    outputs: Vec::new(),
                    raw,
                }
            }
        };
    if !raw.is_empty() && raw.len() != inputs.len() {
        return Err(ConversionError::new(
            side.field(),
            format!("has {} tensors but {} raw contents; send one per tensor", inputs.len(), raw.len()),
        ));
    }
    let tensors = inputs
        .into_iter()
        .enumerate()
        .map(|(at, one)| tensor(one, raw.get(at)).map_err(|what| side.tensor_error(at, what)));
    InferMessage {
        model,
        version,
        id,
        parameters,
        tensors: tensors.collect::<Result<_, _>>()?,
        requested_outputs,
    }
    .validate()
}

/// Encodes a message as a list of buffers, which share the tensors' data.
pub fn write(side: InferDirection, message: &InferMessage) -> Vec<Bytes> {
    write_start(side, message, 0)
}

/// Encodes a message whose last tensor has `following` more bytes, which the caller appends.
pub(super) fn write_start(side: InferDirection, message: &InferMessage, following: u64) -> Vec<Bytes> {
    let InferMessage { model, version, id, parameters, tensors, requested_outputs } =
        message.clone().without_rest_params();
    let head = |InferTensor { name, datatype, shape, parameters, data: _raw }| proto::ProtoTensor {
        name,
        datatype: datatype.as_str().to_owned(),
        shape,
        parameters,
        contents: None,
    };
    // Up to its tensors, a response has the field numbers of a request.
    let head = ModelInferRequest {
        model,
        version,
        id,
        parameters,
        inputs: tensors.into_iter().map(head).collect(),
        outputs: requested_outputs,
        raw: Vec::new(),
    };
    let key: u8 = match side {
        InferDirection::Request => 7 << 3 | 2,
        InferDirection::Response => 6 << 3 | 2,
    };
    let raw = message.tensors.iter().zip(message.data_lens(following)).flat_map(|(tensor, len)| {
        let mut prefix = vec![key];
        prost::encoding::encode_varint(len, &mut prefix);
        [prefix.into(), tensor.data.clone()]
    });
    [head.encode_to_vec().into()].into_iter().chain(raw).collect()
}

/// Returns the bytes to append to a request to address it to the model `name` and, for a `stream`, to request a final
/// response.
pub fn model_override(name: &str, stream: bool) -> Bytes {
    let (model, version) = split_name(name);
    let parameters =
        stream.then(|| (EMPTY_FINAL_RESPONSE_PARAM.to_owned(), true.into())).into_iter().collect();
    InferHeader { model: Some(model.to_owned()), version: Some(version.to_owned()), id: None, parameters }
        .encode_to_vec()
        .into()
}

/// Builds the final stream message for the request `id`: its only `response`, or an `error`.
pub fn final_message(id: &str, response: &[u8], error: String) -> Bytes {
    let mark = InferHeader {
        id: Some(id.to_owned()),
        parameters: [(FINAL_RESPONSE_PARAM.to_owned(), true.into())].into(),
        ..InferHeader::default()
    };
    ModelStreamInferResponse { error, response: [response, &mark.encode_to_vec()].concat().into() }
        .encode_to_vec()
        .into()
}

/// Decodes any message of the service.
///
/// # Errors
/// [`ConversionError`] if the message is invalid or has too many fields. A two-byte field can take hundreds of bytes in
/// memory.
pub fn decode<T: prost::Message + Default>(body: &Bytes) -> Result<T, ConversionError> {
    let bad = |_error| {
        ConversionError::new("", "the message is invalid for this method; send it as KServe V2 defines it")
    };
    let mut rest = body.as_ref();
    for _field in 0..4 * MAX_TENSORS {
        if rest.is_empty() {
            return T::decode(body.clone()).map_err(bad);
        }
        let (tag, kind) = prost::encoding::decode_key(&mut rest).map_err(bad)?;
        prost::encoding::skip_field(kind, tag, &mut rest, prost::encoding::DecodeContext::default())
            .map_err(bad)?;
    }
    Err(ConversionError::new(
        "",
        format!("the message has too many fields; send at most {MAX_TENSORS} tensors"),
    ))
}

impl InferHeader {
    /// Whether a parameter is `true`.
    pub fn flag(&self, name: &str) -> bool {
        flag(&self.parameters, name) == Some(true)
    }

    /// Returns the model name as the mesh writes it: `MODEL` or `MODEL:VERSION`.
    pub fn name(&self) -> String {
        super::join_name(self.model(), self.version())
    }
}

fn tensor(given: proto::ProtoTensor, raw: Option<&Bytes>) -> Result<InferTensor, String> {
    let datatype = datatype(&given.datatype)?;
    if raw.is_some() && given.contents.as_ref().is_some_and(|typed| prost::Message::encoded_len(typed) > 0) {
        return Err("has both typed and raw contents; send one of them".to_owned());
    }
    let data = raw
        .cloned()
        .or_else(|| from_contents(datatype, &given.contents.unwrap_or_default()).map(Bytes::from));
    let data = data.ok_or("has contents that its datatype cannot hold; send them raw")?;
    InferTensor { name: given.name, datatype, shape: given.shape, parameters: given.parameters, data }
        .validate()
}

/// Converts the typed lists to binary form; `None` if an element is out of range.
fn from_contents(datatype: Datatype, contents: &proto::TensorContents) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let mut put_int = |number: i128| elements::put_integer(datatype, number, &mut out);
    match datatype {
        Datatype::Bool => contents.bools.iter().try_for_each(|one| put_int((*one).into()))?,
        Datatype::Int8 | Datatype::Int16 | Datatype::Int32 => {
            contents.ints.iter().try_for_each(|one| put_int((*one).into()))?;
        }
        Datatype::Int64 => contents.int64s.iter().try_for_each(|one| put_int((*one).into()))?,
        Datatype::Uint8 | Datatype::Uint16 | Datatype::Uint32 => {
            contents.uints.iter().try_for_each(|one| put_int((*one).into()))?;
        }
        Datatype::Uint64 => contents.uint64s.iter().try_for_each(|one| put_int((*one).into()))?,
        Datatype::Fp32 => contents.fp32s.iter().for_each(|one| out.extend(one.to_le_bytes())),
        Datatype::Fp64 => contents.fp64s.iter().for_each(|one| out.extend(one.to_le_bytes())),
        Datatype::Bytes => contents.bytes.iter().try_for_each(|one| elements::put_bytes(one, &mut out))?,
        Datatype::Fp16 | Datatype::Bf16 => return None,
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tensor_with_typed_and_raw_contents_is_refused() {
        let read = |fp32s| {
            let contents = Some(proto::TensorContents { fp32s, ..proto::TensorContents::default() });
            let name = "x".to_owned();
            let datatype = "FP32".to_owned();
            let given = proto::ProtoTensor { name, datatype, shape: vec![1], contents, ..Default::default() };
            tensor(given, Some(&Bytes::from_static(&[0; 4]))).map(|tensor| tensor.data.len())
        };
        assert_eq!(read(Vec::new()), Ok(4));
        assert!(read(vec![1.0]).unwrap_err().contains("both typed and raw"));
    }
}
