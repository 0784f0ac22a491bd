//! One account of a budget in one window: its leases and totals.
//!
//! Totals are stored in addition to the leases (double entry), so that comparing the two detects accounting errors.

use base::{Amount, Incarnation, Name, SharedMap, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::Budget;

use super::rolling::{RecentSpending, RollingBucket, RollingLimit};
use crate::LogMs;

/// Identifies a lease holder: one incarnation of an edge.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct HolderId {
    pub(super) edge: Name,
    pub(super) incarnation: Incarnation,
}

impl HolderId {
    pub(super) fn new(edge: &Name, incarnation: Incarnation) -> Self {
        Self { edge: edge.clone(), incarnation }
    }
}

/// The counters of one holder's lease. `spent + returned ≤ granted`, and none of the three ever decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lease {
    pub(super) granted: Amount,
    pub(super) spent: Amount,
    pub(super) returned: Amount,
    /// Sum of the charges of applied receipts; at most `spent`.
    pub(super) receipts: Amount,
    /// The holder's target for its unspent credit.
    pub(super) demand: Amount,
    /// Credit that the holder's waiting call lacks.
    pub(super) shortfall: Amount,
    /// The last non-zero `shortfall`, even if it has been granted since.
    pub(super) last_shortfall: Amount,
    /// The ledger's time at the holder's last request.
    pub(super) last_seen: WallMs,
    /// The last recall: the holder should return unspent credit above this amount.
    pub(super) keep: Option<Amount>,
    /// The highest sequence number of the holder's report rows.
    pub(super) sequence: u64,
    /// An operator declared the holder lost, so its unspent credit counts as spent.
    pub(super) lost: bool,
    /// Credit refunded by an operator; included in `returned`.
    pub(super) refunded: Amount,
    /// Receipt charges beyond the credit that remained after a refund; counted as overrun.
    debt: Amount,
    /// The edge has evicted the account. The lease is removed once all its receipts are applied.
    pub(super) evicted: bool,
}

impl Lease {
    /// Whether all granted credit is spent or returned, and all receipts are applied.
    const fn is_settled(&self) -> bool {
        self.unspent().0 == 0 && self.spent.0 == self.receipts.0
    }

    /// Credit that is neither spent nor returned, according to the holder's reports.
    pub(super) const fn unspent(&self) -> Amount {
        self.granted.saturating_sub(self.returned).saturating_sub(self.spent)
    }
}

/// Sums over all leases of an account, including removed ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AccountTotals {
    pub(super) granted: u128,
    pub(super) returned: u128,
    pub(super) receipts: u128,
    pub(super) crash: u128,
    /// Costs beyond holds.
    pub(super) overrun: u128,
    /// Credit that was unsettled when the window was sealed, or whose lease was dropped. Until the window is sealed, it
    /// is reserved and not spent.
    pub(super) unsettled: u128,
    /// Operators' manual charges minus their credits.
    pub(super) corrected: i128,
}

impl AccountTotals {
    /// Known spending, including the write-offs of lost holders, before corrections.
    fn spent(&self, holders: &SharedMap<HolderId, Lease>) -> u128 {
        let lost = holders.values().filter(|holder| holder.lost);
        let written_off: u128 = lost.map(|holder| u128::from(holder.unspent().0)).sum();
        self.settled(holders) + written_off
    }

    fn settled(&self, holders: &SharedMap<HolderId, Lease>) -> u128 {
        let settling: u128 = holders.values().map(|h| u128::from(h.spent.0 - h.receipts.0)).sum();
        settling + self.receipts + self.crash + self.overrun + self.unsettled
    }
}

