//! The replicated state of a mesh that keeps its usage in ClickHouse.
//!
//! A node *stages* an edge's receipts by inserting them into an inbox table, and proposes only their charges. Applying
//! that command gives them their positions in the log. The leader then *publishes* all receipts in that order, staged or
//! logged, into the tables that queries read. A row of the inbox that no applied command refers to counts nowhere.

use std::collections::{BTreeMap, VecDeque};

use base::{Amount, Era, Incarnation, Name, RegionName, RequestId, Revision, WallMs};
use serde::{Deserialize, Serialize};
use wire::ledger::{Charge, Receipt, ReceiptBatch, ReceiptKind};

use crate::Command;

/// Positions per log entry, as in the embedded store.
const PLACES_PER_ENTRY: u64 = 1 << 20;
/// Staged receipts get the upper half of an entry's positions. An entry is too small to hold this many whole receipts.
const FIRST_STAGED_PLACE: u64 = PLACES_PER_ENTRY / 2;
/// Maximum number of staged batches that wait to be published: about 4 MB of state.
const MAX_STAGED_RANGES: usize = 65_536;
/// Maximum number of sums in a step: under 10 MB with the longest names.
const MAX_KEY_TOTALS: usize = 16_384;
/// The resolution in time of [`key_totals`], and so of the rates of keys.
pub const SPEND_SLICE_MS: u64 = 10_000;

/// Where a mesh keeps its usage. The last phase is final.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StorePhase {
    /// In each member's SQLite file.
    #[default]
    Embedded,
    /// The same, until the leader has prepared the tables.
    Requested,
    /// The same, while the leader copies the history.
    Migrating,
    /// In ClickHouse.
    ClickHouse,
}

/// A command about the usage store. Each may be applied twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UsageStoreCommand {
    /// Asks for the migration, and draws the mark of the tables.
    Request { owner: u64 },
    /// The tables exist and have the mark. `history` receipts are to be copied.
    Begin { history: u64 },
    /// A batch is in the inbox.
    Staged(StagedBatch),
    /// More receipts are published.
    Published(PublishedStep),
    /// Receipts up to this position are past their retention.
    Pruned { upto: u64 },
    /// The leader began or ceased to fail.
    Failing(Option<String>),
    /// An operator gives up a migration that has not ended.
    Cancel,
}

impl From<UsageStoreCommand> for Command {
    fn from(command: UsageStoreCommand) -> Self {
        Self::UsageStore(Box::new(command))
    }
}

/// Identifies consecutive rows of the inbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpoolRange {
    /// The era of the insert. A restore may give an incarnation's number out again.
    pub era: Era,
    pub edge: Name,
    pub incarnation: Incarnation,
    /// The first position in the incarnation's spool.
    pub first: u64,
    pub count: u64,
}

/// The range, charges and totals of a batch of receipts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedBatch {
    pub range: SpoolRange,
    /// The sum of the charges to each account and window.
    pub charges: Vec<Charge>,
}

impl StagedBatch {
    /// Sums a batch. Returns `None` if it has a crash receipt, which the ledger retains whole.
    pub fn of(era: Era, edge: &Name, batch: &ReceiptBatch) -> Option<Self> {
        let mut charges = BTreeMap::new();
        for one in &batch.receipts {
            if one.kind == ReceiptKind::Crash {
                return None;
            }
            for charge in &one.charges {
                let nothing = Charge { amount: Amount::ZERO, overrun: Amount::ZERO, ..*charge };
                let sum = charges.entry((charge.budget, charge.window)).or_insert(nothing);
                sum.amount = sum.amount.saturating_add(charge.amount);
                sum.overrun = sum.overrun.saturating_add(charge.overrun);
            }
        }
        let incarnation = batch.incarnation;
        let first = batch.first;
        let count = batch.receipts.len() as u64;
        Some(Self {
            range: SpoolRange { era, edge: edge.clone(), incarnation, first, count },
            charges: charges.into_values().collect(),
        })
    }
}

/// One step of publishing. It counts only if it starts where the last one ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedStep {
    pub after: u64,
    pub upto: u64,
    /// The number of receipts between the two positions.
    pub count: u64,
    /// Whether no later ones were waiting.
    pub is_caught_up: bool,
    /// The staged ones among them, by [`key_totals`]. Here they take one sum for all edges, not one for each.
    pub totals: Vec<(u64, Receipt)>,
}

/// For each kind, key, model and slice of time: the number of receipts, and one with their sums and their latest time.
/// It stops reading when it has as many sums as fit a log entry.
pub fn key_totals<'a>(receipts: impl Iterator<Item = &'a Receipt>) -> Vec<(u64, Receipt)> {
    let mut totals = BTreeMap::new();
    for one in receipts {
        let slice = one.at.as_millis() / SPEND_SLICE_MS;
        let key = (&one.key, &one.model, &one.tenant, one.tenant_generation, &one.app, one.kind, slice);
        let (count, sum) = totals.entry(key).or_insert_with(|| (0_u64, empty_sum(one)));
        *count += 1;
        sum.at = sum.at.max(one.at);
        sum.cost = sum.cost.saturating_add(one.cost);
        sum.usage.input = sum.usage.input.saturating_add(one.usage.input);
        sum.usage.cached_input = sum.usage.cached_input.saturating_add(one.usage.cached_input);
        sum.usage.output = sum.usage.output.saturating_add(one.usage.output);
        if lacks_provider_price(one) {
            sum.provider.clone_from(&one.provider);
            sum.routing.unpriced = true;
        }
        if totals.len() >= MAX_KEY_TOTALS {
            break;
        }
    }
    totals.into_values().collect()
}

