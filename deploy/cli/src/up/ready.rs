//! Waits until the mesh is ready: central has a leader, and every edge has the demo catalog and a link to every other
//! node.

use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use commands::admin::{catalog, console};
use commands::client::AdminClient;
use commands::failure::{CliError, CliResult, ExitReason};
use commands::out;
use egress::HttpClient;
use mesh::NodeCredentials;
use runtime::Host;
use telemetry::metrics::LINK_RTT_SECONDS;
use wire::catalog::ProxyChoice;

use super::files::GeneratedFiles;
use super::layout::LocalMeshLayout;

/// Startup normally takes a few seconds.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Largest response that is read from an edge, in bytes.
const MAX_PAGE: usize = 16 * 1024 * 1024;

/// Returns a link that signs the operator in to the console.
pub(super) async fn wait(
    host: &Host,
    layout: &LocalMeshLayout,
    generated: &GeneratedFiles,
) -> Result<Option<String>, CliError> {
    let credentials = NodeCredentials::load(host, &generated.operator).await.map_err(CliError::local)?;
    let nodes: Vec<String> = layout.centrals.iter().map(|central| central.admin.to_string()).collect();
    let admin = AdminClient::new(host, &nodes, &credentials)?;
    let ready = async {
        with_progress(host, "central to elect a leader", apply(host, &admin, generated)).await?;
        for edge in &layout.edges {
            let edges = layout.edges.iter().map(|other| &other.name).filter(|other| **other != edge.name);
            let others: Vec<_> = edges.chain(layout.centrals.iter().map(|central| &central.name)).collect();
            with_progress(host, &edge.name, async {
                while !is_ready(host, edge.plain, &generated.key, &others).await {
                    host.sleep(POLL_INTERVAL).await;
                }
            })
            .await;
        }
        // A new client asks the first member, whose console keeps running while the demo freezes another region.
        Ok(console_link(host, &AdminClient::new(host, &nodes, &credentials)?).await)
    };
    host.timeout(READY_TIMEOUT, ready).await.unwrap_or_else(|_elapsed| {
        let message = format!("the mesh did not become ready within {} s", READY_TIMEOUT.as_secs());
        Err(CliError::local(message).hint(format!("see the logs in {}", layout.path("logs").display())))
    })
}

/// Awaits `work` and prints periodic progress messages.
async fn with_progress<T>(host: &Host, awaited: &str, work: impl Future<Output = T>) -> T {
    let started = host.now();
    let mut work = std::pin::pin!(work);
    loop {
        match host.timeout(PROGRESS_INTERVAL, work.as_mut()).await {
            Ok(done) => return done,
            Err(_elapsed) => {
                let waited = host.now().since(started).as_secs();
                let timeout_s = READY_TIMEOUT.as_secs();
                out::stderr_line(format_args!(
                    "still waiting for {awaited}, {waited} s; `up` gives up after {timeout_s} s…"
                ));
            }
        }
    }
}

/// Applies the demo catalog as soon as central has a leader.
async fn apply(host: &Host, admin: &AdminClient, generated: &GeneratedFiles) -> CliResult {
    loop {
        match catalog::apply_text(admin, "demo.yaml", &generated.catalog).await {
            Err(failure) if failure.has_reason(ExitReason::Unreachable) => host.sleep(POLL_INTERVAL).await,
            done => return done,
        }
    }
}

async fn console_link(host: &Host, admin: &AdminClient) -> Option<String> {
    loop {
        match console::startup_link(admin).await {
            Err(failure) if failure.has_reason(ExitReason::Unreachable) => host.sleep(POLL_INTERVAL).await,
            done => return done.ok()?.url,
        }
    }
}

/// Whether an edge serves the demo tenant and has links to all `others`. `/readyz` alone passes before the edge learns
/// of edges that started later.
async fn is_ready(host: &Host, at: SocketAddr, key: &str, others: &[&String]) -> bool {
    let probe = async {
        let http = HttpClient::new(host, None);
        let mut page = Bytes::new();
        for path in ["/readyz", "/v1/models", "/metrics"] {
            let call = http.get(&format!("http://{at}{path}")).bearer(key).proxy(ProxyChoice::Direct);
            page = call.max_bytes(MAX_PAGE).success().await.ok()?;
        }
        let page = std::str::from_utf8(&page).ok()?;
        others
            .iter()
            .all(|node| page.contains(&format!("{}{{node=\"{node}\"}}", LINK_RTT_SECONDS.name)))
            .then_some(())
    };
    matches!(host.timeout(Duration::from_secs(1), probe).await, Ok(Some(())))
}