/// One account of a budget in one window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LedgerAccount {
    pub(super) totals: AccountTotals,
    /// Most accounts have one lease, and a `BTreeMap` would have space for eleven.
    pub(super) holders: SharedMap<HolderId, Lease>,
    sealed: bool,
    /// The token bucket of a rolling budget.
    bucket: Option<RollingBucket>,
    #[serde(default, with = "base::Since::<3>")]
    pub(super) inherited: Option<Box<InheritedAmounts>>,
    /// The end user's spending before it was last idle, which `totals` does not include.
    #[serde(with = "base::Since::<3>")]
    pub(super) carried: Amount,
    /// In a per-user budget, the otherwise empty account of user 0 holds the window's idle users.
    #[serde(default, with = "base::Since::<3>")]
    pub(super) idle: Option<Box<super::idle::IdleUsers>>,
    /// Present for a rolling budget that is not per user.
    #[serde(default, with = "base::Since::<3>")]
    recent: Option<Box<RecentSpending>>,
    #[serde(default, with = "base::Since::<4>")]
    pub(super) in_transit: Option<Box<super::transfers::CreditInTransit>>,
}

/// The amounts of a budget's earlier versions that count against an account's limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct InheritedAmounts {
    /// Negative if an operator has credited spending that the version had inherited.
    pub(super) spent: i128,
    /// Credit that is neither spent nor returned.
    pub(super) held: Amount,
    /// The part of `held` at running edges.
    pub(super) returnable: Amount,
}

impl InheritedAmounts {
    pub(super) const fn add(&mut self, more: Self) {
        self.spent = self.spent.saturating_add(more.spent);
        self.held = self.held.saturating_add(more.held);
        self.returnable = self.returnable.saturating_add(more.returnable);
    }
}

impl LedgerAccount {
    pub(super) const fn is_sealed(&self) -> bool {
        self.sealed
    }

    /// Whether every lease is fully settled.
    pub(super) fn is_settled(&self) -> bool {
        self.holders.values().all(Lease::is_settled) && (self.sealed || self.unreceived() == 0)
    }

    /// Records that the edge has evicted this account. The totals stay, and the lease is removed once it is settled.
    pub(super) fn mark_evicted(&mut self, holder_id: &HolderId, number: u64) {
        let Some(holder) = self.holders.get_mut(holder_id).filter(|holder| number > holder.sequence) else {
            return;
        };
        (holder.sequence, holder.evicted) = (number, true);
        (holder.demand, holder.shortfall) = (Amount::ZERO, Amount::ZERO);
        self.remove_if_evicted(holder_id);
    }

    fn remove_if_evicted(&mut self, holder_id: &HolderId) {
        if self.holders.get(holder_id).is_some_and(|holder| holder.evicted && holder.is_settled()) {
            self.holders.remove(holder_id);
        }
    }

    /// The total that may be granted: the budget's limit, or everything minted so far for a rolling budget.
    pub(super) fn limit(&self, budget: &Budget, user: u64) -> u128 {
        self.bucket.map_or_else(|| budget.limit_of(user).0.into(), |minted| minted.total)
    }

    /// Refills a rolling budget up to `clock`. `abandoned` credit counts as spent long ago.
    pub(super) fn refill(&mut self, roll: RollingLimit, is_sliding: bool, abandoned: u128, clock: LogMs) {
        let spent = self.totals.settled(&self.holders);
        let is_new = self.bucket.is_none();
        if is_sliding && self.recent.is_none() {
            self.recent = Some(Box::new(RecentSpending::new(is_new)));
        }
        let before = self.recent.as_mut().and_then(|recent| recent.record(roll, spent, clock));
        self.bucket = Some(match before {
            Some(before) => {
                RollingBucket::next_sliding(self.bucket, roll, self.committed(), before + abandoned, clock)
            }
            None => RollingBucket::next(self.bucket, roll, spent + abandoned, clock),
        });
    }

    /// The spending of a rolling budget that a refill up to `clock` would not replace.
    pub(super) fn unrefilled(&self, roll: RollingLimit, clock: LogMs) -> Amount {
        let spent = self.totals.settled(&self.holders);
        let minted = RollingBucket::next(self.bucket, roll, spent, clock).total;
        saturating_amount((spent + u128::from(roll.bucket())).saturating_sub(minted))
    }

