//! A configuration with the indexes that let a change be checked in proportion to its size.
//!
//! The indexes are a function of the configuration alone. They are never stored: decoding builds them again.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{KeyHash, Name, SharedMap, TenantName};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use wire::catalog::{Budget, BudgetScope, Catalog, Key, ObjectId, RequestDigest};
use wire::codec;

use super::check::changed;
use super::tenant_index::TenantIndex;
use super::tenant_sizes::TenantSizes;
use super::{CatalogProblem, check, references};

/// Bytes that the decoder counts for the tag of an `Object`.
const TAG_BYTES: usize = 4;

/// A configuration with its problems and indexes. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexedCatalog {
    catalog: Arc<Catalog>,
    problems: Arc<Vec<CatalogProblem>>,
    /// Number of keys with each secret.
    secrets: Multiset<KeyHash>,
    /// Number of keys that were minted with each idempotency ID.
    mints: Multiset<RequestDigest>,
    /// Number of revoked keys with each secret.
    revoked: Multiset<KeyHash>,
    /// Number of references to each object from tenants, apps, keys, budgets, issuers and role bindings.
    references: Multiset<ObjectId>,
    /// The budgets of whole tenants. The name is optional only so that a search can start at a tenant.
    tenant_budgets: Multiset<(TenantName, Option<Name>)>,
    tenant_sizes: TenantSizes,
    tenant_index: TenantIndex,
    size: usize,
}

impl IndexedCatalog {
    /// Indexes and checks `next`. The cost is proportional to its difference from this configuration, unless one of the
    /// two has problems.
    pub fn successor(&self, next: Catalog) -> Self {
        let mut indexed = self.reindexed(next);
        let is_consistent = self.problems.is_empty() && indexed.stays_consistent(&self.catalog);
        indexed.problems = Arc::new(if is_consistent { Vec::new() } else { check(&indexed.catalog) });
        indexed
    }

    /// Indexes `next`, which differs in keys and their budgets. Only the difference is checked, also if it is invalid.
    ///
    /// # Errors
    /// The problems that the difference adds.
    pub fn with_changed_keys(&self, next: Catalog) -> Result<Self, Vec<CatalogProblem>> {
        let indexed = self.reindexed(next);
        let mut problems = changed::problems(&self.catalog, &indexed.catalog);
        for key in self.catalog.keys.diff(&indexed.catalog.keys) {
            let id = ObjectId::Key(key.key.clone());
            let is_repeated = |request: RequestDigest| indexed.mints.count(&request) > 1;
            let (field, message) = match key.new {
                None if indexed.references.count(&id) > 0 => {
                    ("name", "a budget names this key; change that first")
                }
                Some(key) if !indexed.has_own_secrets(key) => ("secret", "another key has the same secret"),
                Some(key) if mint_request(key).is_some_and(is_repeated) => {
                    ("id", "another key was minted with this ID; use a new ID for each key")
                }
                Some(_) | None => continue,
            };
            problems.push(CatalogProblem {
                object: id,
                field: field.to_owned(),
                message: message.to_owned(),
            });
        }
        if problems.is_empty() { Ok(indexed) } else { Err(problems) }
    }

    /// Updates the indexes for `next`, but not the problems.
    fn reindexed(&self, next: Catalog) -> Self {
        let mut indexed = Self { catalog: Arc::new(next), ..self.clone() };
        let new = Arc::clone(&indexed.catalog);
        let old = &*self.catalog;
        indexed.size = resized(self.size, old, &new);
        (indexed.tenant_sizes, indexed.tenant_index) = if self.moves_budget(&new) {
            let empty = Self::default();
            (empty.tenant_sizes.updated(&empty, &new), empty.tenant_index.updated(&empty, &new))
        } else {
            (self.tenant_sizes.updated(old, &new), self.tenant_index.updated(old, &new))
        };
        indexed.references.update(&old.tenants, &new.tenants, references::of_tenant);
        indexed.references.update(&old.apps, &new.apps, references::of_app);
        indexed.references.update(&old.keys, &new.keys, references::of_key);
        indexed.references.update(&old.budgets, &new.budgets, references::of_budget);
        indexed.references.update(&old.issuers, &new.issuers, references::of_issuer);
        indexed.references.update(&old.role_bindings, &new.role_bindings, references::of_role_binding);
        indexed.secrets.update(&old.keys, &new.keys, Key::hashes);
        indexed.mints.update(&old.keys, &new.keys, mint_request);
        indexed.revoked.update(&old.keys, &new.keys, |key| key.revoked.then_some(key.hash));
        indexed.tenant_budgets.update(&old.budgets, &new.budgets, |budget| match &budget.scope {
            BudgetScope::Tenant(tenant) => Some((tenant.clone(), Some(budget.name.clone()))),
            _other => None,
        });
        indexed
    }

