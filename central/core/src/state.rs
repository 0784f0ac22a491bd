//! The whole replicated state and its one door.

mod catalog;
mod crash;
mod nodes;
mod revoked;
mod staged;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{BudgetId, Epoch, Era, Name, Revision, SharedMap, Since, Stamp, Unit, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::{Budget, BudgetScope, Catalog, Change, Window};
use wire::control::NodeAddr;

use crate::catalog::IndexedCatalog;
use crate::claims::ClaimTable;
use crate::ledger::Ledger;
use crate::regions::RegionsState;
use crate::{
    ApplyOutcome, Command, CommandEntry, CommandRejection, CommandReply, CredentialId, EpochHistory, LogMs,
    NodeRegistry, SealedSecret, Shipment, StateEffect, UsageTotals,
};
pub use revoked::RevocationList;

/// The level that every release speaks, and at which every group begins.
const FIRST_LEVEL: u16 = 1;

/// Everything that central's nodes agree on. Two nodes that applied the same entries hold equal states.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicatedState {
    era: Era,
    level: u16,
    catalog: IndexedCatalog,
    /// When the configuration last changed.
    catalog_stamp: Stamp,
    /// When the list of nodes last changed.
    nodes_stamp: Stamp,
    history: EpochHistory,
    registry: NodeRegistry,
    credentials: BTreeMap<CredentialId, SealedSecret>,
    budgets: BudgetIds,
    ledger: Ledger,
    usage: UsageTotals,
    /// Hashes of keys that were revoked and have since gone from the configuration.
    revoked: revoked::RevokedHashes,
    shipment: Shipment,
    claims: ClaimTable,
    regions: Arc<RegionsState>,
    /// Large changes of configuration whose parts are arriving.
    uploads: Since<2, Vec<staged::StagedUpload>>,
}

/// Numbers given to budgets. A budget that was removed and comes back with the same meaning gets its number again, and
/// with it what was spent of it; one whose meaning changed is another budget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct BudgetIds {
    next: u64,
    given: SharedMap<BudgetIdentity, BudgetId>,
}

/// When and where in the log an entry is applied.
#[derive(Clone, Copy, Debug)]
struct ApplyTime {
    at: WallMs,
    clock: LogMs,
    stamp: Stamp,
}

/// What makes a budget the same budget: its name, whose calls it pays for, its unit, its window, and whose midnight.
type BudgetIdentity = (Name, BudgetScope, Unit, Window, String);

impl ReplicatedState {
    /// Applies one entry of the log. `revision` is its index; the same entries give the same state everywhere.
    pub fn apply(&mut self, revision: Revision, entry: &CommandEntry) -> ApplyOutcome {
        let now = ApplyTime { at: entry.at, clock: entry.clock, stamp: Stamp { era: self.era, revision } };
        let mut effects = Vec::new();
        self.claims.sweep(now.clock);
        let reply = match &entry.command {
            Command::Batch(commands) => CommandReply::Batch(
                commands.iter().map(|command| self.apply_command(now, command, &mut effects)).collect(),
            ),
            single => self.apply_command(now, single, &mut effects),
        };
        ApplyOutcome { reply, effects }
    }

    fn apply_command(
        &mut self,
        now: ApplyTime,
        command: &Command,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        match command {
            Command::Batch(_nested) => CommandReply::Refused(CommandRejection::NestedBatch),
            Command::Register(registration) => {
                let reply = self.register(now, registration, effects);
                self.renumber(now);
                reply
            }
            Command::Steer(steer) => {
                Arc::make_mut(&mut self.regions).steer(steer, &self.catalog, now.at, now.stamp).map_or_else(
                    |why| CommandReply::Refused(CommandRejection::InvalidSteering(why)),
                    |()| CommandReply::Done,
                )
            }
            Command::SetPlacedReplicas(region, ready) => {
                self.set_placed_replicas(now, region, ready, effects)
            }
            Command::Reports(reports) => self.reports(now, reports, effects),
            Command::Receipts { edge, batch } => self.receipts(now, edge, batch, effects),
            Command::FinalReport { edge, report } => self.close(now, edge, report, effects),
            Command::Leave { edge, boot } => self.leave(now, edge, *boot, effects),
            Command::ChangeCatalog(change) => self.change_catalog(now, [], change, effects),
            Command::Staged(staged) => self.stage(now, staged, effects),
            Command::Rollback { base, to, by } => self.roll_back(now, *base, *to, by, effects),
            Command::RaiseLevel { to } => self.raise_level(*to, effects),
            Command::SetMembers(members) => self.set_members(now, members, effects),
            Command::Joined(members) => self.joined(members),
            Command::Decide(decision) => self.decide(now, decision, effects),
            Command::Ship(next) => self.shipment.advance(next),
            Command::Claims { edge, request } => {
                let boot = |edge: &Name| {
                    self.registry.edges.get(edge).filter(|node| !node.left).map(|node| node.boot)
                };
                CommandReply::Claims(self.claims.apply(now.clock, edge, request, boot))
            }
        }
    }

