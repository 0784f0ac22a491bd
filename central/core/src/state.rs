//! The replicated state and [`ReplicatedState::apply`], the only way to change it.

mod audit;
mod callers;
mod catalog;
mod corrections;
mod crash;
mod expiry;
mod identities;
mod keys;
mod machines;
mod nodes;
mod operators;
mod recovery;
mod removal;
mod revoked;
mod rollouts;
mod sources;
mod staged;
mod tenants;
mod usage_store;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::level::{FIRST_LEVEL, MIN_LEVEL};
use base::{BudgetId, Epoch, Era, Feature, Name, Revision, Role, SharedMap, Since, Stamp, Unit, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::issuer::FetchedKeys;
use wire::catalog::{Budget, BudgetScope, Catalog, CatalogObject, Change, ObjectId, Window};
use wire::control::NodeAddr;
use wire::identity::Revocation;
use wire::regions::SiteName;

use crate::access::{AdminTokenCommand, AdminTokens, ConsoleCommand, ConsoleSessions};
use crate::acme::{AcmeCommand, AcmeState};
use crate::catalog::IndexedCatalog;
use crate::claims::ClaimTable;
use crate::identities::{Identities, MAX_REVOCATIONS, RevokedIdentity};
use crate::ledger::Ledger;
use crate::regions::{RegionsState, SteerCommand};
use crate::{
    ApplyOutcome, Command, CommandEntry, CommandRejection, CommandReply, CredentialId, EpochHistory,
    KeySetFetch, LogMs, NodeRegistry, SealedSecret, Shipment, StateEffect, UsageTotals,
};
pub use revoked::RevocationList;

/// The state that central nodes replicate through Raft. Two nodes that applied the same entries have equal states.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicatedState {
    era: Era,
    level: u16,
    catalog: IndexedCatalog,
    /// Log position of the last configuration change.
    catalog_stamp: Stamp,
    /// Log position of the last change to the list of nodes.
    nodes_stamp: Stamp,
    history: EpochHistory,
    registry: NodeRegistry,
    credentials: BTreeMap<CredentialId, SealedSecret>,
    budgets: BudgetIds,
    ledger: Ledger,
    usage: UsageTotals,
    /// Hashes of revoked keys that have since been removed from the configuration.
    revoked: revoked::RevokedHashes,
    shipment: Shipment,
    claims: ClaimTable,
    regions: Arc<RegionsState>,
    /// Large changes of configuration whose parts are arriving.
    #[serde(with = "Since::<2>")]
    uploads: Vec<staged::StagedUpload>,
    #[serde(with = "Since::<2>")]
    identities: Identities,
    #[serde(with = "Since::<2>")]
    acme: Arc<AcmeState>,
    #[serde(with = "Since::<2>")]
    verifications: crate::verification::VerificationRecords,
    #[serde(with = "Since::<2>")]
    feed_readings: crate::status_feed::FeedReadings,
    #[serde(with = "Since::<2>")]
    rollouts: crate::rollouts::RolloutRecords,
    #[serde(with = "Since::<2>")]
    key_records: crate::keys::KeyRecords,
    #[serde(with = "Since::<2>")]
    audit: crate::audit::AuditState,
    #[serde(with = "Since::<2>")]
    admin_tokens: AdminTokens,
    #[serde(with = "Since::<2>")]
    console_sessions: ConsoleSessions,
    #[serde(with = "Since::<2>")]
    events: crate::events::EventState,
    #[serde(with = "Since::<3>")]
    usage_store: crate::usage_store::UsageStoreState,
    #[serde(with = "Since::<3>")]
    used_names: crate::tenants::UsedNames,
    /// The log clock at the last step of compaction.
    #[serde(default, with = "Since::<3>")]
    compacted: Option<LogMs>,
    #[serde(with = "Since::<3>")]
    deleted_apps: crate::tenants::apps::DeletedApps,
    #[serde(with = "Since::<4>")]
    renamed_regions: BTreeMap<base::RegionName, base::RegionName>,
    #[serde(with = "Since::<4>")]
    imposed: crate::access::ImposedRestrictions,
    #[serde(with = "Since::<5>")]
    sources: crate::access::sources::Sources,
    #[serde(with = "Since::<5>")]
    retention: crate::tenants::retention::Retention,
    #[serde(with = "Since::<5>")]
    corrections: crate::corrections::Corrections,
}

