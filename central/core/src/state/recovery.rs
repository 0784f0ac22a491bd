//! Begins eras, compares the state with an edge's knowledge, and applies the steps of [`crate::recovery`].

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Epoch, Era, Feature, KeyHash, Name, NodeId, Revision, Stamp, WallMs};
use wire::catalog::{Catalog, CatalogObject, Change, Key, ObjectId};
use wire::control::{Hello, NodeAddr};

use super::revoked::MAX_REMEMBERED;
use super::{ApplyTime, ReplicatedState};
use crate::audit::AuditEntry;
use crate::collect::CollectOrdered as _;
use crate::recovery::{LostState, RECOVERY_AUTHOR, RecoveryCommand, RecoveryStep, first_term, next_era};
use crate::{CatalogChange, CommandRejection, CommandReply, EpochRecord, StateEffect, keys};

impl ReplicatedState {
    /// Turns the state of a backup into that of a new era, which begins at `revision` with `member` as its only member.
    /// Join, registration and admin tokens are revoked unless `keeps_tokens` is set.
    /// Returns the audit record of the restore.
    pub fn restore(
        &mut self,
        revision: Revision,
        at: WallMs,
        member: (NodeId, NodeAddr),
        note: String,
        keeps_tokens: bool,
    ) -> AuditEntry {
        self.level = self.level.max(Feature::Recovery.first_level());
        let stamp = self.begin_era(revision, at, self.era, ("restore", note.clone()), keeps_tokens);
        self.ledger.set_restored(stamp.era);
        // The restored machine may be one that was to leave.
        self.registry.removals.clear();
        // Former members must not rejoin under their IDs.
        self.registry.joined.extend(self.registry.members.keys().chain([&member.0]));
        let now = ApplyTime { at, clock: self.clock(), stamp };
        let own = member.1.name.clone();
        let others = self.registry.members.values().map(|node| node.name.clone()).filter(|name| *name != own);
        if keeps_tokens {
            let others: Vec<Name> = others.collect();
            self.inherit(now, &others, &crate::access::Principal::Member(own), &mut Vec::new());
        }
        self.set_members(now, &BTreeMap::from([member]), &mut Vec::new());
        self.record_restore(revision, at, &note)
    }

    /// Counts the spending that `later`, the state that a restore replaces, has beyond this one. It must follow
    /// [`Self::restore`].
    pub fn adopt_spending(&mut self, at: WallMs, later: &Self) {
        let changes = self.ledger.adopt_totals(&later.ledger);
        self.record_recovery(ApplyTime { at, clock: self.clock(), stamp: self.catalog_stamp }, changes);
    }

    /// Makes every key of the API expire at `at` at the latest, and returns the number of changed keys. It must precede
    /// [`Self::restore`], whose new era sends edges the whole configuration.
    pub fn expire_minted_keys(&mut self, at: WallMs) -> usize {
        let is_minted = |key: &&Key| self.catalog.is_minted(&ObjectId::Key(key.name.clone()));
        let expired = self.catalog.keys.values().filter(is_minted).filter_map(|key| keys::expiring(key, at));
        let changes: Vec<Change> = expired.map(|key| Change::Put(CatalogObject::Key(key))).collect();
        self.catalog = self.catalog.successor(keys::applied(&self.catalog, &changes));
        changes.len()
    }

    /// The lowest Raft term since the last restore; 0 if there was none.
    pub fn first_term(&self) -> u64 {
        first_term(self.ledger.restored())
    }

    /// Whether a restore took place after this stamp.
    pub fn is_restored_since(&self, stamp: Stamp) -> bool {
        stamp.era < self.ledger.restored()
    }

    /// Whether the mesh's format level allows a new era without a restore.
    pub fn can_recover(&self) -> bool {
        self.supports(Feature::Recovery)
    }

    /// Whether an edge must report its records before it may register.
    pub fn needs_report(&self, edge: &Name, hello: &Hello) -> bool {
        if self.era == Era(0) || self.ledger.has_reported(edge) {
            return false;
        }
        self.ledger.awaited_edges().contains(edge)
            || hello.have.map_or_else(
                || self.ledger.is_behind(edge, hello.last, &[]),
                |(stamp, _epoch)| stamp.era < self.era,
            )
    }

    /// The evidence in a `Hello` that this state lacks log entries. It is conclusive only after a linearizable read.
    pub fn lost_state(&self, edge: &Name, hello: &Hello) -> Option<LostState> {
        let (stamp, epoch) = hello.have.filter(|(stamp, _epoch)| stamp.era >= self.era)?;
        // Changes of minted keys advance the stamp within an epoch.
        let is_of_keys =
            |record: &EpochRecord| record.stamp < stamp && self.key_records.may_have_stamp(stamp);
        let is_other =
            |record: &EpochRecord| record.epoch == epoch && record.stamp != stamp && !is_of_keys(record);
        let receipts = hello.progress.as_ref().map(|progress| progress.receipts.as_slice());
        if stamp.era > self.era {
            Some(LostState::Era)
        } else if stamp > self.catalog_stamp || epoch > self.epoch() || self.history.records().any(is_other) {
            Some(LostState::Configuration)
        } else {
            self.ledger.is_behind(edge, hello.last, receipts.unwrap_or_default()).then_some(LostState::Ledger)
        }
    }