    /// The configuration.
    pub const fn shared(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// The result of [`check()`] on the configuration.
    pub fn problems(&self) -> &[CatalogProblem] {
        &self.problems
    }

    /// The size of all objects in bytes, as [`codec::decoded_size`] counts it.
    pub const fn size(&self) -> usize {
        self.size
    }

    /// The budgets that pay for all calls of `tenant`.
    pub(crate) fn tenant_budgets(&self, tenant: &TenantName) -> Vec<&Budget> {
        let entries = self.tenant_budgets.0.iter_from(&(tenant.clone(), None)).map(|(entry, _count)| entry);
        let own = entries.take_while(|(of, _name)| of == tenant);
        own.filter_map(|(_tenant, name)| self.catalog.budgets.get(name.as_ref()?)).collect()
    }

    /// The sizes of the tenants in `other`. The cost is proportional to its difference from this configuration, unless a
    /// key takes a budget to another tenant.
    pub(crate) fn tenant_sizes_in(&self, other: &Catalog) -> TenantSizes {
        if self.moves_budget(other) {
            return TenantSizes::default().updated(&Catalog::default(), other);
        }
        self.tenant_sizes.updated(&self.catalog, other)
    }

    /// Whether a budget that is the same in `other` has another tenant there, because its key has.
    fn moves_budget(&self, other: &Catalog) -> bool {
        let mut released: BTreeMap<ObjectId, usize> = BTreeMap::new();
        let changed = self.catalog.budgets.diff(&other.budgets).filter_map(|budget| budget.old);
        for id in changed.flat_map(references::of_budget) {
            *released.entry(id).or_default() += 1;
        }
        let has_unchanged_budget =
            |id: ObjectId| self.references.count(&id) > released.get(&id).copied().unwrap_or(0);
        self.catalog.keys.diff(&other.keys).any(|key| {
            key.old.map(|old| &old.tenant) != key.new.map(|new| &new.tenant)
                && has_unchanged_budget(ObjectId::Key(key.key.clone()))
        })
    }

    /// The keys whose names start with `prefix`, from the name `first` on; with a tenant, only its own.
    pub fn keys_from<'a>(
        &'a self,
        tenant: Option<&'a TenantName>,
        prefix: &'a str,
        first: &str,
    ) -> impl Iterator<Item = &'a Key> + use<'a> {
        let keys = &self.catalog.keys;
        let index = &self.tenant_index.keys;
        let first = first.max(prefix);
        // Looking up a name costs more than passing over a key.
        let candidates: Box<dyn Iterator<Item = &Key>> = match tenant {
            Some(tenant) if index.count(tenant) <= keys.len() / 3 => {
                Box::new(index.values(keys, tenant, first))
            }
            _most_keys => Box::new(keys.iter_from(first).map(|(_name, key)| key)),
        };
        candidates
            .take_while(move |key| key.name.as_str().starts_with(prefix))
            .filter(move |key| tenant.is_none_or(|tenant| key.tenant == *tenant))
    }

    /// The budgets whose names start with `prefix`, from the name `first` on; with a tenant, only its own.
    pub fn budgets_from<'a>(
        &'a self,
        tenant: Option<&TenantName>,
        prefix: &'a str,
        first: &str,
    ) -> impl Iterator<Item = &'a Budget> + use<'a> {
        let budgets = &self.catalog.budgets;
        let first = first.max(prefix);
        let candidates: Box<dyn Iterator<Item = &Budget>> = match tenant {
            Some(tenant) => Box::new(self.tenant_index.budgets.values(budgets, tenant, first)),
            None => Box::new(budgets.iter_from(first).map(|(_name, budget)| budget)),
        };
        candidates.take_while(move |budget| budget.name.as_str().starts_with(prefix))
    }

    /// Whether a tenant, app, key, budget, issuer or role binding refers to the object.
    pub(crate) fn is_referenced(&self, id: &ObjectId) -> bool {
        self.references.count(id) > 0
    }

    /// Whether a configured key with this secret is revoked.
    pub(crate) fn has_revoked(&self, hash: &KeyHash) -> bool {
        self.revoked.count(hash) > 0
    }

    /// Whether a configured key has this secret, as its current or its replaced one.
    pub(crate) fn has_secret(&self, hash: &KeyHash) -> bool {
        self.secrets.count(hash) > 0
    }

    /// The key with this secret, as its current or its replaced one. Only a known secret costs a pass over the keys.
    pub fn key_with_secret(&self, hash: &KeyHash) -> Option<&Key> {
        if !self.has_secret(hash) {
            return None;
        }
        self.catalog.keys.values().find(|key| key.hashes().any(|own| own == *hash))
    }

    fn has_own_secrets(&self, key: &Key) -> bool {
        key.hashes().all(|hash| self.secrets.count(&hash) == 1)
    }

    /// Whether the change from the consistent `old` certainly added no problem. If not, the full check decides.
    fn stays_consistent(&self, old: &Catalog) -> bool {
        let mut keys = old.keys.diff(&self.catalog.keys).filter_map(|difference| difference.new);
        // A pattern is referred to by the names that it matches, which the index cannot count.
        let is_pattern = |id: &ObjectId| matches!(id, ObjectId::Model(name) if name.is_pattern());
        keys.all(|key| self.has_own_secrets(key))
            && removed_names(old, &self.catalog).all(|id| self.references.count(&id) == 0 && !is_pattern(&id))
            && changed::problems(old, &self.catalog).is_empty()
    }
}

