//! A complete response as it is stored for a replay.

use std::time::Duration;

use base::RequestId;
use bytes::Bytes;
use edge_front::ingress::{ResponseBody, headers};
use http::header::{AGE, CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use wire::idempotency::ReplayedResponse;

/// Largest cached body, in bytes: a stream of about 15,000 events.
pub const MAX_BODY_BYTES: usize = 4 * 1024 * 1024;
/// Bytes counted per entry in addition to its headers and body.
const ENTRY_OVERHEAD_BYTES: usize = 768;

/// The status and the headers that describe the body. Rate limit and timing headers would be out of date in a replay.
pub(crate) fn response_head(response: &Response<ResponseBody>) -> ReplayedResponse {
    let header =
        |name: HeaderName| Some((name.to_string(), response.headers().get(name)?.as_bytes().to_vec()));
    let headers = [
        CONTENT_TYPE,
        CACHE_CONTROL,
        headers::LOST,
        headers::FALLBACK,
        HeaderName::from_static(dialect::kserve::rest::JSON_LENGTH_HEADER),
        HeaderName::from_static(dialect::openai::extension::METADATA_HEADER),
    ]
    .into_iter()
    .filter_map(header)
    .collect();
    ReplayedResponse { status: response.status().as_u16(), headers, body: Bytes::new() }
}

/// The cached response to an earlier request.
#[derive(Clone, Debug)]
pub struct CachedResponse {
    /// The request that produced it.
    pub request: RequestId,
    pub stored: ReplayedResponse,
}

impl CachedResponse {
    /// Builds the replay as one buffered body, with `extra_headers` that mark it as such.
    pub fn into_response(
        self,
        extra_headers: impl IntoIterator<Item = (HeaderName, HeaderValue)>,
    ) -> Response<ResponseBody> {
        let ReplayedResponse { status, headers: stored, body } = self.stored;
        let mut response = Response::new(ResponseBody::buffered(body));
        *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::OK);
        let headers = response.headers_mut();
        for (name, value) in stored {
            if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
                headers.insert(name, value);
            }
        }
        headers.extend(extra_headers);
        headers.extend(
            HeaderValue::try_from(self.request.to_string()).map(|of| (headers::ORIGINAL_REQUEST_HEADER, of)),
        );
        response
    }

    /// The bytes that count against a cache.
    pub fn size(&self) -> usize {
        let headers: usize = self.stored.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        ENTRY_OVERHEAD_BYTES + headers + self.stored.body.len()
    }
}

/// A cached response that replaces an error.
#[derive(Debug)]
pub struct StaleResponse {
    pub cached: CachedResponse,
    pub(super) age: Duration,
}

impl StaleResponse {
    /// The name of this fallback in headers and metrics.
    pub const FALLBACK: &str = "cached";

    /// The response with the fallback header and its age in seconds (RFC 9111, section 5.1).
    pub fn response(&self) -> Response<ResponseBody> {
        self.cached.clone().into_response([
            (headers::FALLBACK, HeaderValue::from_static(Self::FALLBACK)),
            (AGE, self.age.as_secs().into()),
        ])
    }
}
