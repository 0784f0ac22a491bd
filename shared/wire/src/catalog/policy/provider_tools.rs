//! The tools with which a provider sends a request's data to other servers.

use serde::{Deserialize, Serialize};

/// A kind of tool that a provider runs against servers that the gateway does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::VariantArray)]
#[serde(rename_all = "snake_case")]
pub enum ProviderTool {
    /// An MCP server, connector or other API that the request names.
    Mcp,
    /// Web search, the fetching of pages, and a container's network access.
    Web,
}

impl ProviderTool {
    /// All kinds.
    pub const ALL: [Self; 2] = base::variants();

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Mcp => "mcp",
            Self::Web => "web",
        }
    }

    /// Whether a caller may use the tool if its tenant has no `provider_tools`.
    pub const fn is_allowed_by_default(self, has_residency: bool, has_mcp_list: bool) -> bool {
        match self {
            Self::Mcp => !has_residency && !has_mcp_list,
            Self::Web => !has_residency,
        }
    }
}
