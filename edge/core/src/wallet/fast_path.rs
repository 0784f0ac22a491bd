//! Holds taken without the wallet's lock, from credit that the wallet put on offer.
//!
//! Decided here: only that a call has its hold. It never refuses a call and never makes one wait: whatever is not on offer is
//! left to the wallet, which first takes back the parts that the call got. Accounts are found in a table that the wallet
//! replaces shard by shard. A stale listing is harmless, since an account that closes has its allowance emptied.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use base::{Amount, BudgetId, Incarnation, Mono, WindowId};

use super::allowance::Allowance;
use super::{HoldDecision, HoldPart, Wallet, WalletHold, normalize};

/// A change copies one shard: about a hundred listings when the wallet has as many users as it takes.
const SHARDS: u16 = 1_024;
/// A shard of this size lists no more users, so that names chosen to collide cannot make copies dear. Their calls take the lock.
const MAX_SHARD_ENTRIES: usize = 256;

type Shard = BTreeMap<BudgetId, FastPathEntry>;

/// What threads may use of a [`Wallet`] while another has it locked.
#[derive(Debug)]
pub struct FastPath {
    shards: Box<[OnceLock<ArcSwap<Shard>>]>,
    /// Whether a session with central stands. Without one, the overdraft decides about calls under soft budgets.
    attached: AtomicBool,
}

/// The account of a budget's open window.
#[derive(Clone, Debug)]
pub(super) struct FastPathEntry {
    pub(super) info: AccountInfo,
    pub(super) allowance: Arc<Allowance>,
}

/// What calls need to know of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AccountInfo {
    pub(super) incarnation: Incarnation,
    pub(super) window: WindowId,
    pub(super) soft: bool,
    /// The limit and what is spent, as central last said.
    pub(super) last_grant: Option<(Amount, Amount)>,
}

/// What a call got without the lock.
#[derive(Debug)]
#[must_use = "credit that was taken stays charged"]
pub enum FastPathResult {
    /// All that it asked for.
    All(WalletHold),
    /// All that it asked for, and little is left: [`Wallet::raise_ceilings`] is due.
    Low(WalletHold),
    /// Not all: [`Wallet::finish_request`] decides.
    Short(PartialHold),
}

/// The parts of a hold that a call got before one was missing; maybe none.
#[derive(Debug)]
#[must_use = "credit that was taken stays charged"]
pub struct PartialHold(WalletHold);

impl FastPath {
    /// Takes a hold of each amount, in the order of the budgets' ids, as far as credit is on offer.
    pub fn take(&self, amounts: &[(BudgetId, Amount)], now: Mono) -> FastPathResult {
        let amounts = normalize(amounts);
        let mut held = WalletHold { incarnation: None, parts: Vec::with_capacity(amounts.len()) };
        let mut shards = Vec::with_capacity(amounts.len());
        for &(budget, amount) in amounts.iter() {
            let shard = self.shard(budget).map(|shard| shard.load());
            match shard.as_ref().and_then(|shard| shard.get(&budget)) {
                Some(FastPathEntry { info, allowance })
                    if self.is_compatible(info, &held) && allowance.take(amount) =>
                {
                    held.incarnation = Some(info.incarnation);
                    held.parts.push(HoldPart { budget, window: info.window, amount });
                }
                Some(_) | None => return FastPathResult::Short(PartialHold(held)),
            }
            shards.extend(shard);
        }
        // Only now: the wallet counts the demand of calls that come to it.
        let mut low = false;
        for (part, shard) in held.parts.iter().zip(&shards) {
            low |=
                shard.get(&part.budget).is_some_and(|entry| entry.allowance.record_demand(part.amount, now));
        }
        if low { FastPathResult::Low(held) } else { FastPathResult::All(held) }
    }

