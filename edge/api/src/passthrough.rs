//! The paths below `/passthrough`. They exist only while a passthrough route is configured.

use std::time::Duration;

use dialect::ClientApi;
use edge_front::ingress::{CallKind, CallTarget, PathError, RequestBody};
use edge_front::rejection::HandlerResult;
use edge_pipeline::passthrough;
use edge_route::arrival::RequestHead;
use edge_route::arrival::origin::CallOrigin;
use egress::call::passthrough::{PATH_PREFIX, replace_addresses};
use http::request::Parts;
use http::uri::Authority;
use wire::catalog::Operation;

use super::EndpointRequest;

pub(super) async fn handle(request: EndpointRequest, body: RequestBody) -> HandlerResult {
    let EndpointRequest { edge, request: id, key, connection, head, .. } = request;
    // An edge without a configuration must not answer 404, which would mean that the client's object is gone.
    if edge.snapshots.age(edge.host.now()) == Duration::MAX {
        edge.identify(key)?;
    }
    if edge.snapshots.load().catalog().models.values().all(|model| model.policy.passthrough.is_none()) {
        return Err(PathError::NotFound.into());
    }
    let target = CallTarget { verb: CallKind::Other(Operation::Passthrough), ..CallTarget::default() };
    let origin = client_origin(&head, connection.is_tls);
    let call = RequestHead { request: id, key, target, connection, headers: head.headers };
    let mut arrival = edge.arrive(call, CallOrigin::Client)?;
    arrival.uri = head.uri;
    // The pipeline has recorded its failure, which the router would do again.
    let mut response =
        Box::pin(passthrough::call(&edge, arrival, &head.method, body)).await.unwrap_or_else(|rejection| {
            edge.node.metrics.record_rejection(rejection.code());
            rejection.response(ClientApi::Openai)
        });
    // Some SDKs would append a bare path to their base URL.
    replace_addresses(response.headers_mut(), |address| {
        origin
            .as_ref()
            .filter(|_origin| address.starts_with(PATH_PREFIX))
            .map(|origin| format!("{origin}{address}"))
    });
    Ok(response)
}

/// The scheme and host that the client used. Anyone may state the scheme, since that can only turn on TLS.
fn client_origin(head: &Parts, is_tls: bool) -> Option<String> {
    let of_header = || Authority::try_from(head.headers.get(http::header::HOST)?.as_bytes()).ok();
    let authority = head.uri.authority().cloned().or_else(of_header)?;
    let is_proxied_tls =
        head.headers.get("x-forwarded-proto").is_some_and(|scheme| scheme.as_bytes().starts_with(b"https"));
    Some(format!("{}://{authority}", if is_tls || is_proxied_tls { "https" } else { "http" }))
}
