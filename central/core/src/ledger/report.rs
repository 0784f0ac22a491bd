//! Turns reports into grants: merges the counters, distributes the pool of each requested budget once, and responds to
//! every row.

use std::collections::{BTreeMap, BTreeSet};

use base::{Amount, BudgetId, Incarnation, Name, WallMs, WindowId};
use wire::catalog::Window;
use wire::ledger::{CreditGrants, CreditReport, CreditReportRow, GrantRow, WindowState, standing_limit};

use super::account::{HolderId, LedgerAccount, saturating_amount};
use super::rolling::RollingLimit;
use super::share::{CreditClaim, share};
use super::{AccountSlot, BudgetAccounts, EdgeIncarnations, Ledger};
use crate::LogMs;

/// A credit request older than this gets nothing. Edges repeat a pending request four times a second.
const STALE_MS: u64 = 2_000;
/// The time that an edge has to notice the end of its credit's lifetime.
const EXPIRY_MARGIN_MS: u64 = 60_000;

/// The rows to include in each holder's response.
type PendingRows = BTreeMap<(Name, Incarnation), BTreeSet<(BudgetId, WindowId)>>;

/// Sums over an account's leases. They are the same in all responses of one entry, so they are computed once.
#[derive(Clone, Copy, Debug)]
struct AccountSums {
    spent: Amount,
    /// The pool plus the credit that active holders could return.
    attainable: u128,
}

impl Ledger {
    /// Advances the history of a provider's rate before a charge. No edge asks for its credit, which would do that.
    pub(super) fn record_rate_history(&mut self, id: BudgetId) {
        if let Some(accounts) =
            self.budgets.get_mut(&id).filter(|accounts| accounts.budget.is_provider_rate())
        {
            accounts.refill(id, (self.now, self.clock), &self.edges, true);
        }
    }

    /// Merges the edges' counters and serves their requests together, at the entry's time. Returns responses for the
    /// edges that reported, and for others whose grant or recall changed.
    pub fn report(
        &mut self,
        (at, clock): (WallMs, LogMs),
        reports: &[(Name, CreditReport)],
    ) -> Vec<(Name, CreditGrants)> {
        self.advance(at, clock);
        let mut responses = PendingRows::new();
        let mut requested = BTreeSet::new();
        for (edge, report) in reports {
            self.merge_report(edge, report, &mut responses, &mut requested);
        }
        let edited: Vec<_> = requested.iter().filter_map(|budget| self.refresh_inherited(*budget)).collect();
        requested.extend(edited);
        for budget in requested {
            if let Some(budget_accounts) = self.budgets.get_mut(&budget.budget())
                && !self.recovery.blocks(&budget_accounts.budget.mode)
            {
                // Compaction starts with level 3.
                budget_accounts.refill(
                    budget,
                    (self.now, self.clock),
                    &self.edges,
                    self.compaction.is_some(),
                );
                budget_accounts.distribute(budget, self.now, &self.edges, &mut responses);
            }
        }
        let mut sums = BTreeMap::new();
        responses
            .into_iter()
            .map(|((edge, incarnation), rows)| self.grants_for(edge, incarnation, &rows, &mut sums))
            .collect()
    }

