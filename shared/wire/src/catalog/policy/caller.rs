//! The routing settings of a tenant, app or key.

use serde::{Deserialize, Serialize};

/// The routing settings of a tenant, app or key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerPolicy {
    /// Free-form attributes for routing rules.
    pub labels: std::collections::BTreeMap<String, String>,
    /// The deployment stage, such as `production`, for routing rules.
    pub environment: Option<base::Name>,
    /// The overrides that requests may use. A key has those that all lists of its tenant, app and itself allow, and none
    /// if there is no list.
    pub overrides: Option<std::collections::BTreeSet<super::overrides::Override>>,
    /// The addresses that clients may have; empty for any. A key is bound by the lists of its tenant, app and itself.
    pub allowed_ips: Vec<base::AddressRange>,
    /// The guardrails of its calls. A key is bound by the lists of its tenant, app and itself.
    pub guardrails: Vec<base::Name>,
    /// The MCP items that it may use. A tenant without a list may use none; an app or key without one inherits.
    pub mcp: Option<std::sync::Arc<super::mcp::McpAccess>>,
    /// A free-form name for people. Nothing refers to it.
    #[serde(default, with = "base::Since::<3>")]
    pub display_name: Option<String>,
}
