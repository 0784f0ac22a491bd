//! The metrics of the MCP gateway. Their labels are configured servers and closed lists of methods and outcomes.

use std::borrow::Cow;

use super::{Counter, Gauge, metrics, signed};

const METHODS: [&str; 17] = [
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
    "subscriptions/listen",
    "tasks/get",
    "tasks/result",
    "tasks/list",
    "tasks/update",
    "tasks/cancel",
];

metrics! {
    /// Cheap to clone.
    pub struct McpMetrics {
        requests: Counter[method, result] = "portolan_mcp_requests",
            "MCP requests, by JSON-RPC method and result (ok, error)";
        tool_calls: Counter[server, outcome] = "portolan_mcp_tool_calls",
            "Admitted tool calls, by server and outcome (`completed`, `tool_error`, `input_required`, \
             `error`, `not_run`, `unknown`)";
        up: Gauge[server] = "portolan_mcp_server_up",
            "1 if this edge's last fetch of an MCP server's lists succeeded, by server";
        pending: Gauge[server] = "portolan_mcp_tools_pending",
            "New or changed tools that wait for approval, by server";
    }
}

impl McpMetrics {
    /// The label of a method that a client wrote.
    pub fn method_label(method: Option<&str>) -> &'static str {
        METHODS.into_iter().find(|known| Some(*known) == method).unwrap_or("other")
    }

    /// Counts an authenticated request.
    pub fn count_request(&self, method: &'static str, is_ok: bool) {
        let result = if is_ok { "ok" } else { "error" };
        self.requests.with_static([method, result]).inc();
    }

    /// Counts an admitted tool call.
    pub fn count_tool_call(&self, server: &str, outcome: &'static str) {
        self.tool_calls.with_static([Cow::Owned(server.to_owned()), outcome.into()]).inc();
    }

    /// Records the result of fetching a server's lists.
    pub fn set_server(&self, server: &str, is_up: bool, pending_tools: usize) {
        self.up.with([server]).set(is_up.into());
        self.pending.with([server]).set(signed(pending_tools));
    }

    /// Removes the gauges of a server that is no longer configured.
    pub fn remove_server(&self, server: &str) {
        self.up.remove([server]);
        self.pending.remove([server]);
    }
}