    fn merge_report(
        &mut self,
        edge: &Name,
        report: &CreditReport,
        responses: &mut PendingRows,
        requested: &mut BTreeSet<BudgetId>,
    ) {
        let Some(of) = self.edges.get(edge).filter(|of| of.is_open(report.incarnation)) else { return };
        if report.era != self.era {
            return;
        }
        let holder_id = HolderId::new(edge, report.incarnation);
        let may_request = of.may_spend(report.incarnation);
        let last_eviction = of.last_eviction(report.incarnation);
        let rows = responses.entry((edge.clone(), report.incarnation)).or_default();
        let named: BTreeSet<_> = report.rows.iter().map(|row| (row.budget, row.window)).collect();
        for row in &report.rows {
            let user = row.budget.user();
            let now = self.now;
            let Some(budget_accounts) = self.accounts_of(row.budget) else {
                // The budget may have been dropped, and the edge repeats a row until it is answered.
                rows.extend((self.compaction.is_some() && !row.evicted).then_some((row.budget, row.window)));
                continue;
            };
            let known = budget_accounts.merge(&holder_id, row);
            if row.evicted {
                budget_accounts.mark_evicted(&holder_id, row);
                continue;
            }
            let is_late = |open| {
                user != 0
                    && row.sequence < last_eviction
                    && !budget_accounts.has_lease((user, open), &holder_id)
            };
            let open = budget_accounts
                .open_window(now)
                .filter(|open| may_request && budget_accounts.has_capacity((user, *open)) && !is_late(*open));
            // Every row of a final report's page is acknowledged.
            let is_page = !may_request && row.sequence == u64::MAX;
            if known || row.window != WindowId(0) || budget_accounts.removed || is_page {
                rows.insert((row.budget, row.window));
            }
            // A row of an ended window requests credit in the open window, unless that has its own row.
            let first = row.window == WindowId(0) && !known;
            let requests_credit = first || row.demand > Amount::ZERO || row.shortfall > Amount::ZERO;
            if let Some(open) = open
                && (row.window == open || (requests_credit && !named.contains(&(row.budget, open))))
            {
                budget_accounts.record_demand((user, open), &holder_id, row, now);
                rows.insert((row.budget, open));
            } else if let Some(open) =
                open.filter(|open| budget_accounts.has_lease((user, *open), &holder_id))
            {
                // An earlier response that granted credit in the next window may have been lost.
                rows.insert((row.budget, open));
            }
            requested.insert(row.budget);
            budget_accounts.evict_if_settled(now, (user, row.window));
            if let Some(open) = open.filter(|open| !known || *open != row.window) {
                self.index_lease(&holder_id, row.budget, open);
            }
        }
        let evictions = report.rows.iter().filter(|row| row.evicted);
        if let (Some(last), Some(of)) = (evictions.map(|row| row.sequence).max(), self.edges.get_mut(edge)) {
            of.record_eviction(report.incarnation, last);
        }
    }

    fn grants_for(
        &self,
        edge: Name,
        incarnation: Incarnation,
        rows: &BTreeSet<(BudgetId, WindowId)>,
        sums: &mut BTreeMap<(BudgetId, WindowId), AccountSums>,
    ) -> (Name, CreditGrants) {
        let holder_id = HolderId::new(&edge, incarnation);
        let live = is_live(&holder_id, &self.edges);
        let row = |(budget, window): &(BudgetId, WindowId)| {
            let Some(budget_accounts) = self.budgets.get(&budget.budget()) else {
                return settled_row(*budget, *window);
            };
            let sums = sums
                .entry((*budget, *window))
                .or_insert_with(|| budget_accounts.sums((budget.user(), *window), &self.edges));
            budget_accounts.grant_row(
                *budget,
                *window,
                self.now,
                Reporter { holder_id: &holder_id, live },
                *sums,
            )
        };
        let rows = rows.iter().map(row).collect();
        let transfers = self.edges.get(&edge).map_or(0, |of| of.transfers(incarnation));
        (edge, CreditGrants { era: self.era, incarnation, rows, transfers })
    }
}

/// The response about a budget that the ledger no longer has.
const fn settled_row(budget: BudgetId, window: WindowId) -> GrantRow {
    GrantRow {
        budget,
        window,
        granted: Amount::ZERO,
        acked_sequence: u64::MAX,
        acked_spent: Amount::ZERO,
        acked_returned: Amount::ZERO,
        state: WindowState::Settled,
        keep: None,
        limit: Amount::ZERO,
        spent: Amount::ZERO,
        remaining: Amount::ZERO,
        exhausted: true,
    }
}

/// The edge incarnation whose report is answered.
#[derive(Clone, Copy)]
struct Reporter<'a> {
    holder_id: &'a HolderId,
    /// Whether it is the edge's live incarnation.
    live: bool,
}

