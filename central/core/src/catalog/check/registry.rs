//! Checks of wildcard names, billing units, substitutes, scenario restrictions, adapters and passthrough routes.

use std::collections::BTreeMap;

use base::{ModelName, wildcard};
use wire::catalog::policy::registry::BillingUnit;
use wire::catalog::{Dialect, Model, ModelGroup, ObjectId, Operation, Route, ServingPolicy, Tenant};

use super::{Checker, unknown_name_message};

/// The most adapters of one base model.
const MAX_ADAPTERS: usize = 256;

impl Checker<'_> {
    /// Whether a name in a list of allowed models is a pattern, or can be requested, also through a pattern.
    pub(super) fn is_allowable_name(&self, name: &ModelName) -> bool {
        name.is_pattern() || self.is_callable_name(name) || self.is_matched_name(name)
    }

    fn is_matched_name(&self, name: &ModelName) -> bool {
        let catalog = self.catalog;
        let aliases = catalog.routes.values().flat_map(|route| &route.aliases);
        let mut names =
            catalog.models.keys().chain(catalog.groups.keys()).chain(catalog.routes.keys()).chain(aliases);
        names.any(|pattern| pattern.covers(name.as_str()))
            || catalog.models.values().any(|model| model.has_short_name(name.as_str()))
    }

    pub(super) fn registry_entry(&mut self, id: &ObjectId, model: &Model) {
        let entry = &model.policy.registry;
        if model.name.is_pattern() {
            self.wildcard_model(id, model);
        } else if entry.flat_price {
            self.add(
                id,
                "flat_price",
                "applies only to a wildcard model, whose name ends with `*`; remove it",
            );
        }
        let Some(unit) = entry.billing_unit else { return };
        let rates = model.price.iter().flat_map(|price| &price.versions).flat_map(|version| {
            let services = version.service_tiers.iter().map(|service| (&service.rates, &service.tiers));
            let all = services.chain([(&version.rates, &version.tiers)]);
            all.flat_map(|(rates, tiers)| tiers.iter().map(|tier| &tier.rates).chain([rates]))
        });
        let is_charged =
            |other: &BillingUnit| *other != unit && rates.clone().any(|rates| other.is_charged_by(rates));
        if let Some(other) = BillingUnit::ALL.into_iter().find(is_charged) {
            let unit = unit.as_str();
            let other = other.as_str();
            let message = format!(
                "is {unit}, but `price` has a rate per {other}; correct one of them, or remove `billing_unit`"
            );
            self.add(id, "billing_unit", message);
        }
    }

    fn wildcard_model(&mut self, id: &ObjectId, model: &Model) {
        if model.upstream_name().matches(wildcard::WILDCARD).count() != 1 {
            let message = "needs one `*`, which the matched part replaces; to send many names to one model, give the pattern to a route";
            self.add(id, "upstream_model", message);
        }
        if model.price.is_some() && !model.policy.registry.flat_price {
            let message = "would be charged for every matching name, also for more expensive models; define those as models of their own and remove this price, or confirm it with `flat_price: true`";
            self.add(id, "price", message);
        }
        let policy = &model.policy;
        let unsupported = [
            ("mapping", model.mapping.is_some()),
            ("serving.placement", model.serving.placement.is_some()),
            ("registration", policy.registration.is_some()),
            ("lora", policy.lora.is_some()),
            ("verify", policy.verification.required || policy.verification.every_s.is_some()),
        ];
        for (field, _is_set) in unsupported.into_iter().filter(|(_field, is_set)| *is_set) {
            self.add(id, field, "needs one model, which a wildcard is not; define the model by its name");
        }
    }

    /// A wildcard model needs a matched part, which only a request for a pattern has.
    pub(super) fn wildcard_members(&mut self, id: &ObjectId, group: &ModelGroup) {
        let patterns = group.models.iter().enumerate().filter(|(_at, name)| name.is_pattern());
        for (at, _name) in patterns.filter(|_| !group.name.is_pattern()) {
            self.add(id, format!("models[{at}]"), "is a wildcard, so the group's name must end with `*` too");
        }
    }

    pub(super) fn wildcard_targets(&mut self, id: &ObjectId, route: &Route) {
        let is_pattern = route.aliases.iter().chain([&route.name]).all(ModelName::is_pattern);
        let patterns = route.targets.iter().enumerate().filter(|(_at, target)| target.model.is_pattern());
        for (at, _target) in patterns.filter(|_| !is_pattern) {
            let message = "is a wildcard, so the route's name and aliases must end with `*` too";
            self.add(id, format!("targets[{at}].model"), message);
        }
        if route.last_resort.as_ref().is_some_and(ModelName::is_pattern) {
            self.add(id, "last_resort", "must name one model, not a wildcard");
        }
    }

    pub(super) fn substitutes_and_scenarios(&mut self, id: &ObjectId, tenant: &Tenant) {
        let catalog = self.catalog;
        let scenarios = &tenant.policy.scenarios;
        for (name, substitutes) in &tenant.policy.substitutes {
            if !self.is_callable_name(name) && (name.is_pattern() || !self.is_matched_name(name)) {
                self.add(id, "substitutes", unknown_name_message(name));
            }
            for other in &substitutes.models {
                if other.is_pattern() || !catalog.has_target(other) {
                    let message = format!(
                        "{other:?} cannot replace {name:?}; a substitute must be a model or a group, without `*`"
                    );
                    self.add(id, "substitutes", message);
                } else if other == name {
                    self.add(
                        id,
                        "substitutes",
                        format!("{name:?} is its own substitute; name another model"),
                    );
                }
            }
        }
        let listed = scenarios.listed.values().flatten().map(|name| ("scenarios", name));
        for (field, name) in listed.chain(scenarios.others.iter().map(|name| ("other_scenarios", name))) {
            if !self.is_allowable_name(name) {
                self.add(id, field, unknown_name_message(name));
            }
        }
    }

    /// Checks passthrough routes. They are models, but clients reach them only below `/passthrough`.
    pub(super) fn passthrough(&mut self, id: &ObjectId, model: &Model) {
        let Some(route) = &model.policy.passthrough else {
            if model.operations.contains(&Operation::Passthrough) {
                self.add(id, "passthrough", "is required for the operation `passthrough`; list its `paths`");
            }
            return;
        };
        let catalog = self.catalog;
        let name = &model.name;
        let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
        let problems = [
            (
                !route.is_shared && model.policy.audience.0.len() != 1,
                "tenants",
                "must name exactly one tenant, since all users of a passthrough route see the same objects at the upstream; to accept that, set `passthrough.shared: true`",
            ),
            (
                name.as_str().contains(['/', '*']),
                "name",
                "is a segment of the route's path; remove `/` and `*`",
            ),
            (
                catalog.routes.get(name).is_some(),
                "name",
                "is also the name of a route, whose rules cannot apply to passthrough; rename one of them",
            ),
            (
                model.operations != [Operation::Passthrough],
                "operations",
                "does not apply to a passthrough route; leave it out",
            ),
            (
                model.price.is_some(),
                "price",
                "does not apply to a passthrough route; give each of its `paths` a `price`",
            ),
            (
                route.key.as_ref().is_some_and(|key| provider.is_none_or(|provider| !provider.has_key(key))),
                "passthrough.key",
                "is not among the `keys` of the model's provider; name one of them, or leave it out",
            ),
        ];
        for (_holds, field, message) in problems.into_iter().filter(|(holds, ..)| *holds) {
            self.add(id, field, message);
        }
        self.refuse_inference_settings(id, model, "a passthrough route");
    }

    /// Checks low-rank adapters and their base models.
    pub(super) fn adapters(&mut self) {
        let catalog = self.catalog;
        let mut names = BTreeMap::<_, BTreeMap<_, _>>::new();
        for model in catalog.models.values() {
            let Some(lora) = &model.policy.lora else { continue };
            let id = ObjectId::Model(model.name.clone());
            let base = catalog.models.get(&lora.base);
            if let Some(problem) = base_problem(model, base) {
                self.add(&id, "lora.base", format!("model {:?} {problem}", lora.base.as_str()));
            }
            let own = [
                ("replicas", !model.replicas.is_empty()),
                ("provider", model.provider.is_some()),
                ("registration", model.policy.registration.is_some()),
                ("serving", *model.serving != ServingPolicy::default()),
                ("queue", model.policy.queue != wire::catalog::policy::replica::QueueSettings::default()),
            ];
            for (field, _) in own.into_iter().filter(|(_, is_set)| *is_set) {
                self.add(&id, field, "an adapter runs on its base model's servers; remove this field");
            }
            let of_base = names.entry(&lora.base).or_default();
            let other = of_base.insert(model.upstream_name(), &model.name);
            if let Some(other) = other
                .or_else(|| Some(&base.filter(|base| base.upstream_name() == model.upstream_name())?.name))
            {
                self.add(
                    &id,
                    "upstream_model",
                    format!("model {other} has this name at the same servers; choose another"),
                );
            }
            if of_base.len() == MAX_ADAPTERS + 1 {
                self.add(&id, "lora", format!("a base model has at most {MAX_ADAPTERS} adapters"));
            }
        }
    }
}

fn base_problem(adapter: &Model, base: Option<&Model>) -> Option<&'static str> {
    let Some(base) = base else {
        return Some("does not exist; name one under `models`, not a group or route");
    };
    let has_servers =
        !base.replicas.is_empty() || base.serving.placement.is_some() || base.policy.registration.is_some();
    if base.policy.lora.is_some() {
        Some("is an adapter itself; name its base")
    } else if !has_servers {
        Some("has no servers of its own; adapters cannot be loaded into a provider")
    } else if base.name.is_pattern() || adapter.name.is_pattern() {
        Some("or this model is a wildcard; an adapter and its base need exact names")
    } else if base.dialect != Dialect::Openai || adapter.dialect != Dialect::Openai {
        Some("and this model must both have the dialect `openai`")
    } else {
        None
    }
}