/// The assigned budget IDs. A removed budget that is added again with the same identity gets its old ID, and with it
/// its spending. A budget whose identity changes is a new budget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct BudgetIds {
    next: u64,
    given: SharedMap<BudgetIdentity, BudgetId>,
}

/// The timestamps and log position of the entry being applied.
#[derive(Clone, Copy, Debug)]
struct ApplyTime {
    at: WallMs,
    clock: LogMs,
    stamp: Stamp,
}

/// The identity of a budget: its name, scope, unit, window and time zone.
type BudgetIdentity = (Name, BudgetScope, Unit, Window, String);

impl ReplicatedState {
    /// Applies one entry of the log. `revision` is its index; the same entries give the same state everywhere.
    pub fn apply(&mut self, revision: Revision, entry: &CommandEntry) -> ApplyOutcome {
        let now = ApplyTime { at: entry.at, clock: entry.clock, stamp: Stamp { era: self.era, revision } };
        let mut effects = Vec::new();
        let mut records = Vec::new();
        self.claims.sweep(now.clock);
        let reply = match &entry.command {
            Command::Batch(commands) => CommandReply::Batch(
                commands
                    .iter()
                    .map(|command| self.apply_with_sources(now, command, &mut effects, &mut records))
                    .collect(),
            ),
            single => self.apply_with_sources(now, single, &mut effects, &mut records),
        };
        if effects.iter().any(|effect| matches!(effect, StateEffect::Receipts(_))) {
            self.usage_store.record_logged(revision);
        }
        self.merge_published(&mut effects);
        self.compact(now, &mut effects);
        ApplyOutcome { reply, effects, records }
    }

    fn apply_command(
        &mut self,
        now: ApplyTime,
        command: &Command,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        // An earlier command of the entry may have begun an era.
        let now = ApplyTime { stamp: Stamp { era: self.era, ..now.stamp }, ..now };
        match command {
            Command::Batch(_) | Command::Attributed(_) => {
                CommandReply::Refused(CommandRejection::NestedBatch)
            }
            Command::Audit(command) => self.audit.apply(command),
            Command::Register(registration) => {
                let reply = self.register(now, registration, effects);
                self.renumber(now);
                reply
            }
            Command::Steer(steer) => {
                let drivers = self.regions.placement.goals.len();
                let steered = Arc::make_mut(&mut self.regions).steer(steer, &self.catalog, now.at, now.stamp);
                // A region gets the credentials of placed models with its first goal.
                if self.regions.placement.goals.len() != drivers {
                    effects.push(StateEffect::CredentialsChanged);
                }
                if let (Ok(()), SteerCommand::Return(SiteName::Region(region), None)) = (&steered, steer) {
                    self.cancel_removals(now, region, effects);
                }
                steered.map_or_else(
                    |why| CommandReply::Refused(CommandRejection::InvalidSteering(why)),
                    |()| CommandReply::Done,
                )
            }
            Command::SetPlacedReplicas(region, ready) => {
                self.set_placed_replicas(now, region, ready, effects)
            }
            Command::ServerRegistration(command) => self.change_registrations(now, command, effects),
            Command::Transfers(batch) => self.transfers(now, batch, effects),
            Command::Reports(reports) => self.reports(now, reports, effects),
            Command::Receipts { edge, batch } => self.receipts(now, edge, batch, effects),
            Command::FinalReport { edge, report } => self.close(now, edge, report, effects),
            Command::Leave { edge, boot } => self.leave(now, edge, *boot, effects),
            Command::ChangeCatalog(change) => self.change_catalog(now, [], change, effects),
            Command::ChangeKeys(change) => self.change_keys(now, change, effects),
            Command::Impose(named) => self.imposed.record(&self.catalog, named, self.level),
            Command::KeySetFetched(fetch) => self.record_key_set(now, fetch, effects),
            Command::Staged(staged) => self.stage(now, staged, effects),
            Command::Acme(command) => self.change_acme(command, effects),
            Command::RefreshCredential(refresh) => self.refresh_credential(refresh, effects),
            Command::Rollout(command) => self.change_rollouts(now, command, effects),
            Command::Erase(erasure) => self.erase(erasure),
            Command::PurgeCache(purge) => self.purge_cache(now, purge, effects),
            Command::ApproveTools(change) => self.change_approvals(now, change, effects),
            Command::Verified(run) => self.record_verification(now, run, effects),
            Command::FeedRead(reading) => self.record_feed_reading(now, reading, effects),
            Command::Rollback { base, to, by } => self.roll_back(now, *base, *to, by, effects),
            Command::Revert(revert) => self.revert(now, revert, effects),
            Command::RenameRegion(rename) => self.rename_region(now, rename, effects),
            Command::RaiseLevel { to } => self.raise_level(now, *to, effects),
            Command::ShareLimits(is_shared) => {
                self.identities.shares_limits = *is_shared;
                self.nodes_changed(now, effects);
                CommandReply::Done
            }
            Command::SetMembers(members) => {
                self.retire_members(now.at, members);
                self.set_members(now, members, effects)
            }
            Command::Identity(command) => self.change_identities(now, command, effects),
            Command::AdminToken(command) => self.change_admin_tokens(now, command),
            Command::Console(command) => self.change_console_sessions(now, command),
            Command::RewindLedger(()) => {
                effects.extend(
                    self.ledger
                        .rewind(now.at)
                        .into_iter()
                        .map(|(edge, boot)| StateEffect::Lost { edge, boot }),
                );
                CommandReply::Done
            }
            Command::Joined(members) => self.joined(members),
            Command::Decide(decision) => self.decide(now, decision, effects),
            Command::Recover(command) => self.recover(now, command, effects),
            Command::Removal(command) => self.remove_nodes(now, command, effects),
            Command::UsageStore(command) => self.change_usage_store(now, command, effects),
            Command::Ship(next) => self.shipment.advance(next),
            Command::Events(command) => self.events.apply(now.at, command),
            Command::Claims { edge, request } => {
                let boot = |edge: &Name| {
                    self.registry.edges.get(edge).filter(|node| !node.left).map(|node| node.boot)
                };
                CommandReply::Claims(self.claims.apply(now.clock, edge, request, boot))
            }
        }
    }

