//! Finds the access that a rollback would give back, or that another change widens.

use std::collections::BTreeSet;

use base::{AddressRange, ModelName, wildcard};
use wire::catalog::policy::audience::Audience;
use wire::catalog::policy::lifecycle::ModelStatus;
use wire::catalog::policy::rule::{RouteRules, Rule};
use wire::catalog::policy::{CallerPolicy, Override, RoutePolicy, ScenarioModels};
use wire::catalog::{App, Catalog, CatalogObject, Change, Key, Model, ObjectId, Residency, Route, Tenant};

use super::attributes::RuleAttributes;
use super::narrowing::widened_fields;
use super::{bounds, content};
use crate::EpochHistory;
use crate::plan::destinations::forbidden_tools;

/// The fields of tenants, apps and keys that have a comparison of their own here. Any other field counts as wider unless
/// its change only narrows, or it is [neutral](NEUTRAL_FIELDS).
const COMPARED_FIELDS: [&str; 19] = [
    "allowed_ips",
    "overrides",
    "guardrails",
    "mcp",
    "labels",
    "environment",
    "limits",
    "models",
    "scenarios",
    "allow_shadow",
    "retain_prompts",
    "provider_tools",
    "content_log",
    "provider_ids",
    "residency",
    "callers",
    "prompts",
    "store_responses",
    "priority",
];

/// The fields that give no access, or that every rollback keeps.
const NEUTRAL_FIELDS: [&str; 13] = [
    "display_name",
    "weight",
    "score",
    "second_worth",
    "substitutes",
    "idempotency_fallback",
    "max_stale_s",
    "max_objects",
    "client_certificates",
    "hash",
    "certificate",
    "person",
    "app",
];

/// The settings that allow more after a change than before it, each as a phrase such as "`tenants` of model m".
#[derive(Debug)]
pub struct WiderAccess<'a> {
    found: Vec<String>,
    attributes: RuleAttributes<'a>,
}

/// The policies that bind a tenant, an app or a key: its own and those above it.
pub(super) type PolicyChain<'a> = [Option<&'a CallerPolicy>; 3];

impl<'a> WiderAccess<'a> {
    /// Compares `next`, the content of an earlier epoch, with `current`. An object that was deleted since is compared
    /// with its last version. Higher limits and budgets count too.
    pub fn of_rollback(current: &'a Catalog, next: &Catalog, history: &EpochHistory) -> Vec<String> {
        let mut latest = current.clone();
        for change in history.previous_versions(next.epoch) {
            if matches!(change, Change::Put(_)) && current.object(&change.id()).is_none() {
                latest.apply(change.clone());
            }
        }
        let mut wider = Self::compare(current, &latest, next);
        // The deletion of a content log cannot be undone.
        for (now, then) in current.tenants.diff(&next.tenants).filter_map(|one| Some((one.old?, one.new))) {
            let loss = crate::plan::deleted_log(now, then);
            wider.found.extend(loss.map(|loss| format!("unlogged requests of tenant {} ({loss})", now.name)));
        }
        for key in current.keys.diff(&next.keys).filter(|one| one.old.is_none()).filter_map(|one| one.new) {
            if !key.revoked && latest.keys.get(&key.name).is_none_or(|last| !last.revoked) {
                wider.found.push(format!("the deleted key {}", key.name));
            }
        }
        for app in current.apps.diff(&next.apps).filter(|one| one.old.is_none()).filter_map(|one| one.new) {
            let id = ObjectId::App(app.tenant.clone(), app.name.clone());
            wider.confirm_if(app.personal_keys.is_some(), "personal_keys", &id);
        }
        wider.found.extend(bounds::raised(current, next));
        wider.found
    }

    /// The settings of existing objects that allow more in `next` than in `current`.
    pub fn of_change(current: &'a Catalog, next: &Catalog) -> Vec<String> {
        Self::compare(current, current, next).found
    }

