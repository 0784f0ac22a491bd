//! Checks external guards, and the references to guardrails and prompts.

use base::{ModelName, Name, TenantName};
use wire::catalog::guardrail::{GuardApi, GuardEndpoint};
use wire::catalog::policy::CallerPolicy;
use wire::catalog::{Auth, Catalog, Guardrail, ObjectId, Operation, PromptRef, Route, Tenant};

use super::{Checker, unknown_name_message};
use crate::catalog::{guard_reach, url};

impl Checker<'_> {
    pub(super) fn external_guard(&mut self, guardrail: &Guardrail) {
        let Some(guard) = guardrail.external() else { return };
        let id = ObjectId::Guardrail(guardrail.name.clone());
        if let GuardApi::Moderation { model, .. } = &guard.api {
            self.moderation_model(&id, model);
        }
        for (at, endpoint) in guard.endpoints.iter().enumerate() {
            if let GuardEndpoint::Provider(name) = endpoint
                && let Some(message) = provider_problem(self.catalog, name)
            {
                let item =
                    if guard.endpoints.len() > 1 { format!("endpoints[{at}].") } else { String::new() };
                self.add(&id, format!("external.{item}provider"), message);
            }
        }
    }

    fn moderation_model(&mut self, id: &ObjectId, name: &ModelName) {
        let models = guard_reach::models_of(self.catalog, name);
        if name.is_pattern() || !(self.is_callable_name(name) || self.catalog.has_target(name)) {
            self.add(id, "external.model", unknown_name_message(name));
        } else if !models.iter().any(|model| model.operations.contains(&Operation::Moderations)) {
            self.add(
                id,
                "external.model",
                format!("{name:?} does not moderate; name a model with `operations: [moderations]`"),
            );
        }
    }

    /// Checks the references of all objects, after a change of what they may refer to.
    pub(super) fn content_policies(&mut self) {
        let catalog = self.catalog;
        catalog.guardrails.values().for_each(|guardrail| self.external_guard(guardrail));
        catalog.routes.values().for_each(|route| self.route_content(route));
        catalog.tenants.values().for_each(|tenant| self.tenant_content(tenant));
        for app in catalog.apps.values().filter(|app| app.policy.is_some()) {
            self.caller_content(
                &ObjectId::App(app.tenant.clone(), app.name.clone()),
                &app.tenant,
                app.policy.as_deref(),
            );
        }
        for key in catalog.keys.values().filter(|key| key.policy.is_some()) {
            self.caller_content(&ObjectId::Key(key.name.clone()), &key.tenant, key.policy.as_deref());
        }
    }

    pub(super) fn route_content(&mut self, route: &Route) {
        let id = ObjectId::Route(route.name.clone());
        self.guardrail_list(&id, &route.policy.guardrails, route.policy.audience.0.iter());
        self.prompt_list(&id, &route.policy.prompts);
    }

    pub(super) fn caller_content(
        &mut self,
        id: &ObjectId,
        tenant: &TenantName,
        policy: Option<&CallerPolicy>,
    ) {
        if let Some(policy) = policy {
            self.guardrail_list(id, &policy.guardrails, std::iter::once(tenant));
        }
    }

    pub(super) fn tenant_content(&mut self, tenant: &Tenant) {
        let id = ObjectId::Tenant(tenant.name.clone());
        self.caller_content(&id, &tenant.name, Some(&tenant.policy.caller));
        self.prompt_list(&id, &tenant.policy.prompts);
        let (Some(log), residency) = (&tenant.policy.content_log, &tenant.steering.residency) else { return };
        for (at, region) in log.regions.iter().enumerate().filter(|(_at, region)| !residency.allows(*region))
        {
            let message = format!("{region} is outside the tenant's residency ({residency}); remove it");
            self.add(&id, format!("content_log.regions[{at}]"), message);
        }
        for (at, name) in log.redact.iter().enumerate() {
            let message = match self.catalog.guardrails.get(name).map(Guardrail::external) {
                None => unknown_guardrail_message(name),
                Some(Some(_guard)) => format!("guardrail {name} is external; name one that has `rules`"),
                Some(None) => continue,
            };
            self.add(&id, format!("content_log.redact[{at}]"), message);
        }
    }

    /// Each guardrail must exist, and have an endpoint within the residency of each of `tenants`.
    fn guardrail_list<'t>(
        &mut self,
        id: &ObjectId,
        names: &[Name],
        tenants: impl Iterator<Item = &'t TenantName> + Clone,
    ) {
        let catalog = self.catalog;
        for (at, name) in names.iter().enumerate() {
            let Some(guardrail) = catalog.guardrails.get(name) else {
                self.add(id, format!("guardrails[{at}]"), unknown_guardrail_message(name));
                continue;
            };
            // The servers of a moderation model come and go, so a plan only warns about their regions.
            let Some(guard) = guardrail.external().filter(|guard| !guard.endpoints.is_empty()) else {
                continue;
            };
            let mut tenants = tenants.clone().filter_map(|tenant| catalog.tenants.get(tenant));
            if let Some(tenant) =
                tenants.find(|tenant| !guard_reach::is_within(catalog, guard, &tenant.steering.residency))
            {
                let message = format!(
                    "guardrail {name} has no endpoint within the residency of tenant {} ({}); add one with that `region`",
                    tenant.name, tenant.steering.residency
                );
                self.add(id, format!("guardrails[{at}]"), message);
            }
        }
    }

    fn prompt_list(&mut self, id: &ObjectId, references: &[PromptRef]) {
        for (at, PromptRef { name, version }) in references.iter().enumerate() {
            let message = match (self.catalog.prompts.get(name), version) {
                (None, _) => format!("no prompt {name:?}; add it under `prompts`"),
                (Some(prompt), Some(version)) if !prompt.versions.contains_key(version) => {
                    format!("prompt {name} has no version {version}; add it, or name another")
                }
                (Some(_), _) => continue,
            };
            self.add(id, format!("prompts[{at}]"), message);
        }
    }
}

/// Whether the change can invalidate a reference to a guardrail or prompt in an object that stays the same.
pub(super) fn affects_references(old: &Catalog, new: &Catalog) -> bool {
    let moves_texts = || {
        let mut tenants = old.tenants.diff(&new.tenants).filter_map(|tenant| tenant.old.zip(tenant.new));
        old.providers != new.providers
            || tenants.any(|(old, new)| old.steering.residency != new.steering.residency)
    };
    old.guardrails != new.guardrails
        || old.prompts != new.prompts
        || (!new.guardrails.is_empty() && moves_texts())
}

fn provider_problem(catalog: &Catalog, name: &Name) -> Option<String> {
    let Some(provider) = catalog.providers.get(name) else {
        return Some(format!("no provider {name:?}; add it under `providers`"));
    };
    let needs = if provider.direct.is_empty() {
        "`direct` with the regions whose edges call the guard"
    } else if !matches!(provider.auth, Auth::Dialect | Auth::Bearer | Auth::Header { .. }) {
        "no `auth`, or the scheme `bearer` or `header`"
    } else if url::check_http(&provider.base_url).is_err() {
        "a `base_url` that begins with http:// or https://"
    } else {
        return None;
    };
    Some(format!("to serve a guard, provider {name} needs {needs}"))
}

fn unknown_guardrail_message(name: &Name) -> String {
    format!("no guardrail {name:?}; add it under `guardrails`")
}
