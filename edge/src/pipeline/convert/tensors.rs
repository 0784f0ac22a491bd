//! KServe V2 requests. A server that accepts the client's encoding receives the client's bytes.

use bytes::Bytes;
use dialect::ClientApi;
use dialect::canon::{ConversionError, LossReport};
use dialect::kserve::{self, InferDirection, InferMessage, grpc, rest};
use egress::Payload;
use http::{HeaderMap, HeaderValue};
use wire::catalog::{Dialect, Model};

use super::{Attachment, ParsedCall};
use crate::ingress::{CallKind, CallTarget};
use crate::pipeline::convert::write::SerializedCall;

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
}

impl ParsedCall {
    /// The texts in the call's `BYTES` tensors; `None` if it has no tensors.
    pub(crate) fn tensor_texts(&self) -> Option<impl Iterator<Item = &str>> {
        let Some(Attachment::Tensors(tensors)) = self.attachment.as_deref() else { return None };
        Some(tensors.request.texts())
    }
}

impl TensorRequest {
    /// Parses a request and also returns its routing fields as JSON.
    pub(super) fn read(
        target: &CallTarget,
        headers: &HeaderMap,
        body: Bytes,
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
        Ok((Self { request, losses, body, is_grpc, json_length }, fields.to_string().into()))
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
