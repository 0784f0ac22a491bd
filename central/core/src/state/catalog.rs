//! Configuration changes. Each is applied atomically as one epoch.

mod checks;
mod rename;

use std::sync::Arc;

use base::level::FIRST_LEVEL;
use base::{Code, Epoch, Feature, ModelName, RegionName};
use wire::catalog::{Catalog, Change, Replica, SecretIssue, Tenant, TenantSteering};
use wire::registration::RegistrationRefusal;

use super::{ApplyTime, BudgetIds, ReplicatedState};
use crate::cache_purge::CachePurge;
use crate::catalog::{IndexedCatalog, budget_edits, missing_credentials};
use crate::collect::CollectOrdered as _;
use crate::history::CREDENTIALS_NOTE;
use crate::plan::credentials::CredentialBindings;
use crate::registration::RegistrationCommand;
use crate::tool_approvals::ApprovalChange;
use crate::{
    CatalogChange, CommandRejection, CommandReply, CredentialId, CredentialRefresh, EpochRecord,
    SealedSecret, StateEffect, access, rollouts,
};

/// The next configuration, with budget IDs assigned.
pub(super) struct CandidateCatalog {
    catalog: IndexedCatalog,
    budget_ids: BudgetIds,
    /// See [`EpochRecord::replaced_urls`].
    replaced_urls: Vec<(CredentialId, SealedSecret)>,
}

/// The author and reason of a change.
pub(super) struct ChangeAuthor {
    pub(super) by: String,
    pub(super) note: String,
}

impl ReplicatedState {
    /// Applies the `staged` changes, then those of `change`.
    pub(super) fn change_catalog(
        &mut self,
        now: ApplyTime,
        staged: impl IntoIterator<Item = Change>,
        change: &CatalogChange,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if change.base != self.catalog.epoch {
            return CommandReply::Refused(CommandRejection::Conflict {
                base: change.base,
                now: self.catalog.epoch,
            });
        }
        let mut next = Catalog::clone(&self.catalog);
        staged.into_iter().chain(change.changes.iter().cloned()).for_each(|one| next.apply(one));
        if crate::keys::overwrites_minted(&self.catalog, &next) {
            return CommandReply::Refused(CommandRejection::Conflict { base: change.base, now: change.base });
        }
        let position = SecretIssue { stamp: now.stamp, at: now.at, ..SecretIssue::default() };
        crate::keys::stamp_new_secrets(&mut next, &self.catalog, &position, self.level());
        crate::keys::personal::shorten_lifetimes(&mut next, &self.catalog, now.at);
        next.keep_placed(&self.catalog);
        let budget_ids = self.assign_generations(&mut next, now.at);
        crate::cache_purge::carry_over(&mut next, &self.catalog);
        crate::tool_approvals::carry_over(&mut next, &self.catalog);
        rollouts::catalog::carry_over(&mut next, &self.catalog, |_all| true);
        let broken = rollouts::catalog::problems(&self.catalog, &next);
        let mut next = self.candidate_with(budget_ids, next);
        let mut faults = self.validate(&next.catalog, &change.credentials);
        faults.extend(broken.iter().map(ToString::to_string));
        faults.extend(self.wider_token_errors(&next.catalog, now.at));
        if !faults.is_empty() {
            return CommandReply::Refused(CommandRejection::Invalid(faults));
        }
        self.store_credentials(&mut next, &change.credentials, effects);
        let author = ChangeAuthor { by: change.by.clone(), note: change.note.clone() };
        let forward = self.catalog.changes_to(&next.catalog);
        match (forward.is_empty(), change.credentials.is_empty()) {
            (false, _) => self.publish_changes(now, next, forward, author, effects),
            (true, true) => CommandReply::Unchanged(self.catalog.epoch),
            // Nodes of the first release replace credentials without an epoch; all members must reach the same state.
            (true, false) if self.level() == FIRST_LEVEL => CommandReply::Done,
            (true, false) => {
                let author = ChangeAuthor { note: credentials_note(change), ..author };
                self.publish_changes(now, next, forward, author, effects)
            }
        }
    }

    fn store_credentials(
        &mut self,
        next: &mut CandidateCatalog,
        credentials: &[(CredentialId, SealedSecret)],
        effects: &mut Vec<StateEffect>,
    ) {
        let keeps_urls = self.supports(Feature::BindingPolicies);
        for (of, sealed) in credentials {
            let replaced = self.credentials.insert(of.clone(), sealed.clone());
            let url = replaced.filter(|_sealed| keeps_urls && of.is_webhook_url());
            next.replaced_urls.extend(url.map(|url| (of.clone(), url)));
        }
        effects.extend((!credentials.is_empty()).then_some(StateEffect::CredentialsChanged));
    }

