//! Compiles each API key into a principal with its limiters and budgets, so that a call needs one lookup.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::{KeyHash, ModelName, Mono, Name, Priority, SharedMap, TenantId, TenantName, WallMs};
use edge_core::limits::Limiter;
use runtime::Lock;
use wire::attributes::Attributes;
use wire::catalog::policy::{CallerPolicy, TenantPolicy};
use wire::catalog::{Budget, BudgetScope, Catalog, Key, Limits, Person, TenantSteering};
use wire::idempotency::IdempotencyFallback;

use super::external::{ExternalPrincipals, apps_of};

/// A limiter shared by many connections. Locked only briefly, and never across an await.
pub type SharedLimiter = Arc<Lock<Limiter>>;

/// The identity, permissions, limiters and budgets of one API key.
#[derive(Clone, Debug)]
pub struct Principal {
    pub tenant: TenantName,
    /// The owner of whatever outlives its calls.
    pub tenant_id: TenantId,
    pub app: Name,
    /// The key's name.
    pub key: Name,
    pub revoked: bool,
    pub paused: bool,
    /// The time from which the secret is refused: the key's expiry, or the end of a rotation's overlap.
    pub valid_until: Option<WallMs>,
    /// Whether the secret is the one that a rotation replaced.
    pub is_replaced: bool,
    /// Whether the key may request debug output.
    pub debug: bool,
    /// Whether the tenant consents to shadow copies of its calls.
    pub allows_shadow: bool,
    /// Maximum age of a configuration that may still serve its calls.
    pub max_stale: Duration,
    /// The handling of idempotency keys while central is unavailable.
    pub idempotency_fallback: IdempotencyFallback,
    /// The tenant's weight in fair queues.
    pub weight: u32,
    /// The highest priority that its calls can have.
    pub priority: Priority,
    /// The tenant's residency and steering settings.
    pub steering: Arc<TenantSteering>,
    /// The tenant's substitutes and scenario restrictions.
    pub tenant_policy: Arc<TenantPolicy>,
    /// The policies of its app and key that have an IP allow-list.
    address_policies: Vec<Arc<CallerPolicy>>,
    pub tenant_limiter: SharedLimiter,
    pub app_limiter: SharedLimiter,
    pub key_limiter: SharedLimiter,
    /// Budgets that pay for all of its calls: those of the tenant, the app, the key and each end user.
    pub budgets: Vec<Arc<Budget>>,
    /// Additional budgets for calls in each of the tenant's scenarios.
    pub scenarios: Arc<ScenarioBudgets>,
    /// The settings of a caller without an API key. A configured key of the same name has no bearing on it.
    pub(crate) external_key: Option<Arc<Key>>,
    /// The holder of a personal key.
    pub person: Option<Arc<Person>>,
    /// Set if a guardrail makes the call, to this moderation model.
    pub guard_model: Option<ModelName>,
    /// Whether the gateway makes the call for a guardrail or a shadow. Its content is checked as the client's.
    pub is_internal: bool,
    /// The guardrails of its tenant, app and key, in that order.
    pub guardrails: Box<[Name]>,
    models: Option<BTreeSet<ModelName>>,
    /// The attributes, from the first call on. A change to them compiles the key again.
    attributes: OnceLock<Attributes>,
}

impl Principal {
    /// The mesh itself as a caller, without limits. Only `budgets` and those of models, providers and the mesh pay for its calls.
    pub fn of_mesh(priority: Priority, budgets: Vec<Arc<Budget>>) -> Self {
        let unlimited = || Arc::new(Lock::new(Limiter::new(Limits::default())));
        Self {
            tenant: TenantName::mesh(),
            tenant_id: TenantName::mesh().into(),
            app: Name::mesh(),
            key: Name::mesh(),
            revoked: false,
            paused: false,
            valid_until: None,
            is_replaced: false,
            debug: false,
            allows_shadow: false,
            max_stale: Duration::MAX,
            idempotency_fallback: IdempotencyFallback::Refuse,
            weight: 1,
            priority,
            steering: Arc::default(),
            tenant_policy: Arc::default(),
            address_policies: Vec::new(),
            tenant_limiter: unlimited(),
            app_limiter: unlimited(),
            key_limiter: unlimited(),
            budgets,
            scenarios: Arc::default(),
            person: None,
            external_key: None,
            guard_model: None,
            is_internal: true,
            guardrails: Box::default(),
            models: None,
            attributes: OnceLock::new(),
        }
    }

