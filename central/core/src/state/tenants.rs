//! Ends what a deleted tenant has outside the configuration: its admin tokens, its console sessions, and the spending of
//! its budgets. Keys, role bindings and JWT mappings refer to their tenant, so they cannot outlast it.

use std::collections::BTreeSet;

use base::{Epoch, Feature, KeyHash, Name, TenantId, TenantName, WallMs};
use wire::catalog::{Catalog, CatalogObject, Change};
use wire::ledger::Receipt;

use super::{ApplyTime, BudgetIds, ReplicatedState};
use crate::CommandReply;
use crate::access::{AdminTokenCommand, TokenIdentity, tenant_of_budget, tenant_of_scope};
use crate::collect::CollectOrdered as _;
use crate::tenants::UsedNames;
use crate::tenants::retention::{Erasure, Retention};

impl ReplicatedState {
    /// The names of which a tenant has been deleted.
    pub const fn used_names(&self) -> &UsedNames {
        &self.used_names
    }

    /// The grace periods of tenants' content.
    pub const fn retention(&self) -> &Retention {
        &self.retention
    }

    /// Whether edges may erase all content of a tenant that has left, or what the settings of a present one exclude.
    pub fn may_erase(&self, id: &TenantId, now: WallMs) -> bool {
        let is_known = self.catalog.has_tenant(id) || self.used_names.has_ended(id);
        (is_known || base::mutant!(LostTenantErased))
            && !self.retention.protects(id, &self.catalog, now)
            && !base::mutant!(DeletedTenantKept)
    }

    pub(super) fn erase(&mut self, erasure: &Erasure) -> CommandReply {
        self.retention.erase(erasure);
        CommandReply::Done
    }

    /// Gives the tenants and apps of `next` their generations. Returns the budget IDs with which the tenants that return
    /// have their spending again.
    pub(super) fn assign_generations(&self, next: &mut Catalog, now: WallMs) -> BudgetIds {
        self.used_names.assign(next, &self.catalog);
        self.deleted_apps.assign(next, &self.catalog);
        let mut ids = self.budgets.clone();
        for budget in self.retention.bring_back(next, &self.catalog, now) {
            // Another tenant may have the names of the budget and of its key now.
            let identity = BudgetIds::identity(&budget);
            if self.catalog.budgets.get(&budget.name).is_none_or(|now| BudgetIds::identity(now) != identity) {
                ids.given.insert(identity, budget.id);
            }
        }
        ids
    }

    /// The valid admin tokens that had roles only in tenants that `catalog` lacks.
    pub fn orphaned_tokens(&self, catalog: &Catalog, now: WallMs) -> Vec<KeyHash> {
        let is_deleted = |tenant: &TenantName| !catalog.tenants.contains_key(tenant);
        let bound = std::cell::LazyCell::new(|| {
            let lists = self.former_objects().filter_map(|object| {
                let CatalogObject::RoleBinding(binding) = object else { return None };
                binding.tenant.as_ref().is_some_and(is_deleted).then_some(&binding.tokens)
            });
            lists.flatten().collect_set()
        });
        let is_orphaned = |token: &TokenIdentity| match &token.grant {
            Some(grant) => grant.tenant.as_ref().is_some_and(is_deleted),
            None => token.roles(catalog).iter().next().is_none() && bound.contains(&token.name),
        };
        let valid = self.admin_tokens.listed(now).filter(|(_hash, token)| token.is_valid(now));
        valid.filter(|(_hash, token)| is_orphaned(&token.identity)).map(|(hash, _token)| *hash).collect()
    }

    /// Follows the tenants that were created and deleted since the configuration `old`.
    pub(super) fn follow_tenants(&mut self, now: ApplyTime, old: &Catalog) {
        if !self.supports(Feature::TenantGenerations) {
            return;
        }
        let can_return = self.supports(Feature::ObjectRetention);
        if can_return {
            self.retention.follow(old, &self.catalog, now.at);
        }
        self.deleted_apps.record(old, &self.catalog, now.at, can_return);
        let created = self.catalog.tenants_missing_in(old);
        if !created.is_empty() {
            // A token's creation may have been committed just after its tenant's deletion.
            self.revoke_orphaned_tokens(now, old);
        }
        created.iter().for_each(|id| self.used_names.record_creation(id, now.stamp.revision));
        self.end_tenants(
            now,
            &old.tenants_missing_in(&self.catalog).into_iter().map(|id| id.name).collect_set(),
        );
    }

