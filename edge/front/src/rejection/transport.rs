//! Rejections for errors in a request's path, headers and body, and for a response that ends early.

use base::Code;
use dialect::canon::ConversionError;
use dialect::framing::multipart::MultipartError;

use crate::ingress::headers::{InvalidHeaderError, PRIORITY, USER};
use crate::ingress::idempotency_key::IDEMPOTENCY_KEY;
use crate::ingress::{BodyAbortedError, BodyError, PathError, tags};
use crate::rejection::{DEFAULT_RETRY_AFTER, Rejection};

impl Rejection {
    /// The error that ends a truncated stream. A finish reason is never invented.
    pub fn truncated(code: Code) -> Self {
        Self::new(code, cut_message(code))
    }

    /// As [`Self::truncated`], with the upstream's reason if the client may see it.
    pub fn of_cut(tail: &wire::call::CallTail) -> Self {
        let code = tail.code.unwrap_or(Code::UpstreamCut);
        tail.reason
            .as_deref()
            .map_or_else(|| Self::truncated(code), |reason| Self::new(code, reason.to_owned()))
    }
}

/// The message for a truncated stream.
const fn cut_message(code: Code) -> &'static str {
    match code {
        Code::UpstreamTimeout => "The model stopped sending; the response is incomplete.",
        Code::DeadlineExceeded => "The request timed out; the response is incomplete.",
        Code::MeshUnreachable => "The connection to the model's region was lost; the response is incomplete.",
        _any_other => "The model's response was cut off; it is incomplete.",
    }
}

impl From<runtime::JoinError> for Rejection {
    fn from(_lost: runtime::JoinError) -> Self {
        Self::new(Code::Internal, "The request could not be processed. Try again.")
    }
}

impl From<PathError> for Rejection {
    fn from(error: PathError) -> Self {
        match error {
            PathError::NotFound => Self::new(
                Code::NotFound,
                "There is no such path. Chat requests go to /v1/chat/completions, /v1/responses, /v1/messages or /v1beta/models/MODEL:generateContent; GET /v1/models lists the available models. The web console has its own port: `portolan console` prints its link.",
            ),
            PathError::HeadersTooLarge { limit } => {
                Self::new(Code::HeadersTooLarge, format!("The headers exceed the limit of {limit} bytes."))
            }
            PathError::Loop => Self::new(
                Code::InvalidRequest,
                "The request has come back to the gateway that sent it. Ask your operator to correct the address of the model's provider or server.",
            ),
            PathError::MethodNotAllowed(allow) => {
                Self::new(Code::MethodNotAllowed, format!("This path takes {allow} only.")).allow(allow)
            }
        }
    }
}

impl From<InvalidHeaderError> for Rejection {
    fn from(InvalidHeaderError(name): InvalidHeaderError) -> Self {
        let expected = match name {
            USER => "1 to 256 bytes, once",
            IDEMPOTENCY_KEY => "1 to 255 printable ASCII characters, once",
            PRIORITY => "`interactive` or `batch`, once",
            _ if tags::HEADERS.contains(&name) => tags::EXPECTED,
            _scenario => "one name of letters, digits, `-`, `_` and `.`",
        };
        Self::new(
            Code::InvalidRequest,
            format!("The header `{name}` must be {expected}. Correct it or leave it out."),
        )
    }
}

impl From<BodyError> for Rejection {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::TooLarge { limit } => {
                Self::new(Code::BodyTooLarge, format!("The body exceeds the limit of {limit} bytes."))
            }
            BodyError::Timeout(within) => Self::new(
                Code::RequestTimeout,
                format!("The body did not arrive within {} seconds.", within.as_secs()),
            ),
            BodyError::Truncated => {
                Self::new(Code::InvalidRequest, "The request body was truncated. Send the request again.")
            }
            BodyError::UnknownCoding => Self::new(
                Code::UnsupportedMediaType,
                "The Content-Encoding is not supported. Use gzip, deflate, br or zstd, and at most two of them.",
            ),
            BodyError::Undecodable => Self::new(
                Code::InvalidRequest,
                "The body does not match its Content-Encoding. Send it whole, or without that header if it is not compressed.",
            ),
            BodyError::MemoryExhausted(_full) => {
                Self::new(Code::Overloaded, "This node has no memory left for request bodies. Retry shortly.")
                    .retry_after(DEFAULT_RETRY_AFTER)
            }
        }
    }
}

impl From<MultipartError> for Rejection {
    fn from(error: MultipartError) -> Self {
        Self::new(Code::InvalidRequest, format!("The form cannot be read: {error}."))
    }
}

impl From<BodyAbortedError> for Rejection {
    fn from(BodyAbortedError: BodyAbortedError) -> Self {
        Self::truncated(Code::UpstreamCut)
    }
}

impl From<std::io::Error> for Rejection {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == super::BUCKET_UNAVAILABLE {
            let message = "The bucket that stores files, batches and responses is unavailable. Retry shortly; requests that need no stored object are served.";
            return Self::new(Code::StorageFull, message).retry_after(DEFAULT_RETRY_AFTER);
        }
        tracing::warn!(%error, "cannot use the files directory");
        Self::new(Code::StorageFull, "This node cannot use its disk at the moment. Send the request again.")
            .retry_after(DEFAULT_RETRY_AFTER)
    }
}

impl From<ConversionError> for Rejection {
    fn from(error: ConversionError) -> Self {
        let message = match error.param.as_str() {
            "" => error.message,
            _field => error.to_string(),
        };
        let rejection = Self::new(Code::InvalidRequest, message);
        if error.param.is_empty() { rejection } else { rejection.with_param(error.param) }
    }
}