    /// The principal for a guardrail's call of `model`. It has the same budgets, but none of the limits and lists, which
    /// the guarded call has met and may have used up.
    pub fn for_guard(&self, model: &ModelName) -> Self {
        // Labels select budgets.
        let caller =
            CallerPolicy { labels: self.tenant_policy.caller.labels.clone(), ..CallerPolicy::default() };
        Self {
            tenant: self.tenant.clone(),
            tenant_id: self.tenant_id.clone(),
            app: self.app.clone(),
            key: self.key.clone(),
            weight: self.weight,
            steering: Arc::clone(&self.steering),
            tenant_policy: Arc::new(TenantPolicy { caller, ..TenantPolicy::default() }),
            scenarios: Arc::clone(&self.scenarios),
            person: self.person.clone(),
            external_key: self.external_key.clone(),
            guard_model: Some(model.clone()),
            ..Self::of_mesh(self.priority, self.budgets.clone())
        }
    }

    /// Sets the names under which edges share the limits. A key is compiled again whenever its limits change.
    fn name_limiters(&self) {
        let Self { tenant_id, app, key, .. } = self;
        self.tenant_limiter.lock().subject.get_or_insert_with(|| format!("tenant/{tenant_id}").into());
        self.app_limiter.lock().subject.get_or_insert_with(|| format!("app/{tenant_id}/{app}").into());
        let mut limiter = self.key_limiter.lock();
        limiter.subject = (!limiter.limits().is_unlimited()).then(|| format!("key/{tenant_id}/{key}").into());
    }

    /// Whether a client's address, which may be unknown, is within the allow-lists of the tenant, the app and the key.
    pub(crate) fn allows_address(&self, address: Option<IpAddr>) -> bool {
        let allows = |policy: &CallerPolicy| {
            let is_listed = |address| policy.allowed_ips.iter().any(|range| range.contains(address));
            policy.allowed_ips.is_empty() || address.is_some_and(is_listed)
        };
        allows(&self.tenant_policy.caller) && self.address_policies.iter().all(|policy| allows(policy))
    }

    /// The key with the principal's settings.
    pub fn definition<'a>(&'a self, catalog: &'a Catalog) -> Option<&'a Key> {
        self.external_key.as_deref().or_else(|| catalog.keys.get(&self.key))
    }

    /// The environment and the labels of the key, its app and its tenant.
    pub fn attributes(&self, catalog: &Catalog) -> &Attributes {
        self.attributes.get_or_init(|| {
            let policies = self.definition(catalog).map(|key| rules::caller_policies(catalog, key));
            let [key, app, tenant] = policies.unwrap_or_default();
            Attributes::of_caller([tenant, app, key])
        })
    }

    /// Whether the key may use this model name.
    pub fn may_use_model(&self, name: &str) -> bool {
        let is_listed = |models: &BTreeSet<ModelName>| {
            models.contains(name) || models.iter().any(|pattern| pattern.is_pattern() && pattern.covers(name))
        };
        self.models.as_ref().is_none_or(|models| is_listed(models) || base::mutant!(ListIgnored))
    }
}

/// Budgets of a tenant's scenarios.
pub(super) type ScenarioBudgets = BTreeMap<Name, Vec<Arc<Budget>>>;

/// All principals by key hash, with indexes that find the principals affected by a change. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct PrincipalIndex {
    /// Comparison timing reveals only something about the hash of a guess, never about a key.
    by_hash: SharedMap<KeyHash, Arc<Principal>>,
    external: ExternalPrincipals,
    tenant_limiters: SharedMap<TenantName, SharedLimiter>,
    app_limiters: SharedMap<(TenantName, Name), SharedLimiter>,
    key_limiters: SharedMap<Name, SharedLimiter>,
    keys_of_tenant: SharedMap<TenantName, SharedMap<Name, ()>>,
    /// Budgets of tenants, apps, keys and end users, each list in order of names.
    by_scope: SharedMap<BudgetScope, Vec<Arc<Budget>>>,
    scenarios: SharedMap<TenantName, Arc<ScenarioBudgets>>,
}

