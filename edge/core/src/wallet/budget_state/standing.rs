//! Standing credit: credit that a budget keeps between calls, so that the next call needs no grant.
//!
//! It is ordinary leased credit, and the wallet's invariant covers it. While the budget is idle, its ceiling equals the
//! amount in use, so a crash does not charge the standing credit.

use std::time::Duration;

use base::{Amount, BudgetId, Incarnation, Mono, WallMs};
use wire::ledger::standing_limit;

use super::{BudgetState, scaled};
use crate::wallet::TICK;
use crate::wallet::journal::{AccountMark, JournalRecord};

/// Maximum interval for rechecking a window that has ended by this edge's clock but not by central's.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// A renewal that central does not answer for this long is given up; the next call requests credit as usual.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval of the checks whether central has dropped a removed budget, which it does after an hour at the earliest.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(65 * 60);
/// A budget has no idle credit once lost edges have reserved its limit divided by this.
const MAX_RESERVED_DIVISOR: u64 = 20;

impl BudgetState {
    /// The standing credit that recent demand warrants, and at least the idle credit.
    pub(super) fn standing_target(&self, now: Mono) -> Amount {
        let Some(terms) = &self.terms else { return Amount::ZERO };
        if base::mutant!(NoStandingCredit) {
            return Amount::ZERO;
        }
        if self.crowded || self.is_over_limit() {
            return Amount::ZERO;
        }
        let remaining = self.balance.map_or(terms.limit, |balance| balance.left.saturating_add(self.own()));
        let max = standing_limit(terms.limit, remaining.min(terms.limit));
        let spent = self.balance.map_or(Amount::ZERO, |balance| balance.spent);
        let reserved = terms.limit.saturating_sub(spent).saturating_sub(remaining);
        let may_idle = terms.is_rolling() || reserved.0 <= terms.limit.0 / MAX_RESERVED_DIVISOR;
        let idle = if may_idle && self.idle_credit <= max { self.idle_credit } else { Amount::ZERO };
        if self.demand.last_call().is_none_or(|last| now.since(last) >= terms.retention()) {
            return idle;
        }
        self.demand.standing_credit(terms.limit, max, terms.standing_outage()).max(idle)
    }

    /// Reports again, and requests missing standing credit although no call is waiting.
    pub(in crate::wallet) fn renew(&mut self, now: Mono) {
        self.renewing = Some(now);
        self.report_again();
    }

    /// Schedules a row without demand for a removed budget. The reply shows whether central has dropped the budget.
    pub(in crate::wallet) fn check_removal(&mut self) {
        if self.terms.is_none() && self.closing.values().all(|account| account.settled) {
            self.target = Amount::ZERO;
            self.unacked = self.unacked.or(Some(self.numbers.1));
        }
    }

    /// Recalls all credit if it does not outlive `outage`, until central's next reply. Returns whether any was free.
    pub(in crate::wallet) fn expire_credit(&mut self, outage: Duration) -> bool {
        let lifetime = self.terms.as_ref().and_then(|terms| terms.credit_lifetime);
        let Some((_window, account)) = &mut self.open else { return false };
        if lifetime.is_none_or(|lifetime| outage < lifetime) {
            return false;
        }
        account.recall_above = Some(Amount::ZERO);
        account.return_credit(account.available()) > Amount::ZERO
    }

    /// Ends a renewal that has timed out or has nothing to request.
    pub(super) fn review_renewal(&mut self, now: Mono) {
        let recalled = self.open().is_some_and(|(_window, account)| account.recall_above.is_some());
        let lacks = !recalled && self.available().0 < scaled(self.standing, 6);
        self.renewing = self.renewing.filter(|since| lacks && now.since(*since) < RENEWAL_TIMEOUT);
    }

    /// Lowers the ceiling of an idle budget to the amount in use.
    pub(in crate::wallet) fn lower_idle_ceiling(
        &mut self,
        budget: BudgetId,
        incarnation: Incarnation,
        outbox: &mut Vec<JournalRecord>,
    ) {
        if let Some((window, account)) = self.open.as_mut().filter(|_open| self.idle)
            && let Some(checkpoint) = account.exact_checkpoint()
        {
            outbox.push(JournalRecord::Mark(AccountMark::new(incarnation, (budget, *window), checkpoint)));
        }
    }

    /// Whether the budget is idle and the journal is up to date.
    pub(in crate::wallet) fn is_quiescent(&self) -> bool {
        self.idle && self.open().is_none_or(|(_window, account)| account.is_journaled())
    }

    /// Whether central has acknowledged everything, so that no report is due and no grant is in flight. An end user's
    /// account without credit is evicted instead.
    pub(in crate::wallet) fn is_reported(&self, budget: BudgetId) -> bool {
        let stays = budget.user() == 0 || self.unspent() > Amount::ZERO;
        stays
            && self.renewing.is_none()
            && self.unacked.is_none()
            && self.available() <= self.standing
            && self.closing.values().all(|account| account.settled)
            && self.open().is_none_or(|(_window, account)| account.is_reported())
    }

    /// When a dormant budget must next report: when its standing credit expires, its window ends or its removal is checked.
    pub(in crate::wallet) fn next_timer(&self, now: Mono, wall: Option<(Mono, WallMs)>) -> Option<Mono> {
        let Some(terms) = &self.terms else { return Some(now + REMOVAL_CHECK_INTERVAL) };
        let (window, _account) =
            self.open().filter(|_open| self.unspent().max(self.idle_credit) > Amount::ZERO)?;
        let expiry = self.demand.last_call().map(|last| last + terms.retention());
        let expiry = expiry.filter(|expiry| *expiry > now).unwrap_or_else(|| now + terms.retention());
        let Some((end, (read, wall))) = terms.window_end(window).zip(wall) else { return Some(expiry) };
        let gap = Duration::from_millis(end.as_millis().abs_diff(wall.as_millis()));
        let after = if end > wall { gap.min(terms.retention()) } else { gap.clamp(TICK, RECHECK_INTERVAL) };
        Some(expiry.min(read + after))
    }
}