    /// `latest` is `current` with any deleted objects that `next` is to be compared with.
    fn compare(current: &'a Catalog, latest: &Catalog, next: &Catalog) -> Self {
        let mut wider = Self { found: Vec::new(), attributes: RuleAttributes::of(current) };
        wider.add_offers(latest, next);
        wider.add_upstream_names(current, next);
        wider.add_removed_offers(current, next);
        for (now, then) in latest.guardrails.diff(&next.guardrails).filter_map(|one| one.old.zip(one.new)) {
            for field in content::weakened_fields(now, then) {
                wider.confirm_if(true, field, &ObjectId::Guardrail(now.name.clone()));
            }
        }
        for (now, then) in latest.tenants.diff(&next.tenants).filter_map(|one| one.old.zip(one.new)) {
            wider.add_tenant(now, then);
            wider.confirm_if(leaves_budget(next, now, then), "labels", &ObjectId::Tenant(now.name.clone()));
            wider.add_other_fields([now, then].map(|one| CatalogObject::Tenant(one.clone())));
        }
        for (now, then) in latest.apps.diff(&next.apps).filter_map(|one| one.old.zip(one.new)) {
            let id = ObjectId::App(now.tenant.clone(), now.name.clone());
            wider.add_policies(&id, app_policies(latest, now), app_policies(next, then));
            // An app without personal keys gives nobody one.
            let mut now = now.clone();
            now.personal_keys.take_if(|_terms| then.personal_keys.is_none());
            wider.add_other_fields([now, then.clone()].map(CatalogObject::App));
        }
        for (now, then) in latest.keys.diff(&next.keys).filter_map(|one| one.old.zip(one.new)) {
            // Revocation is permanent, so such a key has no access after the rollback either.
            if !now.revoked && !then.revoked {
                wider.add_key((latest, now), (next, then));
                wider.add_other_fields([now, then].map(|one| CatalogObject::Key(one.clone())));
            }
        }
        wider
    }

    fn confirm_if(&mut self, is_wider: bool, field: &str, id: &ObjectId) {
        self.found.extend(is_wider.then(|| format!("`{field}` of {id}")));
    }

    fn add_other_fields(&mut self, [now, then]: [CatalogObject; 2]) {
        for field in widened_fields(&now, &then) {
            let field = field.as_str();
            self.confirm_if(
                !COMPARED_FIELDS.contains(&field) && !NEUTRAL_FIELDS.contains(&field),
                field,
                &now.id(),
            );
        }
    }

    fn add_offers(&mut self, latest: &Catalog, next: &Catalog) {
        for (now, then) in latest.models.diff(&next.models).filter_map(|one| one.old.zip(one.new)) {
            let is_wider = has_more_tenants((latest, now), (next, then));
            self.confirm_if(is_wider, "tenants", &ObjectId::Model(now.name.clone()));
            let is_revived =
                now.policy.lifecycle.status == ModelStatus::Disabled && then.not_live().is_none();
            self.confirm_if(is_revived, "status", &ObjectId::Model(now.name.clone()));
            let servers = now.policy.mcp.as_deref().zip(then.policy.mcp.as_deref());
            let approves_more = servers.is_some_and(|(now, then)| {
                content::approves_more(now, then) || (then.forward.is_some() && then.forward != now.forward)
            });
            self.confirm_if(approves_more, "mcp", &ObjectId::Model(now.name.clone()));
        }
        for (now, then) in latest.groups.diff(&next.groups).filter_map(|one| one.old.zip(one.new)) {
            let is_wider = is_wider_audience(&now.policy.audience, &then.policy.audience);
            self.confirm_if(is_wider, "tenants", &ObjectId::Group(now.name.clone()));
        }
        for (now, then) in latest.routes.diff(&next.routes).filter_map(|one| one.old.zip(one.new)) {
            self.add_route(now, &then.policy);
        }
    }

    fn add_route(&mut self, route: &Route, then: &RoutePolicy) {
        let id = &ObjectId::Route(route.name.clone());
        let now = &route.policy;
        self.confirm_if(is_wider_audience(&now.audience, &then.audience), "tenants", id);
        self.confirm_if(!now.guardrails.iter().all(|name| then.guardrails.contains(name)), "guardrails", id);
        self.confirm_if(!now.prompts.iter().all(|prompt| then.prompts.contains(prompt)), "prompts", id);
        self.confirm_if(lifts_rule(&now.rules, &then.rules), "rules", id);
    }

    /// Adds the restrictions of the removed routes and models whose names clients can still call.
    fn add_removed_offers(&mut self, current: &Catalog, next: &Catalog) {
        for route in
            current.routes.diff(&next.routes).filter(|one| one.new.is_none()).filter_map(|one| one.old)
        {
            let is_callable = |name: &ModelName| {
                next.models.keys().any(|model| model == name || model.covers(name.as_str()))
                    || next.has_target(name)
                    || next.routes.values().any(|other| other.aliases.contains(name))
            };
            if route.aliases.iter().chain([&route.name]).any(is_callable) {
                self.add_route(route, &RoutePolicy::default());
            }
        }
        for model in
            current.models.diff(&next.models).filter(|one| one.new.is_none()).filter_map(|one| one.old)
        {
            let is_revived = model.policy.lifecycle.status == ModelStatus::Disabled
                && next.find_model(model.name.as_str()).is_some_and(|then| then.not_live().is_none());
            self.confirm_if(is_revived, "status", &ObjectId::Model(model.name.clone()));
        }
    }

