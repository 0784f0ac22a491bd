//! Answers central's query for the MCP servers and their tools.

use std::time::Duration;

use base::Mono;
use futures_util::future::join_all;
use mcp::{ListKind, ServerCatalog, ServerName};
use wire::edge_query::{McpServerStatus, McpStatus, McpStatusQuery, McpToolStatus};

use crate::mcp_servers::McpServers;

/// The longest wait for the configuration and for fresh lists.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The servers as this edge knows them.
pub async fn status(mcp: &McpServers, query: McpStatusQuery) -> McpStatus {
    let is_wanted =
        |name: &ServerName| query.server.as_ref().is_none_or(|only| only.as_str() == name.as_str());
    let mut configurations = mcp.node.snapshots.watch();
    let current = async {
        while mcp.node.snapshots.load().epoch() < query.epoch {
            configurations.next().await;
        }
        mcp.dispatcher.pool_sync().wait().await;
        let catalogs = mcp.catalogs();
        let wanted = catalogs.keys().filter(|name| is_wanted(name));
        let fetches: Vec<_> = wanted.map(|name| wait_for_fetch(mcp, name, query.refresh)).collect();
        join_all(fetches).await;
    };
    let _current_or_late = mcp.node.host.timeout(MAX_WAIT, current).await;
    let catalogs = mcp.catalogs();
    let wanted = catalogs.iter().filter(|(name, _catalog)| is_wanted(name));
    let servers = wanted.filter_map(|(name, catalog)| describe(mcp, name, catalog, query.server.is_some()));
    McpStatus { servers: servers.collect() }
}

/// Waits for the server's first fetch, or with `refresh` for one that starts from now on.
async fn wait_for_fetch(mcp: &McpServers, server: &ServerName, refresh: bool) {
    let Some(state) = mcp.state(server) else { return };
    let mut since = Mono::ZERO;
    let mut reports = state.last_fetch.subscribe();
    if refresh {
        since = mcp.node.host.now();
        state.refresh.notify_one();
    }
    drop(reports.wait_for(|report| report.started >= Some(since)).await);
}

fn describe(
    mcp: &McpServers,
    name: &ServerName,
    catalog: &ServerCatalog,
    with_definitions: bool,
) -> Option<McpServerStatus> {
    let report = mcp.state(name)?.last_fetch.borrow().clone();
    let narrow = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let count = |kind| catalog.listing(kind).map_or(0, |listing| listing.entries().len());
    let further = mcp.state(name)?.seen.lock().beyond(catalog);
    let further =
        further.iter().map(|(name, digest, definition)| (name.as_str(), *digest, definition.as_str()));
    let tools = catalog.listing(ListKind::Tools).into_iter().flat_map(|listing| listing.entries());
    let tools = tools.chain(further).map(|(name, digest, definition)| McpToolStatus {
        name: name.to_owned(),
        digest: digest.0,
        definition: if with_definitions { definition.to_owned() } else { String::new() },
    });
    // A server that talks only to users has been reached, although its revision is unknown.
    let protocol = catalog
        .connected
        .as_ref()
        .map(|server| server.connection.version.as_str())
        .or_else(|| report.is_up.then_some("per user"));
    Some(McpServerStatus {
        name: name.as_str().parse().ok()?,
        protocol: protocol.map(str::to_owned),
        error: report.error,
        fetched_at: report.succeeded_at,
        tools: tools.collect(),
        prompts: narrow(count(ListKind::Prompts)),
        resources: narrow(count(ListKind::Resources) + count(ListKind::ResourceTemplates)),
        skipped: narrow(
            catalog.offered_lists().filter_map(|kind| Some(catalog.listing(kind)?.skipped())).sum(),
        ),
    })
}
