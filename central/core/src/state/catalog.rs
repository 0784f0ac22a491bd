//! Changes of configuration: each makes one epoch, whole or not at all.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::level::FIRST_LEVEL;
use base::{Epoch, ModelName, RegionName};
use wire::catalog::{Catalog, Change, Replica, Steering, Tenant};

use super::{BudgetNumbers, Moment, State};
use crate::catalog::{IndexedCatalog, unsealed};
use crate::plan::credentials::Bindings;
use crate::{CatalogChange, Effect, EpochRecord, KeyOf, Refusal, Reply};

/// The configuration that would follow, with its budgets numbered.
struct Candidate {
    catalog: IndexedCatalog,
    numbers: BudgetNumbers,
}

/// Who asked for an epoch, and why.
struct Cause {
    by: String,
    note: String,
}

impl State {
    /// Applies the `staged` changes, then those of `change`.
    pub(super) fn change_catalog(
        &mut self,
        now: Moment,
        staged: impl IntoIterator<Item = Change>,
        change: &CatalogChange,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        if change.base != self.catalog.epoch {
            return Reply::Refused(Refusal::Conflict { base: change.base, now: self.catalog.epoch });
        }
        let mut next = Catalog::clone(&self.catalog);
        staged.into_iter().chain(change.changes.iter().cloned()).for_each(|one| next.apply(one));
        next.keep_placed(&self.catalog);
        let next = self.candidate(next);
        let faults = self.faults(&next.catalog, &change.credentials);
        if !faults.is_empty() {
            return Reply::Refused(Refusal::Invalid(faults));
        }
        if !change.credentials.is_empty() {
            self.credentials.extend(change.credentials.iter().cloned());
            effects.push(Effect::CredentialsChanged);
        }
        self.publish(now, next, Cause { by: change.by.clone(), note: change.note.clone() }, effects)
    }

    /// A revoked key stays revoked: going back must not hand a leaked key its power again.
    pub(super) fn roll_back(
        &mut self,
        now: Moment,
        base: Epoch,
        to: Epoch,
        by: &str,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        if base != self.catalog.epoch {
            return Reply::Refused(Refusal::Conflict { base, now: self.catalog.epoch });
        }
        let Some(mut old) = self.history.content(&self.catalog, to) else {
            return Reply::Refused(Refusal::NoSuchEpoch {
                asked: to,
                oldest: self.history.oldest(),
                newest: self.catalog.epoch,
            });
        };
        old.keep_placed(&self.catalog);
        for name in self.reopened(&old) {
            if let Some(key) = old.keys.get_mut(&name) {
                key.revoked = true;
            }
        }
        let faults = self.revocation_faults(&old);
        if !faults.is_empty() {
            return Reply::Refused(Refusal::Invalid(faults));
        }
        let cause = Cause { by: by.to_owned(), note: format!("rollback to epoch {to}") };
        self.publish(now, self.candidate(old), cause, effects)
    }

    /// Makes `ready` the placed replicas of a region.
    pub(super) fn list_placed(
        &mut self,
        now: Moment,
        region: &RegionName,
        ready: &[(ModelName, Replica)],
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let mut next = Catalog::clone(&self.catalog);
        for model in self.catalog.models.values().filter(|model| model.serving.placement.is_some()) {
            let Some(model) = next.models.get_mut(&model.name) else { continue };
            let is_meant = |replica: &Replica| replica.is_placed() && replica.region == *region;
            let mut ready: Vec<_> = ready
                .iter()
                .filter(|(of, replica)| *of == model.name && is_meant(replica))
                .map(|(_, replica)| replica)
                .collect();
            model.replicas.retain(|replica| !is_meant(replica) || ready.contains(&replica));
            ready.retain(|replica| !model.replicas.contains(replica));
            model.replicas.extend(ready.into_iter().cloned());
        }
        let next = self.candidate(next);
        let faults = self.faults(&next.catalog, &[]);
        if !faults.is_empty() {
            return Reply::Refused(Refusal::Invalid(faults));
        }
        self.publish(
            now,
            next,
            Cause { by: "placement".to_owned(), note: format!("replicas in {region}") },
            effects,
        )
    }

