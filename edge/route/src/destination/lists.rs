//! The allow-lists of a caller: the names, models and providers' tools of its tenant, key and scenarios.

use std::sync::Arc;

use base::ModelName;
use edge_core::plan::{ModelCandidate, ModelRole, ResolvedRoute};
use edge_front::identity::Caller;
use wire::catalog::policy::{ProviderTool, SubstituteWhen};

use super::{Scenario, Sender};

/// The reason why a caller cannot request a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameError {
    /// The name does not exist for its tenant.
    NotFound,
    /// Its key does not list the name.
    Forbidden,
}

/// The route of an exact or wildcard name that the caller may request.
pub fn find_name<'a>(caller: &'a Caller, name: &str) -> Result<&'a Arc<ResolvedRoute>, NameError> {
    let route = caller.find_route(name).ok_or(NameError::NotFound)?;
    may_request(caller, name).then_some(route).ok_or(NameError::Forbidden)
}

/// Whether the caller's key lists the name, or another spelling of its model.
fn may_request(caller: &Caller, name: &str) -> bool {
    let is_listed = |name: &str| caller.principal().may_use_model(name);
    is_listed(name) || caller.routes().other_spellings(name).iter().any(|other| is_listed(other.as_str()))
}

/// Whether the caller's tenant always replaces this model or group, and so must never reach it.
pub fn is_replaced(caller: &Caller, name: &ModelName) -> bool {
    let substitutes = caller.principal().tenant_policy.substitutes.get(name);
    substitutes.is_some_and(|substitutes| substitutes.when.contains(&SubstituteWhen::Always))
}

/// Whether a provider may run such a tool for the caller.
pub fn may_use_tool(caller: &Caller, tool: ProviderTool) -> bool {
    let principal = caller.principal();
    match &principal.tenant_policy.provider_tools {
        Some(allowed) => allowed.contains(&tool),
        None => tool.is_allowed_by_default(
            caller.residency().regions().is_some(),
            principal.tenant_policy.caller.mcp.is_some(),
        ),
    }
}

/// Whether a name on the tenant's list leads to a model without rules. A guardrail's call has a wider view than this.
pub(super) fn is_within_tenant_list(caller: &Caller, model: &ModelCandidate) -> bool {
    caller.snapshot().view(&caller.principal().tenant).routes.is_within_list(model)
}

/// Whether the caller's key and its tenant each reach a model without rules, through any name on their lists.
pub(super) fn is_reachable(caller: &Caller, model: &ModelCandidate) -> bool {
    let routes = caller.routes();
    let principal = caller.principal();
    let leads_to_it =
        |name: &ModelName| routes.find_unlisted(name.as_str()).is_some_and(|route| has_model(route, model));
    let catalog = caller.snapshot().catalog();
    let listed = || principal.definition(catalog).and_then(|key| catalog.models_of(key));
    routes.is_within_list(model)
        && (may_request(caller, model.model.name.as_str())
            || listed().is_some_and(|names| names.iter().any(leads_to_it)))
}

pub(super) fn has_model(route: &ResolvedRoute, model: &ModelCandidate) -> bool {
    route.candidates().any(|other| other.index == model.index)
}

impl Sender<'_> {
    pub(super) fn is_in_scenario(
        &self,
        model: &ModelCandidate,
        route: &ResolvedRoute,
        role: ModelRole,
    ) -> bool {
        let scenarios = &self.caller.principal().tenant_policy.scenarios;
        if scenarios.listed.is_empty() {
            return true;
        }
        let is_of_name = !matches!(role, ModelRole::Substitute | ModelRole::FormerTarget);
        let allows = |listed: &ModelName| {
            // All names of a wildcard model share its index.
            let own = || {
                self.caller
                    .routes()
                    .find_unlisted(listed.as_str())
                    .filter(|_route| !model.model.name.is_pattern())
            };
            (is_of_name && (listed.covers(self.name) || listed == route.name()))
                || listed.covers(model.served_name().as_str())
                || *listed == model.model.name
                || own().is_some_and(|own| has_model(own, model))
        };
        match self.scenario {
            Scenario::Named(name) => name
                .and_then(|name| scenarios.listed.get(name))
                .unwrap_or(&scenarios.others)
                .iter()
                .any(allows),
            Scenario::Any => scenarios.listed.values().flatten().chain(&scenarios.others).any(allows),
            Scenario::Exempt => true,
        }
    }
}
