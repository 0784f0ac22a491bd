//! The metrics of mcp.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct McpMetrics(Family<[(&'static str, String); 2], Counter>);

impl McpMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::MCP_REQUESTS, &self.0);
    }
}
