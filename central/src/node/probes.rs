//! The cleartext endpoints for scrapers and health checks: `/metrics`, `/healthz` and `/readyz`.

use std::sync::Arc;

use axum::Router;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use central_admin::http_server;
use central_services::metrics::{NodeMetrics, exposition};
use central_services::sessions::EdgeSessions;
use http::{HeaderMap, StatusCode};
use runtime::{Host, StopToken, StreamListener};

/// Serves probes until `stop`.
pub(super) async fn serve(
    host: Host,
    listener: Box<dyn StreamListener>,
    sessions: EdgeSessions,
    metrics: Arc<NodeMetrics>,
    stop: StopToken,
) {
    let node = host.clone();
    let ready = move || std::future::ready(readiness(&node, &sessions));
    let router = Router::new()
        .route("/metrics", get(move |headers: HeaderMap| std::future::ready(exposition(&metrics, &headers))))
        .route("/healthz", get(|| std::future::ready("ok\n")))
        .route("/readyz", get(ready));
    http_server::accept_loop(&host, listener, stop, move |stream, _peer, stop| {
        http_server::serve_http1(router.clone(), stream, stop)
    })
    .await;
}

fn readiness(host: &Host, sessions: &EdgeSessions) -> Response {
    if host.is_disk_stalled() {
        (StatusCode::SERVICE_UNAVAILABLE, "the disk hangs\n").into_response()
    } else if sessions.has_quorum() {
        "ready\n".into_response()
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "no contact with a majority of central\n").into_response()
    }
}
