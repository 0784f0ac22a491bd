//! Waiting until the mesh serves: a leader, the demo catalog in force, every edge with it and linked to every other node.

use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use egress::Origin;
use http::{Request, StatusCode};
use mesh::Credentials;
use runtime::Host;
use telemetry::names::LINK_RTT_SECONDS;

use super::files::Written;
use super::layout::Layout;
use crate::client::Admin;
use crate::commands::catalog;
use crate::failure::{Exit, Failure, Outcome};
use crate::out;

/// How long a mesh may take to serve; a few seconds are usual.
const PATIENCE: Duration = Duration::from_secs(60);
/// Until it is said what is waited for, and between two such remarks.
const QUIET: Duration = Duration::from_secs(5);
/// Between two looks.
const PAUSE: Duration = Duration::from_millis(50);
/// Largest response that is read from an edge, in bytes.
const MAX_PAGE: usize = 16 * 1024 * 1024;

pub(super) async fn wait(host: &Host, layout: &Layout, written: &Written) -> Outcome {
    let credentials = Credentials::load(host, &written.operator).await.map_err(Failure::failed)?;
    let nodes: Vec<String> = layout.centrals.iter().map(|central| central.admin.to_string()).collect();
    let admin = Admin::new(host, &nodes, &credentials)?;
    let ready = async {
        saying(host, "a leader of central", apply(host, &admin, written)).await?;
        for edge in &layout.edges {
            let edges = layout.edges.iter().map(|other| &other.name).filter(|other| **other != edge.name);
            let others: Vec<_> = edges.chain(layout.centrals.iter().map(|central| &central.name)).collect();
            saying(host, &edge.name, async {
                while !is_ready(host, edge.plain, &written.key, &others).await {
                    host.sleep(PAUSE).await;
                }
            })
            .await;
        }
        Ok(())
    };
    host.timeout(PATIENCE, ready).await.unwrap_or_else(|_late| {
        let what = format!("the mesh did not serve within {} s", PATIENCE.as_secs());
        Err(Failure::failed(what).mend(format!("see the logs in {}", layout.path("logs").display())))
    })
}

/// Waits for `work`, and says so from time to time.
async fn saying<T>(host: &Host, whom: &str, work: impl Future<Output = T>) -> T {
    let started = host.now();
    let mut work = std::pin::pin!(work);
    loop {
        match host.timeout(QUIET, work.as_mut()).await {
            Ok(done) => return done,
            Err(_late) => {
                let waited = host.now().since(started).as_secs();
                let patience = PATIENCE.as_secs();
                out::remark(format_args!(
                    "still waiting for {whom}, {waited} s; `up` gives up after {patience} s…"
                ));
            }
        }
    }
}

/// Applies the demo catalog, as soon as there is a leader.
async fn apply(host: &Host, admin: &Admin, written: &Written) -> Outcome {
    loop {
        match catalog::apply_text(admin, "demo.yaml", &written.catalog).await {
            Err(failure) if failure.is(Exit::Unreachable) => host.sleep(PAUSE).await,
            done => return done,
        }
    }
}

/// Whether an edge serves the demo tenant and reaches the `others`: by itself it is ready before it hears of edges that came later.
async fn is_ready(host: &Host, at: SocketAddr, key: &str, others: &[&String]) -> bool {
    let ask = async {
        let origin: Origin = format!("http://{at}").parse().ok()?;
        let mut page = Bytes::new();
        for path in ["/readyz", "/v1/models", "/metrics"] {
            let request = Request::get(path)
                .header(http::header::AUTHORIZATION, format!("Bearer {key}"))
                .body(Bytes::new())
                .ok()?;
            let answer = egress::fetch(host, None, &origin, request, MAX_PAGE).await.ok()?;
            if answer.status() != StatusCode::OK {
                return None;
            }
            page = answer.into_body();
        }
        let page = std::str::from_utf8(&page).ok()?;
        others
            .iter()
            .all(|node| page.contains(&format!("{}{{node=\"{node}\"}}", LINK_RTT_SECONDS.name)))
            .then_some(())
    };
    matches!(host.timeout(Duration::from_secs(1), ask).await, Ok(Some(())))
}
