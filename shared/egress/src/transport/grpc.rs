//! KServe gRPC upstreams, presented as HTTP responses. A failure before the first message becomes an HTTP status, and a
//! later one truncates the body. Each call has its own stream, and resetting it cancels the call.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dialect::ClientApi;
use dialect::canon::ConversionError;
use dialect::framing::lines;
use dialect::framing::prefixed::{LengthPrefix, PrefixedSplitter};
use dialect::kserve::grpc::{self, FINAL_RESPONSE_PARAM, FRAMED_MEDIA_TYPE, UNFRAMED_MEDIA_TYPE};
use dialect::kserve::proto::ModelStreamInferResponse;
use dialect::kserve::{InferDirection, rest};
use futures_util::{StreamExt as _, stream};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tonic::{Code, Status};
use upstream::UpstreamFault;
use wire::catalog::ModelSchema;

use crate::call::source::RawBody;
use crate::{Payload, Upstream};

/// The responses to one request.
struct GrpcResponses {
    incoming: Incoming,
    splitter: PrefixedSplitter,
    schema: Arc<ModelSchema>,
    /// Whether a mapping converts the responses.
    is_mapped: bool,
    is_finished: bool,
}

enum GrpcError {
    Transport(UpstreamFault),
    /// The gRPC status of the call.
    Status(Status),
    /// The call ended without a gRPC status. This is its HTTP status.
    NoStatus(StatusCode),
    /// An error message inside a streamed response. It has no status code.
    InStream(String),
}

/// Converts the JSON request that a mapping produced to protobuf.
pub(crate) fn request_from_json(
    json: &Bytes,
    upstream: &Upstream,
    streams: bool,
) -> Result<Payload, ConversionError> {
    let request = rest::read(InferDirection::Request, json, None, &mut ClientApi::Openai.losses())?;
    Ok(Payload::concat(
        grpc::write(InferDirection::Request, &request)
            .into_iter()
            .chain([grpc::model_override(&upstream.upstream_model, streams)]),
    ))
}

/// Sets the gRPC request headers, with `remaining` as the timeout, and returns the length-prefixed body.
pub(crate) fn frame(headers: &mut HeaderMap, message: &Payload, remaining: Duration) -> Payload {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(FRAMED_MEDIA_TYPE));
    headers.insert(TE, HeaderValue::from_static("trailers"));
    if let Ok(timeout) = format!("{}m", remaining.as_millis().clamp(1, 99_999_999)).parse() {
        headers.insert("grpc-timeout", timeout);
    }
    Payload::concat([Bytes::from(LengthPrefix::Grpc.encode(message.size())).into(), message.clone()])
}

/// Waits for the first message and, in a unary call, for the trailers. `limit` is the maximum message size in bytes.
pub(crate) async fn read_response(
    response: Response<Incoming>,
    upstream: &Upstream,
    streams: bool,
    limit: usize,
) -> Result<Response<RawBody>, UpstreamFault> {
    let (head, incoming) = response.into_parts();
    let splitter = PrefixedSplitter::new(LengthPrefix::Grpc, limit);
    let schema = Arc::clone(&upstream.schema);
    let responses = GrpcResponses {
        incoming,
        splitter,
        schema,
        is_mapped: upstream.adapter.is_some(),
        is_finished: false,
    };
    let begun = match Status::from_header_map(&head.headers) {
        Some(trailers_only) => Err(GrpcError::Status(trailers_only)),
        None if head.status != StatusCode::OK => Err(GrpcError::NoStatus(head.status)),
        None if streams => responses.read_streaming().await,
        None => responses.read_unary().await,
    };
    // Lines after the first are the server's stack trace.
    let error = |text: &str| {
        RawBody::from_bytes(
            serde_json::json!({"error": text.lines().next().unwrap_or_default()}).to_string().into(),
        )
    };
    let (status, feed) = match begun {
        Ok(feed) => (StatusCode::OK, feed),
        Err(GrpcError::Transport(fault)) => return Err(fault),
        Err(GrpcError::Status(status)) => (http_status(status.code()), error(status.message())),
        Err(GrpcError::NoStatus(http)) => {
            (without_grpc_status(http), error(&format!("HTTP {} without grpc-status", http.as_u16())))
        }
        Err(GrpcError::InStream(text)) => (StatusCode::BAD_REQUEST, error(&text)),
    };
    let mut response = Response::from_parts(head, feed);
    *response.status_mut() = status;
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static(if streams { FRAMED_MEDIA_TYPE } else { UNFRAMED_MEDIA_TYPE }),
    );
    Ok(response)
}

