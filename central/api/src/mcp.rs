//! Admin API types for MCP servers and the approval of their tools.

use std::collections::BTreeMap;

use base::{ModelName, Name, NanoUsd, RegionName, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::policy::mcp::McpApproval;

/// Response to `GET /v1/mcp/servers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct McpServersResponse {
    /// By name.
    pub servers: Vec<McpServerRow>,
    /// The edges that did not respond.
    pub unresponsive: Vec<Name>,
}

/// An MCP server as the edges know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct McpServerRow {
    pub name: ModelName,
    pub approval: McpApproval,
    /// The view of each edge that responded, by name.
    pub edges: Vec<McpEdgeRow>,
    /// By name. A tool whose definition differs between edges has a row for each digest.
    pub tools: Vec<McpToolRow>,
}

/// One edge's last contact with an MCP server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct McpEdgeRow {
    pub edge: Name,
    pub region: RegionName,
    /// The protocol revision; `None` if the server was not reached.
    pub protocol: Option<String>,
    /// Why the last fetch failed.
    pub error: Option<String>,
    pub fetched_at: Option<WallMs>,
    pub prompts: u32,
    pub resources: u32,
    /// Listed items that were left out as invalid.
    pub skipped: u32,
}

/// One definition of a tool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct McpToolRow {
    /// The server's own name of the tool.
    pub name: String,
    pub state: McpToolState,
    /// 64 hexadecimal digits.
    pub digest: String,
    /// The price of a call in nano-dollars.
    pub price: NanoUsd,
    /// The server's JSON, which is untrusted text; present if the request names the server.
    pub definition: Option<String>,
}

/// Whether clients can use a tool.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum McpToolState {
    /// It is offered to clients.
    Approved,
    /// It waits for its first approval.
    New,
    /// Another definition of it is approved.
    Changed,
    /// It is approved, but no edge lists it.
    Missing,
}

impl McpToolState {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// Request body of `POST /v1/mcp/servers/{name}/approvals`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ToolApprovalsRequest {
    /// The digest to approve, by tool.
    #[serde(default)]
    pub approve: BTreeMap<String, String>,
    /// The tools whose approvals are withdrawn.
    #[serde(default)]
    pub revoke: Vec<String>,
}

/// The MCP items that a key may use, within those of its tenant and app, as patterns of the form `SERVER/NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct KeyMcpAccess {
    pub tools: Vec<String>,
    pub prompts: Vec<String>,
    pub resources: Vec<String>,
}
