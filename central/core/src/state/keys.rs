//! Applies changes of minted keys and their budgets, which begin no epoch.

use base::Feature;
use wire::catalog::{Catalog, Change, ObjectId};

use super::{ApplyTime, BudgetIds, ReplicatedState};
use crate::keys::{KeyChange, KeyRecords};
use crate::{CommandRejection, CommandReply, StateEffect};

impl ReplicatedState {
    /// The records about keys.
    pub fn key_records(&self) -> &KeyRecords {
        &self.key_records
    }

    /// The restrictions that operators have set on tenants' objects.
    pub const fn imposed(&self) -> &crate::access::ImposedRestrictions {
        &self.imposed
    }

    /// Other keys cost only the copy of one path in each shared map. The
    /// configuration's stamp advances only at the end of the entry, so that the commands that need a stamp of their own
    /// are not refused beside a steady stream of mints.
    pub(super) fn change_keys(
        &mut self,
        now: ApplyTime,
        change: &KeyChange,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let epoch = self.epoch();
        let Some(mut next) = change.applied_to(&self.catalog) else {
            return CommandReply::Refused(CommandRejection::Conflict { base: epoch, now: epoch });
        };
        let touched = change.touched();
        let mut budget_ids = self.budgets.clone();
        for id in &touched {
            self.complete_minted(now, id, &mut next, &mut budget_ids);
        }
        let next = match self.catalog.with_changed_keys(next) {
            Ok(next) => next,
            Err(problems) => {
                let faults = problems.iter().map(ToString::to_string).collect();
                return CommandReply::Refused(CommandRejection::Invalid(faults));
            }
        };
        let faults = self.revocation_errors(&next);
        if !faults.is_empty() {
            return CommandReply::Refused(CommandRejection::Invalid(faults));
        }
        let changes: Vec<Change> = self.catalog.changes_to(&next);
        if changes.is_empty() {
            return CommandReply::Unchanged(epoch);
        }
        self.budgets = budget_ids;
        let old = std::mem::replace(&mut self.catalog, next);
        self.sync_budgets(now, &old);
        if self.supports(Feature::Expiry) {
            // No later key gets the spending of a deleted one.
            let removed = old.budgets.diff(&self.catalog.budgets).filter_map(|budget| budget.old);
            for budget in removed {
                if budget.scope.key().is_some_and(|key| !self.catalog.keys.contains_key(key)) {
                    self.ledger.discard_budget(budget.id);
                }
            }
        }
        self.key_records.follow(&old, &self.catalog);
        self.key_records.record_change(now.stamp, touched.into_iter());
        effects.push(StateEffect::Published { stamp: now.stamp, from: epoch, epoch, changes });
        CommandReply::Done
    }

    /// Sets the fields of a changed object that only the log can give: a budget's ID, and the position of a new secret.
    fn complete_minted(&self, now: ApplyTime, id: &ObjectId, next: &mut Catalog, budget_ids: &mut BudgetIds) {
        if let ObjectId::Budget(name) = id {
            match (next.budgets.get_mut(name), self.catalog.budgets.get(name)) {
                (Some(budget), _before) => {
                    // An epoch that removed an earlier key of this name, perhaps another tenant's, kept its budget's ID.
                    if budget.scope.key().is_some_and(|key| !self.catalog.keys.contains_key(key)) {
                        budget_ids.forget(budget);
                    }
                    budget.id = budget_ids.id_for(budget);
                }
                // A later key of this name must not inherit the spending.
                (None, Some(removed)) => budget_ids.forget(removed),
                (None, None) => {}
            }
        }
        if let ObjectId::Key(name) = id
            && let Some(key) = next.keys.get_mut(name)
            && self.catalog.keys.get(name).is_none_or(|before| before.hash != key.hash)
        {
            key.edit_lifecycle(|lifecycle| {
                let issue = lifecycle.issue.get_or_insert_default();
                (issue.stamp, issue.at) = (now.stamp, now.at);
            });
        }
    }

    /// Ends an entry that changed keys or began several epochs: merges its changes of configuration, because an edge takes one per stamp.
    pub(super) fn merge_published(&mut self, effects: &mut Vec<StateEffect>) {
        let is_of_keys = |effect: &StateEffect| matches!(effect, StateEffect::Published { from, epoch, .. } if from == epoch);
        let published = effects.iter().filter(|effect| matches!(effect, StateEffect::Published { .. }));
        let has_several = self.supports(Feature::CredentialSources) && published.count() > 1;
        if !has_several && !effects.iter().any(is_of_keys) {
            return;
        }
        let mut merged_at: Option<usize> = None;
        for mut effect in std::mem::take(effects) {
            if let StateEffect::Published { stamp, epoch, changes, .. } = &mut effect {
                self.catalog_stamp = self.catalog_stamp.max(*stamp);
                if let Some(StateEffect::Published { stamp: first, epoch: last, changes: all, .. }) =
                    merged_at.and_then(|at| effects.get_mut(at))
                    && *first == *stamp
                {
                    *last = *epoch;
                    all.append(changes);
                    continue;
                }
                merged_at = Some(effects.len());
            }
            effects.push(effect);
        }
    }
}
