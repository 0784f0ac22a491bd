//! The errors and warnings of a plan about guardrails, prompts and MCP. The state machine makes none of these checks,
//! because the size of a compiled pattern may differ between builds.

use std::sync::Arc;

use base::Name;
use guardrails::{RuleError, RuleSet, RuleSpec, SpecError};
use wire::catalog::guardrail::RuleDetector;
use wire::catalog::policy::CallerPolicy;
use wire::catalog::policy::mcp::McpApproval;
use wire::catalog::{Catalog, CatalogObject, Dialect, Guardrail, Model, ObjectId, Prompt, Tenant};

use super::warnings::list_names;
use crate::catalog::{CatalogProblem, guard_reach};
use crate::collect::CollectOrdered as _;
use crate::yaml::prompts::is_within_limits;

/// Every edge compiles the guardrails of the whole mesh.
const MAX_GUARDRAILS: usize = 4_096;

/// The errors of the guardrails and prompts that are new or changed in `next`.
pub(super) fn problems(current: &Catalog, next: &Catalog) -> Vec<CatalogProblem> {
    let changed = current.guardrails.diff(&next.guardrails).filter_map(|guardrail| guardrail.new);
    if next.guardrails.len() > MAX_GUARDRAILS {
        let message = format!("a mesh may have {MAX_GUARDRAILS} guardrails; remove unused ones");
        return changed.take(1).map(|one| problem(one, "name".to_owned(), message.clone())).collect();
    }
    let prompts = current.prompts.diff(&next.prompts).filter_map(|prompt| prompt.old.zip(prompt.new));
    changed
        .flat_map(compile_errors)
        .chain(prompts.filter_map(|(old, new)| rewritten_version(old, new)))
        .collect()
}

fn problem(guardrail: &Guardrail, field: String, message: String) -> CatalogProblem {
    CatalogProblem { object: ObjectId::Guardrail(guardrail.name.clone()), field, message }
}

fn compile_errors(guardrail: &Guardrail) -> Vec<CatalogProblem> {
    let specs: Vec<RuleSpec> = guardrail.rules().iter().map(RuleSpec::from).collect();
    let locate = |error: RuleError| {
        let field = match (&error.reason, guardrail.rules().get(error.index).map(|rule| &rule.detector)) {
            (SpecError::TooManyRules | SpecError::BadName | SpecError::DuplicateName, _) => "name",
            (SpecError::BadReplacement, _) => "replacement",
            (_, Some(RuleDetector::Words(_))) => "words",
            (_, Some(RuleDetector::Pattern(_))) => "pattern",
            (_, Some(RuleDetector::Builtin(_)) | None) => "detect",
        };
        problem(guardrail, format!("rules[{}].{field}", error.index), error.to_string())
    };
    RuleSet::compile(&specs).err().into_iter().flatten().map(locate).collect()
}

/// Keeps the later versions of each prompt that an older file or epoch lacks, newest first and within a prompt's limits.
/// The newest is always kept, because it tells which numbers have been used.
pub(crate) fn keep_newest_versions(next: &mut Catalog, current: &Catalog) {
    let prompts = next.prompts.clone();
    for (old, new) in current.prompts.diff(&prompts).filter_map(|prompt| prompt.old.zip(prompt.new)) {
        let is_later = |number: &u32| new.versions.keys().all(|given| given < number);
        let later = old.versions.iter().rev().take_while(|(number, _text)| is_later(number));
        for (index, (number, text)) in later.enumerate() {
            let Some(prompt) = next.prompts.get_mut(&new.name) else { break };
            prompt.versions.insert(*number, Arc::clone(text));
            if !is_within_limits(&prompt.versions) {
                if index == 0 {
                    drop_unused_versions(next, new);
                } else {
                    prompt.versions.remove(number);
                }
                break;
            }
        }
    }
}

/// Removes the oldest versions of `restored` that nothing uses, until the prompt is within its limits.
fn drop_unused_versions(next: &mut Catalog, restored: &Prompt) {
    let of_tenants = next.tenants.values().flat_map(|tenant| &tenant.policy.prompts);
    let references = of_tenants.chain(next.routes.values().flat_map(|route| &route.policy.prompts));
    let pinned = references.filter(|one| one.name == restored.name).filter_map(|one| one.version);
    let used = pinned.chain([restored.current]).collect_set();
    let Some(prompt) = next.prompts.get_mut(&restored.name) else { return };
    for number in restored.versions.keys().filter(|number| !used.contains(number)) {
        if !is_within_limits(&prompt.versions) {
            prompt.versions.remove(number);
        }
    }
}

/// Records name a prompt by its version, so a number keeps its text.
fn rewritten_version(old: &Prompt, new: &Prompt) -> Option<CatalogProblem> {
    let newest = *old.versions.keys().next_back()?;
    let (number, _text) =
        new.versions.range(..=newest).find(|(number, text)| old.versions.get(*number) != Some(*text))?;
    let field = format!("versions.{number}");
    let free = u64::from(newest) + 1;
    let message =
        format!("versions up to {newest} are published and cannot change; add the text as version {free}");
    Some(CatalogProblem { object: ObjectId::Prompt(new.name.clone()), field, message })
}

