//! Takes holds without the wallet's lock, from credit that the wallet has published.
//!
//! The fast path only grants holds. It never rejects a call or makes it wait: if published credit is short, the wallet
//! takes back the parts already reserved and decides. Accounts are looked up in a copy-on-write table that the wallet
//! replaces shard by shard. A stale entry is harmless, because closing an account drains its allowance.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use base::{Amount, BudgetId, Incarnation, Mono, WindowId};

use super::allowance::Allowance;
use super::{HoldDecision, HoldPart, Wallet, WalletHold, normalize};

/// A change copies one shard: about a hundred entries at the maximum number of end users.
const SHARDS: u16 = 1_024;
/// A shard of this size accepts no more end users, so that names chosen to collide cannot make copies expensive. Their
/// calls take the lock.
const MAX_SHARD_ENTRIES: usize = 256;

type Shard = BTreeMap<BudgetId, FastPathEntry>;

/// The part of a [`Wallet`] that threads can use without its lock.
#[derive(Debug)]
pub struct FastPath {
    shards: Box<[OnceLock<ArcSwap<Shard>>]>,
    /// Whether a session with central is open. Without one, calls under soft budgets go to the wallet, which checks the
    /// overdraft.
    attached: AtomicBool,
}

/// The published account of a budget's open window.
#[derive(Clone, Debug)]
pub(super) struct FastPathEntry {
    pub(super) info: AccountInfo,
    pub(super) allowance: Arc<Allowance>,
}

/// The properties of an account that calls need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AccountInfo {
    pub(super) incarnation: Incarnation,
    pub(super) window: WindowId,
    pub(super) soft: bool,
    /// The limit and the spent amount in central's last reply.
    pub(super) last_grant: Option<(Amount, Amount)>,
}

/// The result of trying to take a hold without the lock.
#[derive(Debug)]
#[must_use = "credit that was taken stays charged"]
pub enum FastPathResult {
    /// The hold was taken in full.
    All(WalletHold),
    /// The hold was taken in full but little credit is left: call [`Wallet::raise_ceilings`].
    Low(WalletHold),
    /// Published credit was short: pass this to [`Wallet::finish_request`].
    Short(PartialHold),
}

/// The parts of a hold, possibly none, that were taken before one budget was short.
#[derive(Debug)]
#[must_use = "credit that was taken stays charged"]
pub struct PartialHold(WalletHold);

impl FastPath {
    /// Takes each amount from published credit, in order of budget ID, until one is short.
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
        // Record demand only on success; the wallet records it for calls that fall back to the slow path.
        let mut low = false;
        for (part, shard) in held.parts.iter().zip(&shards) {
            low |=
                shard.get(&part.budget).is_some_and(|entry| entry.allowance.record_demand(part.amount, now));
        }
        if low { FastPathResult::Low(held) } else { FastPathResult::All(held) }
    }

    /// A budget's spent share in thousandths, its limit and its spent amount, as last reported by central. `None` for
    /// an end user's account, which has no thresholds.
    pub fn used(&self, budget: BudgetId) -> Option<(u64, Amount, Amount)> {
        let (limit, spent) = self.shard(budget)?.load().get(&budget)?.info.last_grant?;
        Some((per_mille(spent, limit), limit, spent))
    }

    /// Whether a session with central is open.
    pub fn is_attached(&self) -> bool {
        self.attached.load(Ordering::Relaxed)
    }

    /// Sets or removes an account's entry. Only the wallet calls this, so updates do not race.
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

    /// Whether an account can supply the next part of `held`. All parts must share one incarnation, whose spool takes
    /// the receipt.
    fn is_compatible(&self, info: &AccountInfo, held: &WalletHold) -> bool {
        held.incarnation.is_none_or(|first| first == info.incarnation) && (!info.soft || self.is_attached())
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
    /// The handle through which calls take holds without this wallet's lock.
    pub fn fast_path(&self) -> Arc<FastPath> {
        Arc::clone(&self.fast)
    }

    /// As [`FastPath::used`], but a soft budget includes what this edge has spent since. No credit bounds that, so its
    /// thresholds must advance while central is away.
    pub fn used(&self, budget: BudgetId) -> Option<(u64, Amount, Amount)> {
        let state = self.budgets.get(&budget).filter(|_state| budget.user() == 0)?;
        match state.soft_spending() {
            Some((limit, spent)) => Some((per_mille(spent, limit), limit, spent)),
            None => self.fast.used(budget),
        }
    }

    /// Requests a hold of all amounts or none: tries [`FastPath::take`], then the slow path. Never blocks. Zero amounts
    /// need no hold, and amounts for the same budget are added up.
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

    /// Decides on a call that the fast path could not serve. Its partial hold is first released to waiting calls.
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
            // The budget may have become dormant since the part was taken.
            self.activate(&[(part.budget, part.amount)]);
        }
        self.serve_after(&held);
        self.request_slow(&normalize(amounts), now)
    }

    /// Queues the records that keep the ceilings of a hold's budgets ahead of use. Every settlement and tick also does
    /// this.
    pub fn raise_ceilings(&mut self, held: &WalletHold) {
        for part in &held.parts {
            self.sync(part.budget);
        }
    }
}

fn per_mille(spent: Amount, limit: Amount) -> u64 {
    u64::try_from(u128::from(spent.0) * 1_000 / u128::from(limit.0.max(1))).unwrap_or(u64::MAX)
}