    pub(super) fn recover(
        &mut self,
        now: ApplyTime,
        command: &RecoveryCommand,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let RecoveryCommand { edge, era, step } = command;
        if *era != self.era {
            return CommandReply::Done;
        }
        match step {
            RecoveryStep::RaiseEra(above) => {
                let note = format!("central's data was older than the state of {edge}");
                let stamp =
                    self.begin_era(now.stamp.revision, now.at, *above, (RECOVERY_AUTHOR, note), false);
                effects.push(StateEffect::EraRaised(stamp));
            }
            RecoveryStep::Revoke(hashes) => return self.revoke_secrets(now, edge, hashes, effects),
            RecoveryStep::Expire(expiries) => return self.expire_secrets(now, edge, expiries, effects),
            // A delayed step must not touch the incarnation that the edge got after its report.
            _late if self.ledger.has_reported(edge) => {}
            RecoveryStep::Incarnations { last, open, peers } => {
                self.ledger.await_peers(edge, peers);
                self.ledger.adopt_incarnations(edge, *last, open, self.level());
            }
            RecoveryStep::RevokeOperators(names) => {
                // Any edge can begin an era, and a stolen one must not be able to lock the operators out.
                if self.ledger.restored() == self.era && self.revoke_operators(now.at, names) {
                    self.nodes_changed(now, effects);
                }
            }
            RecoveryStep::RevokeNodes(revocations, as_of) => {
                // Nor must it be able to lock the other nodes out.
                if self.ledger.restored() == self.era && self.repeat_revocations(now.at, revocations, *as_of)
                {
                    self.nodes_changed(now, effects);
                }
            }
            RecoveryStep::Leases(leases) => {
                let changes = self.ledger.adopt_leases(edge, leases);
                self.record_recovery(now, changes);
            }
            RecoveryStep::Reported => self.ledger.set_reported(edge),
        }
        CommandReply::Done
    }

    /// Begins an era above `above` with a new epoch, and returns its stamp.
    ///
    /// The lost entries may have revoked any token, so all are revoked unless `keeps_tokens` is set.
    pub(super) fn begin_era(
        &mut self,
        revision: Revision,
        at: WallMs,
        above: Era,
        (by, note): (&str, String),
        keeps_tokens: bool,
    ) -> Stamp {
        self.era = next_era(self.era.max(above), at);
        let stamp = Stamp { era: self.era, revision };
        let present = self.registry.edges.iter().filter(|(_name, edge)| !edge.left);
        self.ledger.begin_era(stamp, present.map(|(name, _edge)| name.clone()).collect());
        self.budgets.next = self.budgets.next.max(first_term(self.era));

        let epoch = Epoch(self.epoch().0.saturating_add(1));
        let mut next = Catalog { epoch, ..Catalog::clone(&self.catalog) };
        // A sign-out may be among the lost entries.
        self.console_sessions = crate::access::ConsoleSessions::default();
        if self.supports(Feature::CredentialSources) {
            // No command follows a restore, whose new membership ends machines.
            self.sources.next_check = Some(WallMs::default());
        }
        if self.supports(Feature::ObjectRetention) {
            self.retention.protect_all(at);
        }
        if !keeps_tokens {
            self.identities.tokens.clear();
            self.admin_tokens.revoke_all(at);
            crate::registration::revoke_all(&mut next);
        }
        let forward = Arc::new(self.catalog.changes_to(&next));
        let back = next.changes_to(&self.catalog);
        self.catalog = self.catalog.successor(next);
        let by = by.to_owned();
        let kind = Default::default();
        let replaced_urls = Default::default();
        let record = EpochRecord { epoch, stamp, at, by, note, forward, back, kind, replaced_urls };
        self.history.push(record, self.level());
        self.uploads.clear();
        (self.catalog_stamp, self.nodes_stamp) = (stamp, stamp);
        Arc::make_mut(&mut self.regions).stamp = stamp;
        stamp
    }

    fn expire_secrets(
        &mut self,
        now: ApplyTime,
        edge: &Name,
        expiries: &[(KeyHash, WallMs)],
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let base = self.epoch();
        // An attached edge takes only one change per stamp.
        if self.catalog_stamp == now.stamp {
            return CommandReply::Refused(CommandRejection::Conflict { base, now: base });
        }
        let expiries = expiries.iter().copied().collect_map();
        let expired =
            self.catalog.keys.values().filter_map(|key| keys::expiring(key, *expiries.get(&key.hash)?));
        let changes: Vec<Change> = expired.map(|key| Change::Put(CatalogObject::Key(key))).collect();
        let note = format!("give {} keys the earlier expiry that they have at {edge}", changes.len());
        let change =
            CatalogChange { base, changes, credentials: Vec::new(), by: RECOVERY_AUTHOR.to_owned(), note };
        self.change_catalog(now, [], &change, effects)
    }

    fn revoke_secrets(
        &mut self,
        now: ApplyTime,
        edge: &Name,
        hashes: &[KeyHash],
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let base = self.epoch();
        // An attached edge takes only one change per stamp.
        if self.catalog_stamp == now.stamp {
            return CommandReply::Refused(CommandRejection::Conflict { base, now: base });
        }
        let mut unmatched = hashes.iter().copied().collect_set();
        let matched = self.catalog.keys.values().filter(|key| unmatched.remove(&key.hash) && !key.revoked);
        let revoke = |key: &Key| Change::Put(CatalogObject::Key(Key { revoked: true, ..key.clone() }));
        let changes: Vec<Change> = matched.map(revoke).collect();
        let room = MAX_REMEMBERED.saturating_sub(self.revoked.len());
        self.revoked.extend(unmatched.into_iter().take(room).map(|hash| (hash, ())));
        let note = format!("revoke {} keys that were revoked, removed or replaced at {edge}", changes.len());
        let change =
            CatalogChange { base, changes, credentials: Vec::new(), by: RECOVERY_AUTHOR.to_owned(), note };
        self.change_catalog(now, [], &change, effects)
    }
}