/// The principals that must be recompiled.
#[derive(Default)]
struct AffectedPrincipals<'a> {
    tenants: BTreeSet<&'a TenantName>,
    keys: BTreeSet<&'a Name>,
}

impl PrincipalIndex {
    /// The index for the consistent catalog `new`, given that this is the index for `old`. Remaining limiters keep
    /// their state.
    pub(super) fn successor(&self, old: &Catalog, new: &Catalog, now: Mono) -> Self {
        let mut next = self.clone();
        let mut affected = AffectedPrincipals::default();
        for tenant in old.tenants.diff(&new.tenants) {
            set_limiter(&mut next.tenant_limiters, tenant.key, tenant.new.map(|new| new.limits), now);
            affected.tenants.insert(tenant.key);
        }
        for app in old.apps.diff(&new.apps) {
            set_limiter(&mut next.app_limiters, app.key, app.new.map(|new| new.limits), now);
            let [before, after] = [app.old, app.new]
                .map(|form| form?.policy.as_ref().filter(|policy| is_compiled_into_keys(policy)));
            let [old_terms, new_terms] = [app.old, app.new].map(|form| form?.personal_keys.as_ref());
            if before != after || old_terms != new_terms {
                affected.tenants.insert(&app.key.0);
            }
        }
        for issuer in old.issuers.diff(&new.issuers) {
            let [before, after] =
                [issuer.old, issuer.new].map(|form| form.map(|one| (&one.deny, one.sign_in.is_some())));
            if before != after {
                affected.tenants.extend(
                    new.apps.values().filter(|app| app.personal_keys.is_some()).map(|app| &app.tenant),
                );
            }
        }
        for key in old.keys.diff(&new.keys) {
            set_limiter(&mut next.key_limiters, key.key, key.new.map(|new| new.limits), now);
            next.replace_key(key.old, key.new);
            affected.keys.insert(key.key);
        }
        for budget in old.budgets.diff(&new.budgets) {
            for (form, is_new) in [(budget.old, false), (budget.new, true)] {
                let Some(form) = form else { continue };
                next.set_budget(form, is_new, &mut affected);
            }
        }
        old.tenants_missing_in(new).iter().for_each(|former| next.reset_limiters(new, &former.name));
        next.external =
            self.external.successor((old, new), &affected.tenants, |key| next.external_principal(new, key));
        let keys_of_tenant = next.keys_of_tenant.clone();
        let of_tenants = affected.tenants.iter().filter_map(|tenant| keys_of_tenant.get(*tenant));
        let mut keys = affected.keys;
        keys.extend(of_tenants.flat_map(SharedMap::keys));
        for key in keys.into_iter().filter_map(|name| new.keys.get(name)) {
            match next.principal(new, key) {
                Some(principal) => next.add_secrets(key, principal),
                None => next.remove_secrets(key),
            }
        }
        next
    }

    pub(super) fn find(&self, hash: &KeyHash) -> Option<&Arc<Principal>> {
        self.by_hash.get(hash).or_else(|| self.external.find(hash))
    }

    /// Gives unused limiters to a tenant that took the name of another while this edge was away.
    fn reset_limiters(&mut self, catalog: &Catalog, name: &TenantName) {
        let Some(tenant) = catalog.tenants.get(name) else { return };
        let unused = |limits| Arc::new(Lock::new(Limiter::new(limits)));
        self.tenant_limiters.insert(name.clone(), unused(tenant.limits));
        for id in apps_of(catalog, name).into_iter().map(|app| (name.clone(), app.clone())) {
            self.app_limiters.extend(catalog.apps.get(&id).map(|app| (id, unused(app.limits))));
        }
        for key in self.keys_of_tenant.get(name).into_iter().flat_map(SharedMap::keys) {
            self.key_limiters.extend(catalog.keys.get(key).map(|key| (key.name.clone(), unused(key.limits))));
        }
    }

