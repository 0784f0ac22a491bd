//! A request of KServe V2. A server that takes it in the form in which it came is sent the caller's bytes.

use bytes::Bytes;
use dialect::Api;
use dialect::canon::{Losses, Unfit};
use dialect::kserve::{self, Message, Side, grpc, rest};
use egress::Payload;
use http::{HeaderMap, HeaderValue};
use wire::catalog::{Dialect, Model};

use super::Written;
use crate::ingress::{Asks, Verb};

#[derive(Debug)]
pub(super) struct Tensors {
    request: Message,
    /// What of the body that lacks.
    losses: Losses,
    body: Bytes,
    is_grpc: bool,
    /// Where tensors follow JSON.
    json_length: Option<usize>,
}

impl Tensors {
    /// Reads a request, and gives the fields that route it as JSON.
    pub(super) fn read(asks: &Asks, headers: &HeaderMap, body: Bytes) -> Result<(Self, Bytes), Unfit> {
        let (is_grpc, mut losses) =
            (matches!(asks.verb, Verb::Grpc | Verb::GrpcStream), Api::Openai.losses());
        let told = headers.get(rest::JSON_LENGTH);
        let request = if is_grpc {
            grpc::read(Side::Request, &body)?
        } else {
            rest::read(Side::Request, &body, told.map(HeaderValue::as_bytes), &mut losses)?
        };
        let model =
            if is_grpc { kserve::join_name(&request.model, &request.version) } else { asks.model.clone() };
        let fields = serde_json::json!({"model": model, "stream": asks.verb == Verb::GrpcStream});
        let json_length = told.and_then(|length| length.to_str().ok()?.parse().ok());
        Ok((Self { request, losses, body, is_grpc, json_length }, fields.to_string().into()))
    }

    pub(super) const fn len(&self) -> usize {
        self.body.len()
    }

    pub(super) fn written(&self, model: &Model, stream: bool) -> Result<Written, Unfit> {
        self.request.conform(Side::Request, &model.schema.inputs)?;
        if model.dialect.is_grpc() {
            let mut pieces = if self.is_grpc {
                vec![self.body.clone()]
            } else {
                grpc::write(Side::Request, &self.request)
            };
            pieces
                .push(grpc::addressed(model.upstream_name(), stream && model.dialect == Dialect::TritonGrpc));
            return Ok(Written::of(Payload::concat(pieces), self.losses.clone()));
        }
        let binary = model.dialect == Dialect::Triton;
        let (body, losses) = if !self.is_grpc && (binary || self.json_length.is_none()) {
            (
                rest::Written { pieces: vec![self.body.clone()], json_length: self.json_length },
                Api::Openai.losses(),
            )
        } else {
            (rest::write_request(&self.request, binary)?, self.losses.clone())
        };
        let length = body.json_length.map(|length| (rest::JSON_LENGTH, length.to_string()));
        let labels = length.into_iter().chain([("content-type", body.media_type().to_owned())]).collect();
        Ok(Written { labels, ..Written::of(Payload::concat(body.pieces), losses) })
    }
}