    /// The URLs of epoch `to` that the webhooks of `content` do not have now.
    pub fn earlier_urls(&self, to: Epoch, content: &Catalog) -> Vec<(CredentialId, SealedSecret)> {
        let urls = self.history.urls_of(to).into_iter();
        urls.filter(|(of, sealed)| of.is_used_in(content) && self.credentials.get(*of) != Some(*sealed))
            .map(|(of, sealed)| (of.clone(), sealed.clone()))
            .collect()
    }

    /// Restores an earlier epoch. Revoked and replaced secrets stay invalid, and issuers and role bindings stay as they are.
    pub(super) fn roll_back(
        &mut self,
        now: ApplyTime,
        base: Epoch,
        to: Epoch,
        by: &str,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if base != self.catalog.epoch {
            return CommandReply::Refused(CommandRejection::Conflict { base, now: self.catalog.epoch });
        }
        let Some(old) = self.history.content(&self.catalog, to) else {
            return CommandReply::Refused(CommandRejection::NoSuchEpoch {
                asked: to,
                oldest: self.history.oldest(),
                newest: self.catalog.epoch,
            });
        };
        let author = ChangeAuthor { by: by.to_owned(), note: format!("rollback to epoch {to}") };
        let urls = self.earlier_urls(to, &old);
        self.restore_content(now, (old, &urls), true, author, effects)
    }

    /// Restores some objects from epoch `to`, by the rules of [`Self::roll_back`].
    pub(super) fn revert(
        &mut self,
        now: ApplyTime,
        (to, change): &(Epoch, CatalogChange),
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if change.base != self.catalog.epoch {
            return CommandReply::Refused(CommandRejection::Conflict {
                base: change.base,
                now: self.epoch(),
            });
        }
        let mut old = Catalog { epoch: *to, ..crate::keys::applied(&self.catalog, &change.changes) };
        crate::keys::carry_over(&mut old, &self.catalog);
        let author = ChangeAuthor { by: change.by.clone(), note: change.note.clone() };
        let urls = if self.supports(Feature::BindingPolicies) { change.credentials.as_slice() } else { &[] };
        self.restore_content(now, (old, urls), false, author, effects)
    }

    /// Unless `old` is a whole epoch, it was never in force, so it is validated and aborts no rollout.
    fn restore_content(
        &mut self,
        now: ApplyTime,
        (mut old, urls): (Catalog, &[(CredentialId, SealedSecret)]),
        is_whole: bool,
        author: ChangeAuthor,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let to = old.epoch;
        if self.supports(Feature::PartialRollback) {
            access::keep_minted_owners(&mut old, &self.catalog);
        }
        let returning = match self.used_names.restore(&mut old, &self.catalog) {
            Ok(returning) => returning,
            Err(why) => return CommandReply::Refused(CommandRejection::Invalid(vec![why])),
        };
        // Nodes of the first release restore every secret, and all members must reach the same state.
        if self.level() > FIRST_LEVEL {
            access::keep_withdrawn(&mut old, &self.catalog, &self.history);
        }
        crate::keys::personal::shorten_lifetimes(&mut old, &self.catalog, now.at);
        old.keep_placed(&self.catalog);
        let undone = self.rollouts_undone_by_rollback(to);
        rollouts::catalog::carry_over(&mut old, &self.catalog, |rollout| {
            !(is_whole && undone.contains(&rollout.seed))
        });
        for name in self.reactivated_keys(&old) {
            if let Some(key) = old.keys.get_mut(&name) {
                key.revoked = true;
            }
        }
        let faults = self.revocation_errors(&old);
        if !faults.is_empty() {
            return CommandReply::Refused(CommandRejection::Invalid(faults));
        }
        let mut next = self.candidate_with(self.budget_ids_with(&returning, &old), old);
        let mut faults = access::rollback_errors(&next.catalog);
        if !is_whole && faults.is_empty() {
            faults = self.validate(&next.catalog, &[]);
            faults.extend(
                rollouts::catalog::problems(&self.catalog, &next.catalog).iter().map(ToString::to_string),
            );
        }
        if !faults.is_empty() {
            return CommandReply::Refused(CommandRejection::Invalid(faults));
        }
        // Minted objects stay, and may refer to objects that the epoch lacks.
        if !(self.catalog.api_owned.is_empty() && next.catalog.api_owned.is_empty())
            && let [first, more @ ..] = next.catalog.problems()
        {
            let fault = format!(
                "{first} ({} more problems); a rollback keeps minted keys and their budgets, so first delete those that \
                 need an object which epoch {to} lacks, or undo one change with --change",
                more.len()
            );
            return CommandReply::Refused(CommandRejection::Invalid(vec![fault]));
        }
        self.store_credentials(&mut next, urls, effects);
        self.publish(now, next, author, effects)
    }

