//! The paths of the MCP gateway, and its metadata as an OAuth protected resource (RFC 9728). They exist only while a server
//! is configured.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ::mcp::{Endpoint, ReplyTo};
use edge_front::ingress::{CallKind, CallTarget, MCP_METADATA, PathError, RequestBody, ResponseBody};
use edge_front::rejection::HandlerResult;
use edge_pipeline::mcp;
use edge_pipeline::services::Edge;
use edge_route::arrival::RequestHead;
use edge_route::arrival::origin::CallOrigin;
use http::header::{CONTENT_TYPE, HOST, WWW_AUTHENTICATE};
use http::uri::Authority;
use http::{HeaderValue, Method, Response, StatusCode, Uri};
use serde_json::json;
use wire::catalog::{Catalog, Issuer, Operation};

use super::EndpointRequest;

pub(super) async fn handle(request: EndpointRequest, body: RequestBody) -> HandlerResult {
    let EndpointRequest { edge, request: id, key, token, connection, head, .. } = request;
    let endpoint = endpoint(&edge, head.uri.path())?;
    let host = head.headers.get(HOST).cloned();
    let target = CallTarget { verb: CallKind::Other(Operation::Mcp), ..CallTarget::default() };
    let call = RequestHead { request: id, key, target, connection, headers: head.headers };
    let mut response = match edge.arrive(call, CallOrigin::Endpoint) {
        Ok(mut arrival) => {
            arrival.token = token;
            Box::pin(mcp::handle(&edge, arrival, (&head.method, &endpoint), body)).await
        }
        Err(rejection) => mcp::rejection_response(&edge.node, rejection, &ReplyTo::default()),
    };
    if response.status() == StatusCode::UNAUTHORIZED
        && let Some(challenge) = challenge(edge.snapshots.load().catalog(), &head.uri, host.as_ref())
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    Ok(response)
}

fn challenge(catalog: &Catalog, uri: &Uri, host: Option<&HeaderValue>) -> Option<HeaderValue> {
    let (origin, issuers) = resource(catalog, uri, host)?;
    let scopes = scopes(catalog, &issuers).join(" ");
    let scope = if scopes.is_empty() { scopes } else { format!(r#", scope="{scopes}""#) };
    format!(r#"Bearer resource_metadata="{origin}{MCP_METADATA}{}"{scope}"#, uri.path())
        .into_bytes()
        .try_into()
        .ok()
}

/// The scopes to request from the first issuer, which is the one that clients use: its `client_scopes`, or else those
/// that its mappings to tenants with MCP require.
fn scopes<'a>(catalog: &Catalog, issuers: &[&'a Issuer]) -> Vec<&'a str> {
    let Some(issuer) = issuers.first().copied() else { return Vec::new() };
    let mut scopes: BTreeSet<&str> = issuer.client_scopes.iter().map(String::as_str).collect();
    if scopes.is_empty() {
        for mapping in issuer.clients.iter() {
            if mapping
                .tenants
                .iter()
                .filter_map(|name| catalog.tenants.get(name))
                .any(|tenant| tenant.policy.caller.mcp.is_some())
            {
                scopes.extend(
                    ["scope", "scp"]
                        .into_iter()
                        .filter_map(|claim| mapping.claims.get(claim))
                        .map(String::as_str),
                );
            }
        }
    }
    scopes
        .into_iter()
        .filter(|scope| scope.bytes().all(|byte| byte.is_ascii_graphic() && !br#""\"#.contains(&byte)))
        .collect()
}

/// Needs no key, and so answers alike for every valid server name.
pub(super) fn metadata(request: &EndpointRequest) -> HandlerResult {
    let EndpointRequest { edge, head, .. } = request;
    let path = head.uri.path().strip_prefix(MCP_METADATA).unwrap_or_default();
    endpoint(edge, if path.is_empty() { "/mcp" } else { path })?;
    request.require_method(&Method::GET)?;
    let snapshot = edge.snapshots.load();
    let (origin, issuers) =
        resource(snapshot.catalog(), &head.uri, head.headers.get(HOST)).ok_or(PathError::NotFound)?;
    let mut document = json!({
        "resource": format!("{origin}{path}"),
        "authorization_servers": issuers.iter().map(|issuer| &issuer.url).collect::<Vec<_>>(),
        "bearer_methods_supported": ["header"],
    });
    let scopes = scopes(snapshot.catalog(), &issuers);
    if let Some(members) = document.as_object_mut().filter(|_members| !scopes.is_empty()) {
        members.insert("scopes_supported".to_owned(), scopes.into());
    }
    let mut response = Response::new(ResponseBody::buffered(document.to_string().into()));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// An edge without a configuration must not answer 404, which would end the client's session.
fn endpoint(edge: &Edge, path: &str) -> Result<Endpoint, PathError> {
    let may_exist = edge.snapshots.load().all_routes().mcp_servers().next().is_some()
        || edge.snapshots.age(edge.host.now()) == Duration::MAX;
    Endpoint::from_path(path).filter(|_| may_exist).ok_or(PathError::NotFound)
}

/// The origin that the client used, and the issuers of its tokens: those with an audience at that origin, or else all.
/// `None` if no issuer has clients. A proxy may have ended TLS, so the listener does not tell the scheme.
fn resource<'a>(
    catalog: &'a Catalog,
    uri: &Uri,
    host: Option<&HeaderValue>,
) -> Option<(String, Vec<&'a Issuer>)> {
    let authority = uri.authority().cloned().or_else(|| Authority::try_from(host?.as_bytes()).ok())?;
    let all: Vec<_> = catalog.issuers.values().filter(|issuer| !issuer.clients.is_empty()).collect();
    for origin in ["https", "http"].map(|scheme| format!("{scheme}://{authority}")) {
        let is_here = |audience: &String| {
            audience.strip_prefix(&origin).is_some_and(|path| path.is_empty() || path.starts_with('/'))
        };
        let named: Vec<_> =
            all.iter().copied().filter(|issuer| issuer.audiences.iter().any(is_here)).collect();
        if !named.is_empty() {
            return Some((origin, named));
        }
    }
    let name = authority.host().trim_matches(['[', ']']);
    let is_loopback = name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    (!all.is_empty()).then(|| (format!("{}://{authority}", if is_loopback { "http" } else { "https" }), all))
}