    /// What this build knows does not matter here: all nodes must come to the same state. A build that is too old for
    /// the level stops when it meets the effect.
    fn raise_level(&mut self, requested: u16, effects: &mut Vec<StateEffect>) -> CommandReply {
        if requested < self.level() {
            return CommandReply::Refused(CommandRejection::Level { asked: requested, now: self.level() });
        }
        if requested > self.level() {
            self.level = requested;
            effects.push(StateEffect::LevelRaised(requested));
        }
        CommandReply::Done
    }

    fn renumber(&mut self, now: ApplyTime) {
        let next =
            self.regions.renumbered(&self.catalog, self.registry.edges.values().map(|edge| &edge.region));
        if next != *self.regions {
            self.regions = Arc::new(RegionsState { at: now.at, stamp: now.stamp, ..next });
        }
    }

    /// The plan, orders and placement.
    #[must_use]
    pub fn regions(&self) -> Arc<RegionsState> {
        Arc::clone(&self.regions)
    }

    /// The log's clock, as of the last entry that told it.
    #[must_use]
    pub fn clock(&self) -> LogMs {
        self.ledger.clock().max(self.claims.clock())
    }

    /// The configuration in force.
    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// The configuration in force, to keep.
    #[must_use]
    pub fn shared_catalog(&self) -> Arc<Catalog> {
        Arc::clone(self.catalog.shared())
    }

    /// The configuration in force, with its indexes.
    #[must_use]
    pub const fn indexed_catalog(&self) -> &IndexedCatalog {
        &self.catalog
    }

    /// The epoch in force.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.catalog.epoch
    }

    /// When the configuration last changed.
    #[must_use]
    pub const fn catalog_stamp(&self) -> Stamp {
        self.catalog_stamp
    }

    /// When the list of nodes last changed.
    #[must_use]
    pub const fn nodes_stamp(&self) -> Stamp {
        self.nodes_stamp
    }

    /// The newest stamp of all that is published.
    #[must_use]
    pub fn newest_stamp(&self) -> Stamp {
        self.catalog_stamp.max(self.nodes_stamp)
    }

    /// Every node of the mesh.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeAddr> {
        self.registry.nodes()
    }

    /// Raised by each restore from a backup.
    #[must_use]
    pub const fn era(&self) -> Era {
        self.era
    }

    /// The level of messages and entries that the mesh uses.
    #[must_use]
    pub fn level(&self) -> u16 {
        self.level.max(FIRST_LEVEL)
    }

    /// The epochs kept.
    #[must_use]
    pub const fn history(&self) -> &EpochHistory {
        &self.history
    }

    /// The nodes.
    #[must_use]
    pub const fn registry(&self) -> &NodeRegistry {
        &self.registry
    }

    /// Sealed credentials of providers' keys.
    #[must_use]
    pub const fn credentials(&self) -> &BTreeMap<CredentialId, SealedSecret> {
        &self.credentials
    }

    /// Who holds which credit.
    #[must_use]
    pub const fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// What was used.
    #[must_use]
    pub const fn usage(&self) -> &UsageTotals {
        &self.usage
    }

    /// How far receipts were given to a store outside.
    #[must_use]
    pub const fn shipment(&self) -> Shipment {
        self.shipment
    }

    /// Changes since an edge's configuration, epoch by epoch; `None` when it needs a full snapshot.
    #[must_use]
    pub fn delta(&self, have: Stamp, epoch: Epoch) -> Option<Vec<Arc<Vec<Change>>>> {
        let ours = have.era == self.era && have <= self.catalog_stamp && epoch <= self.catalog.epoch;
        if ours { self.history.since(epoch) } else { None }
    }

    /// A number that is equal on nodes with equal states and almost surely differs on others; for tests and checks.
    ///
    /// # Errors
    /// When the state cannot be encoded, which is a fault of ours.
    pub fn fingerprint(&self) -> Result<u64, wire::codec::CodecError> {
        let bytes = wire::codec::encode_state(self)?;
        // FNV-1a, 64 bits.
        let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        Ok(bytes.iter().fold(0xcbf2_9ce4_8422_2325, mix))
    }
}

impl BudgetIds {
    fn id_for(&mut self, budget: &Budget) -> BudgetId {
        let Budget { name, scope, unit, window, zone, .. } = budget;
        let identity = (name.clone(), scope.clone(), *unit, *window, zone.name.clone());
        if let Some(known) = self.given.get(&identity) {
            return *known;
        }
        self.next = self.next.saturating_add(1);
        let fresh = BudgetId(self.next.into());
        self.given.insert(identity, fresh);
        fresh
    }
}
