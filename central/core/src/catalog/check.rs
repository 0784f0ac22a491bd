//! Consistency checks of a whole configuration. All problems are reported, not only the first.
//!
//! A check that looks up one object from a tenant, app, key or budget needs that reference in `references` too.

mod access;
pub(super) mod changed;
mod copies;
mod guardrails;
mod issuers;
mod mcp;
mod personal;
mod registry;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::Ipv4Addr;

use base::{ModelName, Name};
use wire::catalog::policy::discovery::DnsRecords;
use wire::catalog::{
    App, Budget, BudgetMode, BudgetScope, Catalog, Key, Limits, Model, ModelGroup, ObjectId, Provider,
    Replica, Route, RouteStrategy, RouteTarget, Tenant, Timeouts,
};

use super::{compatibility, url};
use crate::CredentialId;
use crate::yaml::defaults::DEFAULT_OWNER;

/// Maximum tenant weight. Shares finer than a thousandth make no difference in queues of a few hundred calls.
const MAX_TENANT_WEIGHT: u32 = 1_000;

/// Maximum configurable timeout: one day.
const MAX_TIMEOUT_MS: u32 = 86_400_000;

/// Maximum budget horizon: one hour. A longer one would strand most of a budget at edges.
const MAX_HORIZON_MS: u32 = 3_600_000;

/// Maximum time for which a response is cached to be served during an outage: one week.
const MAX_STALE_S: u32 = 604_800;

/// An inconsistency in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CatalogProblem {
    /// The invalid object.
    pub object: ObjectId,
    /// The field as it is spelled in YAML, with the index if it is in a list.
    pub field: String,
    /// The error and a hint on how to fix it.
    pub message: String,
}

impl fmt::Display for CatalogProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}", self.object, self.field, self.message)
    }
}

/// Returns all problems of `catalog`, in the order of its objects.
pub fn check(catalog: &Catalog) -> Vec<CatalogProblem> {
    let mut checker = Checker { catalog, problems: Vec::new() };
    catalog.tenants.values().for_each(|tenant| checker.tenant(tenant));
    catalog.apps.values().for_each(|app| checker.app(app));
    catalog.keys.values().for_each(|key| checker.key(key));
    checker.unique_secrets();
    checker.serving();
    catalog.budgets.values().for_each(|budget| checker.budget(budget));
    catalog.issuers.values().for_each(|issuer| checker.issuer(issuer));
    catalog.role_bindings.values().for_each(|binding| checker.role_binding(binding));
    checker.problems.extend(crate::integrations::webhook_problems(catalog));
    checker.problems
}

/// Reports provider keys and authenticated replicas that have no credential according to `sealed`. The upstream would
/// reject their requests.
pub fn missing_credentials(catalog: &Catalog, sealed: impl Fn(&CredentialId) -> bool) -> Vec<CatalogProblem> {
    let keys = catalog.providers.values().flat_map(|provider| {
        provider.keys.iter().enumerate().map(move |(at, key)| (&provider.name, at, &key.name))
    });
    let problem_for = |(provider, at, key): (&Name, usize, &Name)| {
        let of = CredentialId::of_provider(provider.clone(), key.clone());
        (!sealed(&of)).then(|| CatalogProblem {
            object: ObjectId::Provider(provider.clone()),
            field: format!("keys[{at}].credential"),
            message: format!("key {key} has no credential yet; set one (it must be set again when `auth` or the origin of `base_url` changes)"),
        })
    };
    let replicas = catalog
        .models
        .values()
        .flat_map(|model| crate::credentials::replicas_without_credential(model, &sealed));
    let issuers = catalog
        .issuers
        .values()
        .filter_map(|issuer| crate::credentials::missing_client_secret(issuer, &sealed));
    keys.filter_map(problem_for)
        .chain(replicas)
        .chain(issuers)
        .chain(crate::integrations::missing_secrets(catalog, &sealed))
        .collect()
}