    /// Ends the tenants that were deleted before [`Feature::TenantGenerations`], as far as the state has traces of them.
    pub(super) fn end_earlier_tenants(&mut self, now: ApplyTime) {
        let of_usage = self.usage.totals().map(|(of, _total)| &of.tenant.name);
        let of_tokens = self.admin_tokens.listed(now.at).filter_map(|(_hash, token)| token.identity.tenant());
        let of_history = self.former_objects().filter_map(|object| {
            if let CatalogObject::Tenant(tenant) = object { Some(&tenant.name) } else { None }
        });
        let mut names = of_usage.chain(of_tokens).chain(of_history).cloned().collect_set();
        names.retain(|name| !self.catalog.has_tenant(&name.clone().into()));
        self.end_tenants(now, &names);
    }

    /// The budget IDs for a rollback to `old`, with which the `returning` tenants have their spending again.
    pub(super) fn budget_ids_with(&self, returning: &[TenantId], old: &Catalog) -> BudgetIds {
        let mut ids = self.budgets.clone();
        let names = returning.iter().map(|id| &id.name).collect_set();
        for budget in self.catalog.budgets.diff(&old.budgets).filter_map(|budget| budget.new) {
            if tenant_of_budget(old, budget).is_some_and(|tenant| names.contains(tenant)) {
                ids.given.insert(BudgetIds::identity(budget), budget.id);
            }
        }
        ids
    }

    /// Gives a crash receipt to the present tenant of its name, if that tenant has the charged budget.
    pub(super) fn with_generation(&self, mut receipt: Receipt) -> Receipt {
        let charged = receipt.charges.first().and_then(|charge| self.ledger.budget(charge.budget));
        if charged.is_some_and(|charged| {
            self.catalog.budgets.get(&charged.name).is_some_and(|now| now.id == charged.id)
        }) && let Some(tenant) = self.catalog.tenants.get(&receipt.tenant)
        {
            receipt.tenant_generation = tenant.policy.generation;
        }
        receipt
    }

    fn end_tenants(&mut self, now: ApplyTime, deleted: &BTreeSet<TenantName>) {
        if deleted.is_empty() {
            return;
        }
        deleted.iter().for_each(|name| self.used_names.record_deletion(name, now.at));
        self.revoke_orphaned_tokens(now, &self.shared_catalog());
        self.console_sessions.end_within(deleted);
        let keys = self.former_keys(deleted);
        for identity in self.budgets.given.clone().keys() {
            let is_ended = if let Some(key) = identity.1.key() {
                keys.contains(key)
            } else {
                tenant_of_scope(&self.catalog, &identity.1).is_some_and(|tenant| deleted.contains(tenant))
            };
            if is_ended {
                self.budgets.given.remove(identity);
            }
        }
    }

    fn revoke_orphaned_tokens(&mut self, now: ApplyTime, catalog: &Catalog) {
        for hash in self.orphaned_tokens(catalog, now.at) {
            self.change_admin_tokens(now, &AdminTokenCommand::Revoke(hash));
        }
    }

    /// The names of the keys under which `tenants` may have spent, except those that another tenant has now.
    fn former_keys(&self, tenants: &BTreeSet<TenantName>) -> BTreeSet<Name> {
        let used = self.usage.totals().map(|(of, _total)| (&of.tenant.name, &of.key));
        let removed = self.former_objects().filter_map(|object| {
            if let CatalogObject::Key(key) = object { Some((&key.tenant, &key.name)) } else { None }
        });
        let own = used.chain(removed).filter(|(tenant, _key)| tenants.contains(*tenant));
        own.map(|(_tenant, key)| key.clone()).filter(|key| !self.catalog.keys.contains_key(key)).collect_set()
    }

    /// The versions of objects that the retained epochs replaced or removed.
    fn former_objects(&self) -> impl Iterator<Item = &CatalogObject> {
        self.history.previous_versions(Epoch(0)).filter_map(|change| match change {
            Change::Put(object) => Some(object),
            Change::Remove(_) | Change::SetOwner(_) => None,
        })
    }
}