    /// All secrets of a rotated key share its limiters and budgets.
    fn add_secrets(&mut self, key: &Key, principal: Principal) {
        for previous in key.replaced() {
            let until = key.valid_until().map_or(previous.until, |expires| expires.min(previous.until));
            let replaced = Principal { valid_until: Some(until), is_replaced: true, ..principal.clone() };
            self.by_hash.insert(previous.hash, Arc::new(replaced));
        }
        self.by_hash.insert(key.hash, Arc::new(principal));
    }

    fn remove_secrets(&mut self, key: &Key) {
        for hash in key.hashes() {
            self.by_hash.remove(&hash);
        }
    }

    /// Takes a key's old form out of the indexes and files the new one under its tenant.
    fn replace_key(&mut self, old: Option<&Key>, new: Option<&Key>) {
        if let Some(old) = old {
            self.remove_secrets(old);
            update(&mut self.keys_of_tenant, &old.tenant, |keys| {
                keys.remove(&old.name);
                !keys.is_empty()
            });
        }
        if let Some(new) = new {
            update(&mut self.keys_of_tenant, &new.tenant, |keys| {
                keys.insert(new.name.clone(), ());
                true
            });
        }
    }

    /// Adds a budget to the list of its scope, or takes it out.
    fn set_budget<'a>(
        &mut self,
        budget: &'a Budget,
        is_present: bool,
        affected: &mut AffectedPrincipals<'a>,
    ) {
        match &budget.scope {
            BudgetScope::Model(..)
            | BudgetScope::KeyModel(_)
            | BudgetScope::Provider(_)
            | BudgetScope::Overhead(_)
            | BudgetScope::Shadow(_)
            | BudgetScope::Tenants(_) => return,
            BudgetScope::Scenario(tenant, scenario) => {
                affected.tenants.insert(tenant);
                return update(&mut self.scenarios, tenant, |scenarios| {
                    let scenarios = Arc::make_mut(scenarios);
                    if !set_listed(scenarios.entry(scenario.clone()).or_default(), budget, is_present) {
                        scenarios.remove(scenario);
                    }
                    !scenarios.is_empty()
                });
            }
            BudgetScope::Key(key) => affected.keys.insert(key),
            BudgetScope::Tenant(tenant) | BudgetScope::App(tenant, _) | BudgetScope::EachUser(tenant, _) => {
                affected.tenants.insert(tenant)
            }
        };
        update(&mut self.by_scope, &budget.scope, |list| set_listed(list, budget, is_present));
    }

    fn principal(&self, catalog: &Catalog, key: &Key) -> Option<Principal> {
        self.compile(catalog, key, Arc::clone(self.key_limiters.get(&key.name)?))
    }

    fn external_principal(&self, catalog: &Catalog, key: Key) -> Option<Principal> {
        let mut principal = self.compile(catalog, &key, Arc::new(Lock::new(Limiter::new(key.limits))))?;
        principal.budgets.retain(|budget| !matches!(budget.scope, BudgetScope::Key(_)));
        Some(Principal { external_key: Some(Arc::new(key)), ..principal })
    }

    fn compile(&self, catalog: &Catalog, key: &Key, key_limiter: SharedLimiter) -> Option<Principal> {
        let tenant = catalog.tenants.get(&key.tenant)?;
        let app = catalog.apps.get(&(key.tenant.clone(), key.app.clone()))?;
        let principal = Principal {
            tenant: key.tenant.clone(),
            tenant_id: tenant.id(),
            app: key.app.clone(),
            key: key.name.clone(),
            revoked: key.revoked || catalog.excludes_holder(key),
            paused: key.is_paused()
                || (key.person().is_some() && app.personal_keys.iter().any(|terms| terms.paused)),
            valid_until: key.valid_until(),
            is_replaced: false,
            debug: key.debug,
            allows_shadow: tenant.policy.allows_shadow,
            max_stale: Duration::from_secs(tenant.max_stale_s.into()),
            idempotency_fallback: tenant.idempotency_fallback,
            weight: tenant.weight,
            steering: Arc::clone(&tenant.steering),
            tenant_policy: Arc::clone(&tenant.policy),
            address_policies: [app.policy.as_ref(), key.policy.as_ref()]
                .into_iter()
                .filter_map(address_policy)
                .collect(),
            priority: tenant.priority.max(key.priority),
            tenant_limiter: Arc::clone(self.tenant_limiters.get(&key.tenant)?),
            app_limiter: Arc::clone(self.app_limiters.get(&(key.tenant.clone(), key.app.clone()))?),
            key_limiter,
            budgets: self.paying_budgets(key),
            scenarios: self.scenarios.get(&key.tenant).cloned().unwrap_or_default(),
            person: key.lifecycle.as_ref().and_then(|lifecycle| lifecycle.person.clone()),
            external_key: None,
            guard_model: None,
            is_internal: false,
            guardrails: [Some(&tenant.policy.caller), app.policy.as_deref(), key.policy.as_deref()]
                .into_iter()
                .flatten()
                .flat_map(|policy| &policy.guardrails)
                .cloned()
                .collect(),
            models: catalog.models_of(key).map(|models| models.iter().cloned().collect()),
            attributes: OnceLock::new(),
        };
        principal.name_limiters();
        Some(principal)
    }

    fn paying_budgets(&self, key: &Key) -> Vec<Arc<Budget>> {
        [
            BudgetScope::Tenant(key.tenant.clone()),
            BudgetScope::App(key.tenant.clone(), key.app.clone()),
            BudgetScope::Key(key.name.clone()),
            BudgetScope::EachUser(key.tenant.clone(), None),
            BudgetScope::EachUser(key.tenant.clone(), Some(key.app.clone())),
        ]
        .iter()
        .filter_map(|scope| self.by_scope.get(scope))
        .flatten()
        .map(Arc::clone)
        .collect()
    }
}