    /// Makes `ready` the placed replicas of a region.
    pub(super) fn set_placed_replicas(
        &mut self,
        now: ApplyTime,
        region: &RegionName,
        ready: &[(ModelName, Replica)],
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        // An attached edge takes only one change per stamp. Nodes of the first release do not check this.
        if self.level() > FIRST_LEVEL && self.catalog_stamp == now.stamp {
            return CommandReply::Refused(CommandRejection::Conflict {
                base: self.epoch(),
                now: self.epoch(),
            });
        }
        let mut next = Catalog::clone(&self.catalog);
        for model in self.catalog.models.values() {
            let Some(profile) = &model.serving.placement else { continue };
            let Some(model) = next.models.get_mut(&model.name) else { continue };
            let is_affected = |replica: &Replica| replica.is_placed() && replica.region == *region;
            // The settings may have changed since the leader proposed these replicas.
            let mut ready: Vec<_> = ready
                .iter()
                .filter(|(of, replica)| *of == model.name && is_affected(replica))
                .map(|(_, replica)| profile.reconfigure(replica))
                .collect();
            model.replicas.retain(|replica| !is_affected(replica) || ready.contains(replica));
            ready.retain(|replica| !model.replicas.contains(replica));
            model.replicas.extend(ready);
        }
        let next = self.candidate(next);
        let faults = self.validate(&next.catalog, &[]);
        if !faults.is_empty() {
            return CommandReply::Refused(CommandRejection::Invalid(faults));
        }
        self.publish(
            now,
            next,
            ChangeAuthor { by: "placement".to_owned(), note: format!("replicas in {region}") },
            effects,
        )
    }

    /// For each sealed credential, the newest version of its provider that had the key.
    pub fn credential_bindings(&self) -> CredentialBindings {
        let binding = |of: &CredentialId| {
            let now = self.catalog.providers.get(&of.provider).filter(|provider| provider.has_key(&of.key));
            Some((of.clone(), now.or_else(|| self.history.provider_with(of))?.clone()))
        };
        self.credentials.keys().filter_map(binding).collect()
    }

    pub(super) fn candidate(&self, next: Catalog) -> CandidateCatalog {
        self.candidate_with(self.budgets.clone(), next)
    }

    fn candidate_with(&self, mut budget_ids: BudgetIds, mut next: Catalog) -> CandidateCatalog {
        self.mark_check_results(&mut next);
        next.keep_fetched_keys(&self.catalog);
        let unnumbered = next.budgets.clone();
        for changed in self.catalog.budgets.diff(&unnumbered) {
            if let Some(budget) = next.budgets.get_mut(changed.key) {
                budget.id = budget_ids.id_for(budget);
            }
        }
        next.epoch = Epoch(self.catalog.epoch.0.saturating_add(1));
        CandidateCatalog { catalog: self.catalog.successor(next), budget_ids, replaced_urls: Vec::new() }
    }

    fn validate(&self, next: &IndexedCatalog, credentials: &[(CredentialId, SealedSecret)]) -> Vec<String> {
        let unknown = credentials.iter().filter(|(of, _sealed)| !of.is_used_in(next));
        let unknown = unknown.map(|(of, _sealed)| format!("no {of} for a credential"));
        let sealed = |of: &CredentialId| {
            self.credentials.contains_key(of) || credentials.iter().any(|(given, _sealed)| given == of)
        };
        let problems = next.problems().iter().cloned().chain(missing_credentials(next, sealed));
        let faults = problems.map(|problem| problem.to_string()).chain(unknown);
        faults
            .chain(self.revocation_errors(next))
            .chain(self.shadowing_errors(next))
            .chain(self.model_level_errors(next))
            .collect()
    }

