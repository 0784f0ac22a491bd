//! Header filtering. Both directions use an allowlist, because a denylist would miss some header that carries a key
//! (case B112) or names the operator's account.

use base::RequestId;
use bytes::Bytes;
use http::header::{ACCEPT, CONNECTION, CONTENT_TYPE, HeaderMap, USER_AGENT, VIA};
use http::{HeaderName, HeaderValue};
use wire::catalog::response::ResponseRules;

/// The response header with the id that the upstream gave to the request.
pub const UPSTREAM_REQUEST_ID: HeaderName = HeaderName::from_static("x-portolan-upstream-request-id");

/// Client headers that are forwarded to upstreams. None carries a credential.
const TO_UPSTREAM: [&str; 12] = [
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
    "via",
    "x-request-id",
];

/// Prefix of the metadata headers of OpenAI's and Anthropic's SDKs: language, version, retry count.
const SDK_METADATA_PREFIX: &str = "x-stainless-";

/// Upstream headers that reach the client: those that describe the body, and those that clients read.
const TO_CALLER: [&str; 11] = [
    "cache-control",
    "content-disposition",
    "content-language",
    "content-type",
    "deprecation",
    dialect::kserve::rest::JSON_LENGTH_HEADER,
    "openai-model",
    "openai-processing-ms",
    "openai-version",
    "sunset",
    "x-reasoning-included",
];

/// Headers in which upstreams return their id of a request, by preference.
const REQUEST_IDS: [&str; 6] = [
    "request-id",
    "x-request-id",
    "x-amzn-requestid",
    "apim-request-id",
    "mistral-correlation-id",
    "x-ds-trace-id",
];

const VIA_PREFIX: &str = "1.1 portolan-";

const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const X_CLIENT_REQUEST_ID: HeaderName = HeaderName::from_static("x-client-request-id");

/// The room for the headers of a response, with the edge's own.
pub(crate) const USUAL_HEADERS: usize = 24;

/// Maximum length in bytes of an upstream's request id.
const MAX_REQUEST_ID: usize = 128;

/// Whether the client header `name` (lower case) is forwarded to upstreams.
pub fn passes_to_upstream(name: &str) -> bool {
    TO_UPSTREAM.contains(&name) || name.starts_with(SDK_METADATA_PREFIX)
}

/// The name of a client header that is forwarded. Those that every client sends are not parsed.
pub(crate) fn upstream_name(name: &str) -> Option<HeaderName> {
    match name {
        "accept" => Some(ACCEPT),
        "content-type" => Some(CONTENT_TYPE),
        "user-agent" => Some(USER_AGENT),
        other if passes_to_upstream(other) => other.parse().ok(),
        _withheld => None,
    }
}

/// Returns the client headers that are forwarded to upstreams, in wire format.
pub fn for_upstream(headers: &HeaderMap) -> Vec<(String, Vec<u8>)> {
    let passing = headers.iter().filter(|(name, _value)| passes_to_upstream(name.as_str()));
    let passing = passing.map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()));
    let mut all = Vec::new();
    for (name, value) in passing {
        // The names of a client's own proxies stay private.
        if name == "via" {
            let meshes = via_entries(&value).filter(|entry| entry.starts_with(VIA_PREFIX.as_bytes()));
            all.extend(meshes.map(|entry| (name.clone(), entry.to_vec())));
        } else {
            all.push((name, value));
        }
    }
    all
}

/// The entry of the header `Via` that stands for the mesh of these credentials (RFC 9110, section 7.6.3).
pub fn via_of_mesh(credentials: &mesh::NodeCredentials) -> Option<HeaderValue> {
    format!("{VIA_PREFIX}{:016x}", credentials.mesh_fingerprint()).try_into().ok()
}

impl crate::Egress {
    /// Whether a request with these headers was sent by this mesh, or through it.
    pub fn has_sent(&self, headers: &HeaderMap) -> bool {
        let own = self.shared.options.via.as_ref().map(HeaderValue::as_bytes);
        headers
            .get_all(VIA)
            .iter()
            .flat_map(|value| via_entries(value.as_bytes()))
            .any(|entry| Some(entry) == own)
    }
}

fn via_entries(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii)
}