impl std::ops::Deref for IndexedCatalog {
    type Target = Catalog;

    fn deref(&self) -> &Catalog {
        &self.catalog
    }
}

impl Serialize for IndexedCatalog {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.catalog.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for IndexedCatalog {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::default().successor(Catalog::deserialize(deserializer)?))
    }
}

/// A multiset. Items with a count of zero have no entry.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Multiset<T: Ord>(SharedMap<T, usize>);

impl<T: Ord> Default for Multiset<T> {
    fn default() -> Self {
        Self(SharedMap::new())
    }
}

impl<T: Ord + Clone> Multiset<T> {
    fn count(&self, item: &T) -> usize {
        self.0.get(item).copied().unwrap_or(0)
    }

    /// Replaces the items of the changed values of `old` by those of the changed values of `new`.
    fn update<K: Ord, V: PartialEq, I: IntoIterator<Item = T>>(
        &mut self,
        old: &SharedMap<K, V>,
        new: &SharedMap<K, V>,
        items: impl Fn(&V) -> I,
    ) {
        for difference in old.diff(new) {
            for item in difference.new.into_iter().flat_map(&items) {
                match self.0.get_mut(&item) {
                    Some(count) => *count += 1,
                    None => drop(self.0.insert(item, 1)),
                }
            }
            for item in difference.old.into_iter().flat_map(&items) {
                match self.0.get_mut(&item) {
                    Some(count) if *count > 1 => *count -= 1,
                    Some(_) | None => drop(self.0.remove(&item)),
                }
            }
        }
    }
}

fn mint_request(key: &Key) -> Option<RequestDigest> {
    key.mint()?.request
}

/// The names that are in `old` but not in `new`, in the form that references use. Nothing refers to budgets.
fn removed_names<'a>(old: &'a Catalog, new: &'a Catalog) -> impl Iterator<Item = ObjectId> {
    let callable = removed(&old.models, &new.models)
        .chain(removed(&old.groups, &new.groups))
        .chain(removed(&old.routes, &new.routes));
    let aliases = old.routes.diff(&new.routes).flat_map(|route| {
        let before = route.old.into_iter().flat_map(|old| old.aliases.iter().cloned());
        before.filter(move |alias| route.new.is_none_or(|new| !new.aliases.contains(alias)))
    });
    (removed(&old.tenants, &new.tenants).map(ObjectId::Tenant))
        .chain(removed(&old.apps, &new.apps).map(|(tenant, app)| ObjectId::App(tenant, app)))
        .chain(removed(&old.keys, &new.keys).map(ObjectId::Key))
        .chain(removed(&old.providers, &new.providers).map(ObjectId::Provider))
        .chain(removed(&old.issuers, &new.issuers).map(ObjectId::Issuer))
        .chain(callable.chain(aliases).map(ObjectId::Model))
}

fn removed<'a, K: Ord + Clone, V: PartialEq>(
    old: &'a SharedMap<K, V>,
    new: &'a SharedMap<K, V>,
) -> impl Iterator<Item = K> {
    old.diff(new).filter(|difference| difference.new.is_none()).map(|difference| difference.key.clone())
}

/// The size of `new`, given the size of `old`.
fn resized(mut size: usize, old: &Catalog, new: &Catalog) -> usize {
    resize(&mut size, &old.tenants, &new.tenants);
    resize(&mut size, &old.apps, &new.apps);
    resize(&mut size, &old.keys, &new.keys);
    resize(&mut size, &old.providers, &new.providers);
    resize(&mut size, &old.models, &new.models);
    resize(&mut size, &old.groups, &new.groups);
    resize(&mut size, &old.routes, &new.routes);
    resize(&mut size, &old.budgets, &new.budgets);
    resize(&mut size, &old.issuers, &new.issuers);
    resize(&mut size, &old.role_bindings, &new.role_bindings);
    resize(&mut size, &old.regions, &new.regions);
    resize(&mut size, &old.guardrails, &new.guardrails);
    resize(&mut size, &old.prompts, &new.prompts);
    resize(&mut size, &old.dns_zones, &new.dns_zones);
    resize(&mut size, &old.integrations, &new.integrations);
    size
}

fn resize<K: Ord, V: PartialEq + Serialize>(size: &mut usize, old: &SharedMap<K, V>, new: &SharedMap<K, V>) {
    let size_of =
        |object: Option<&V>| object.map_or(0, |one| codec::decoded_size(one).saturating_add(TAG_BYTES));
    for difference in old.diff(new) {
        *size = size.saturating_add(size_of(difference.new)).saturating_sub(size_of(difference.old));
    }
}