    /// Adds the private models that other tenants could call by another name: an earlier one, or a wildcard's, which
    /// yields to a private model only while that is configured.
    fn add_upstream_names(&mut self, current: &Catalog, next: &Catalog) {
        let may_lead =
            |model: &&Model| model.name.is_pattern() || current.models.get(&model.name) != Some(*model);
        let others: Vec<&Model> = next.models.values().filter(may_lead).collect();
        for private in current.models.values().filter(|model| !current.offers_model(model, None)) {
            let stays = next.models.get(&private.name).is_some_and(|then| {
                then.provider == private.provider && then.upstream_name() == private.upstream_name()
            });
            let is_new_way = |other: &Model| {
                if other.name.is_pattern() {
                    !stays
                } else {
                    current.models.get(&other.name).is_none_or(|now| !leads_to(now, private, current))
                }
            };
            let found = others.iter().copied().find(|other| {
                other.name != private.name
                    && leads_to(other, private, current)
                    && is_new_way(other)
                    && has_more_tenants((current, private), (next, *other))
            });
            self.found.extend(
                found.map(|other| format!("private model {} through model {}", private.name, other.name)),
            );
        }
    }

    fn add_tenant(&mut self, now: &Tenant, then: &Tenant) {
        let id = &ObjectId::Tenant(now.name.clone());
        self.add_policies(
            id,
            [Some(&now.policy.caller), None, None],
            [Some(&then.policy.caller), None, None],
        );
        let listed = &now.policy.models;
        let listed_then = &then.policy.models;
        let has_more_models = listed_then.is_empty() || !are_covered(listed_then, listed);
        self.confirm_if(!listed.is_empty() && has_more_models, "models", id);
        self.confirm_if(are_wider_scenarios(&now.policy.scenarios, &then.policy.scenarios), "scenarios", id);
        self.confirm_if(then.policy.allows_shadow && !now.policy.allows_shadow, "allow_shadow", id);
        let is_retention_changed = now.policy.retain_prompts != then.policy.retain_prompts;
        self.confirm_if(
            is_retention_changed && then.retains_chunks() && !now.retains_chunks(),
            "retain_prompts",
            id,
        );
        let has_more_tools =
            forbidden_tools(now).any(|tool| forbidden_tools(then).all(|other| other != tool));
        self.confirm_if(
            has_more_tools && now.policy.provider_tools != then.policy.provider_tools,
            "provider_tools",
            id,
        );
        self.confirm_if(then.policy.caller.mcp.is_some() && now.policy.caller.mcp.is_none(), "mcp", id);
        self.confirm_if(
            then.policy.content_log.is_some() && now.policy.content_log.is_none(),
            "content_log",
            id,
        );
        let logs = now.policy.content_log.as_ref().zip(then.policy.content_log.as_ref());
        let redacts_less = logs.is_some_and(|(now, then)| content::redacts_less(&now.redact, &then.redact));
        self.confirm_if(redacts_less, "content_log.redact", id);
        let has_more_grants = then.storage.grants.iter().any(|grant| !now.storage.grants.contains(grant));
        self.confirm_if(has_more_grants, "provider_ids", id);
        self.confirm_if(
            !now.policy.prompts.iter().all(|one| then.policy.prompts.contains(one)),
            "prompts",
            id,
        );
        self.confirm_if(
            now.storage.discards_responses && !then.storage.discards_responses,
            "store_responses",
            id,
        );
        self.confirm_if(then.priority < now.priority, "priority", id);
        let now = &now.steering;
        let then = &then.steering;
        let has_more_regions = is_wider_residency(&now.residency, &then.residency)
            || now
                .countries
                .keys()
                .any(|from| is_wider_residency(&now.of_country(from), &then.of_country(from)));
        self.confirm_if(has_more_regions, "residency", id);
    }

    fn add_key(&mut self, (latest, now): (&Catalog, &Key), (next, then): (&Catalog, &Key)) {
        let id = &ObjectId::Key(now.name.clone());
        self.add_policies(id, rules::caller_policies(latest, now), rules::caller_policies(next, then));
        let has_more_models =
            |listed: &[ModelName]| then.models.as_deref().is_none_or(|names| !are_covered(names, listed));
        self.confirm_if(now.models.as_deref().is_some_and(has_more_models), "models", id);
        self.confirm_if(then.priority < now.priority, "priority", id);
    }