impl BudgetAccounts {
    /// Merges a row's counters. Returns whether the holder has a lease in the row's window.
    fn merge(&mut self, holder_id: &HolderId, row: &CreditReportRow) -> bool {
        let Some(account) = self.accounts.get_mut(&(row.budget.user(), row.window)) else { return false };
        // Counters only grow, so an older row carries no news. It may also predate an eviction of its user, which reset
        // the counters.
        if row.budget.user() != 0
            && account.holders.get(holder_id).is_some_and(|holder| row.sequence < holder.sequence)
        {
            return true;
        }
        let Some(holder) = account.merge(holder_id, row.spent, row.returned) else { return false };
        if !row.evicted {
            holder.sequence = holder.sequence.max(row.sequence);
        }
        true
    }

    pub(super) fn has_lease(&self, slot: AccountSlot, holder_id: &HolderId) -> bool {
        self.accounts.get(&slot).is_some_and(|account| account.holders.contains_key(holder_id))
    }

    fn mark_evicted(&mut self, holder_id: &HolderId, row: &CreditReportRow) {
        if let Some(account) = self.accounts.get_mut(&(row.budget.user(), row.window)) {
            account.mark_evicted(holder_id, row.sequence);
        }
    }

    /// Records a holder's demand, unless a later row has already arrived.
    fn record_demand(&mut self, slot: AccountSlot, holder_id: &HolderId, row: &CreditReportRow, now: WallMs) {
        let account = self.accounts.get_or_insert_default(&slot);
        let holder = account.holders.get_or_insert_default(holder_id);
        if row.sequence < holder.sequence {
            return;
        }
        (holder.sequence, holder.evicted) = (row.sequence, false);
        (holder.demand, holder.shortfall, holder.last_seen) = (row.demand, row.shortfall, now);
        if row.shortfall > Amount::ZERO {
            holder.last_shortfall = row.shortfall;
        }
    }

    /// Refills the account of a rolling budget.
    fn refill(
        &mut self,
        id: BudgetId,
        (now, clock): (WallMs, LogMs),
        edges: &BTreeMap<Name, EdgeIncarnations>,
        is_level_3: bool,
    ) {
        let Window::Rolling { seconds } = self.budget.window else { return };
        let Some(window) = self.open_window(now) else { return };
        let Some(account) = self.accounts.get_mut(&(id.user(), window)) else { return };
        let roll = RollingLimit { limit: self.budget.limit, seconds };
        let lifetime = self.budget.credit_lifetime();
        let has_expired = |since: Option<LogMs>| {
            let Some(lifetime) = lifetime else { return true };
            let due = lifetime.as_millis() + u128::from(EXPIRY_MARGIN_MS + roll.span_ms());
            since.is_some_and(|since| u128::from(clock.0.saturating_sub(since.0)) >= due)
        };
        let inactive_since = |id: &HolderId| edges.get(&id.edge)?.inactive_since(id.incarnation);
        let gone = account.holders.iter().filter(|(holder_id, holder)| {
            is_level_3
                && !is_live(holder_id, edges)
                && now.as_millis().saturating_sub(holder.last_seen.as_millis()) >= roll.span_ms()
                && (holder.lost || has_expired(inactive_since(holder_id)))
        });
        let mut abandoned = gone.map(|(_holder_id, holder)| u128::from(holder.unspent().0)).sum();
        if has_expired(account.in_transit.as_ref().map(|transit| transit.changed)) {
            abandoned += account.unreceived();
            account.forget_unreported_givers();
        }
        account.refill(roll, is_level_3 && id.user() == 0, abandoned, clock);
    }