    /// Nodes of earlier releases reject these settings too, although they can decode them.
    fn model_level_errors(&self, next: &Catalog) -> Vec<String> {
        use base::Feature::{DetailedPrices, WildcardReferences};
        use wire::catalog::{Dialect, Operation};
        let mut errors = Vec::new();
        if !self.supports(WildcardReferences) && next.models.keys().any(ModelName::is_pattern) {
            let names = next.wildcard_references().into_iter().filter(|name| next.has_target(name));
            errors.extend(names.map(|name| {
                WildcardReferences.upgrade_message(&format!("naming {name} without defining it"))
            }));
        }
        if !self.supports(DetailedPrices) {
            let embedding = next.models.values().filter(|model| {
                model.dialect == Dialect::Bedrock && model.operations.contains(&Operation::Embeddings)
            });
            errors.extend(embedding.map(|model| {
                DetailedPrices.upgrade_message(&format!("model {}: `embeddings` at Bedrock", model.name))
            }));
        }
        errors
    }

    /// Nodes of the first release reject a route with a model's name, and all members must reach the same state.
    fn shadowing_errors(&self, next: &Catalog) -> Vec<String> {
        let shadowing =
            next.routes.keys().filter(|name| self.level() == FIRST_LEVEL && next.models.contains_key(*name));
        let error = |name| {
            format!(
                "route {name}: a route with a model's name needs format level 2; upgrade every node, then run `portolan nodes level 2`"
            )
        };
        shadowing.map(error).collect()
    }

    /// Replaces a credential with its new version from Vault, unless it was replaced since that version was read.
    pub(super) fn refresh_credential(
        &mut self,
        refresh: &CredentialRefresh,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        match self.credentials.get_mut(&refresh.of).filter(|sealed| sealed.nonce == refresh.replaces) {
            Some(sealed) => {
                sealed.clone_from(&refresh.sealed);
                effects.push(StateEffect::CredentialsChanged);
                CommandReply::Done
            }
            None => CommandReply::Unchanged(self.catalog.epoch),
        }
    }

    pub(super) fn publish(
        &mut self,
        now: ApplyTime,
        next: CandidateCatalog,
        author: ChangeAuthor,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let forward = self.catalog.changes_to(&next.catalog);
        if forward.is_empty() && next.replaced_urls.is_empty() {
            return CommandReply::Unchanged(self.catalog.epoch);
        }
        self.publish_changes(now, next, forward, author, effects)
    }

    /// Begins an epoch, even if `forward`, its changes, is empty.
    fn publish_changes(
        &mut self,
        now: ApplyTime,
        next: CandidateCatalog,
        forward: Vec<Change>,
        author: ChangeAuthor,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let CandidateCatalog { catalog: next, budget_ids, replaced_urls } = next;
        let from = self.catalog.epoch;
        let epoch = next.epoch;
        let record = EpochRecord {
            epoch,
            stamp: now.stamp,
            at: now.at,
            by: author.by,
            note: author.note,
            forward: Arc::new(forward.clone()),
            back: next.changes_to(&self.catalog),
            kind: Default::default(),
            replaced_urls,
        };
        self.history.push(record, self.level());
        self.revoked = self.remembered(&next);
        self.budgets = budget_ids;
        self.uploads.clear();
        let old = std::mem::replace(&mut self.catalog, next);
        self.sync_budgets(now, &old);
        self.key_records.follow(&old, &self.catalog);
        self.follow_tenants(now, &old);
        self.end_dropped_rollouts();
        self.drop_check_results(&old);
        self.catalog_stamp = now.stamp;
        // Nodes of the first release retain every record and always renumber; all members must reach the same state.
        let is_first_level = self.level() == FIRST_LEVEL;
        if !is_first_level {
            self.history.trim(&self.catalog);
        }
        if is_first_level || affects_regions(&old, &self.catalog) {
            self.renumber(now);
        }
        self.drop_unused_credentials(effects);
        effects.push(StateEffect::Published { stamp: now.stamp, from, epoch, changes: forward });
        CommandReply::Changed(epoch)
    }

    /// Updates the ledger with the budgets that were added, changed or removed.
    pub(super) fn sync_budgets(&mut self, now: ApplyTime, old: &Catalog) {
        let changed = || old.budgets.diff(&self.catalog.budgets);
        let retained = changed().filter_map(|budget| Some(budget.new?.id)).collect_set();
        for removed in
            changed().filter_map(|budget| budget.old).filter(|budget| !retained.contains(&budget.id))
        {
            self.ledger.remove_budget(removed.id);
        }
        for budget in changed().filter_map(|budget| budget.new) {
            self.ledger.set_budget(budget);
        }
        if !self.supports(Feature::BudgetInheritance) {
            return;
        }
        for (before, after) in budget_edits::replaced(old, &self.catalog) {
            self.ledger.inherit((now.at, now.clock), before.id, after);
            // Another budget may take the old name, and must not take these accounts with it.
            if before.name != after.name {
                self.budgets.forget(before);
            }
        }
    }