    fn add_policies<'p>(&mut self, id: &ObjectId, now: PolicyChain<'p>, then: PolicyChain<'p>) {
        let is_within = |inner: &[AddressRange], outer: &[AddressRange]| {
            inner.iter().all(|range| outer.iter().any(|wide| wide.includes(*range)))
        };
        let is_wider = allow_lists(now).any(|outer| !allow_lists(then).any(|inner| is_within(inner, outer)));
        self.confirm_if(is_wider, "allowed_ips", id);
        self.confirm_if(!overrides(then).is_subset(&overrides(now)), "overrides", id);
        self.confirm_if(content::drops_guardrail(now, then), "guardrails", id);
        self.confirm_if(content::widens_mcp(now, then), "mcp", id);
        let mut labels = now.into_iter().chain(then).flatten().flat_map(|policy| policy.labels.keys());
        let is_relabelled = labels.any(|name| {
            let [now, then] =
                [now, then].map(|all| all.into_iter().flatten().find_map(|one| one.labels.get(name)));
            now != then && self.attributes.has_label(name)
        });
        self.confirm_if(is_relabelled, "labels", id);
        let [now, then] =
            [now, then].map(|all| all.into_iter().flatten().find_map(|one| one.environment.clone()));
        self.confirm_if(now != then && self.attributes.has_environment(), "environment", id);
    }
}

pub(super) fn app_policies<'a>(catalog: &'a Catalog, app: &'a App) -> PolicyChain<'a> {
    [app.policy.as_deref(), catalog.tenants.get(&app.tenant).map(|tenant| &tenant.policy.caller), None]
}

/// Whether a tenant loses the label by which a budget of `catalog` binds it.
fn leaves_budget(catalog: &Catalog, now: &Tenant, then: &Tenant) -> bool {
    let [now, then] = [now, then].map(|tenant| &tenant.policy.caller.labels);
    now != then && catalog.budgets.values().any(|one| one.scope.is_above(now) && !one.scope.is_above(then))
}

fn allow_lists(policies: PolicyChain<'_>) -> impl Iterator<Item = &[AddressRange]> {
    policies.into_iter().flatten().map(|policy| policy.allowed_ips.as_slice()).filter(|list| !list.is_empty())
}

/// The overrides that every list allows; none without a list.
fn overrides(policies: PolicyChain<'_>) -> BTreeSet<Override> {
    let lists = policies.into_iter().flatten().filter_map(|policy| policy.overrides.clone());
    lists.reduce(|one, other| &one & &other).unwrap_or_default()
}

/// Whether `next` offers its model to a tenant to which `latest` does not offer its own.
fn has_more_tenants((latest, now): (&Catalog, &Model), (next, then): (&Catalog, &Model)) -> bool {
    let mut tenants = std::iter::once(None).chain(next.tenants.keys().map(Some));
    !latest.offers_model(now, None)
        && tenants.any(|tenant| next.offers_model(then, tenant) && !latest.offers_model(now, tenant))
}

/// Whether a call of `model` can reach the upstream model of `private`, which is in `catalog`.
fn leads_to(model: &Model, private: &Model, catalog: &Catalog) -> bool {
    let own = model.upstream_name();
    let wanted = private.upstream_name();
    let has_name = match own.split_once(wildcard::WILDCARD).filter(|_parts| model.name.is_pattern()) {
        Some((before, after)) => wanted.starts_with(before) && wanted.ends_with(after),
        None => own == wanted,
    };
    let base = private.policy.lora.as_ref().and_then(|lora| catalog.models.get(&lora.base));
    has_name && model.shares_upstream(base.unwrap_or(private))
}

/// Whether a rule that restricts calls is gone or changed, or a new rule before it could take its calls.
pub(super) fn lifts_rule(now: &RouteRules, then: &RouteRules) -> bool {
    now.rules.iter().enumerate().filter(|(_at, rule)| rules::may_restrict(rule)).any(|(at, rule)| {
        let is_harmless =
            |other: &Rule| other.deny.is_some() || now.rules.iter().take(at).any(|one| one == other);
        let mut rest = then.rules.iter().skip_while(|other| *other != rule && is_harmless(other));
        rest.next() != Some(rule) || now.time_zone != then.time_zone
    })
}

fn is_wider_audience(now: &Audience, then: &Audience) -> bool {
    now.is_private() && !(then.is_private() && then.0.is_subset(&now.0))
}

fn is_wider_residency(now: &Residency, then: &Residency) -> bool {
    now.regions().is_some_and(|allowed| then.regions().is_none_or(|regions| !regions.is_subset(allowed)))
}

fn are_covered(names: &[ModelName], by: &[ModelName]) -> bool {
    names.iter().all(|name| by.iter().any(|listed| listed.covers(name.as_str())))
}

fn are_wider_scenarios(now: &ScenarioModels, then: &ScenarioModels) -> bool {
    let is_kept = |scenario: &base::Name| {
        are_covered(
            then.listed.get(scenario).unwrap_or(&then.others),
            now.listed.get(scenario).unwrap_or(&now.others),
        )
    };
    let is_within = !then.listed.is_empty()
        && are_covered(&then.others, &now.others)
        && now.listed.keys().chain(then.listed.keys()).all(is_kept);
    !now.listed.is_empty() && !is_within
}