/// Sends the gateway's request id in the header that OpenAI logs, and in `x-request-id` unless the client set that.
pub(crate) fn add_request_id(request: RequestId, headers: &mut HeaderMap) {
    // Probes have no id.
    if request != RequestId::default()
        && let Ok(id) = HeaderValue::from_bytes(&request.to_ascii())
    {
        headers.entry(X_REQUEST_ID).or_insert_with(|| id.clone());
        headers.insert(X_CLIENT_REQUEST_ID, id);
    }
}

/// Sets a header that has a credential; `None` if it is invalid.
pub(crate) fn set_secret(headers: &mut HeaderMap, name: &str, value: String) -> Option<()> {
    let mut value = HeaderValue::from_maybe_shared(Bytes::from(value)).ok()?;
    value.set_sensitive(true);
    headers.insert(name.parse::<HeaderName>().ok()?, value);
    Some(())
}

/// Returns the upstream's own id of the request, which is not an echo of `ours`.
pub(crate) fn request_id(headers: &HeaderMap, ours: RequestId) -> Option<&str> {
    let ids = headers.iter().filter_map(|(name, value)| {
        let name = name.as_str();
        let rank = REQUEST_IDS.iter().position(|known| *known == name)?;
        let id = value.to_str().ok()?;
        ((1..=MAX_REQUEST_ID).contains(&id.len()) && id.parse().ok() != Some(ours)).then_some((rank, id))
    });
    ids.min_by_key(|(rank, _id)| *rank).map(|(_rank, id)| id)
}

/// The text of a header that is usually absent. Comparing a response's few names costs less than hashing `name`.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(headers.keys().find(|known| known.as_str() == name)?)?.to_str().ok()
}

/// Returns the response headers that the client may see.
pub(crate) fn for_caller(headers: &HeaderMap, rules: &ResponseRules) -> HeaderMap {
    let connection = headers.keys().find(|name| **name == CONNECTION).map(|name| headers.get_all(name));
    let is_hop_by_hop = |name: &str| {
        let lists = connection.iter().flat_map(|all| all.iter()).filter_map(|value| value.to_str().ok());
        lists.flat_map(|list| list.split(',')).any(|listed| listed.trim().eq_ignore_ascii_case(name))
    };
    let passes =
        |name: &str| (TO_CALLER.contains(&name) || rules.allows_header(name)) && !is_hop_by_hop(name);
    let mut passing = HeaderMap::with_capacity(USUAL_HEADERS);
    for (name, value) in headers.iter().filter(|(name, _value)| passes(name.as_str())) {
        passing.append(name, value.clone());
    }
    passing
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    /// Case B112.
    #[test]
    fn no_credential_of_the_caller_passes() {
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
    fn response_headers_pass_by_a_list_that_operators_extend() {
        let answer = map(&[
            ("connection", "keep-alive, X-Hop"),
            ("keep-alive", "timeout=5"),
            ("x-hop", "1"),
            ("set-cookie", "a=b"),
            ("content-length", "5"),
            ("access-control-allow-origin", "*"),
            ("x-ratelimit-remaining-tokens", "149984"),
            ("anthropic-ratelimit-requests-reset", "2026-01-01T00:00:00Z"),
            ("openai-processing-ms", "7"),
            ("x-internal-host", "gpu-7"),
            ("anthropic-organization-id", "org"),
        ]);
        let passing = |allowed: &[&str]| {
            let headers = allowed.iter().map(|name| (*name).to_owned()).collect();
            let passed = for_caller(&answer, &ResponseRules { headers, ..ResponseRules::default() });
            passed.keys().map(HeaderName::as_str).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(passing(&[]), "openai-processing-ms");
        assert_eq!(passing(&["x-internal", "anthropic-*"]), "openai-processing-ms anthropic-organization-id");
        assert_eq!(passing(&["*"]), "openai-processing-ms x-internal-host anthropic-organization-id");
    }

    #[test]
    fn an_echo_of_the_gateways_request_id_is_not_the_upstreams() {
        let ours = RequestId(7);
        let mut headers = HeaderMap::new();
        add_request_id(ours, &mut headers);
        assert_eq!(request_id(&headers, ours), None);
        headers.extend(map(&[("apim-request-id", "their-77")]));
        assert_eq!(request_id(&headers, ours), Some("their-77"));
    }
}
