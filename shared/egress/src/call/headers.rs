//! Header filtering. Request headers use an allowlist, because a denylist would miss some header that carries a key
//! (case B112). Response headers all pass, except those about the upstream's connection or origin.

use http::HeaderName;
use http::header::{CONNECTION, HeaderMap};

/// Client headers that are forwarded to upstreams. None carries a credential.
const TO_UPSTREAM: [&str; 11] = [
    "accept",
    "accept-language",
    "anthropic-beta",
    "anthropic-version",
    "baggage",
    "content-type",
    dialect::kserve::rest::JSON_LENGTH_HEADER,
    "openai-beta",
    "tracestate",
    "user-agent",
    "x-request-id",
];

/// Prefix of the metadata headers of OpenAI's and Anthropic's SDKs: language, version, retry count.
const SDK_METADATA_PREFIX: &str = "x-stainless-";

/// Upstream headers that are never forwarded. They describe the upstream's connection, its origin or the body before
/// processing.
const NOT_TO_CALLER: [&str; 22] = [
    "alt-svc",
    "clear-site-data",
    "connection",
    "content-encoding",
    "content-length",
    "date",
    "etag",
    "keep-alive",
    "location",
    "nel",
    "proxy-authenticate",
    "proxy-connection",
    "refresh",
    "report-to",
    "server",
    "set-cookie",
    "strict-transport-security",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "www-authenticate",
];

/// Prefixes of CORS, transport and provider rate limit headers, and of the headers that only the gateway may set.
const STRIPPED_PREFIXES: [&str; 6] =
    ["access-control-", "grpc-", "sec-websocket-", "x-portolan-", "x-ratelimit-", "anthropic-ratelimit-"];

/// Whether the client header `name` (lower case) is forwarded to upstreams.
#[must_use]
pub fn passes_to_upstream(name: &str) -> bool {
    TO_UPSTREAM.contains(&name) || name.starts_with(SDK_METADATA_PREFIX)
}

/// Returns the client headers that are forwarded to upstreams, in wire format.
#[must_use]
pub fn for_upstream(headers: &HeaderMap) -> Vec<(String, Vec<u8>)> {
    let passing = headers.iter().filter(|(name, _value)| passes_to_upstream(name.as_str()));
    passing.map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec())).collect()
}

/// Removes the response headers that the client must not see.
pub(crate) fn for_caller(headers: &mut HeaderMap) {
    let nominated: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in &nominated {
        headers.remove(name);
    }
    let is_stripped = |name: &&HeaderName| {
        let name = name.as_str();
        NOT_TO_CALLER.contains(&name) || STRIPPED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    };
    let stripped: Vec<HeaderName> = headers.keys().filter(is_stripped).cloned().collect();
    for name in &stripped {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    /// Case B112.
    #[test]
    fn b112_no_credential_of_the_caller_passes() {
        let sent = map(&[
            ("authorization", "Bearer vk-1"),
            ("x-api-key", "vk-2"),
            ("api-key", "vk-3"),
            ("x-goog-api-key", "vk-4"),
            ("xi-api-key", "vk-5"),
            ("cookie", "s=6"),
            ("proxy-authorization", "x"),
            ("x-internal-secret", "7"),
            ("content-type", "application/json"),
            ("x-stainless-lang", "python"),
        ]);
        let names: Vec<_> = for_upstream(&sent).into_iter().map(|(name, _value)| name).collect();
        assert_eq!(names, ["content-type", "x-stainless-lang"]);
    }

    #[test]
    fn what_belongs_to_the_upstreams_connection_stays_there() {
        let mut answer = map(&[
            ("connection", "keep-alive, X-Hop"),
            ("keep-alive", "timeout=5"),
            ("x-hop", "1"),
            ("set-cookie", "a=b"),
            ("content-length", "5"),
            ("access-control-allow-origin", "*"),
            ("x-ratelimit-remaining-tokens", "149984"),
            ("anthropic-ratelimit-requests-reset", "2026-01-01T00:00:00Z"),
            ("openai-processing-ms", "7"),
            ("x-unknown", "kept"),
        ]);
        for_caller(&mut answer);
        let names: Vec<_> = answer.keys().map(HeaderName::as_str).collect();
        assert_eq!(names, ["openai-processing-ms", "x-unknown"]);
    }
}
