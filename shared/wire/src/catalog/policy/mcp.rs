//! The settings of MCP servers, and the allow-lists of their callers.

use std::collections::BTreeMap;

use base::{NanoUsd, Since};
use serde::{Deserialize, Serialize};

/// The settings of a model that is an MCP server. Tools have the server's own names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct McpServer {
    /// The price of a call of a tool that `prices` does not list.
    pub default_price: NanoUsd,
    /// The price of a call, by tool.
    pub prices: BTreeMap<String, NanoUsd>,
    /// Whether tools need an approval.
    pub approval: McpApproval,
    /// The digests that the configuration approves. See [`Self::approved_digests`].
    pub approved: BTreeMap<String, [u8; 32]>,
    /// The digests approved through the admin API. Central maintains them; files do not contain them.
    pub api_approved: BTreeMap<String, [u8; 32]>,
    /// Seconds between two fetches of the server's lists.
    pub refresh_s: u32,
    /// The facts about a caller that the server gets.
    #[serde(default, with = "Since::<3>")]
    pub forward: Option<McpForwarding>,
    /// Whether clients are offered the stateless revision even if the server lacks it.
    #[serde(default, with = "Since::<3>")]
    pub keep_stateless: bool,
}

impl Default for McpServer {
    fn default() -> Self {
        Self {
            default_price: NanoUsd(0),
            prices: BTreeMap::new(),
            approval: McpApproval::default(),
            approved: BTreeMap::new(),
            api_approved: BTreeMap::new(),
            refresh_s: 30,
            forward: None,
            keep_stateless: false,
        }
    }
}

impl McpServer {
    /// The price of one call of `tool`.
    pub fn price_of(&self, tool: &str) -> NanoUsd {
        self.prices.get(tool).copied().unwrap_or(self.default_price)
    }

    /// Each approved tool with its digest. An approval through the admin API takes precedence.
    pub fn approved_digests(&self) -> impl Iterator<Item = (&String, &[u8; 32])> {
        let of_files = self.approved.iter().filter(|(tool, _digest)| !self.api_approved.contains_key(*tool));
        of_files.chain(&self.api_approved)
    }
}

/// The facts about a caller that a server gets with each message. Header names are in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct McpForwarding {
    /// Whether headers name the tenant, app, key and user.
    pub identity: bool,
    /// Claims of the caller's JWT, by the server's header.
    pub claims: BTreeMap<String, String>,
    /// Headers of the client, by the server's header.
    pub headers: BTreeMap<String, String>,
    /// The use of the caller's JWT.
    pub token: Option<McpTokenUse>,
}

/// The way from a caller's JWT to the bearer token that a server gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum McpTokenUse {
    /// Token exchange (RFC 8693).
    Exchange,
    /// The on-behalf-of flow of Microsoft Entra ID.
    OnBehalfOf,
    /// The JWT itself.
    Unchanged,
}

/// The approval policy of a server's tools.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum McpApproval {
    /// A new or changed tool is hidden until its digest is approved.
    #[default]
    Pinned,
    /// Every tool is offered as the server lists it.
    Any,
}

/// The MCP items that a tenant, app or key may use, as patterns of the form `SERVER/NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct McpAccess {
    pub tools: Vec<String>,
    pub prompts: Vec<String>,
    pub resources: Vec<String>,
}