/// Whether the principals of an app's keys hold a part of its policy.
fn is_compiled_into_keys(policy: &CallerPolicy) -> bool {
    !policy.allowed_ips.is_empty()
        || !policy.labels.is_empty()
        || policy.environment.is_some()
        || !policy.guardrails.is_empty()
}

/// The policy of an app or key, if it has an IP allow-list.
fn address_policy(policy: Option<&Arc<CallerPolicy>>) -> Option<Arc<CallerPolicy>> {
    policy.filter(|policy| !policy.allowed_ips.is_empty()).cloned()
}

/// Changes the value of `key`, which starts as the default. The entry stays if `change` returns true.
fn update<K: Ord + Clone, V: Clone + Default>(
    map: &mut SharedMap<K, V>,
    key: &K,
    change: impl FnOnce(&mut V) -> bool,
) {
    let mut value = map.remove(key).unwrap_or_default();
    if change(&mut value) {
        map.insert(key.clone(), value);
    }
}

/// Adds a budget to a list in order of names, or takes it out. Returns whether the list has any budget afterwards.
fn set_listed(list: &mut Vec<Arc<Budget>>, budget: &Budget, is_present: bool) -> bool {
    list.retain(|listed| listed.name != budget.name);
    if is_present {
        list.insert(list.partition_point(|listed| listed.name < budget.name), Arc::new(budget.clone()));
    }
    !list.is_empty()
}

/// Updates or creates the limiter of `name`; removes it if `limits` is `None`.
fn set_limiter<N: Ord + Clone>(
    limiters: &mut SharedMap<N, SharedLimiter>,
    name: &N,
    limits: Option<Limits>,
    now: Mono,
) {
    match (limiters.get(name), limits) {
        (Some(limiter), Some(limits)) => limiter.lock().set_limits(limits, now),
        (None, Some(limits)) => {
            drop(limiters.insert(name.clone(), Arc::new(Lock::new(Limiter::new(limits)))));
        }
        (_limiter, None) => drop(limiters.remove(name)),
    }
}

/// The limiters for `limits`: existing ones with their state, and new ones.
pub(super) fn carry_over<N: Ord>(
    limits: impl Iterator<Item = (N, Limits)>,
    before: &BTreeMap<N, SharedLimiter>,
    now: Mono,
) -> BTreeMap<N, SharedLimiter> {
    limits
        .map(|(name, limits)| {
            let limiter = match before.get(&name) {
                Some(limiter) => {
                    limiter.lock().set_limits(limits, now);
                    Arc::clone(limiter)
                }
                None => Arc::new(Lock::new(Limiter::new(limits))),
            };
            (name, limiter)
        })
        .collect()
}