    /// Distributes the open window's pool among the holders with recent requests.
    fn distribute(
        &mut self,
        id: BudgetId,
        now: WallMs,
        edges: &BTreeMap<Name, EdgeIncarnations>,
        responses: &mut PendingRows,
    ) {
        let Some(window) = self.open_window(now) else { return };
        let Some(account) = self.accounts.get_mut(&(id.user(), window)) else { return };
        let limit = account.limit(&self.budget, id.user());
        let (holder_ids, claims): (Vec<HolderId>, Vec<CreditClaim>) = account
            .holders
            .iter()
            .filter(|(holder_id, _holder)| is_live(holder_id, edges))
            .map(|(holder_id, holder)| {
                let fresh = now.as_millis() <= holder.last_seen.as_millis().saturating_add(STALE_MS);
                let demand = holder.demand;
                let shortfall = holder.shortfall;
                let last_shortfall = holder.last_shortfall;
                (
                    holder_id.clone(),
                    CreditClaim { unspent: holder.unspent(), demand, shortfall, last_shortfall, fresh },
                )
            })
            .unzip();
        let mut pool = account.pool(limit);
        if base::mutant!(LapsedCreditGranted) {
            let lapsed = account.holders.iter().filter(|(holder_id, _holder)| !is_live(holder_id, edges));
            pool = lapsed.fold(pool, |pool, (_holding, holder)| pool.saturating_add(holder.unspent()));
        }
        let awards = share(pool, account.excess(limit), &claims);
        let remaining = claims.iter().fold(pool, |sum, claim| sum.saturating_add(claim.unspent));
        let tolerated = standing_limit(self.budget.limit_of(id.user()), remaining).0.saturating_mul(2);
        for ((holder_id, claim), award) in holder_ids.iter().zip(&claims).zip(awards) {
            let Some(holder) = account.grant(holder_id, award.grant) else { continue };
            if award.grant >= holder.shortfall {
                holder.shortfall = Amount::ZERO;
            }
            // An idle holder sends no reports. It is notified when it holds too much of the remaining budget, and a
            // recall is repeated in case the message was lost. Neither changes the ledger.
            let needs_reminder = !claim.fresh && (award.keep.is_some() || claim.unspent.0 > tolerated);
            if award.grant > Amount::ZERO || award.keep != holder.keep || needs_reminder {
                holder.keep = award.keep;
                let recipient = (holder_id.edge.clone(), holder_id.incarnation);
                responses.entry(recipient).or_default().insert((id, window));
            }
        }
    }

    fn sums(&self, slot: AccountSlot, edges: &BTreeMap<Name, EdgeIncarnations>) -> AccountSums {
        let nothing = LedgerAccount::default();
        let account = self.accounts.get(&slot).map_or(&nothing, Box::as_ref);
        let live = account.holders.iter().filter(|(holder_id, _holder)| is_live(holder_id, edges));
        let unspent: u128 = live.map(|(_holding, holder)| u128::from(holder.unspent().0)).sum();
        // Credit of earlier versions is on its way back.
        let pool =
            account.pool(account.limit(&self.budget, slot.0) + u128::from(account.inherited().returnable.0));
        AccountSums { spent: account.spent(), attainable: u128::from(pool.0) + unspent }
    }

    fn grant_row(
        &self,
        budget: BudgetId,
        window: WindowId,
        now: WallMs,
        Reporter { holder_id, live }: Reporter<'_>,
        sums: AccountSums,
    ) -> GrantRow {
        let account = self.accounts.get(&(budget.user(), window));
        let holder = account.and_then(|account| account.holders.get(holder_id)).copied().unwrap_or_default();
        let open = self.open_window(now) == Some(window);
        let state = match (open, holder.unspent() > Amount::ZERO) {
            (true, _) => WindowState::Open,
            (false, true) => WindowState::Closed,
            (false, false) => WindowState::Settled,
        };
        let limit = self.budget.limit_of(budget.user());
        // The holder's own credit cannot be granted to it again.
        let own = if live { holder.unspent() } else { Amount::ZERO };
        let remaining =
            if open { saturating_amount(sums.attainable.saturating_sub(own.0.into())) } else { Amount::ZERO };
        GrantRow {
            budget,
            window,
            granted: holder.granted,
            acked_sequence: holder.sequence,
            acked_spent: holder.spent,
            acked_returned: holder.returned,
            state,
            keep: holder.keep,
            limit,
            spent: sums.spent,
            remaining,
            exhausted: remaining == Amount::ZERO,
        }
    }
}

pub(super) fn is_live(holder_id: &HolderId, edges: &BTreeMap<Name, EdgeIncarnations>) -> bool {
    edges.get(&holder_id.edge).is_some_and(|edge| edge.may_spend(holder_id.incarnation))
}
