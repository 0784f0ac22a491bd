//! Compares the guardrails, MCP allow-lists and approved tools of two versions of an object.

use wire::catalog::policy::CallerPolicy;
use wire::catalog::policy::mcp::{McpAccess, McpApproval, McpServer};

use super::widening::PolicyChain;

/// Whether a guardrail that binds a caller `before` a change no longer does `after` it.
pub(super) fn drops_guardrail(before: PolicyChain<'_>, after: PolicyChain<'_>) -> bool {
    let mut names = before.into_iter().flatten().flat_map(|policy| &policy.guardrails);
    names.any(|name| !after.into_iter().flatten().any(|policy| policy.guardrails.contains(name)))
}

/// Whether a change allows a caller more of MCP. Without any list a caller may use nothing.
pub(super) fn widens_mcp(before: PolicyChain<'_>, after: PolicyChain<'_>) -> bool {
    lists(after).next().is_some() && drops_mcp_list(before, after)
}

/// Whether some list that restricts a caller `before` a change has none within it `after` the change.
pub(super) fn drops_mcp_list(before: PolicyChain<'_>, after: PolicyChain<'_>) -> bool {
    lists(before).any(|outer| !lists(after).any(|inner| is_within(inner, outer)))
}

/// Whether a server offers a tool `after` a change that was not approved `before` it.
pub(super) fn approves_more(before: &McpServer, after: &McpServer) -> bool {
    let is_new = |(tool, digest)| {
        before.approved.get::<String>(tool) != Some(digest)
            && before.api_approved.get::<String>(tool) != Some(digest)
    };
    before.approval == McpApproval::Pinned
        && (after.approval == McpApproval::Any || after.approved.iter().any(is_new))
}

fn lists(policies: PolicyChain<'_>) -> impl Iterator<Item = &McpAccess> {
    policies.into_iter().flatten().filter_map(|policy: &CallerPolicy| policy.mcp.as_deref())
}

fn is_within(inner: &McpAccess, outer: &McpAccess) -> bool {
    [(&inner.tools, &outer.tools), (&inner.prompts, &outer.prompts), (&inner.resources, &outer.resources)]
        .into_iter()
        .all(|(inner, outer)| inner.iter().all(|narrow| outer.iter().any(|wide| covers(wide, narrow))))
}

/// Whether the pattern `wide` matches everything that `narrow` does.
pub(super) fn covers(wide: &str, narrow: &str) -> bool {
    wide.split_once('/').zip(narrow.split_once('/')).is_some_and(|((servers, names), (server, name))| {
        (servers == "*" || servers == server)
            && names.strip_suffix('*').map_or(names == name, |prefix| name.starts_with(prefix))
    })
}

/// The server of each pattern of a list, which may be `*`.
pub(crate) fn mcp_servers_of(access: &McpAccess) -> impl Iterator<Item = &str> {
    let patterns = access.tools.iter().chain(&access.prompts).chain(&access.resources);
    patterns.filter_map(|pattern| Some(pattern.split_once('/')?.0))
}