    /// The share of a budget that is spent, in thousandths, its limit and what is spent, as far as central said. `None` of an end
    /// user's account, which has no thresholds.
    #[must_use]
    pub fn used(&self, budget: BudgetId) -> Option<(u64, Amount, Amount)> {
        let (limit, spent) = self.shard(budget)?.load().get(&budget)?.info.last_grant?;
        let share = u128::from(spent.0) * 1_000 / u128::from(limit.0.max(1));
        Some((u64::try_from(share).unwrap_or(u64::MAX), limit, spent))
    }

    /// Lists an account, or none. Only the wallet calls it, so that no two changes race.
    pub(super) fn set_entry(&self, budget: BudgetId, entry: Option<FastPathEntry>) {
        let Some(slot) = self.slot(budget) else { return };
        let shard = slot.get_or_init(ArcSwap::default);
        let mut next = Shard::clone(&shard.load());
        next.remove(&budget);
        if budget.user() == 0 || next.len() < MAX_SHARD_ENTRIES {
            next.extend(entry.map(|entry| (budget, entry)));
        }
        shard.store(Arc::new(next));
    }

    pub(super) fn set_attached(&self, attached: bool) {
        self.attached.store(attached, Ordering::Relaxed);
    }

    /// Whether an account may give the next part of `held`. A hold has one incarnation, whose spool takes its receipt.
    fn is_compatible(&self, info: &AccountInfo, held: &WalletHold) -> bool {
        held.incarnation.is_none_or(|first| first == info.incarnation)
            && (!info.soft || self.attached.load(Ordering::Relaxed))
    }

    fn shard(&self, budget: BudgetId) -> Option<&ArcSwap<Shard>> {
        self.slot(budget)?.get()
    }

    fn slot(&self, budget: BudgetId) -> Option<&OnceLock<ArcSwap<Shard>>> {
        let index = (budget.0 ^ u128::from(budget.user())) % u128::from(SHARDS);
        self.shards.get(usize::try_from(index).ok()?)
    }
}

impl Default for FastPath {
    fn default() -> Self {
        Self { shards: (0..SHARDS).map(|_shard| OnceLock::new()).collect(), attached: AtomicBool::new(false) }
    }
}

impl Wallet {
    /// Where calls take holds without this wallet's lock.
    #[must_use]
    pub fn fast_path(&self) -> Arc<FastPath> {
        Arc::clone(&self.fast)
    }

    /// Asks for a hold of each amount, all or none: [`FastPath::take`] and what follows it, for one who has the wallet at hand.
    /// Decides at once, and never waits itself. What costs nothing needs no hold; a budget named twice is held for the sum.
    pub fn request_hold(&mut self, amounts: &[(BudgetId, Amount)], now: Mono) -> HoldDecision {
        match self.fast.take(amounts, now) {
            FastPathResult::All(held) => HoldDecision::Granted(held),
            FastPathResult::Low(held) => {
                self.raise_ceilings(&held);
                HoldDecision::Granted(held)
            }
            FastPathResult::Short(partial) => self.finish_request(partial, amounts, now),
        }
    }

    /// Decides about a call that the fast path could not serve. What it took goes back first, to calls that wait for it.
    pub fn finish_request(
        &mut self,
        partial: PartialHold,
        amounts: &[(BudgetId, Amount)],
        now: Mono,
    ) -> HoldDecision {
        let PartialHold(held) = partial;
        for part in &held.parts {
            if let Some(account) = self.account(held.incarnation, part) {
                account.settle(part.amount, Amount::ZERO);
                account.refill();
            }
            // The line may have become dormant since the part was taken.
            self.activate(&[(part.budget, part.amount)]);
        }
        self.serve_after(&held);
        self.request_slow(&normalize(amounts), now)
    }

    /// Makes the records that keep the ceilings of a hold's budgets ahead of use. Every settlement and tick does so, too.
    pub fn raise_ceilings(&mut self, held: &WalletHold) {
        for part in &held.parts {
            self.sync(part.budget);
        }
    }
}
