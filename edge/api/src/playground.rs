//! Serves the requests of the console's playground, which central relays. Each is an ordinary call of the key that central
//! names.

use std::sync::Arc;
use std::time::Duration;

use base::{RequestId, Role};
use dialect::ClientFormat;
use edge_front::ingress::{
    self, CallKind, CallTarget, ClientLocation, ClientPeer, ConnectionInfo, PathError, PathMatch,
    RequestBody, ResponseBody, headers,
};
use edge_front::rejection::Rejection;
use edge_pipeline as pipeline;
use edge_pipeline::services::Edge;
use edge_route::arrival::RequestHead;
use edge_route::arrival::origin::CallOrigin;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, Uri};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::OwnedSemaphorePermit;
use wire::exchange::PLAYGROUND;
use wire::playground::{RelayedHead, RelayedReply, RelayedRequest};

/// The longest wait for the key and the configuration that central had.
const CONFIGURATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves one request on a mesh stream, or declines it if this node is draining and so has no `permit`.
pub async fn serve(
    edge: Arc<Edge>,
    origin: MeshConnection,
    (mut sender, mut receiver): (FrameSender, FrameReceiver),
    permit: Option<OwnedSemaphorePermit>,
) {
    if origin.peer().role != Role::Central {
        return tracing::warn!(peer = %origin.peer(), "rejected a playground request from a node that is not central");
    }
    let cancelled = sender.stopped();
    let exchange = async {
        let request = receiver.receive_request(&PLAYGROUND).await?;
        if permit.is_none() {
            sender.send_reply(&PLAYGROUND, &RelayedReply::None).await?;
            return sender.finish();
        }
        let response = Box::pin(respond(&edge, request)).await;
        send(&mut sender, response).await
    };
    // Dropping the exchange cancels the call, as a client's disconnect does.
    let ended: Result<(), MeshError> = tokio::select! {
        biased;
        ended = Box::pin(exchange) => ended,
        () = cancelled => Ok(()),
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "failed to serve a playground request");
    }
}

async fn send(sender: &mut FrameSender, response: Response<ResponseBody>) -> Result<(), MeshError> {
    let (head, mut body) = response.into_parts();
    let headers =
        head.headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())).collect();
    let reply: RelayedReply = Some(RelayedHead { status: head.status.as_u16(), headers });
    sender.send_reply(&PLAYGROUND, &reply).await?;
    loop {
        match body.next_chunk().await {
            Ok(Some(chunk)) => sender.send_data(chunk).await?,
            Ok(None) => return sender.finish(),
            Err(_aborted) => {
                sender.reset();
                return Ok(());
            }
        }
    }
}

async fn respond(edge: &Arc<Edge>, request: RelayedRequest) -> Response<ResponseBody> {
    wait_for_configuration(edge, &request).await;
    let id = RequestId::new(edge.host.wall(), edge.node.rng.next_u128());
    let connection = Arc::new(ConnectionInfo {
        http: "playground",
        is_tls: false,
        alt_svc: None,
        metrics: edge_front::config::MetricsAccess::Off,
        connections: Gauge::default(),
        // Central does not know the browser's country, so the strictest residency applies.
        location: ClientLocation::Stored,
        share: None,
        peer: Some(ClientPeer { address: Some(request.client), certificate: None }),
    });
    let mut uri = request.path.parse::<Uri>().unwrap_or_default();
    let headers = header_map(&request.headers);
    let deployment = ingress::resolve_alias(&mut uri);
    let form = ingress::form(&uri, &headers);
    let debug = headers::requests_debug(&headers, &uri);
    let arrived = call_target(&uri, form, &connection).map_err(Rejection::from).and_then(|mut target| {
        target.model = deployment.unwrap_or(target.model);
        edge.arrive(
            RequestHead { request: id, key: Ok(request.key), target, connection, headers },
            CallOrigin::Client,
        )
    });
    let handled = match arrived {
        Ok(mut arrival) => {
            (arrival.uri, arrival.debug) = (uri, debug);
            pipeline::call_boxed(edge, arrival, RequestBody::Buffered(Some(request.body))).await
        }
        Err(rejection) => {
            edge.reporter.log_failure(id, &rejection);
            Err(rejection)
        }
    };
    let mut response = handled.unwrap_or_else(|rejection| {
        edge.node.metrics.record_rejection(rejection.code());
        rejection.response(form.api)
    });
    if let Ok(id) = HeaderValue::try_from(id.to_string()) {
        response.headers_mut().insert("x-request-id", id);
    }
    response
}

/// A key or a model may have been added a moment ago. After the timeout, the pipeline refuses what is still unknown.
async fn wait_for_configuration(edge: &Edge, request: &RelayedRequest) {
    let mut configurations = edge.snapshots.watch();
    let is_current = || {
        let snapshot = edge.snapshots.load();
        snapshot.epoch() >= request.epoch && snapshot.principal(&request.key).is_some()
    };
    let current = async {
        while !is_current() {
            configurations.next().await;
        }
    };
    let _current_or_late = edge.host.timeout(CONFIGURATION_TIMEOUT, current).await;
}

/// Central has refused every header that is not valid.
fn header_map(pairs: &[(String, String)]) -> HeaderMap {
    let parse = |(name, value): &(String, String)| {
        Some((name.parse::<HeaderName>().ok()?, HeaderValue::from_bytes(value.as_bytes()).ok()?))
    };
    pairs.iter().filter_map(parse).collect()
}

/// Only calls to models are relayed.
fn call_target(uri: &Uri, form: ClientFormat, connection: &ConnectionInfo) -> Result<CallTarget, PathError> {
    match ingress::match_path(&Method::POST, uri, form, connection)? {
        PathMatch::Call(target) if target.verb != CallKind::CountTokens => Ok(target),
        _other => Err(PathError::NotFound),
    }
}
