//! Builds the upstream request head: path, allowed client headers, trace context and authentication.

use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, HOST, VIA};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use runtime::Host;
use telemetry::trace::TraceContext;
use wire::call::CallHead;
use wire::catalog::{BalancePolicy, Operation, Transport};

use crate::call::{api, headers, mcp};
use crate::credential::{RequestAuth, client};
use crate::pool::instance::UpstreamInstance;

/// The room for the headers that the gateway and hyper add.
const OWN_HEADERS: usize = 9;

/// The upstream that a request goes to, and the credential that authenticates the request there.
#[derive(Clone, Copy)]
pub(crate) struct Recipient<'a> {
    pub(crate) instance: &'a UpstreamInstance,
    pub(crate) auth: Option<&'a RequestAuth>,
    /// This mesh's entry for the header `Via`.
    pub(crate) via: Option<&'a HeaderValue>,
}

/// Builds the request head, under `span` if this node traces the call. With `absolute`, the target includes scheme and
/// host. Returns `None` if no valid request can be formed or the upstream's API lacks the operation. Only a signature
/// needs `body`.
pub(crate) fn build(
    host: &Host,
    Recipient { instance, auth, via }: Recipient<'_>,
    call: &CallHead,
    body: &[u8],
    absolute: bool,
    span: Option<TraceContext>,
) -> Option<Request<()>> {
    let upstream = &instance.spec;
    let mut request = Request::new(());
    let (method, uri) = request_line(instance, call, auth.and_then(RequestAuth::query), absolute)?;
    let headers = request.headers_mut();
    headers.try_reserve(OWN_HEADERS + call.headers.len()).ok()?;
    if !absolute {
        headers.insert(HOST, upstream.origin.host_header().clone());
    }
    match call.mcp() {
        Some(message) => mcp::add_headers(message, headers)?,
        None => copy_client_headers(call, headers),
    }
    if let Some(sent) = &call.credential {
        client::add_account_headers(&sent.credential, headers)?;
    }
    headers::add_request_id(call.request, headers);
    if call.passthrough().is_none() && !headers.contains_key(CONTENT_TYPE) {
        headers.insert(CONTENT_TYPE, const { HeaderValue::from_static("application/json") });
    }
    // Responses are parsed in transit. A compressed response is rejected.
    headers.insert(ACCEPT_ENCODING, const { HeaderValue::from_static("identity") });
    if upstream.uses_msgpack() {
        headers.extend(
            [CONTENT_TYPE, ACCEPT]
                .map(|name| (Some(name), HeaderValue::from_static(dialect::framing::msgpack::MEDIA_TYPE))),
        );
    }
    api::add_required_headers(call.dialect, headers);
    if upstream.serving.speed.is_some() || upstream.serving.balance == BalancePolicy::Headroom {
        headers.insert(
            const { HeaderName::from_static("endpoint-load-metrics-format") },
            HeaderValue::from_static("text"),
        );
    }
    instance.prepared.set_headers(upstream, call, headers)?;
    let key_dialect = api::key_dialect(call.dialect, || instance.engine());
    if let Some((name, value)) = auth.and_then(|auth| auth.header(key_dialect)) {
        headers::set_secret(headers, name, value)?;
    } else if let Some(auth) = auth {
        let name = upstream.origin.host_header().to_str().ok()?;
        let target = uri.path_and_query()?.as_str();
        let signed =
            signing::SignableRequest { method: method.as_str(), host: name, target, body, at: host.wall() };
        auth.sign(host, call.dialect, &signed, headers)?;
    }
    // A tool may call the gateway itself.
    if let Some(via) = via.filter(|_via| call.mcp().is_none()) {
        headers.append(VIA, via.clone());
    }
    let trace = match span {
        Some(span) => HeaderValue::try_from(span.to_string()).ok(),
        None => call.traceparent.as_ref().and_then(|value| HeaderValue::from_bytes(value.as_bytes()).ok()),
    };
    if let Some(value) = trace {
        headers.insert(const { HeaderName::from_static("traceparent") }, value);
    }
    *request.uri_mut() = uri;
    *request.method_mut() = method;
    Some(request)
}

/// The method and the target, with the `query` that authenticates the request.
fn request_line(
    instance: &UpstreamInstance,
    call: &CallHead,
    query: Option<String>,
    absolute: bool,
) -> Option<(Method, Uri)> {
    let upstream = &instance.spec;
    let upgrades =
        upstream.origin.transport() == Transport::WebSocket || call.operation == Operation::Realtime;
    let usual = if upgrades { Method::GET } else { Method::POST };
    let (method, mut path) = match (call.mcp(), call.passthrough()) {
        (Some(message), _) => mcp::request_line(message, upstream),
        (None, Some(line)) => (line.method.parse().ok()?, line.target.as_str().into()),
        (None, None) if query.is_some() => (usual, api::path(call, upstream)?),
        (None, None) => return Some((usual, instance.prepared.target(upstream, call, absolute)?)),
    };
    if let Some(query) = query {
        path = format!("{path}{}{query}", if path.contains('?') { '&' } else { '?' }).into();
    }
    Some((method, upstream.origin.target(&path, absolute)?))
}

/// Applies the allowlist again instead of trusting the forwarding node to have done so.
fn copy_client_headers(call: &CallHead, headers: &mut HeaderMap) {
    for (name, value) in &call.headers {
        let is_of_route = call.passthrough().is_some() && super::passthrough::is_request_header(name);
        let parsed = if is_of_route { name.parse().ok() } else { headers::upstream_name(name) };
        if api::accepts_header(call.dialect, name)
            && let (Some(name), Ok(value)) = (parsed, HeaderValue::from_bytes(value))
        {
            headers.append(name, value);
        }
    }
}