    /// Ignores the levels that this build supports, because all nodes must reach the same state. A build that is too
    /// old for the level stops when it handles the effect.
    fn raise_level(
        &mut self,
        now: ApplyTime,
        requested: u16,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if requested < self.level() {
            return CommandReply::Refused(CommandRejection::Level { asked: requested, now: self.level() });
        }
        let before = self.level();
        let adds = |feature: Feature| feature.exists_at(requested) && !feature.exists_at(before);
        if adds(Feature::TenantGenerations) {
            self.end_earlier_tenants(now);
        }
        if requested > self.level() {
            // Only a new mesh has no members yet. An upgraded or restored one keeps its limits per node.
            if Feature::SharedLimits.exists_at(requested) && self.registry.members.is_empty() {
                self.identities.shares_limits = true;
            }
            self.level = requested;
            effects.push(StateEffect::LevelRaised(requested));
            if adds(Feature::ObjectRetention) && !self.registry.members.is_empty() {
                self.retention.protect_all(now.at);
            }
            if adds(Feature::LearnedSpeed) {
                self.renumber(now);
            }
        }
        CommandReply::Done
    }

    fn renumber(&mut self, now: ApplyTime) {
        let next = self.regions.renumbered(
            &self.catalog,
            self.registry.edges.values().map(|edge| &edge.region),
            self.level(),
        );
        if next != *self.regions {
            self.regions = Arc::new(RegionsState { at: now.at, stamp: now.stamp, ..next });
        }
    }

    /// The plan, orders and placement.
    pub fn regions(&self) -> Arc<RegionsState> {
        Arc::clone(&self.regions)
    }

    /// The log clock at the last entry that advanced it.
    pub fn clock(&self) -> LogMs {
        self.ledger.clock().max(self.claims.clock())
    }

    /// The current configuration.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// A shared handle to the current configuration.
    pub fn shared_catalog(&self) -> Arc<Catalog> {
        Arc::clone(self.catalog.shared())
    }

    /// The current configuration with its indexes.
    pub const fn indexed_catalog(&self) -> &IndexedCatalog {
        &self.catalog
    }

    /// The current epoch.
    pub fn epoch(&self) -> Epoch {
        self.catalog.epoch
    }

    /// Log position of the last configuration change.
    pub const fn catalog_stamp(&self) -> Stamp {
        self.catalog_stamp
    }

    /// Log position of the last change to the list of nodes.
    pub const fn nodes_stamp(&self) -> Stamp {
        self.nodes_stamp
    }

