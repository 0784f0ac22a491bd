//! Checks who may reach what: private models, groups and routes, a tenant's list of models, the targets of rules, and role
//! bindings.

use wire::catalog::policy::audience::Audience;
use wire::catalog::policy::lifecycle::ModelStatus;
use wire::catalog::{Catalog, ObjectId, RoleBinding, Route, RouteStrategy, RouteTarget, Tenant};

use super::{Checker, unknown_name_message};

/// Maximum length of each list of a binding.
const MAX_NAMES: usize = 256;

impl Checker<'_> {
    /// A list must not outlive its tenant, or a later tenant of that name would inherit the object.
    pub(super) fn audiences(&mut self) {
        let catalog = self.catalog;
        for model in catalog.models.values() {
            self.audience(&model.policy.audience, || ObjectId::Model(model.name.clone()));
        }
        for group in catalog.groups.values() {
            self.audience(&group.policy.audience, || ObjectId::Group(group.name.clone()));
        }
        for route in catalog.routes.values() {
            self.audience(&route.policy.audience, || ObjectId::Route(route.name.clone()));
        }
    }

    fn audience(&mut self, audience: &Audience, id: impl Fn() -> ObjectId) {
        let catalog = self.catalog;
        for tenant in audience.0.iter().filter(|tenant| !catalog.tenants.contains_key(*tenant)) {
            let message =
                format!("no tenant {:?}; add it under `tenants`, or remove it here", tenant.as_str());
            self.add(&id(), "tenants", message);
        }
    }

    pub(super) fn tenant_models(&mut self, id: &ObjectId, tenant: &Tenant) {
        for (at, name) in tenant.policy.models.iter().enumerate() {
            if !self.is_allowable_name(name) {
                self.add(id, format!("models[{at}]"), unknown_name_message(name));
            }
        }
    }

    pub(super) fn private_substitutes(&mut self, tenant: &Tenant) {
        let catalog = self.catalog;
        for name in tenant.policy.substitutes.values().flat_map(|substitutes| &substitutes.models) {
            let exists = catalog.has_target(name);
            if exists && !catalog.offers_target(name, Some(&tenant.name)) {
                let message =
                    format!("{name:?} is private to other tenants; add {} to its `tenants`", tenant.name);
                self.add(&ObjectId::Tenant(tenant.name.clone()), "substitutes", message);
            }
        }
    }

    /// Checks the targets of a route's rules: each must exist, and be a model that is released to clients, or a group.
    pub(super) fn rules(&mut self, route: &Route) {
        let id = ObjectId::Route(route.name.clone());
        for (path, rule) in route.policy.rules.with_paths() {
            for (at, target) in rule.targets.iter().enumerate() {
                if let Some(problem) = target_problem(self.catalog, target) {
                    self.add(&id, format!("{path}.targets[{at}]"), format!("rule {} {problem}", rule.name));
                }
                if rule.strategy == RouteStrategy::Weighted && target.weight == 0 {
                    let message = "must be at least 1; remove the target to send it nothing";
                    self.add(&id, format!("{path}.targets[{at}].weight"), message);
                }
            }
        }
    }

    pub(super) fn role_binding(&mut self, binding: &RoleBinding) {
        let id = ObjectId::RoleBinding(binding.name.clone());
        if let Some(tenant) = &binding.tenant {
            self.tenant_exists(&id, tenant.as_str());
        }
        if !binding.role.has_scope(binding.tenant.is_some()) {
            let message = match binding.tenant {
                Some(_) => "a tenant has only the roles member and admin; choose one, or remove `tenant`",
                None => "a member belongs to a tenant; add `tenant`, or choose viewer",
            };
            self.add(&id, "role", message);
        }
        match &binding.issuer {
            Some(issuer) if !self.catalog.issuers.contains_key(issuer) => {
                self.add(&id, "issuer", format!("no issuer {issuer:?}; add it under `issuers`"));
            }
            None if !binding.groups.is_empty()
                || !binding.subjects.is_empty()
                || !binding.claims.is_empty() =>
            {
                self.add(
                    &id,
                    "issuer",
                    "is required with `groups`, `subjects` or `claims`; name one of `issuers`",
                );
            }
            Some(_) | None => {}
        }
        let lengths = [
            ("groups", binding.groups.len()),
            ("subjects", binding.subjects.len()),
            ("claims", binding.claims.values().map(Vec::len).sum::<usize>()),
            ("certificates", binding.certificates.len()),
            ("tokens", binding.tokens.len()),
        ];
        if lengths.iter().all(|(_field, length)| *length == 0) {
            self.add(
                &id,
                "name",
                "names nobody; add `groups`, `subjects`, `claims`, `certificates` or `tokens`",
            );
        }
        for (field, _length) in lengths.into_iter().filter(|(_field, length)| *length > MAX_NAMES) {
            self.add(&id, field, format!("may have at most {MAX_NAMES} items; add another binding"));
        }
    }
}

/// A failed verification is no problem here: it must not keep the rest of the configuration from being applied.
fn target_problem(catalog: &Catalog, RouteTarget { model: name, .. }: &RouteTarget) -> Option<String> {
    let withheld = |name: &base::ModelName| {
        let status = catalog.find_model(name.as_str())?.policy.lifecycle.status;
        matches!(status, ModelStatus::Draft | ModelStatus::Disabled).then_some(status.as_str())
    };
    if name.is_pattern() {
        return Some(format!(
            "names the wildcard {name:?}; a rule's targets must be single models or groups"
        ));
    }
    if let Some(group) = catalog.groups.get(name) {
        let has_none = !group.models.is_empty() && group.models.iter().all(|model| withheld(model).is_some());
        return has_none
            .then(|| format!("names the group {name:?}, which has no live model; change the rule first"));
    }
    if !catalog.has_target(name) {
        return Some(format!("names {name:?}, which is no model or group; add it, or change the rule"));
    }
    withheld(name)
        .map(|status| format!("names {name:?}, whose status is {status}; a rule may name only live models"))
}
