//! Client-facing errors: the only module that renders an error for a client.
//!
//! Each stage's errors are converted to a stable code, a message with a hint, and retry advice, in the error format of
//! the client's API. Nothing internal is exposed: no addresses, and no upstream error text unless the client is at
//! fault.

mod transport;

use std::borrow::Cow;
use std::time::Duration;

use base::Code;
use bytes::Bytes;
use dialect::{ClientApi, ClientFormat};
use http::header::{ALLOW, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{Response, StatusCode};
use jwt::TokenErrorKind;
use tonic::metadata::MetadataMap;
use tonic::{Code as Grpc, Status};
use wire::call::CallFailure;

use crate::ingress::{ResponseBody, headers};

/// The retry delay when the real one is unknown, as after a concurrency limit.
pub const DEFAULT_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The kind of I/O error that every failure of the region's bucket has.
pub const BUCKET_UNAVAILABLE: std::io::ErrorKind = std::io::ErrorKind::HostUnreachable;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const SHOULD_RETRY: &str = "x-should-retry";

/// The result of handling a request.
pub type HandlerResult = Result<Response<ResponseBody>, Rejection>;

/// An error response for a client. It is one pointer, because every stage's result has room for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection(Box<RejectionDetails>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct RejectionDetails {
    code: Code,
    message: Cow<'static, str>,
    param: Option<Cow<'static, str>>,
    retry_after: Option<Duration>,
    /// The upstream's own status and body, if the client is at fault.
    upstream: Option<Box<(u16, Bytes)>>,
    /// The status with which the upstream failed, whoever is at fault.
    upstream_status: Option<u16>,
    allow: Option<&'static str>,
    /// Rate limit headers, or the upstream's request id.
    headers: Option<Box<HeaderMap>>,
    /// The debug header, for keys with debug permission.
    debug: Option<Box<HeaderValue>>,
    /// The reason why a JWT was refused. It reaches the failure log, and never the client.
    token_error: Option<TokenErrorKind>,
}

