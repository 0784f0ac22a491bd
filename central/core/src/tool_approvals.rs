//! Approvals of MCP tools through the admin API. Files and old epochs do not know them, so each change takes them over
//! from the current configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ModelName;
use serde::{Deserialize, Serialize};
use wire::catalog::Catalog;
use wire::catalog::policy::mcp::{McpApproval, McpServer};

/// The most prices, and the most approvals, of one server.
pub(crate) const MAX_TOOLS: usize = 4_096;
const MAX_TOOL_NAME_BYTES: usize = 256;

/// Approves tools of one server, or withdraws approvals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApprovalChange {
    /// The MCP server.
    pub server: ModelName,
    /// The digest to approve, by tool; `None` withdraws the approval.
    pub tools: BTreeMap<String, Option<[u8; 32]>>,
    /// The operator's name.
    pub by: String,
}

impl ApprovalChange {
    /// Applies the change. After an error, `catalog` must be discarded.
    ///
    /// # Errors
    /// The reason why the change is invalid, with the fix.
    pub fn apply(&self, catalog: &mut Catalog) -> Result<(), String> {
        let name = &self.server;
        let server = server_mut(catalog, name)
            .ok_or_else(|| format!("no MCP server {name}; `portolan mcp tools` lists them"))?;
        for (tool, digest) in &self.tools {
            check_tool_name(tool)?;
            match (digest, server.approved.get(tool)) {
                (None, _) if server.approval == McpApproval::Any => {
                    return Err(format!("{name} offers every tool; first set `mcp.approval: pinned`"));
                }
                (None, Some(_)) => {
                    return Err(format!(
                        "the configuration approves {tool:?}; remove it from `mcp.approved` of model {name}"
                    ));
                }
                (Some(digest), configured) if configured != Some(digest) => {
                    server.api_approved.insert(tool.clone(), *digest)
                }
                (Some(_), _) | (None, None) => server.api_approved.remove(tool),
            };
        }
        if server.api_approved.len() > MAX_TOOLS {
            return Err(format!(
                "a server may have {MAX_TOOLS} approvals; withdraw some with `portolan mcp revoke`"
            ));
        }
        Ok(())
    }

    /// The note of the epoch.
    pub fn note(&self) -> String {
        let verb = if self.tools.values().all(Option::is_none) { "revoke" } else { "approve" };
        let plural = if self.tools.len() == 1 { "" } else { "s" };
        format!("{verb} {} tool{plural} of {}", self.tools.len(), self.server)
    }
}

/// Gives `next` the approvals of `current`, except for tools whose entry in `mcp.approved` changes: the later decision
/// counts.
pub(crate) fn carry_over(next: &mut Catalog, current: &Catalog) {
    let models = next.models.clone();
    for model in current.models.diff(&models) {
        let Some(new) = model.new.and_then(|model| model.policy.mcp.as_deref()) else { continue };
        let kept =
            model.old.and_then(|model| model.policy.mcp.as_deref()).map_or_else(BTreeMap::new, |old| {
                let mut kept = old.api_approved.clone();
                kept.retain(|tool, _digest| old.approved.get(tool) == new.approved.get(tool));
                kept
            });
        if let Some(server) = server_mut(next, model.key) {
            server.api_approved = kept;
        }
    }
}

fn server_mut<'a>(catalog: &'a mut Catalog, name: &ModelName) -> Option<&'a mut McpServer> {
    Arc::make_mut(&mut catalog.models.get_mut(name)?.policy).mcp.as_mut().map(Arc::make_mut)
}

pub(crate) fn check_tool_name(name: &str) -> Result<(), String> {
    if (1..=MAX_TOOL_NAME_BYTES).contains(&name.len()) && !name.contains(|c: char| c == '*' || c.is_control())
    {
        return Ok(());
    }
    Err(format!(
        "a tool is named in full, in 1 to {MAX_TOOL_NAME_BYTES} bytes without `*` or control characters"
    ))
}