    /// The newer of the configuration's and the node list's stamps.
    pub fn newest_stamp(&self) -> Stamp {
        self.catalog_stamp.max(self.nodes_stamp)
    }

    /// Every node of the mesh.
    pub fn nodes(&self) -> Vec<NodeAddr> {
        self.registry.nodes()
    }

    /// The era, which rises with each restore from a backup.
    pub const fn era(&self) -> Era {
        self.era
    }

    /// The format level of messages and log entries in this mesh.
    pub fn level(&self) -> u16 {
        self.level.max(FIRST_LEVEL)
    }

    /// Whether a leader has raised the format level to one that nodes run at, and has recorded the members.
    pub fn is_ready(&self) -> bool {
        self.level >= MIN_LEVEL && !self.registry.members.is_empty()
    }

    /// Whether the mesh's format level has `feature`.
    pub fn supports(&self, feature: Feature) -> bool {
        feature.exists_at(self.level())
    }

    /// The retained epochs.
    pub const fn history(&self) -> &EpochHistory {
        &self.history
    }

    /// The node registry.
    pub const fn registry(&self) -> &NodeRegistry {
        &self.registry
    }

    /// The sealed credentials of provider keys and replicas.
    pub const fn credentials(&self) -> &BTreeMap<CredentialId, SealedSecret> {
        &self.credentials
    }

    /// The budget ledger.
    pub const fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The usage totals.
    pub const fn usage(&self) -> &UsageTotals {
        &self.usage
    }

    /// Progress of the receipt export to an external store.
    pub const fn shipment(&self) -> Shipment {
        self.shipment
    }

    /// The state of webhooks, the Kafka export and the display currency.
    pub const fn events(&self) -> &crate::events::EventState {
        &self.events
    }

    /// Changes since an edge's configuration, epoch by epoch; `None` when it needs a full snapshot. Those outside epochs
    /// are in [`crate::keys::KeyRecords::changed_since`].
    pub fn delta(&self, have: Stamp, epoch: Epoch) -> Option<Vec<Arc<Vec<Change>>>> {
        let ours = have.era == self.era && have <= self.catalog_stamp && epoch <= self.catalog.epoch;
        if ours { self.history.since(epoch) } else { None }
    }

    /// A hash of the state, for comparing replicas in tests and checks.
    ///
    /// # Errors
    /// If the state cannot be encoded, which is a bug.
    pub fn fingerprint(&self) -> Result<u64, wire::codec::CodecError> {
        let bytes = wire::codec::encode_state(self)?;
        // FNV-1a, 64 bits.
        let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        Ok(bytes.iter().fold(0xcbf2_9ce4_8422_2325, mix))
    }

    /// The ACME account and the listener certificates.
    pub fn acme(&self) -> Arc<AcmeState> {
        Arc::clone(&self.acme)
    }

    fn change_acme(&mut self, command: &AcmeCommand, effects: &mut Vec<StateEffect>) -> CommandReply {
        if !Arc::make_mut(&mut self.acme).apply(command) {
            return CommandReply::Superseded;
        }
        effects.push(StateEffect::AcmeChanged);
        CommandReply::Done
    }

    /// Records an issuer's signing keys and the time, unless the fetch is outdated. This begins no epoch.
    fn record_key_set(
        &mut self,
        now: ApplyTime,
        fetch: &KeySetFetch,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let epoch = self.epoch();
        let Some(mut issuer) = fetch.target(&self.catalog).cloned() else {
            return CommandReply::Unchanged(epoch);
        };
        issuer.fetched = Some(Arc::new(FetchedKeys { at: now.at, keys: fetch.keys.clone() }));
        let change = Change::Put(CatalogObject::Issuer(issuer));
        let mut next = Catalog::clone(&self.catalog);
        next.apply(change.clone());
        self.catalog = self.catalog.successor(next);
        self.key_records.record_change(now.stamp, std::iter::once(ObjectId::Issuer(fetch.issuer.clone())));
        effects.push(StateEffect::Published { stamp: now.stamp, from: epoch, epoch, changes: vec![change] });
        CommandReply::Done
    }

    /// The console's links and sessions.
    pub const fn console_sessions(&self) -> &ConsoleSessions {
        &self.console_sessions
    }

    fn change_console_sessions(&mut self, now: ApplyTime, command: &ConsoleCommand) -> CommandReply {
        self.console_sessions.apply(now.at, command);
        CommandReply::Done
    }