/// Whether an allow-list may have `name`.
pub(crate) fn is_allowable_name(catalog: &Catalog, name: &ModelName) -> bool {
    Checker { catalog, problems: Vec::new() }.is_allowable_name(name)
}

/// Collects the problems found while one catalog is checked.
struct Checker<'a> {
    catalog: &'a Catalog,
    problems: Vec<CatalogProblem>,
}

impl Checker<'_> {
    fn add(&mut self, object: &ObjectId, field: impl Into<String>, message: impl Into<String>) {
        self.problems.push(CatalogProblem {
            object: object.clone(),
            field: field.into(),
            message: message.into(),
        });
    }

    fn tenant(&mut self, tenant: &Tenant) {
        let id = ObjectId::Tenant(tenant.name.clone());
        self.limits(&id, &tenant.limits);
        if !(60..=86_400).contains(&tenant.max_stale_s) {
            self.add(&id, "max_stale_s", "must lie between 60 (a minute) and 86400 (a day)");
        }
        if !(1..=MAX_TENANT_WEIGHT).contains(&tenant.weight) {
            self.add(&id, "weight", format!("must lie between 1 and {MAX_TENANT_WEIGHT}"));
        }
        self.grants(tenant);
        self.substitutes_and_scenarios(&id, tenant);
        self.tenant_models(&id, tenant);
        self.private_substitutes(tenant);
        self.mcp_substitutes(tenant);
        self.tenant_content(tenant);
    }

    fn grants(&mut self, tenant: &Tenant) {
        let catalog = self.catalog;
        for (at, grant) in tenant.storage.grants.iter().enumerate() {
            let model = grant.model.as_ref().map(|name| (name.as_str(), catalog.models.get(name)));
            let (field, message) = match (&grant.provider, model) {
                (Some(name), _) if !catalog.providers.contains_key(name) => {
                    ("provider", format!("no provider {:?}; add it under `providers`", name.as_str()))
                }
                (_, Some((name, None))) => {
                    ("model", format!("no model {name:?}; name one under `models`, not a group or route"))
                }
                (Some(provider), Some((name, Some(model)))) if model.provider != grant.provider => (
                    "model",
                    format!("provider {provider} does not serve {name:?}; remove `provider` or `model`"),
                ),
                _valid => continue,
            };
            self.add(&ObjectId::Tenant(tenant.name.clone()), format!("provider_ids[{at}].{field}"), message);
        }
    }

    fn app(&mut self, app: &App) {
        let id = ObjectId::App(app.tenant.clone(), app.name.clone());
        self.tenant_exists(&id, app.tenant.as_str());
        self.limits(&id, &app.limits);
        self.caller_content(&id, &app.tenant, app.policy.as_deref());
        self.personal_keys(&id, app);
    }

    fn serving(&mut self) {
        let catalog = self.catalog;
        catalog.providers.values().for_each(|provider| self.provider(provider));
        self.unique_names();
        catalog.models.values().for_each(|model| self.model(model));
        self.adapters();
        catalog.groups.values().for_each(|group| self.group(group));
        catalog.routes.values().for_each(|route| self.route(route));
        self.copies();
        self.audiences();
        self.mcp_servers();
        catalog.guardrails.values().for_each(|guardrail| self.external_guard(guardrail));
    }

    fn limits(&mut self, id: &ObjectId, limits: &Limits) {
        let fields = [
            ("limits.requests_per_s", limits.requests_per_s.map(u64::from)),
            ("limits.requests_per_min", limits.requests_per_min.map(u64::from)),
            ("limits.tokens_per_min", limits.tokens_per_min),
            ("limits.tokens_per_day", limits.tokens_per_day),
            ("limits.concurrency", limits.concurrency.map(u64::from)),
            ("limits.streams", limits.streams.map(u64::from)),
        ];
        for (field, _zero) in fields.into_iter().filter(|(_field, value)| *value == Some(0)) {
            self.add(id, field, "0 would refuse every call; leave it out for no limit");
        }
    }

    fn tenant_exists(&mut self, id: &ObjectId, tenant: &str) {
        if !self.catalog.tenants.contains_key(tenant) {
            self.add(
                id,
                "tenant",
                format!("no tenant {tenant:?}; add it under `tenants`{}", default_hint(tenant)),
            );
        }
    }

    fn key(&mut self, key: &Key) {
        let id = ObjectId::Key(key.name.clone());
        self.tenant_exists(&id, key.tenant.as_str());
        if !self.catalog.apps.contains_key(&(key.tenant.clone(), key.app.clone())) {
            let message = format!(
                "tenant {} has no app {:?}; add it under `apps`{}",
                key.tenant,
                key.app.as_str(),
                default_hint(key.app.as_str())
            );
            self.add(&id, "app", message);
        }
        self.limits(&id, &key.limits);
        self.caller_content(&id, &key.tenant, key.policy.as_deref());
        for (at, name) in key.models.iter().flatten().enumerate() {
            if !self.is_allowable_name(name) {
                self.add(&id, format!("models[{at}]"), unknown_name_message(name));
            }
        }
        if key.models.as_ref().is_some_and(Vec::is_empty) {
            self.add(&id, "models", "an empty list allows no model; leave it out to allow all");
        }
    }

    fn unique_secrets(&mut self) {
        let mut seen = BTreeMap::new();
        let keys = self.catalog.keys.values();
        for (hash, key) in keys.flat_map(|key| key.hashes().map(move |hash| (hash, key))) {
            if let Some(other) = seen.insert(hash, &key.name) {
                let field = if key.certificate().is_some() { "certificate" } else { "secret" };
                let message = format!("key {other} has the same {field}; give each key its own");
                self.add(&ObjectId::Key(key.name.clone()), field, message);
            }
        }
    }

    fn provider(&mut self, provider: &Provider) {
        let id = ObjectId::Provider(provider.name.clone());
        if let Err(error) = url::check_upstream(&provider.base_url, provider.dialect) {
            self.add(&id, "base_url", error.to_string());
        }
        let mut seen = BTreeSet::new();
        for (at, key) in provider.keys.iter().enumerate() {
            if !seen.insert(&key.name) {
                let message = format!("another key is already named {}; key names must be unique", key.name);
                self.add(&id, format!("keys[{at}].name"), message);
            }
            let limits = [
                ("concurrency", key.concurrency.map(u64::from)),
                ("requests_per_min", key.requests_per_min.map(u64::from)),
                ("tokens_per_min", key.tokens_per_min),
            ];
            for (field, _zero) in limits.into_iter().filter(|(_field, limit)| *limit == Some(0)) {
                let message = "0 would block every call with this key; leave it out for no limit";
                self.add(&id, format!("keys[{at}].{field}"), message);
            }
            if key.weight == 0 {
                self.add(
                    &id,
                    format!("keys[{at}].weight"),
                    "must be at least 1; remove the key to stop using it",
                );
            }
        }
    }

    /// Checks that models, groups, routes and aliases have distinct names. A route may take the name of a model that it
    /// targets, to give that model fallbacks.
    fn unique_names(&mut self) {
        let catalog = self.catalog;
        let models =
            catalog.models.keys().map(|name| (name, ObjectId::Model(name.clone()), "name".to_owned()));
        let groups =
            catalog.groups.keys().map(|name| (name, ObjectId::Group(name.clone()), "name".to_owned()));
        let routes =
            catalog.routes.keys().map(|name| (name, ObjectId::Route(name.clone()), "name".to_owned()));
        let aliases = catalog.routes.values().flat_map(|route| {
            let id = ObjectId::Route(route.name.clone());
            route
                .aliases
                .iter()
                .enumerate()
                .map(move |(at, name)| (name, id.clone(), format!("aliases[{at}]")))
        });
        let mut seen: BTreeMap<&ModelName, ObjectId> = BTreeMap::new();
        for (name, id, field) in models.chain(groups).chain(routes).chain(aliases) {
            let shadows = matches!((seen.get(name), &id), (Some(ObjectId::Model(_)), ObjectId::Route(_)))
                && field == "name"
                && catalog.routes.get(name).is_some_and(|route| targets_model(catalog, route, name));
            if let Some(first) = seen.get(name).filter(|_first| !shadows) {
                let message = format!(
                    "{name:?} already names {first}; models, groups, routes and aliases need distinct names, except for a route that has the model among its targets"
                );
                self.add(&id, field, message);
            } else {
                seen.insert(name, id);
            }
        }
    }

    fn is_callable_name(&self, name: &ModelName) -> bool {
        let catalog = self.catalog;
        catalog.models.contains_key(name)
            || catalog.groups.contains_key(name)
            || catalog.routes.contains_key(name)
            || catalog.routes.values().any(|route| route.aliases.contains(name))
    }

    fn model(&mut self, model: &Model) {
        let id = ObjectId::Model(model.name.clone());
        let is_dynamic = model.serving.placement.is_some() || model.policy.registration.is_some();
        if model.replicas.is_empty() && model.provider.is_none() && !is_dynamic && model.policy.lora.is_none()
        {
            self.add(&id, "replicas", "nothing serves this model; give it replicas, a provider, or both");
        }
        if let Some(provider) = &model.provider {
            match self.catalog.providers.get(provider) {
                None => {
                    self.add(&id, "provider", format!("no provider {provider:?}; add it under `providers`"));
                }
                Some(found) if found.dialect != model.dialect => {
                    let theirs = found.dialect.as_str();
                    let ours = model.dialect.as_str();
                    let message = format!(
                        "provider {provider} uses dialect {theirs}, but the model's `dialect` is {ours}; they must match"
                    );
                    self.add(&id, "provider", message);
                }
                Some(_same) => {}
            }
        }
        if model.operations.is_empty() {
            self.add(&id, "operations", "must not be empty; list `chat`, `embeddings` or another operation");
        }
        let zero = [("context", model.context), ("output_cap", model.output_cap)];
        for (field, _zero) in zero.into_iter().filter(|(_field, value)| value.is_some_and(|v| v.0 == 0)) {
            self.add(&id, field, "must be at least 1 token; leave it out when it is unknown");
        }
        if let (Some(context), Some(cap)) = (model.context, model.output_cap)
            && cap > context
        {
            self.add(&id, "output_cap", format!("exceeds the context of {} tokens", context.0));
        }
        let provider = model.provider.as_ref().and_then(|name| self.catalog.providers.get(name));
        for (field, message) in compatibility::problems(model, provider) {
            self.add(&id, field, message);
        }
        self.registry_entry(&id, model);
        self.limits(&id, &model.limits);
        self.replicas(&id, model);
        self.discovery(&id, model);
        self.timeouts(&id, &model.timeouts);
    }

    fn replicas(&mut self, id: &ObjectId, model: &Model) {
        let mut seen = BTreeMap::new();
        for (at, replica) in model.replicas.iter().enumerate() {
            if let Some(first) = seen.insert(&replica.name, at) {
                let message = format!("replicas[{first}] has this name already; names are unique in a model");
                self.add(id, format!("replicas[{at}].name"), message);
            }
            if let Err(error) = url::check_upstream(&replica.url, model.dialect) {
                self.add(id, format!("replicas[{at}].url"), error.to_string());
            }
            let fields = [
                ("concurrency", replica.concurrency.map(u64::from)),
                ("requests_per_s", replica.requests_per_s.map(u64::from)),
                ("requests_per_min", replica.requests_per_min.map(u64::from)),
                ("tokens_per_min", replica.tokens_per_min),
            ];
            for (field, _zero) in fields.into_iter().filter(|(_field, value)| *value == Some(0)) {
                let message = "0 would refuse every call; leave it out for no limit, or remove the replica";
                self.add(id, format!("replicas[{at}].{field}"), message);
            }
        }
    }

    fn timeouts(&mut self, id: &ObjectId, timeouts: &Timeouts) {
        let fields = [
            ("timeouts.connect_ms", timeouts.connect_ms),
            ("timeouts.first_byte_ms", timeouts.first_byte_ms),
            ("timeouts.idle_ms", timeouts.idle_ms),
            ("timeouts.total_ms", timeouts.total_ms),
        ];
        for (field, value) in fields {
            if value == 0 || value > MAX_TIMEOUT_MS {
                self.add(id, field, format!("must lie between 1 and {MAX_TIMEOUT_MS} (a day)"));
            } else if value > timeouts.total_ms {
                self.add(id, field, format!("exceeds `total_ms`, which is {}", timeouts.total_ms));
            }
        }
    }

    fn group(&mut self, group: &ModelGroup) {
        let id = ObjectId::Group(group.name.clone());
        self.wildcard_members(&id, group);
        if group.models.is_empty() {
            self.add(&id, "models", "a group needs at least one model");
        }
        for (at, name) in group.models.iter().enumerate() {
            let field = format!("models[{at}]");
            if self.catalog.find_model(name.as_str()).is_none() {
                self.add(&id, field, format!("no model {name:?}; a group can only contain models"));
            } else if group.models.iter().take(at).any(|earlier| earlier == name) {
                self.add(&id, field, format!("{name:?} is in the group already"));
            }
        }
    }

    fn route(&mut self, route: &Route) {
        let id = ObjectId::Route(route.name.clone());
        self.wildcard_targets(&id, route);
        if route.targets.is_empty() {
            self.add(&id, "targets", "a route needs at least one target");
        }
        for (at, target) in route.targets.iter().enumerate() {
            let name = &target.model;
            if !self.catalog.has_target(name) {
                let message =
                    format!("no model or group {name:?}; a route's targets must be models or groups");
                self.add(&id, format!("targets[{at}].model"), message);
            }
            if route.strategy == RouteStrategy::Weighted && target.weight == 0 {
                let message = "must be at least 1; remove the target to send it nothing";
                self.add(&id, format!("targets[{at}].weight"), message);
            }
        }
        self.rules(route);
        self.route_content(route);
        if route.stale_if_error_s.is_some_and(|seconds| seconds > MAX_STALE_S) {
            self.add(&id, "stale_if_error_s", format!("must be at most {MAX_STALE_S}, a week"));
        }
        let Some(name) = &route.last_resort else { return };
        if self.catalog.find_model(name.as_str()).is_none() {
            self.add(
                &id,
                "last_resort",
                format!("no model {name:?}; `last_resort` must name a single model"),
            );
        } else if targets_model(self.catalog, route, name) {
            let message = format!(
                "{name:?} is among the targets, and the fallback is only used after all of them fail; name another model"
            );
            self.add(&id, "last_resort", message);
        }
    }

    /// Per-user budgets must be strict and without thresholds: an edge evicts a user between calls, and with the user
    /// central's figure of the amount spent.
    fn per_user_budget(&mut self, id: &ObjectId, budget: &Budget) {
        if budget.mode != BudgetMode::Strict {
            self.add(id, "mode", "a per-user budget must be strict".to_owned());
        }
        if !budget.thresholds.is_empty() {
            self.add(id, "thresholds", "a per-user budget cannot have thresholds".to_owned());
        }
    }

    fn budget(&mut self, budget: &Budget) {
        let id = ObjectId::Budget(budget.name.clone());
        let catalog = self.catalog;
        let (exists, field, message) = match &budget.scope {
            BudgetScope::Tenant(tenant) | BudgetScope::EachUser(tenant, None) => {
                (catalog.tenants.contains_key(tenant), "tenant", format!("no tenant {tenant:?}"))
            }
            BudgetScope::App(tenant, app) | BudgetScope::EachUser(tenant, Some(app)) => (
                catalog.apps.contains_key(&(tenant.clone(), app.clone())),
                "app",
                format!("tenant {tenant} has no app {app:?}"),
            ),
            BudgetScope::Shadow(model) => {
                (catalog.find_model(model.as_str()).is_some(), "model", format!("no model {:?}", model))
            }
            // A label needs no tenant yet.
            BudgetScope::Tenants(_) => (true, "tenant_label", String::new()),
            BudgetScope::Key(key) => (catalog.keys.contains_key(key), "key", format!("no key {key:?}")),
            BudgetScope::Scenario(tenant, _scenario) => {
                (catalog.tenants.contains_key(tenant), "tenant", format!("no tenant {tenant:?}"))
            }
            BudgetScope::Model(Some(tenant), _model) if !catalog.tenants.contains_key(tenant) => {
                (false, "tenant", format!("no tenant {tenant:?}"))
            }
            BudgetScope::KeyModel((key, _model)) if !catalog.keys.contains_key(key) => {
                (false, "key", format!("no key {key:?}"))
            }
            BudgetScope::Model(_, model) | BudgetScope::KeyModel((_, model)) => {
                (catalog.has_target(model), "model", format!("no model or group {model:?}"))
            }
            BudgetScope::Provider(provider) | BudgetScope::Overhead(provider) => {
                (catalog.providers.contains_key(provider), "provider", format!("no provider {provider:?}"))
            }
        };
        if !exists {
            self.add(&id, field, format!("{message}; a budget's scope must name an existing object"));
        }
        self.shadow_budget(&id, budget);
        self.user_limits(&id, budget);
        if budget.is_per_user() {
            self.per_user_budget(&id, budget);
        }
        for (at, threshold) in budget.thresholds.iter().enumerate() {
            for key in threshold.except_keys.iter().filter(|key| !catalog.keys.contains_key(*key)) {
                self.add(&id, format!("thresholds[{at}].except_keys"), format!("no key {key:?}"));
            }
            for tenant in threshold.except_tenants.iter().filter(|name| !catalog.tenants.contains_key(*name))
            {
                self.add(&id, format!("thresholds[{at}].except_tenants"), format!("no tenant {tenant:?}"));
            }
        }
        if !(1..=MAX_HORIZON_MS).contains(&budget.horizon_ms) {
            self.add(&id, "horizon_ms", format!("must lie between 1 and {MAX_HORIZON_MS} (an hour)"));
        }
    }

    /// Checks replicas from DNS.
    fn discovery(&mut self, id: &ObjectId, model: &Model) {
        for (at, replica) in model.replicas.iter().enumerate().filter(|(_at, one)| one.is_discovering()) {
            let url = format!("replicas[{at}].url");
            let name = format!("replicas[{at}].name");
            let authority = replica.url.split('/').nth(2).unwrap_or_default();
            let host = authority.split(':').next().unwrap_or_default();
            if host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok() {
                self.add(id, url, "has an address, but `discover` needs a DNS name");
            } else if host.starts_with('_') && replica.policy.discover != Some(DnsRecords::Srv) {
                self.add(id, url, "has the name of SRV records; set `discover: srv`");
            }
            let is_included = |other: &&Replica| other.name != replica.name && replica.includes(&other.name);
            let max = Replica::MAX_DISCOVERING_NAME;
            if replica.name.as_str().len() > max {
                self.add(
                    id,
                    name,
                    format!("must have at most {max} characters with `discover`, which appends an address"),
                );
            } else if let Some(other) = model.replicas.iter().find(is_included) {
                self.add(
                    id,
                    name,
                    format!("the names of its addresses could clash with replica {}; rename one", other.name),
                );
            }
        }
    }
}

/// Whether a model is one of the route's targets, or in a group that is.
fn targets_model(catalog: &Catalog, route: &Route, model: &ModelName) -> bool {
    let has_it = |group: &ModelGroup| group.models.contains(model);
    let resolves_to_it = |target: &RouteTarget| {
        target.model == *model || catalog.groups.get(&target.model).is_some_and(has_it)
    };
    route.targets.iter().any(resolves_to_it)
}

/// Explains why the default tenant or app was not created.
fn default_hint(name: &str) -> &'static str {
    if name == DEFAULT_OWNER {
        ", or name another one: the default is created only where no other exists"
    } else {
        ""
    }
}

fn unknown_name_message(name: &ModelName) -> String {
    format!("no model, group, route or alias {name:?}")
}