    /// A rolling budget's spending in the last span, or without a record of that, what has not been refilled.
    pub(super) fn spent_in_span(&self, roll: RollingLimit, clock: LogMs) -> Amount {
        match self.recent.as_ref().and_then(|recent| recent.span_ago(roll, clock)) {
            Some(before) => saturating_amount(self.totals.settled(&self.holders).saturating_sub(before)),
            None => self.unrefilled(roll, clock),
        }
    }

    /// Treats a rolling budget's recovered spending as past: it empties the bucket, but takes no future credit.
    pub(super) fn cover_past_spending(&mut self) {
        let spent = self.totals.settled(&self.holders);
        if let Some(bucket) = &mut self.bucket {
            bucket.total = bucket.total.max(spent);
            self.recent = None;
        }
    }

    /// Credit that may be granted under `limit`.
    pub(super) fn pool(&self, limit: u128) -> Amount {
        saturating_amount(limit.saturating_sub(self.committed()))
    }

    /// The amount by which committed credit exceeds `limit`.
    pub(super) fn excess(&self, limit: u128) -> Amount {
        saturating_amount(self.committed().saturating_sub(limit))
    }

    fn committed(&self) -> u128 {
        let out = self.totals.granted.saturating_sub(self.totals.returned) + self.unreceived();
        let InheritedAmounts { spent, held, .. } = self.inherited();
        out.saturating_add(self.totals.overrun + u128::from(held.0) + u128::from(self.carried.0))
            .saturating_add_signed(self.totals.corrected + spent)
    }

    pub(super) fn inherited(&self) -> InheritedAmounts {
        self.inherited.as_deref().copied().unwrap_or_default()
    }

    /// The account's spending and unspent credit, without what it has inherited.
    pub(super) fn own_amounts(&self) -> InheritedAmounts {
        let holders = self.holders.values().filter(|holder| !holder.lost);
        InheritedAmounts {
            spent: self.totals.corrected.saturating_add_unsigned(self.own_spending()),
            held: holders.fold(saturating_amount(self.reserved() + self.unreceived()), |sum, holder| {
                sum.saturating_add(holder.unspent())
            }),
            returnable: Amount::ZERO,
        }
    }

    /// Gives a rolling budget a bucket from which `used` is missing.
    pub(super) fn restart_bucket(&mut self, roll: RollingLimit, used: Amount, clock: LogMs) {
        let mut bucket = RollingBucket::next(None, roll, self.totals.settled(&self.holders), clock);
        bucket.total -= u128::from(used.0.min(roll.bucket()));
        (self.bucket, self.recent) = (Some(bucket), None);
    }

    /// Known spending: amounts settled at edges, crash charges, overruns, unsettled and written-off credit,
    /// corrections, and the spending of earlier versions.
    pub(super) fn spent(&self) -> Amount {
        let adjustment = self.totals.corrected + self.inherited().spent;
        saturating_amount(self.own_spending().saturating_add_signed(adjustment))
    }

    /// The spending that edges have reported, without corrections, write-offs, unsettled credit or inherited amounts.
    pub(super) fn usage(&self) -> Amount {
        saturating_amount(self.totals.settled(&self.holders) - self.totals.unsettled)
            .saturating_add(self.carried)
    }

    /// The unspent credit of dropped leases.
    const fn reserved(&self) -> u128 {
        if self.sealed { 0 } else { self.totals.unsettled }
    }

    fn own_spending(&self) -> u128 {
        self.totals.spent(&self.holders) + u128::from(self.carried.0) - self.reserved()
    }