/// The warnings for a new or changed object.
pub(super) fn warnings(object: &CatalogObject, next: &Catalog) -> Vec<String> {
    let (tenant, policy) = match object {
        CatalogObject::Model(model) => {
            return unapproved_server(model).or_else(|| unused_prices(model)).into_iter().collect();
        }
        CatalogObject::Route(route) => {
            let tenants =
                || next.tenants.values().filter(|tenant| next.offers_route(route, Some(&tenant.name)));
            return route
                .policy
                .guardrails
                .iter()
                .filter_map(|name| out_of_reach(name, tenants(), next))
                .collect();
        }
        CatalogObject::Tenant(tenant) => (&tenant.name, Some(&tenant.policy.caller)),
        CatalogObject::App(app) => (&app.tenant, app.policy.as_deref()),
        CatalogObject::Key(key) => (&key.tenant, key.policy.as_deref()),
        _other => return Vec::new(),
    };
    let Some((policy, tenant)) = policy.and_then(|policy| Some((policy, next.tenants.get(tenant)?))) else {
        return Vec::new();
    };
    let mut names = policy.guardrails.iter().collect_set();
    if matches!(object, CatalogObject::Tenant(_)) && !next.guardrails.is_empty() {
        let guarded = next.routes.values().filter(|route| !route.policy.guardrails.is_empty());
        let offered = guarded.filter(|route| next.offers_route(route, Some(&tenant.name)));
        names.extend(offered.flat_map(|route| &route.policy.guardrails));
    }
    let guards = names.into_iter().filter_map(|name| out_of_reach(name, std::iter::once(tenant), next));
    guards.chain(unusable_patterns(policy, tenant, next)).collect()
}

fn out_of_reach<'a>(
    name: &Name,
    tenants: impl Iterator<Item = &'a Tenant>,
    next: &Catalog,
) -> Option<String> {
    let guard = next.guardrails.get(name)?.external()?;
    let is_outside = |tenant: &&Tenant| {
        let steering = &tenant.steering;
        let by_country = steering.countries.keys().map(|country| steering.of_country(country));
        by_country.chain([steering.residency.clone()]).any(|one| !guard_reach::is_within(next, guard, &one))
    };
    let mut outside = tenants.filter(is_outside).map(|tenant| tenant.name.as_str()).peekable();
    outside.peek()?;
    let tenants = list_names("tenant", outside);
    Some(format!(
        "guardrail {name} is outside a residency of {tenants}, so its `on_error` decides those requests"
    ))
}

fn unusable_patterns(policy: &CallerPolicy, tenant: &Tenant, next: &Catalog) -> Option<String> {
    let access = policy.mcp.as_deref()?;
    if tenant.policy.caller.mcp.is_none() {
        return Some(format!("`mcp` allows nothing while tenant {} has no `mcp`", tenant.name));
    }
    let is_known =
        |name: &str| name == "*" || next.models.get(name).is_some_and(|model| model.dialect == Dialect::Mcp);
    let unknown = crate::access::mcp_servers_of(access).filter(|name| !is_known(name)).collect_set();
    (!unknown.is_empty())
        .then(|| format!("`mcp` names the unknown {}", list_names("server", unknown.into_iter())))
}

fn unapproved_server(model: &Model) -> Option<String> {
    let server = model.policy.mcp.as_deref()?;
    (server.approval == McpApproval::Pinned && server.approved_digests().next().is_none())
        .then(|| format!("no tool is approved yet; review them with `portolan mcp tools {}`", model.name))
}

/// A misspelt name would leave its tool at the default price.
fn unused_prices(model: &Model) -> Option<String> {
    let server = model.policy.mcp.as_deref().filter(|server| server.approval == McpApproval::Pinned)?;
    let is_unapproved =
        |name: &&String| !server.approved.contains_key(*name) && !server.api_approved.contains_key(*name);
    let mut names = server.prices.keys().filter(is_unapproved).map(String::as_str).peekable();
    names.peek()?;
    Some(format!("`mcp.prices` names the unapproved {}; check the spelling", list_names("tool", names)))
}

/// Warns if a tenant's content log loses entries. `new` is `None` for a removed tenant.
pub(crate) fn deleted_log(old: &Tenant, new: Option<&Tenant>) -> Option<String> {
    let log = old.policy.content_log.as_ref()?;
    let kept = new.and_then(|new| new.policy.content_log.as_ref());
    let lost = log.regions.iter().filter(|region| kept.is_none_or(|kept| !kept.regions.contains(region)));
    let lost: Vec<&str> = lost.map(base::RegionName::as_str).collect();
    if !lost.is_empty() {
        return Some(format!("edges in {} delete its content log", lost.join(", ")));
    }
    kept.is_some_and(|kept| kept.retention_s < log.retention_s || kept.max_bytes < log.max_bytes)
        .then(|| "edges delete the oldest entries of its content log".to_owned())
}