impl GrpcResponses {
    async fn read_unary(mut self) -> Result<RawBody, GrpcError> {
        let message = self.message().await?.ok_or(GrpcError::Transport(UpstreamFault::Empty))?;
        if self.message().await?.is_some() {
            return Err(malformed(()));
        }
        if !self.is_mapped {
            return Ok(RawBody::from_bytes(message));
        }
        Ok(RawBody::from_bytes(
            grpc::read(InferDirection::Response, &message)
                .map_err(malformed)?
                .to_json_by_name()
                .ok_or_else(|| malformed(()))?
                .into(),
        ))
    }

    async fn read_streaming(mut self) -> Result<RawBody, GrpcError> {
        let first = self.next().await?;
        let rest = stream::try_unfold(self, |mut responses| async {
            if responses.is_finished {
                return Ok(None);
            }
            match responses.next().await {
                Ok(piece) => Ok(Some((piece, responses))),
                Err(GrpcError::Transport(fault)) => Err(fault),
                Err(GrpcError::Status(_) | GrpcError::NoStatus(_)) => Err(UpstreamFault::Cut),
                Err(GrpcError::InStream(_)) => Err(UpstreamFault::Aborted),
            }
        });
        Ok(RawBody::from_stream(stream::iter([Ok(first)]).chain(rest)))
    }

    /// The stream is complete only once a response has the final flag.
    async fn next(&mut self) -> Result<Bytes, GrpcError> {
        let message = self.message().await?.ok_or(GrpcError::Transport(UpstreamFault::Cut))?;
        let ModelStreamInferResponse { error, response } = grpc::decode(&message).map_err(malformed)?;
        if !error.is_empty() {
            return Err(GrpcError::InStream(error));
        }
        let response = grpc::read(InferDirection::Response, &response).map_err(malformed)?;
        response.check_against(InferDirection::Response, &self.schema.outputs).map_err(malformed)?;
        self.is_finished = response.flag(FINAL_RESPONSE_PARAM);
        if !self.is_mapped {
            return Ok(LengthPrefix::Grpc.frame(&message));
        }
        Ok(lines::line(response.to_json_by_name().ok_or_else(|| malformed(()))?.as_bytes()))
    }

    /// Returns the next message, or `None` when the trailers report success.
    async fn message(&mut self) -> Result<Option<Bytes>, GrpcError> {
        loop {
            if let Some(frame) = self.splitter.pop().map_err(malformed)? {
                return if frame.flags == 0 { Ok(Some(frame.payload)) } else { Err(malformed(())) };
            }
            let frame = self
                .incoming
                .frame()
                .await
                .ok_or(GrpcError::NoStatus(StatusCode::OK))?
                .map_err(|_broken| GrpcError::Transport(UpstreamFault::Cut))?;
            match frame.trailers_ref().and_then(Status::from_header_map) {
                Some(status) if status.code() == Code::Ok && self.splitter.is_empty() => return Ok(None),
                Some(status) => return Err(GrpcError::Status(status)),
                None => self.splitter.push(&frame.into_data().unwrap_or_default()),
            }
        }
    }
}

fn malformed<T>(_why: T) -> GrpcError {
    GrpcError::Transport(UpstreamFault::Malformed)
}

/// Follows gRPC's `doc/http-grpc-status-mapping.md`. Such a response comes from a proxy or a server that does not speak
/// gRPC, so none blames the client.
fn without_grpc_status(http: StatusCode) -> StatusCode {
    match http.as_u16() {
        400 => http_status(Code::Internal),
        401 | 403 => http,
        404 => StatusCode::NOT_IMPLEMENTED,
        429 | 502..=504 => http_status(Code::Unavailable),
        _other => http_status(Code::Unknown),
    }
}

/// Follows `google/rpc/code.proto`, except that codes which a server may return for its own state never blame the
/// client.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::OutOfRange | Code::Unimplemented => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown => {
            StatusCode::from_u16(grpc::UNKNOWN_STATUS).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
        }
        _of_the_server => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
