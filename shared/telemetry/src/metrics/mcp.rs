//! The metrics of the MCP gateway. Their labels are configured servers and closed lists of methods and outcomes.

use std::borrow::Cow;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

const METHODS: [&str; 11] = [
    "tools/call",
    "tools/list",
    "prompts/get",
    "prompts/list",
    "resources/read",
    "resources/list",
    "resources/templates/list",
    "completion/complete",
    "server/discover",
    "initialize",
    "ping",
];

type Labels<const N: usize> = [(&'static str, Cow<'static, str>); N];

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct McpMetrics {
    requests: Family<Labels<2>, Counter>,
    tool_calls: Family<Labels<2>, Counter>,
    up: Family<Labels<1>, Gauge>,
    pending: Family<Labels<1>, Gauge>,
}

impl McpMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::MCP_REQUESTS, &self.requests);
        register(registry, names::MCP_TOOL_CALLS, &self.tool_calls);
        register(registry, names::MCP_SERVER_UP, &self.up);
        register(registry, names::MCP_TOOLS_PENDING, &self.pending);
    }

    /// The label of a method that a client wrote.
    #[must_use]
    pub fn method_label(method: Option<&str>) -> &'static str {
        METHODS.into_iter().find(|known| Some(*known) == method).unwrap_or("other")
    }

    /// Counts an authenticated request.
    pub fn count_request(&self, method: &'static str, is_ok: bool) {
        let result = if is_ok { "ok" } else { "error" };
        self.requests.get_or_create(&[("method", method.into()), ("result", result.into())]).inc();
    }

    /// Counts an admitted tool call.
    pub fn count_tool_call(&self, server: &str, outcome: &'static str) {
        self.tool_calls.get_or_create(&[server_label(server), ("outcome", outcome.into())]).inc();
    }

    /// Records the result of fetching a server's lists.
    pub fn set_server(&self, server: &str, is_up: bool, pending_tools: usize) {
        let labels = [server_label(server)];
        self.up.get_or_create(&labels).set(is_up.into());
        self.pending.get_or_create(&labels).set(pending_tools.try_into().unwrap_or(i64::MAX));
    }

    /// Removes the gauges of a server that is no longer configured.
    pub fn remove_server(&self, server: &str) {
        let labels = [server_label(server)];
        self.up.remove(&labels);
        self.pending.remove(&labels);
    }
}

fn server_label(server: &str) -> (&'static str, Cow<'static, str>) {
    ("server", server.to_owned().into())
}
