//! The routes to MCP servers. A tool's price becomes the price per call of a copy of its server's model, so holds, bills
//! and crash charges need no rule of their own.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{NanoUsd, Price, PriceVersion, Rates};
use wire::catalog::policy::mcp::McpServer;

use super::{ModelCandidate, ResolvedRoute, RouteTable};

/// The routes to one MCP server, one for each distinct price.
#[derive(Debug)]
pub struct McpRoutes {
    server: Arc<ModelCandidate>,
    settings: Arc<McpServer>,
    free: Arc<ResolvedRoute>,
    by_price: BTreeMap<NanoUsd, Arc<ResolvedRoute>>,
}

impl ModelCandidate {
    /// A copy whose only price is `call` for each call.
    pub fn priced_per_call(&self, call: NanoUsd) -> Arc<Self> {
        let call = if self.client_provider.is_some() { NanoUsd(0) } else { call };
        let version = PriceVersion { rates: Rates { call, ..Rates::default() }, ..PriceVersion::default() };
        let mut copy = self.clone();
        copy.model.price = Some(Price { versions: vec![version] });
        Arc::new(copy)
    }
}

impl McpRoutes {
    pub(super) fn compile(candidate: &ModelCandidate) -> Self {
        let priced = |call| candidate.priced_per_call(call);
        let settings = candidate.model.policy.mcp.clone().unwrap_or_default();
        let mut by_price = BTreeMap::new();
        for price in settings.prices.values().chain([&settings.default_price]) {
            by_price.entry(*price).or_insert_with(|| Arc::new(ResolvedRoute::of_model(priced(*price))));
        }
        let server = priced(NanoUsd(0));
        Self { free: Arc::new(ResolvedRoute::of_model(Arc::clone(&server))), server, settings, by_price }
    }

    /// The server's model and places.
    pub const fn server(&self) -> &Arc<ModelCandidate> {
        &self.server
    }

    /// The server's prices and approvals.
    pub fn settings(&self) -> &McpServer {
        &self.settings
    }

    /// The route of a call of `tool`, or that of any other message, which is free.
    pub fn route(&self, tool: Option<&str>) -> &Arc<ResolvedRoute> {
        tool.and_then(|tool| self.by_price.get(&self.settings.price_of(tool))).unwrap_or(&self.free)
    }
}

impl RouteTable {
    /// The MCP server of this name, live or not.
    pub fn mcp_server(&self, name: &str) -> Option<&McpRoutes> {
        self.mcp.get(name)
    }

    /// All MCP servers, by name.
    pub fn mcp_servers(&self) -> impl Iterator<Item = &McpRoutes> {
        self.mcp.values()
    }
}
