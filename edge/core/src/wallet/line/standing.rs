//! Standing credit: the credit that a line keeps between calls, so that the next call needs no grant.
//!
//! It is ordinary escrow, and the law covers it like any other credit. While the line is idle its ceiling stands at the amount
//! in use, so a crash does not charge it.

use std::time::Duration;

use base::{Amount, BudgetId, Incarnation, Mono, WallMs};
use wire::ledger::standing_limit;

use super::Line;
use crate::wallet::TICK;
use crate::wallet::journal::{Mark, Record};

/// A window that has ended by this edge's clock and not by central's is checked again after this long at most.
const RECHECK: Duration = Duration::from_secs(60);

impl Line {
    /// The standing credit that recent demand warrants.
    pub(super) fn standing_target(&self, now: Mono) -> Amount {
        let Some(terms) = &self.terms else { return Amount::ZERO };
        if base::mutant!(NoStandingCredit) {
            return Amount::ZERO;
        }
        if self.crowded || self.is_over_limit() || self.demand.is_idle(now, terms.retention()) {
            return Amount::ZERO;
        }
        let remaining = self.facts.map_or(terms.limit, |facts| facts.left.saturating_add(self.own()));
        self.demand.standing(standing_limit(terms.limit, remaining.min(terms.limit)), terms.standing())
    }

    /// Lowers the ceiling of an idle line to the amount in use.
    pub(in crate::wallet) fn lower_idle_ceiling(
        &mut self,
        budget: BudgetId,
        incarnation: Incarnation,
        outbox: &mut Vec<Record>,
    ) {
        if let Some((window, account)) = self.open.as_mut().filter(|_open| self.idle)
            && let Some(level) = account.last_level()
        {
            outbox.push(Record::Mark(Mark::new(incarnation, (budget, *window), level)));
        }
    }

    /// Whether it is idle and the journal is up to date.
    pub(in crate::wallet) fn is_at_rest(&self) -> bool {
        self.idle && self.open().is_none_or(|(_window, account)| account.is_at_rest())
    }

    /// Whether central has acknowledged everything, so that no report is due and no grant is on its way. A user's line
    /// without credit is about to be forgotten instead.
    pub(in crate::wallet) fn is_reported(&self, budget: BudgetId) -> bool {
        let stays = budget.user() == 0 || self.unspent() > Amount::ZERO;
        stays
            && self.unanswered.is_none()
            && self.available() <= self.standing
            && self.closing.values().all(|account| account.settled)
            && self.open().is_none_or(|(_window, account)| account.is_reported())
    }

    /// The next time at which a dormant line must report: when its credit expires or its window ends.
    pub(in crate::wallet) fn next_timer(&self, now: Mono, wall: Option<(Mono, WallMs)>) -> Option<Mono> {
        let (window, _account) = self.open().filter(|_open| self.unspent() > Amount::ZERO)?;
        let terms = self.terms.as_ref()?;
        let expiry = self.demand.last_call().map(|last| last + terms.retention());
        let expiry = expiry.filter(|expiry| *expiry > now).unwrap_or_else(|| now + terms.retention());
        let Some((end, (read, wall))) = terms.window_end(window).zip(wall) else { return Some(expiry) };
        let apart = Duration::from_millis(end.as_millis().abs_diff(wall.as_millis()));
        let after = if end > wall { apart.min(terms.retention()) } else { apart.clamp(TICK, RECHECK) };
        Some(expiry.min(read + after))
    }
}
