//! KServe V2 requests. A server that accepts the client's encoding receives the client's bytes, unless they name a sequence.

use bytes::Bytes;
use dialect::ClientApi;
use dialect::canon::{ConversionError, LossReport};
use dialect::kserve::{self, Choice, InferDirection, InferMessage, InferParameter, grpc, rest};
use edge_front::ingress::{CallKind, CallTarget};
use egress::Payload;
use http::{HeaderMap, HeaderValue};
use wire::catalog::{Dialect, Model};
use wire::stored::ObjectOwner;

use super::{Attachment, ParsedCall};
use crate::convert::write::SerializedCall;

/// The parameter of Triton's sequence extension that selects a stateful model's state.
const SEQUENCE_PARAM: &str = "sequence_id";

/// A parsed KServe V2 request, with the client's original bytes and their encoding.
#[derive(Debug)]
pub(super) struct TensorRequest {
    request: InferMessage,
    /// Fields of the body that `request` lacks.
    losses: LossReport,
    body: Bytes,
    is_grpc: bool,
    /// Length of the JSON part, if binary tensors follow it.
    json_length: Option<usize>,
    sequence: Option<u64>,
}

impl ParsedCall {
    /// The texts in the call's `BYTES` tensors; `None` if it has no tensors.
    pub fn tensor_texts(&self) -> Option<impl Iterator<Item = &str>> {
        let Some(Attachment::Tensors(tensors)) = self.attachment.as_deref() else { return None };
        Some(tensors.request.texts())
    }

    /// A hash of the sequence that the call belongs to.
    pub(super) fn sequence(&self) -> Option<u64> {
        let Some(Attachment::Tensors(tensors)) = self.attachment.as_deref() else { return None };
        tensors.sequence
    }
}

impl TensorRequest {
    /// Parses a request and also returns its routing fields as JSON.
    pub(super) fn read(
        target: &CallTarget,
        headers: &HeaderMap,
        body: Bytes,
        owner: Option<&ObjectOwner>,
    ) -> Result<(Self, Bytes), ConversionError> {
        let is_grpc = matches!(target.verb, CallKind::Grpc | CallKind::GrpcStream);
        let mut losses = ClientApi::Openai.losses();
        let length_header = headers.get(rest::JSON_LENGTH_HEADER);
        let request = if is_grpc {
            grpc::read(InferDirection::Request, &body)?
        } else {
            rest::read(InferDirection::Request, &body, length_header.map(HeaderValue::as_bytes), &mut losses)?
        };
        let model =
            if is_grpc { kserve::join_name(&request.model, &request.version) } else { target.model.clone() };
        let fields = serde_json::json!({"model": model, "stream": target.verb == CallKind::GrpcStream});
        let json_length = length_header.and_then(|length| length.to_str().ok()?.parse().ok());
        let mut tensors = Self { request, losses, body, is_grpc, json_length, sequence: None };
        if let Some(owner) = owner {
            tensors.isolate_sequence(owner)?;
        }
        Ok((tensors, fields.to_string().into()))
    }

    /// Replaces the id of a sequence by its hash with the owner, because a server has one set of ids for all its clients.
    fn isolate_sequence(&mut self, owner: &ObjectOwner) -> Result<(), ConversionError> {
        let Some(InferParameter { choice: Some(id) }) = self.request.parameters.get_mut(SEQUENCE_PARAM)
        else {
            return Ok(());
        };
        let given = serde_json::json!(id);
        // These stand for no sequence.
        if given == 0 || given == "" {
            return Ok(());
        }
        let digest = blake3::hash(serde_json::json!([owner, given]).to_string().as_bytes());
        // Positive also as a signed number, which is how gRPC carries it.
        let number =
            digest.as_bytes().first_chunk().map_or(0, |bytes| i64::from_le_bytes(*bytes) & i64::MAX).max(1);
        *id = if given.is_string() { Choice::Text(digest.to_string()) } else { Choice::Int(number) };
        self.sequence = Some(number.cast_unsigned());
        let pieces = if self.is_grpc {
            grpc::write(InferDirection::Request, &self.request)
        } else {
            let body = rest::rewrite_request(&self.request, self.json_length.is_some())?;
            self.json_length = body.json_length;
            body.pieces
        };
        self.body = pieces.concat().into();
        Ok(())
    }

    pub(super) const fn len(&self) -> usize {
        self.body.len()
    }

    pub(super) fn serialize(&self, model: &Model, stream: bool) -> Result<SerializedCall, ConversionError> {
        self.request.check_against(InferDirection::Request, &model.schema.inputs)?;
        if model.dialect.is_grpc() {
            let mut chunks = if self.is_grpc {
                vec![self.body.clone()]
            } else {
                grpc::write(InferDirection::Request, &self.request)
            };
            chunks.push(grpc::model_override(
                model.upstream_name(),
                stream && model.dialect == Dialect::TritonGrpc,
            ));
            return Ok(SerializedCall::new(Payload::concat(chunks), self.losses.clone()));
        }
        let binary = model.dialect == Dialect::Triton;
        let (body, losses) = if !self.is_grpc && (binary || self.json_length.is_none()) {
            (
                rest::RestBody { pieces: vec![self.body.clone()], json_length: self.json_length },
                ClientApi::Openai.losses(),
            )
        } else {
            (rest::write_request(&self.request, binary)?, self.losses.clone())
        };
        let length = body.json_length.map(|length| (rest::JSON_LENGTH_HEADER, length.to_string()));
        let content_headers =
            length.into_iter().chain([("content-type", body.media_type().to_owned())]).collect();
        Ok(SerializedCall { content_headers, ..SerializedCall::new(Payload::concat(body.pieces), losses) })
    }
}
