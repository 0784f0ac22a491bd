//! KServe's gRPC service as an upstream, made into what HTTP would have answered: a failure before the first message becomes a
//! status, and one after it breaks the body off. Each call has a stream of its own, whose reset cancels it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dialect::Api;
use dialect::canon::Unfit;
use dialect::framing::lines;
use dialect::framing::prefixed::{Prefix, Splitter};
use dialect::kserve::grpc::{self, BARE, FINAL, FRAMED};
use dialect::kserve::proto::StreamResponse;
use dialect::kserve::{Side, rest};
use futures_util::{StreamExt as _, stream};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tonic::{Code, Status};
use upstream::Fault;
use wire::catalog::Schema;

use crate::call::source::Feed;
use crate::{Payload, Upstream};

/// The responses to one request.
struct Responses {
    incoming: Incoming,
    splitter: Splitter,
    schema: Arc<Schema>,
    /// Whether a mapping reads them.
    is_mapped: bool,
    is_over: bool,
}

enum Failure {
    Transport(Fault),
    /// Of the call.
    Status(Status),
    /// Of the request, within a stream; it has no code.
    Said(String),
}

/// The request that a mapping wrote as JSON.
pub(crate) fn of_json(json: &Bytes, upstream: &Upstream, streams: bool) -> Result<Payload, Unfit> {
    let request = rest::read(Side::Request, json, None, &mut Api::Openai.losses())?;
    Ok(Payload::concat(
        grpc::write(Side::Request, &request)
            .into_iter()
            .chain([grpc::addressed(&upstream.upstream_model, streams)]),
    ))
}

/// Makes a request one of gRPC, for which so much time is `left`, and gives its body.
pub(crate) fn frame(headers: &mut HeaderMap, message: &Payload, left: Duration) -> Payload {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(FRAMED));
    headers.insert(TE, HeaderValue::from_static("trailers"));
    if let Ok(timeout) = format!("{}m", left.as_millis().clamp(1, 99_999_999)).parse() {
        headers.insert("grpc-timeout", timeout);
    }
    Payload::concat([Bytes::from(Prefix::Grpc.of(message.size())).into(), message.clone()])
}

/// Waits for the first message, and where there is only one, for the trailers. `limit` bounds a message in bytes.
pub(crate) async fn answer(
    response: Response<Incoming>,
    upstream: &Upstream,
    streams: bool,
    limit: usize,
) -> Result<Response<Feed>, Fault> {
    let (head, incoming) = response.into_parts();
    if !head.status.is_success() {
        return Ok(Response::from_parts(head, Feed::whole(Bytes::new())));
    }
    let (splitter, schema) = (Splitter::new(Prefix::Grpc, limit), Arc::clone(&upstream.schema));
    let responses =
        Responses { incoming, splitter, schema, is_mapped: upstream.adapter.is_some(), is_over: false };
    let begun = match Status::from_header_map(&head.headers) {
        Some(trailers_only) => Err(Failure::Status(trailers_only)),
        None if streams => responses.flowing().await,
        None => responses.only().await,
    };
    // What follows the first line is a trace of the server's code.
    let error = |words: &str| {
        Feed::whole(serde_json::json!({"error": words.lines().next().unwrap_or_default()}).to_string().into())
    };
    let (status, feed) = match begun {
        Ok(feed) => (StatusCode::OK, feed),
        Err(Failure::Transport(fault)) => return Err(fault),
        Err(Failure::Status(status)) => (http_status(status.code()), error(status.message())),
        Err(Failure::Said(words)) => (StatusCode::BAD_REQUEST, error(&words)),
    };
    let mut response = Response::from_parts(head, feed);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(if streams { FRAMED } else { BARE }));
    Ok(response)
}

impl Responses {
    async fn only(mut self) -> Result<Feed, Failure> {
        let message = self.message().await?.ok_or(Failure::Transport(Fault::Empty))?;
        if self.message().await?.is_some() {
            return Err(malformed(()));
        }
        if !self.is_mapped {
            return Ok(Feed::whole(message));
        }
        Ok(Feed::whole(
            grpc::read(Side::Response, &message)
                .map_err(malformed)?
                .by_name()
                .ok_or_else(|| malformed(()))?
                .into(),
        ))
    }

    async fn flowing(mut self) -> Result<Feed, Failure> {
        let first = self.next().await?;
        let rest = stream::try_unfold(self, |mut responses| async {
            if responses.is_over {
                return Ok(None);
            }
            match responses.next().await {
                Ok(piece) => Ok(Some((piece, responses))),
                Err(Failure::Transport(fault)) => Err(fault),
                Err(Failure::Status(_)) => Err(Fault::Cut),
                Err(Failure::Said(_)) => Err(Fault::Aborted),
            }
        });
        Ok(Feed::of(stream::iter([Ok(first)]).chain(rest)))
    }

    /// Only the mark of the last response proves a stream whole.
    async fn next(&mut self) -> Result<Bytes, Failure> {
        let message = self.message().await?.ok_or(Failure::Transport(Fault::Cut))?;
        let StreamResponse { error, response } = grpc::decode(&message).map_err(malformed)?;
        if !error.is_empty() {
            return Err(Failure::Said(error));
        }
        let response = grpc::read(Side::Response, &response).map_err(malformed)?;
        response.conform(Side::Response, &self.schema.outputs).map_err(malformed)?;
        self.is_over = response.flag(FINAL);
        if !self.is_mapped {
            return Ok(Prefix::Grpc.frame(&message));
        }
        Ok(lines::line(response.by_name().ok_or_else(|| malformed(()))?.as_bytes()))
    }

    /// `None` when the trailers say that all is well.
    async fn message(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            if let Some(frame) = self.splitter.pop().map_err(malformed)? {
                return if frame.flags == 0 { Ok(Some(frame.payload)) } else { Err(malformed(())) };
            }
            let frame =
                self.incoming.frame().await.and_then(Result::ok).ok_or(Failure::Transport(Fault::Cut))?;
            match frame.trailers_ref().and_then(Status::from_header_map) {
                Some(status) if status.code() == Code::Ok && self.splitter.is_empty() => return Ok(None),
                Some(status) => return Err(Failure::Status(status)),
                None => self.splitter.push(&frame.into_data().unwrap_or_default()),
            }
        }
    }
}

fn malformed<T>(_why: T) -> Failure {
    Failure::Transport(Fault::Malformed)
}

/// As `google/rpc/code.proto` has it, but that no code blames the caller which a server may give for its own state.
const fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::OutOfRange | Code::Unimplemented => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _of_the_server => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
