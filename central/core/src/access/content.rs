//! Compares the guardrails, MCP allow-lists and approved tools of two versions of an object.

use base::Name;
use wire::catalog::guardrail::{
    GuardAction, Guardrail, GuardrailMode, GuardrailRule, OnGuardError, RuleDetector,
};
use wire::catalog::policy::CallerPolicy;
use wire::catalog::policy::mcp::{McpAccess, McpApproval, McpServer};

use super::widening::PolicyChain;
use crate::collect::CollectOrdered as _;

/// Whether a guardrail that binds a caller `before` a change no longer does `after` it.
pub(super) fn drops_guardrail(before: PolicyChain<'_>, after: PolicyChain<'_>) -> bool {
    let mut names = before.into_iter().flatten().flat_map(|policy| &policy.guardrails);
    names.any(|name| !after.into_iter().flatten().any(|policy| policy.guardrails.contains(name)))
}

/// The fields by which a guardrail that is enforced `before` a change stops less `after` it.
pub(super) fn weakened_fields(
    before: &Guardrail,
    after: &Guardrail,
) -> impl Iterator<Item = &'static str> + use<> {
    let fails_open =
        |one: &Guardrail| one.external().is_some_and(|guard| guard.on_error == OnGuardError::Allow);
    let is_enforced = before.mode == GuardrailMode::Enforce;
    let fields = [
        ("mode", after.mode == GuardrailMode::Observe),
        ("stages", (before.request && !after.request) || (before.response && !after.response)),
        ("on_unread", before.options.blocks_unread && !after.options.blocks_unread),
        ("on_error", fails_open(after) && !fails_open(before)),
        ("rules", !before.rules().iter().all(|rule| is_enforced_by(rule, after.rules()))),
        (
            "external",
            before.external().is_some_and(|own| after.external().is_none_or(|other| own.api != other.api)),
        ),
    ];
    fields.into_iter().filter_map(move |(field, is_weaker)| (is_enforced && is_weaker).then_some(field))
}

/// Whether `others` block or mask all that `rule` does.
fn is_enforced_by(rule: &GuardrailRule, others: &[GuardrailRule]) -> bool {
    let mut strict =
        others.iter().filter(|other| other.action == rule.action || other.action == GuardAction::Block);
    match &rule.detector {
        _any if rule.action == GuardAction::Observe => true,
        RuleDetector::Words(words) => {
            let lists = strict.filter_map(|other| {
                if let RuleDetector::Words(all) = &other.detector { Some(all) } else { None }
            });
            let listed = lists.flatten().collect_set();
            words.iter().all(|word| listed.contains(word))
        }
        detector => strict.any(|other| other.detector == *detector),
    }
}

/// Whether a content log loses a redaction. An empty list stands for the built-in detectors.
pub(super) fn redacts_less(before: &[Name], after: &[Name]) -> bool {
    before.iter().any(|name| !after.contains(name)) || (before.is_empty() && !after.is_empty())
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
