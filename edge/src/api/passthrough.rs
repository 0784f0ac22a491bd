//! The paths below `/passthrough`. They exist only while a passthrough route is configured.

use std::time::Duration;

use dialect::ClientApi;
use wire::catalog::Operation;

use super::EndpointRequest;
use crate::ingress::{CallKind, CallTarget, PathError, RequestBody};
use crate::pipeline::arrival::RequestHead;
use crate::pipeline::arrival::origin::CallOrigin;
use crate::pipeline::passthrough;
use crate::rejection::HandlerResult;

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
    let call = RequestHead { request: id, key, target, connection, headers: head.headers };
    let mut arrival = edge.arrive(call, CallOrigin::Client)?;
    arrival.uri = head.uri;
    // The pipeline has recorded its failure, which the router would do again.
    Ok(Box::pin(passthrough::call(&edge, arrival, &head.method, body)).await.unwrap_or_else(|rejection| {
        edge.node.metrics.record_rejection(rejection.code());
        rejection.response(ClientApi::Openai)
    }))
}