    /// For each sealed credential, the newest form of its provider that had the key.
    #[must_use]
    pub fn credential_bindings(&self) -> Bindings {
        let binding = |of: &KeyOf| {
            let now = self.catalog.providers.get(&of.provider).filter(|provider| provider.has_key(&of.key));
            Some((of.clone(), now.or_else(|| self.history.provider_with(of))?.clone()))
        };
        self.credentials.keys().filter_map(binding).collect()
    }

    fn candidate(&self, mut next: Catalog) -> Candidate {
        let (mut numbers, unnumbered) = (self.budgets.clone(), next.budgets.clone());
        for changed in self.catalog.budgets.diff(&unnumbered) {
            if let Some(budget) = next.budgets.get_mut(changed.key) {
                budget.id = numbers.number(budget);
            }
        }
        next.epoch = Epoch(self.catalog.epoch.0.saturating_add(1));
        Candidate { catalog: self.catalog.successor(next), numbers }
    }

    fn faults(&self, next: &IndexedCatalog, credentials: &[(KeyOf, crate::Sealed)]) -> Vec<String> {
        let unknown = credentials.iter().filter(|(of, _sealed)| !of.is_used_in(next));
        let unknown = unknown.map(|(of, _sealed)| format!("no {of} for a credential"));
        let sealed = |of: &KeyOf| {
            self.credentials.contains_key(of) || credentials.iter().any(|(given, _sealed)| given == of)
        };
        let problems = next.problems().iter().cloned().chain(unsealed(next, sealed));
        let faults = problems.map(|problem| problem.to_string()).chain(unknown);
        faults.chain(self.revocation_faults(next)).collect()
    }

    fn publish(&mut self, now: Moment, next: Candidate, cause: Cause, effects: &mut Vec<Effect>) -> Reply {
        let Candidate { catalog: next, numbers } = next;
        let (from, epoch) = (self.catalog.epoch, next.epoch);
        let forward = self.catalog.changes_to(&next);
        if forward.is_empty() {
            return Reply::Unchanged(from);
        }
        self.history.push(EpochRecord {
            epoch,
            stamp: now.stamp,
            at: now.at,
            by: cause.by,
            note: cause.note,
            forward: Arc::new(forward.clone()),
            back: next.changes_to(&self.catalog),
        });
        self.revoked = self.remembered(&next);
        self.budgets = numbers;
        self.uploads.clear();
        let old = std::mem::replace(&mut self.catalog, next);
        self.settle_budgets(&old);
        self.catalog_stamp = now.stamp;
        // Nodes of the first release keep every record and always renumber; all members must reach the same state.
        let is_first_level = self.level() == FIRST_LEVEL;
        if !is_first_level {
            self.history.trim_to_size();
        }
        if is_first_level || affects_regions(&old, &self.catalog) {
            self.renumber(now);
        }
        self.forget_credentials(effects);
        effects.push(Effect::Published { stamp: now.stamp, from, epoch, changes: forward });
        Reply::Changed(epoch)
    }

    /// Tells the ledger which budgets are and which are no more.
    fn settle_budgets(&mut self, old: &Catalog) {
        let changed = || old.budgets.diff(&self.catalog.budgets);
        let kept: BTreeSet<_> = changed().filter_map(|budget| Some(budget.new?.id)).collect();
        for gone in changed().filter_map(|budget| budget.old).filter(|budget| !kept.contains(&budget.id)) {
            self.ledger.remove_budget(gone.id);
        }
        for budget in changed().filter_map(|budget| budget.new) {
            self.ledger.set_budget(budget);
        }
    }

    /// Drops credentials of keys that neither the configuration nor an epoch to go back to mentions.
    fn forget_credentials(&mut self, effects: &mut Vec<Effect>) {
        let before = self.credentials.len();
        let (catalog, history) = (&self.catalog, &self.history);
        self.credentials.retain(|of, _sealed| {
            of.is_used_in(catalog) || history.provider_with(of).is_some() || history.has_replica_with(of)
        });
        if self.credentials.len() != before {
            effects.push(Effect::CredentialsChanged);
        }
    }
}

/// Whether the numbers of sites, pools and residency classes may differ between two configurations.
fn affects_regions(old: &Catalog, new: &Catalog) -> bool {
    let steering = |tenant: Option<&Tenant>| -> Arc<Steering> {
        tenant.map(|tenant| Arc::clone(&tenant.steering)).unwrap_or_default()
    };
    !old.has_same_serving(new)
        || old.tenants.diff(&new.tenants).any(|tenant| steering(tenant.old) != steering(tenant.new))
}