/// Whether a provider bills a request that had no price. A self-hosted model needs none.
pub const fn lacks_provider_price(receipt: &Receipt) -> bool {
    receipt.routing.unpriced && receipt.provider.is_some()
}

fn empty_sum(of: &Receipt) -> Receipt {
    Receipt {
        tenant: of.tenant.clone(),
        tenant_generation: of.tenant_generation,
        app: of.app.clone(),
        key: of.key.clone(),
        model: of.model.clone(),
        ..Receipt::blank(of.kind, RequestId(0), of.at, RegionName::mesh())
    }
}

/// Applied receipts that are only in the inbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedRange {
    pub spool: SpoolRange,
    /// The position of the first in the log.
    pub place: u64,
    /// When their entry was proposed.
    pub taken: WallMs,
}

impl StagedRange {
    /// The position of the last in the log.
    pub const fn last_place(&self) -> u64 {
        self.place.saturating_add(self.spool.count).saturating_sub(1)
    }
}

/// How far a mesh's usage has got into ClickHouse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreProgress {
    pub phase: StorePhase,
    /// A random number that marks the tables as this mesh's.
    pub owner: u64,
    /// The era in which the migration began.
    pub first_era: Era,
    /// The number of receipts that the embedded store had then.
    pub history: u64,
    /// The end of the last entry with receipts.
    pub head: u64,
    /// The end of the last entry with receipts that went to the embedded store.
    pub logged_head: u64,
    /// Receipts up to this position are published.
    pub published: u64,
    /// The number of published receipts.
    pub published_count: u64,
    /// The number of receipts that are only in the inbox.
    pub staged_count: u64,
    /// Receipts up to this position may have been deleted.
    pub pruned: u64,
}

/// The state of the usage store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageStoreState {
    pub progress: StoreProgress,
    /// In log order.
    pub staged: VecDeque<StagedRange>,
    /// Why the leader makes no progress, for every node to report.
    pub failure: Option<String>,
}

impl UsageStoreState {
    /// Whether a node should stage receipts. It leaves room for the batches that others are staging.
    pub fn takes_staged(&self) -> bool {
        self.progress.phase == StorePhase::ClickHouse && self.staged.len() < MAX_STAGED_RANGES / 2
    }

    pub(crate) fn request(&mut self, owner: u64) {
        if self.progress.phase == StorePhase::Embedded {
            (self.progress.phase, self.progress.owner) = (StorePhase::Requested, owner);
        }
    }

    pub(crate) fn begin(&mut self, era: Era, revision: Revision, history: u64) {
        if self.progress.phase == StorePhase::Requested {
            let phase = StorePhase::Migrating;
            self.progress = StoreProgress { phase, first_era: era, history, ..self.progress };
            self.record_logged(revision);
        }
    }

    /// Records that an entry has receipts for the embedded store.
    pub(crate) fn record_logged(&mut self, revision: Revision) {
        if self.progress.phase >= StorePhase::Migrating {
            (self.progress.head, self.progress.logged_head) = (last_place(revision), last_place(revision));
        }
    }

    /// The position for `count` more staged receipts of an entry; `None` if there is no room.
    pub(crate) fn next_place(&self, revision: Revision, count: u64) -> Option<u64> {
        let first = last_place(revision) - (PLACES_PER_ENTRY - 1) + FIRST_STAGED_PLACE;
        let place = self.staged.back().map_or(first, |last| first.max(last.last_place().saturating_add(1)));
        let fits = count > 0 && place.saturating_add(count) <= last_place(revision);
        let has_room = self.progress.phase == StorePhase::ClickHouse && self.staged.len() < MAX_STAGED_RANGES;
        (fits && has_room).then_some(place)
    }

    pub(crate) fn record_staged(&mut self, revision: Revision, range: StagedRange) {
        self.progress.head = last_place(revision);
        self.progress.staged_count = self.progress.staged_count.saturating_add(range.spool.count);
        self.staged.push_back(range);
    }

    /// Returns whether the step counts.
    pub(crate) fn record_published(&mut self, step: &PublishedStep) -> bool {
        let PublishedStep { after, upto, count, is_caught_up, .. } = *step;
        let progress = &mut self.progress;
        if after != progress.published || upto <= after || upto > progress.head {
            return false;
        }
        progress.published = upto;
        progress.published_count = progress.published_count.saturating_add(count);
        if is_caught_up {
            progress.phase = StorePhase::ClickHouse;
        }
        let done = self.staged.partition_point(|range| range.last_place() <= upto);
        let mut receipts: u64 = self.staged.drain(..done).map(|range| range.spool.count).sum();
        if let Some(range) = self.staged.front_mut().filter(|range| range.place <= upto) {
            let part = upto - range.place + 1;
            range.place += part;
            range.spool.first = range.spool.first.saturating_add(part);
            range.spool.count -= part;
            receipts += part;
        }
        progress.staged_count = progress.staged_count.saturating_sub(receipts);
        true
    }
}

const fn last_place(of: Revision) -> u64 {
    of.0.saturating_mul(PLACES_PER_ENTRY).saturating_add(PLACES_PER_ENTRY - 1)
}