    /// The admin API's tokens.
    pub const fn admin_tokens(&self) -> &AdminTokens {
        &self.admin_tokens
    }

    fn change_admin_tokens(&mut self, now: ApplyTime, command: &AdminTokenCommand) -> CommandReply {
        match self.admin_tokens.apply(now.at, command) {
            Ok(()) => CommandReply::Done,
            Err(why) => CommandReply::Refused(CommandRejection::AdminToken(why)),
        }
    }

    /// Records that the role bindings made from `since` to `until` are lost. Operators' certificates that were issued in
    /// that period then need a binding, except those of `admins`.
    pub fn record_lost_bindings(&mut self, since: WallMs, until: WallMs, admins: Vec<Name>) {
        // A certificate states its time of issue in whole seconds.
        let since = WallMs::from_millis(since.as_millis() / 1_000 * 1_000);
        self.identities.lost_periods.push((since, until));
        self.identities.confirmed_admins.extend(admins);
    }

    /// Whether an operator's certificate must be refused, because it has no role binding and a restore may have lost one.
    pub fn may_have_lost_binding(&self, operator: &Name, issued: WallMs) -> bool {
        self.identities.lost_periods.iter().any(|(since, until)| (*since..*until).contains(&issued))
            && !self.identities.confirmed_admins.contains(operator)
            && self.catalog().role_bindings.values().all(|binding| !binding.certificates.contains(operator))
    }

    /// Repeats revocations of operators' certificates that a backup lacks, so that a restore gives no access back. Returns
    /// whether one was new.
    pub fn revoke_operators(&mut self, at: WallMs, names: &[Name]) -> bool {
        let revocation =
            |name: &Name| Revocation { role: Role::Operator, node: name.clone(), readmitted: None };
        // An edge cannot tell a readmitted name's former certificates, which stay revoked, from its new ones.
        let is_unknown =
            |name: &&Name| !self.identities.revoked.contains_key(&(Role::Operator, Name::clone(name)));
        let revocations: Vec<_> = names.iter().filter(is_unknown).map(revocation).collect();
        self.repeat_revocations(at, &revocations, at)
    }

    /// Adds the revocations of a list that was current at `as_of`, and returns whether one was new. None is lifted. They
    /// fill at most half of the state's list, so that an edge that reports invented names can still be revoked.
    pub fn repeat_revocations(&mut self, at: WallMs, revocations: &[Revocation], as_of: WallMs) -> bool {
        let mut has_changed = false;
        for revocation in revocations {
            if self.identities.revoked.len() < MAX_REVOCATIONS / 2 {
                has_changed |= self.repeat_revocation(at, revocation, as_of);
            }
        }
        has_changed
    }

    fn repeat_revocation(&mut self, at: WallMs, revocation: &Revocation, as_of: WallMs) -> bool {
        let role = revocation.role;
        let name = &revocation.node;
        let known = self.identities.revoked.get(&(role, name.clone())).copied();
        // If another node took the name after the list was current, the list refers to the former holder.
        if known.is_some_and(|known| known.readmitted.is_none() || known.at > as_of) {
            return false;
        }
        let Some(from) = revocation.readmitted else {
            return self.revoke_identity(at, role, name) == Ok(true);
        };
        let readmitted = Some(from.min(at));
        let is_member = role == Role::Central && self.is_member(name);
        if is_member || known.is_some_and(|known| known.readmitted >= readmitted) {
            return false;
        }
        // The record keeps the time of the join, so that another edge's later revocation of the new holder applies.
        self.identities
            .revoked
            .insert((role, name.clone()), RevokedIdentity { at: from.min(at), readmitted, until: None });
        true
    }
}

impl BudgetIds {
    fn identity(Budget { name, scope, unit, window, zone, .. }: &Budget) -> BudgetIdentity {
        (name.clone(), scope.clone(), *unit, *window, zone.name.clone())
    }

    fn forget(&mut self, budget: &Budget) {
        self.given.remove(&Self::identity(budget));
    }

    fn id_for(&mut self, budget: &Budget) -> BudgetId {
        let identity = Self::identity(budget);
        if let Some(known) = self.given.get(&identity) {
            return *known;
        }
        self.next = self.next.saturating_add(1);
        let fresh = BudgetId(self.next.into());
        self.given.insert(identity, fresh);
        fresh
    }
}