    /// Adds to a holder's grant, and returns its lease if it has one. The caller must stay within [`Self::pool`].
    pub(super) fn grant(&mut self, holder_id: &HolderId, more: Amount) -> Option<&mut Lease> {
        let holder = self.holders.get_mut(holder_id)?;
        // A counter that would overflow grants nothing more. The next incarnation starts from zero.
        if let Some(granted) = holder.granted.checked_add(more) {
            holder.granted = granted;
            self.totals.granted += u128::from(more.0);
        }
        Some(holder)
    }

    /// Merges a holder's reported counters by maximum, and returns its lease if it has one. Counters that exceed the
    /// grant, which no correct edge sends, are ignored.
    pub(super) fn merge(
        &mut self,
        holder_id: &HolderId,
        spent: Amount,
        returned: Amount,
    ) -> Option<&mut Lease> {
        let holder = self.holders.get_mut(holder_id)?;
        let spent = spent.max(holder.spent);
        let mut returned = returned.max(holder.returned);
        if base::mutant!(ReturnsSummed) {
            returned = returned.saturating_add(holder.returned);
        }
        if spent.checked_add(returned).is_some_and(|sum| sum <= holder.granted) {
            self.totals.returned += u128::from(returned.0 - holder.returned.0);
            (holder.spent, holder.returned) = (spent, returned);
        }
        Some(holder)
    }

    /// Applies one charge of a receipt. The part that the lease does not cover counts as an overrun.
    pub(super) fn charge(&mut self, holder_id: &HolderId, amount: Amount, overrun: Amount) {
        let covered = match self.holders.get_mut(holder_id) {
            Some(holder) => {
                let outstanding =
                    holder.granted.saturating_sub(holder.returned).saturating_sub(holder.receipts);
                let covered = amount.min(outstanding);
                holder.receipts = holder.receipts.saturating_add(covered);
                holder.spent = holder.spent.max(holder.receipts);
                if holder.refunded > Amount::ZERO {
                    holder.debt = holder.debt.saturating_add(amount.saturating_sub(covered));
                }
                covered
            }
            None => {
                let covered = amount.min(saturating_amount(self.totals.unsettled));
                self.totals.unsettled -= u128::from(covered.0);
                covered
            }
        };
        self.remove_if_evicted(holder_id);
        self.totals.receipts += u128::from(covered.0);
        self.totals.overrun += u128::from(amount.0 - covered.0) + u128::from(overrun.0);
    }

    /// Ends a lease whose holder spent at most `reported`. Spending without receipts is charged, and the remaining
    /// credit is returned. Returns that crash charge, and the debt for credit that was refunded but spent anyway.
    pub(super) fn close(&mut self, holder_id: &HolderId, reported: Amount) -> (Amount, Amount) {
        let Some(holder) = self.holders.remove(holder_id) else { return (Amount::ZERO, Amount::ZERO) };
        let outstanding = holder.granted.saturating_sub(holder.returned);
        let mut spent = reported.max(holder.spent).min(outstanding);
        if base::mutant!(CrashForgotten) {
            spent = holder.receipts;
        }
        let crash = spent.saturating_sub(holder.receipts);
        self.totals.returned += u128::from(outstanding.0 - spent.0);
        self.totals.crash += u128::from(crash.0);
        let owed = reported.saturating_sub(outstanding).min(holder.refunded).saturating_sub(holder.debt);
        self.totals.overrun += u128::from(owed.0);
        (crash, owed)
    }

    /// Lets the window be used again. What was unsettled stays reserved.
    pub(super) const fn unseal(&mut self) {
        self.sealed = false;
    }

    /// Stops settlement for the window. Credit that no receipt covers counts as spent.
    pub(super) fn seal(&mut self) {
        for holder in std::mem::take(&mut self.holders).values() {
            let open = holder.granted.saturating_sub(holder.returned).saturating_sub(holder.receipts);
            self.totals.unsettled += u128::from(open.0);
        }
        self.sealed = true;
    }
}

pub(super) fn saturating_amount(amount: u128) -> Amount {
    Amount(u64::try_from(amount).unwrap_or(u64::MAX))
}