impl Rejection {
    #[cold]
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self(Box::new(RejectionDetails {
            code,
            message: message.into(),
            param: None,
            retry_after: None,
            upstream: None,
            upstream_status: None,
            allow: None,
            headers: None,
            debug: None,
            token_error: None,
        }))
    }

    /// Adds the debug header.
    pub fn with_debug_header(mut self, value: Option<HeaderValue>) -> Self {
        self.0.debug = value.map(Box::new);
        self
    }

    /// Adds the id under which the upstream knows the failed request.
    pub fn with_upstream_request_id(mut self, id: Option<&str>) -> Self {
        if let Some(id) = id.and_then(|id| HeaderValue::from_bytes(id.as_bytes()).ok()) {
            self.0.headers.get_or_insert_default().insert(egress::call::headers::UPSTREAM_REQUEST_ID, id);
        }
        self
    }

    /// Marks the error of a call that was billed, so that clients and batches do not repeat it on their own.
    pub fn without_retry(mut self, cost: Option<HeaderValue>) -> Self {
        self.0.headers.get_or_insert_default().extend(cost.map(|cost| (headers::COST, cost)));
        self.0.headers.get_or_insert_default().insert(SHOULD_RETRY, HeaderValue::from_static("false"));
        self
    }

    pub fn allows_retry(&self) -> bool {
        self.0.headers.as_ref().is_none_or(|headers| !headers.contains_key(SHOULD_RETRY))
    }

    pub(crate) fn with_token_error(mut self, token_error: Option<TokenErrorKind>) -> Self {
        self.0.token_error = token_error;
        self
    }

    pub fn token_error(&self) -> Option<TokenErrorKind> {
        self.0.token_error
    }

    pub fn with_param(mut self, param: impl Into<Cow<'static, str>>) -> Self {
        self.0.param = Some(param.into());
        self
    }

    /// Sets the `Allow` header of a 405 response.
    pub fn allow(mut self, methods: &'static str) -> Self {
        self.0.allow = Some(methods);
        self
    }

    pub fn rate_limit_headers(mut self, value: HeaderMap) -> Self {
        self.0.headers = (!value.is_empty()).then(|| Box::new(value));
        self
    }

    pub fn retry_after(mut self, wait: Duration) -> Self {
        self.0.retry_after = Some(wait);
        self
    }

    pub fn code(&self) -> Code {
        self.0.code
    }

    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Whether an upstream's response caused the error.
    pub fn is_from_upstream(&self) -> bool {
        self.0.upstream_status.is_some()
    }

    pub fn status(&self) -> u16 {
        self.0.upstream.as_ref().map_or_else(|| self.0.code.status(), |upstream| upstream.0)
    }

    /// The error as the last event of a stream whose headers were already sent.
    pub fn event(&self, form: ClientFormat) -> Bytes {
        form.error_event(self.0.code, &self.0.message)
    }

    /// The error as an HTTP response in `api`.
    pub fn response(self, api: ClientApi) -> Response<ResponseBody> {
        let status = StatusCode::from_u16(self.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = match self.0.upstream {
            Some(upstream) => upstream.1,
            None => api.error_body(self.0.code, &self.0.message, self.0.param.as_deref(), self.0.retry_after),
        };
        let mut response = Response::new(ResponseBody::buffered(body));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.extend(self.0.headers.map(|more| *more).unwrap_or_default());
        headers.insert(CONTENT_TYPE, JSON);
        // The body may have the API's or the upstream's own word for the code.
        headers.insert(headers::ERROR, HeaderValue::from_static(self.0.code.as_str()));
        if let Some(wait) = self.0.retry_after {
            headers.insert(RETRY_AFTER, HeaderValue::from(seconds(wait)));
        }
        // OpenAI's and Anthropic's clients retry every 409 unless this header is set.
        if self.0.code == Code::IdempotencyKeyUsed {
            headers.insert(SHOULD_RETRY, HeaderValue::from_static("false"));
        }
        if let Some(methods) = self.0.allow {
            headers.insert(ALLOW, HeaderValue::from_static(methods));
        }
        if let Some(value) = self.0.debug {
            headers.insert(headers::DEBUG, *value);
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }

    /// KServe has no field for the error code, so clients read it from the header.
    pub fn into_kserve(self) -> Response<ResponseBody> {
        let body = serde_json::json!({"error": self.0.message});
        self.response(ClientApi::Openai).map(|_other| ResponseBody::buffered(body.to_string().into()))
    }

    /// Maps statuses as in `google/rpc/code.proto`. An exhausted budget gets a code that clients do not retry. The error code
    /// is in the header.
    pub fn into_grpc(self) -> Status {
        let code = match self.0.code.status() {
            _any if self.0.code == Code::UpstreamError => match self.0.upstream_status {
                Some(dialect::kserve::grpc::UNKNOWN_STATUS) => Grpc::Unknown,
                Some(501) => Grpc::Unimplemented,
                Some(_) | None => Grpc::Internal,
            },
            _any if self.0.code == Code::UpstreamInvalid => Grpc::Internal,
            401 => Grpc::Unauthenticated,
            402 => Grpc::FailedPrecondition,
            403 => Grpc::PermissionDenied,
            404 => Grpc::NotFound,
            408 | 504 => Grpc::DeadlineExceeded,
            409 => Grpc::Aborted,
            413 | 429 => Grpc::ResourceExhausted,
            400..500 => Grpc::InvalidArgument,
            502 | 503 => Grpc::Unavailable,
            _other => Grpc::Internal,
        };
        // Clients refuse more than 8 KiB of metadata.
        let message: String = self.0.message.chars().take(500).collect();
        Status::with_metadata(
            code,
            message,
            MetadataMap::from_headers(self.into_kserve().into_parts().0.headers),
        )
    }

    /// The form that is sent to the edge that forwarded a client's request.
    pub fn into_failure(self) -> CallFailure {
        let retry_after_ms = self.0.retry_after.and_then(|wait| wait.as_millis().try_into().ok());
        CallFailure {
            code: self.0.code,
            message: self.0.message.into_owned(),
            upstream_status: None,
            body: None,
            retry_after_ms,
        }
    }

    /// The time after which a retry may succeed, if known.
    pub fn retry_delay(&self) -> Option<Duration> {
        self.0.retry_after
    }
}

/// Whole seconds, at least one, rounded up so that a retry is not too early.
fn seconds(wait: Duration) -> u64 {
    wait.as_secs().saturating_add(u64::from(wait.subsec_nanos() > 0)).max(1)
}

impl From<wire::registration::RegistrationRefusal> for Rejection {
    fn from(refusal: wire::registration::RegistrationRefusal) -> Self {
        Self::new(refusal.code, refusal.message)
    }
}

impl From<CallFailure> for Rejection {
    fn from(failure: CallFailure) -> Self {
        let upstream = match (failure.upstream_status, failure.body) {
            (Some(status @ 400..=499), Some(body)) => Some(Box::new((status, Bytes::from(body)))),
            (Some(_) | None, Some(_) | None) => None,
        };
        let retry_after = failure.retry_after_ms.map(|ms| Duration::from_millis(ms.into()));
        let mut rejection = Self::new(failure.code, failure.message);
        (rejection.0.retry_after, rejection.0.upstream) = (retry_after, upstream);
        rejection.0.upstream_status = failure.upstream_status;
        rejection
    }
}

#[cfg(test)]
mod tests;