    /// Drops credentials that neither the configuration nor a retained epoch uses.
    fn drop_unused_credentials(&mut self, effects: &mut Vec<StateEffect>) {
        let before = self.credentials.len();
        let catalog = &self.catalog;
        let history = &self.history;
        self.credentials.retain(|of, _sealed| {
            of.is_used_in(catalog) || history.provider_with(of).is_some() || history.has_user_of(of)
        });
        if self.credentials.len() != before {
            effects.push(StateEffect::CredentialsChanged);
        }
    }

    /// Publishes a change of registration tokens or registered replicas as an epoch, if it changes anything.
    pub(super) fn change_registrations(
        &mut self,
        now: ApplyTime,
        command: &RegistrationCommand,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let refused = |refusal| CommandReply::Refused(CommandRejection::Registration(refusal));
        // An attached edge takes only one change per stamp, and the commands of a batch share theirs.
        if self.catalog_stamp == now.stamp {
            return CommandReply::Refused(CommandRejection::Conflict {
                base: self.epoch(),
                now: self.epoch(),
            });
        }
        let mut next = Catalog::clone(&self.catalog);
        let (by, note) = match command.apply(&mut next, now.at) {
            Ok(author) => author,
            Err(refusal) => return refused(refusal),
        };
        let next = self.candidate(next);
        let credential = command.credential();
        // Only a new replica can make the configuration invalid, and nothing may prevent a removal.
        if matches!(command, RegistrationCommand::Add { .. })
            && let Some(fault) = self.validate(&next.catalog, credential.as_slice()).first()
        {
            return refused(RegistrationRefusal::new(
                Code::InvalidRequest,
                format!("The replica is invalid: {fault}."),
            ));
        }
        if let Some((of, sealed)) = credential {
            self.credentials.insert(of, sealed);
            effects.push(StateEffect::CredentialsChanged);
        }
        self.publish(now, next, ChangeAuthor { by, note }, effects)
    }

    /// Publishes a cache purge as an epoch.
    pub(super) fn purge_cache(
        &mut self,
        now: ApplyTime,
        purge: &CachePurge,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let author =
            ChangeAuthor { by: purge.by.clone(), note: format!("purge the cache of {}", purge.scope) };
        self.publish_edit(now, |next| purge.scope.apply(next), author, effects)
    }

    pub(super) fn change_approvals(
        &mut self,
        now: ApplyTime,
        change: &ApprovalChange,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let author = ChangeAuthor { by: change.by.clone(), note: change.note() };
        self.publish_edit(now, |next| change.apply(next), author, effects)
    }

    fn publish_edit(
        &mut self,
        now: ApplyTime,
        edit: impl FnOnce(&mut Catalog) -> Result<(), String>,
        author: ChangeAuthor,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if self.catalog_stamp == now.stamp {
            return self.shared_entry_conflict();
        }
        let mut next = Catalog::clone(&self.catalog);
        match edit(&mut next) {
            Ok(()) => self.publish(now, self.candidate(next), author, effects),
            Err(why) => CommandReply::Refused(CommandRejection::Invalid(vec![why])),
        }
    }
}

/// The note of an epoch that only replaces credentials: the author's note, and the first few of them by name.
fn credentials_note(change: &CatalogChange) -> String {
    const MAX_NAMED: usize = 3;
    let mut named: Vec<String> =
        change.credentials.iter().take(MAX_NAMED).map(|(of, _sealed)| of.to_string()).collect();
    let more = change.credentials.len().saturating_sub(MAX_NAMED);
    named.extend((more > 0).then(|| format!("and {more} more")));
    let separator = if change.note.is_empty() { "" } else { "; " };
    format!("{}{separator}{CREDENTIALS_NOTE}{}", change.note, named.join(", "))
}

/// Whether the IDs of sites, pools and residency classes may differ between two configurations.
fn affects_regions(old: &Catalog, new: &Catalog) -> bool {
    let steering = |tenant: Option<&Tenant>| -> Arc<TenantSteering> {
        tenant.map(|tenant| Arc::clone(&tenant.steering)).unwrap_or_default()
    };
    !old.has_same_serving(new)
        || old.tenants.diff(&new.tenants).any(|tenant| steering(tenant.old) != steering(tenant.new))
}
