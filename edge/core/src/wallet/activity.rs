//! Tracks the active budgets, which are the only ones that ticks and reports visit.
//!
//! A budget becomes dormant once it has no calls, its ceiling is lowered and central has acknowledged its counters. It
//! then costs no CPU time, whatever credit it holds. It publishes nothing to the fast path, so every use goes through
//! the wallet and wakes it. A timer wakes it when its window ends or its standing credit expires.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use base::{BudgetId, Mono, WallMs};

use super::Wallet;
use super::budget_state::BudgetState;

/// Timers that are due together are spread over about this many ticks. At a window's end, each renewal briefly needs the
/// accounts of two windows, at the edge and at central, and the allocator keeps much of the memory of such a peak.
const WAKE_TICKS: usize = 32;
/// Bounds of the number of timers that may fire in one tick.
const MIN_WAKES_PER_TICK: usize = 64;
const MAX_WAKES_PER_TICK: usize = 1_024;
/// Minimum interval between scans of all active budgets by reports between ticks.
const SCAN_INTERVAL: Duration = Duration::from_millis(50);

/// The active budgets, and the timers of dormant ones.
#[derive(Debug, Default)]
pub(super) struct ActiveBudgets {
    active: BTreeSet<BudgetId>,
    timers: BTreeSet<(Mono, BudgetId)>,
    /// The last tick's limit on timers if it was reached, and otherwise zero. Evictions must not slow down the rest.
    backlog_limit: usize,
    /// Budgets to report before the next tick.
    urgent: BTreeSet<BudgetId>,
    /// The position of a scan that a full report interrupted.
    cursor: Option<Bound<BudgetId>>,
    /// The start of the last scan; `None` when the next report must scan.
    scanned: Option<Mono>,
    /// A recent reading of both clocks.
    wall: Option<(Mono, WallMs)>,
}

impl ActiveBudgets {
    pub(super) fn active(&self) -> Vec<BudgetId> {
        self.active.iter().copied().collect()
    }

    pub(super) fn add(&mut self, id: BudgetId) {
        self.active.insert(id);
    }

    pub(super) fn remove(&mut self, id: BudgetId) {
        self.active.remove(&id);
        self.urgent.remove(&id);
    }

    pub(super) fn wake(&mut self, id: BudgetId, state: &mut BudgetState) {
        if !std::mem::take(&mut state.dormant) {
            return;
        }
        if let Some(at) = state.timer.take() {
            self.timers.remove(&(at, id));
        }
        self.active.insert(id);
    }

    /// Puts a budget into the next report, ahead of the others.
    pub(super) fn mark_urgent(&mut self, id: BudgetId) {
        self.urgent.insert(id);
    }

    /// Makes the next report visit all active budgets.
    pub(super) const fn rescan(&mut self) {
        self.scanned = None;
    }

    /// Starts a scan if one is due and none is in progress.
    pub(super) fn begin_report(&mut self, now: Mono) {
        if self.cursor.is_none() && self.scanned.is_none_or(|at| now.since(at) >= SCAN_INTERVAL) {
            (self.cursor, self.scanned) = (Some(Bound::Unbounded), Some(now));
        }
    }

    pub(super) fn next_to_report(&mut self) -> Option<BudgetId> {
        self.urgent.pop_first().or_else(|| {
            let next = self.active.range((self.cursor?, Bound::Unbounded)).next().copied();
            self.cursor = next.map(Bound::Excluded);
            next
        })
    }
}

impl Wallet {
    /// Sets the wall clock. It only schedules the report at the end of a window; central decides when a window has
    /// ended.
    pub const fn set_wall(&mut self, now: Mono, wall: WallMs) {
        self.activity.wall = Some((now, wall));
    }

    /// Measures demand, returns surplus credit and adjusts ceilings. Call this every [`super::TICK`].
    pub fn tick(&mut self, now: Mono) {
        self.last_tick = now;
        self.session_since.get_or_insert(now);
        if self.attached {
            let woken = self.fire_timers(now);
            self.start_renewals(MAX_WAKES_PER_TICK - woken, now);
            self.review_idle_credit(now);
        }
        let active = self.activity.active();
        for id in &active {
            let Some(state) = self.budgets.get_mut(id) else { continue };
            state.tick(now, self.latency.mean, id.user() != 0 && self.users.is_crowded());
            if self.attached {
                state.return_surplus();
            }
            if let Some(current) = self.current {
                state.lower_idle_ceiling(*id, current, &mut self.outbox);
            }
        }
        self.rebalance(&active);
        for id in active {
            if !self.try_evict(id, now) {
                self.suspend(id, now);
            }
        }
        self.activity.rescan();
    }

    /// The number of accounts that a tick visits.
    pub fn active_accounts(&self) -> usize {
        self.activity.active.len()
    }

    /// Returns the number of accounts that it woke.
    fn fire_timers(&mut self, now: Mono) -> usize {
        let share = self.budgets.len().div_ceil(WAKE_TICKS).clamp(MIN_WAKES_PER_TICK, MAX_WAKES_PER_TICK);
        let limit = share.max(std::mem::take(&mut self.activity.backlog_limit));
        for woken in 0..limit {
            let Some((_at, id)) = self.activity.timers.first().copied().filter(|(at, _id)| *at <= now) else {
                return woken;
            };
            self.activity.timers.pop_first();
            if let Some(state) = self.budgets.get_mut(&id) {
                self.activity.wake(id, state);
                state.renew(now);
                if id.user() == 0 {
                    state.check_removal();
                }
            }
        }
        self.activity.backlog_limit = limit;
        limit
    }

    /// Makes a budget dormant if it has no work left. Without a session, its report is deferred to a timer that fires
    /// once a session is open.
    fn suspend(&mut self, id: BudgetId, now: Mono) {
        let Some(state) = self.budgets.get_mut(&id).filter(|state| state.is_quiescent()) else { return };
        if self.attached && !state.is_reported(id) {
            return;
        }
        state.timer = if self.attached { state.next_timer(now, self.activity.wall) } else { Some(now) };
        state.dormant = true;
        state.demand.pause();
        self.activity.timers.extend(state.timer.map(|at| (at, id)));
        self.activity.remove(id);
    }
}
