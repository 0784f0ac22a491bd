//! An OTLP export as a unary gRPC call.

use std::time::Duration;

use bytes::Bytes;
use dialect::framing::prefixed::LengthPrefix;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderValue, Request, Response};
use telemetry::trace::ExportError;
use tonic::Code;

pub(super) const PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// The flag and the length before a message.
const PREFIX_BYTES: usize = 5;

pub(super) fn frame(mut request: Request<Bytes>) -> Request<Bytes> {
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    request.map(|message| LengthPrefix::Grpc.frame(&message))
}

/// The message of a response whose trailers are among its headers. An error leaves out the collector's text, which may
/// quote a credential.
pub(super) fn message(response: &Response<Bytes>) -> Result<Bytes, ExportError> {
    let headers = response.headers();
    let body = response.body();
    let code = headers.get("grpc-status").map_or(Code::Unknown, |code| Code::from_bytes(code.as_bytes()));
    // These are the codes that OTLP allows a retry for. A collector that can recover from exhaustion adds details.
    let is_temporary = match code {
        Code::Ok => return Ok(body.slice(PREFIX_BYTES.min(body.len())..)),
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => true,
        Code::ResourceExhausted => headers.contains_key("grpc-status-details-bin"),
        _permanent => false,
    };
    Err(ExportError {
        reason: format!("the collector responded with gRPC status {code:?}"),
        retry_after: is_temporary.then_some(Duration::ZERO),
    })
}
