//! What scrapers and health checks ask, in cleartext: `/metrics`, `/healthz`, `/readyz`.

use std::sync::Arc;

use axum::Router;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use http::{HeaderMap, StatusCode};
use runtime::{Host, Listener, Stop};

use crate::http_server;
use crate::metrics::{Metrics, exposition};
use crate::sessions::Sessions;

/// Serves probes until `stop`.
pub(super) async fn serve(
    host: Host,
    listener: Box<dyn Listener>,
    sessions: Sessions,
    counted: Arc<Metrics>,
    stop: Stop,
) {
    let ready = move || std::future::ready(readiness(&sessions));
    let router = Router::new()
        .route("/metrics", get(move |headers: HeaderMap| std::future::ready(exposition(&counted, &headers))))
        .route("/healthz", get(|| std::future::ready("ok\n")))
        .route("/readyz", get(ready));
    http_server::accept(&host, listener, stop, move |stream, stop| {
        http_server::exchange(router.clone(), stream, stop)
    })
    .await;
}

fn readiness(sessions: &Sessions) -> Response {
    if sessions.is_current() {
        "ready\n".into_response()
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "no contact with a majority of central\n").into_response()
    }
}
