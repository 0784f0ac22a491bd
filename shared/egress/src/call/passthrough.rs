//! The headers of a passthrough route, and its response, which reaches the client unparsed.

use http::response::Parts;
use http::{HeaderMap, HeaderValue};
use upstream::HealthSignal;

use super::opaque::{BodyReader, OpaqueStream};
use super::source::BodySource;
use super::{AttemptProgress, ExchangeError, ResponseContent, UpstreamAttempt};
use crate::Origin;
use crate::credential::RequestAuth;

/// The start of every route's path at an edge.
pub const PATH_PREFIX: &str = "/passthrough/";

/// The headers that upstreams need beyond those of a model's request: for ranges and conditions.
const REQUEST_HEADERS: [&str; 7] = [
    "content-range",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "range",
];

/// The headers that clients need beyond those of a model's response: for polling and stored files.
const RESPONSE_HEADERS: [&str; 9] = [
    "accept-ranges",
    "content-encoding",
    "content-range",
    "etag",
    "last-modified",
    "link",
    "openai-poll-after-ms",
    "range",
    "retry-after",
];

/// The response headers whose value is one address.
const ADDRESS_HEADERS: [&str; 6] = [
    "azure-asyncoperation",
    "content-location",
    "location",
    "operation-location",
    "x-goog-upload-control-url",
    "x-goog-upload-url",
];

/// The prefix of the headers of Google's resumable uploads, in both directions.
const UPLOAD_PREFIX: &str = "x-goog-upload-";

/// Whether the client header `name` (lower case) is forwarded on passthrough routes only.
pub fn is_request_header(name: &str) -> bool {
    REQUEST_HEADERS.contains(&name) || name.starts_with(UPLOAD_PREFIX)
}

/// Replaces each address in a response's headers for which `replace` returns another.
pub fn replace_addresses(headers: &mut HeaderMap, replace: impl Fn(&str) -> Option<String>) {
    for (name, value) in headers.iter_mut() {
        let Ok(text) = value.to_str() else { continue };
        let replaced = match name.as_str() {
            "link" => Some(replace_links(text, &replace)),
            name if ADDRESS_HEADERS.contains(&name) => replace(text),
            _other => None,
        };
        if let Some(replaced) = replaced.and_then(|text| HeaderValue::try_from(text.into_bytes()).ok()) {
            *value = replaced;
        }
    }
}

/// A `Link` header has each address in angle brackets (RFC 8288).
fn replace_links(links: &str, replace: &impl Fn(&str) -> Option<String>) -> String {
    let replace_link = |link: &str| {
        let (before, address) = link.strip_suffix('>')?.rsplit_once('<')?;
        Some(format!("{before}<{}>", replace(address)?))
    };
    links.split_inclusive('>').map(|link| replace_link(link).unwrap_or_else(|| link.to_owned())).collect()
}

/// Turns the addresses below the upstream's URL into paths of `route`, because the client's key is valid only there.
pub(super) fn redirect_to_route(headers: &mut HeaderMap, origin: &Origin, route: &str) {
    replace_addresses(headers, |address| Some(format!("{PATH_PREFIX}{route}{}", origin.path_of(address)?)));
}

/// Whether a status concerns the client's request. The others concern the gateway's key or the upstream's health.
pub(super) const fn is_for_client(status: u16) -> bool {
    matches!(status, 200..500) && !matches!(status, 401 | 402 | 407 | 429)
}

pub(super) fn copy_headers(from: &HeaderMap, to: &mut HeaderMap) {
    let passes = |name: &str| {
        RESPONSE_HEADERS.contains(&name) || ADDRESS_HEADERS.contains(&name) || name.starts_with(UPLOAD_PREFIX)
    };
    for name in from.keys().filter(|name| passes(name.as_str())) {
        to.remove(name);
        for value in from.get_all(name) {
            to.append(name, value.clone());
        }
    }
}

impl UpstreamAttempt<'_> {
    /// Streams a successful response, whatever its size. Any other is read whole, since it may quote the credential.
    pub(super) async fn read_passthrough(
        &self,
        source: Box<BodySource>,
        head: &Parts,
        auth: Option<&RequestAuth>,
        progress: &mut AttemptProgress,
    ) -> Result<ResponseContent, ExchangeError> {
        let mut reader = BodyReader::new(source, None);
        progress.first_byte = Some(self.now());
        if head.status.is_success() {
            return Ok(ResponseContent::Opaque(Box::new(OpaqueStream::new(reader, None, None, None))));
        }
        let body = self.read_all(&mut reader, self.shared.options.max_reply).await?;
        reader.source.permit.set_health(HealthSignal::Good);
        reader.source.finish();
        let masked = auth.map(|auth| auth.mask_secrets(&body)).filter(|masked| *masked != body);
        Ok(ResponseContent::Buffered(masked.unwrap_or(body), None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_below_the_base_url_lead_to_the_route() {
        let origin: Origin = "https://ocr.example/api".parse().unwrap();
        let redirected = |name: &'static str, value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(name, HeaderValue::from_static(value));
            redirect_to_route(&mut headers, &origin, "ocr");
            headers[name].to_str().unwrap().to_owned()
        };
        for own in ["https://OCR.example:443/api/jobs/1?v=2", "/api/jobs/1?v=2"] {
            assert_eq!(redirected("operation-location", own), "/passthrough/ocr/jobs/1?v=2");
        }
        for other in [
            "https://ocr.example/apis/1",
            "https://ocr.example:8443/api/1",
            "https://cdn.example/api/1",
            "jobs/1",
        ] {
            assert_eq!(redirected("location", other), other);
        }
        assert_eq!(
            redirected(
                "link",
                "<https://ocr.example/api/jobs?page=2>; rel=next, <https://docs.example/>; rel=help"
            ),
            "</passthrough/ocr/jobs?page=2>; rel=next, <https://docs.example/>; rel=help"
        );
    }
}
