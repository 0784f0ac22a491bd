//! The facts about a caller that a server's `forward` setting asks for. Without that setting a server gets none.

use edge_front::identity::Caller;
use edge_front::ingress::headers::USER;
use edge_route::request::CallRequest;
use http::HeaderMap;
use jwt::{Purpose, VerifiedToken};
use mcp::{ServerName, encode_value};
use serde_json::Value;
use wire::call::McpCaller;
use wire::catalog::policy::mcp::McpForwarding;

/// The setting `forward` of `server`, in the configuration that authenticated `caller`.
pub(super) fn forwarding<'a>(caller: &'a Caller, server: &ServerName) -> Option<&'a McpForwarding> {
    caller.snapshot().all_routes().mcp_server(server.as_str())?.settings().forward.as_ref()
}

/// `None` if `server` is not told about callers. `sent` are the client's headers.
pub(super) fn forwarded(request: &CallRequest, sent: &HeaderMap, server: &ServerName) -> Option<McpCaller> {
    let CallRequest { arrival, caller, .. } = request;
    let snapshot = caller.snapshot();
    let settings = forwarding(caller, server)?;
    // An API key may look like a JWT, and must never leave the gateway.
    let token =
        arrival.token.as_ref().filter(|_token| caller.external().is_some()).map(|token| token.bytes());
    let verified = token.and_then(|token| {
        jwt::verify(token, snapshot.catalog().issuers.values(), Purpose::Client, arrival.at).ok()
    });
    let mut headers =
        if settings.identity { identity_headers(request, sent, verified.as_ref()) } else { Vec::new() };
    headers.extend(settings.claims.iter().filter_map(|(name, claim)| {
        let value = match verified.as_ref()?.claims.get(claim)? {
            Value::String(text) => encode_value(text),
            other => encode_value(&other.to_string()),
        };
        Some((name.clone(), value))
    }));
    headers.extend(settings.headers.iter().filter_map(|(name, source)| {
        Some((name.clone(), sent.get(source.as_str())?.to_str().ok()?.to_owned()))
    }));
    let text = || {
        String::from_utf8_lossy(token.filter(|_token| verified.is_some()).unwrap_or_default()).into_owned()
    };
    Some(McpCaller { headers, token: settings.token.map(|usage| (usage, text())) })
}

/// A user whom the client merely names has a header of its own, so that no server takes it for a signed-in one.
fn identity_headers(
    request: &CallRequest,
    sent: &HeaderMap,
    token: Option<&VerifiedToken<'_>>,
) -> Vec<(String, String)> {
    let principal = request.caller.principal();
    let mapped = token.and_then(|token| jwt::map_client(token).ok()?.user);
    let person = principal.person.as_deref();
    let issuers = &request.caller.snapshot().catalog().issuers;
    let issuer = token.map(|token| token.issuer).or_else(|| issuers.get(&person?.issuer));
    let subject = token.map(|token| token.subject.as_str()).or_else(|| Some(person?.subject.as_str()));
    let named = sent
        .get(USER)
        .filter(|_name| mapped.is_none() && person.is_none())
        .and_then(|name| str::from_utf8(name.as_bytes()).ok());
    let facts = [
        ("tenant", Some(principal.tenant.as_str())),
        ("app", Some(principal.app.as_str())),
        ("key", Some(principal.key.as_str())),
        ("issuer", issuer.map(|issuer| issuer.url.as_str())),
        ("subject", subject),
        ("user", mapped.or(subject)),
        ("unverified-user", named),
    ];
    facts
        .into_iter()
        .filter_map(|(name, value)| Some((format!("x-portolan-{name}"), encode_value(value?))))
        .collect()
}
