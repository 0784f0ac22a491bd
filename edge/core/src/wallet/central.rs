//! The wallet's interface to the session with central and to the journal: incarnations, grants, reports, final reports
//! and records.

use std::time::Duration;

use base::{Amount, BudgetId, Incarnation, Mono, WindowId};
use wire::catalog::MIN_CREDIT_LIFETIME;
use wire::control::Welcome;
use wire::ledger::{CreditGrants, CreditReport, FinalReport};
use wire::recovery::LeaseRecord;

use super::account::{AccountCheckpoint, LeaseAccount};
use super::journal::AccountMark;
use super::{FormerIncarnation, JournalRecord, MAX_REPORT_ROWS, Wallet};

impl Wallet {
    /// The incarnation that new holds are taken under.
    pub const fn current(&self) -> Option<Incarnation> {
        self.current
    }

    /// The incarnation that `Hello` asks to resume. An adopted incarnation is never resumed: it ends as soon as central
    /// assigns a new one, and is charged for what the previous process may have spent.
    pub const fn to_resume(&self) -> Option<Incarnation> {
        if self.adopted { None } else { self.current }
    }

    /// The highest incarnation known.
    pub const fn last(&self) -> Option<Incarnation> {
        self.last
    }

    /// Adopts the newest incarnation in the journal, so that its provably unspent credit can be used while central is
    /// unavailable. Returns whether there was one.
    pub fn adopt(&mut self) -> bool {
        let Some(last) = self.last.filter(|_last| self.current.is_none()) else { return false };
        if self.former.get(&last).is_none_or(|former| former.ended) {
            return false;
        }
        let Some(former) = self.former.remove(&last) else { return false };
        (self.current, self.adopted, self.start_is_durable) = (Some(last), true, true);
        for ((budget, window), account) in former.accounts {
            self.budget_state(budget).adopt(window, account);
        }
        self.rebalance(&self.activity.active());
        true
    }

    /// Returns the credit whose [lifetime](wire::catalog::Budget::credit_lifetime) has passed, given the time since
    /// central was last heard. Call this every few seconds.
    pub fn expire_credit(&mut self, outage: Duration) {
        if outage < MIN_CREDIT_LIFETIME {
            return;
        }
        let states = self.budgets.iter_mut();
        let expired: Vec<_> =
            states.filter_map(|(id, state)| state.expire_credit(outage).then_some(*id)).collect();
        for id in expired {
            self.sync(id);
        }
    }

    /// Starts a session. A new incarnation ends the current one.
    pub fn welcome(&mut self, welcome: &Welcome) {
        self.era = welcome.era;
        self.end_recovery();
        self.set_attached(true);
        self.urgent = true;
        let incarnation = welcome.incarnation;
        if self.current == Some(incarnation) || self.last >= Some(incarnation) {
            return;
        }
        self.remember_standing_credit();
        self.idle.note_changed(self.settings.ids());
        self.end_current();
        (self.current, self.adopted) = (Some(incarnation), false);
        self.last = self.last.max(Some(incarnation));
        self.start_is_durable = base::mutant!(NewLifeNotNoted);
        if self.start_is_durable {
            return;
        }
        self.outbox.push(JournalRecord::Began(incarnation));
    }

    /// Records the end of the session. Active budgets are reported again in the next one.
    pub fn detached(&mut self) {
        self.set_attached(false);
        self.latency.requested_at = None;
        for id in self.activity.active() {
            if let Some(state) = self.budgets.get_mut(&id) {
                state.report_again();
            }
        }
    }

    fn set_attached(&mut self, attached: bool) {
        if std::mem::replace(&mut self.attached, attached) != attached {
            self.session_since = None;
        }
        self.fast.set_attached(attached);
        self.activity.rescan();
    }

    /// Permanently stops taking holds. Once [`Wallet::has_no_holds`], the final report appears in
    /// [`Wallet::final_reports`].
    pub fn retire(&mut self) {
        if let Some(current) = self.current {
            self.end_current();
            self.outbox.push(JournalRecord::Over(current));
        }
    }

    /// Prepares a graceful shutdown: lowers every ceiling to actual use, so that no unspent credit is charged. Repeat
    /// until [`Wallet::take_records`] is empty, and take no more holds.
    pub fn prepare_shutdown(&mut self) {
        if let Some(current) = self.current {
            for (budget, state) in &mut self.budgets {
                state.prepare_shutdown(*budget, current, &mut self.outbox);
            }
        }
        for (incarnation, former) in &mut self.former {
            for (key, account) in &mut former.accounts {
                if let Some(checkpoint) = account.exact_checkpoint() {
                    self.outbox.push(JournalRecord::Mark(AccountMark::new(*incarnation, *key, checkpoint)));
                }
            }
        }
    }

    fn end_current(&mut self) {
        let Some(current) = self.current.take() else { return };
        let mut former = FormerIncarnation::default();
        for (budget, state) in &mut self.budgets {
            let accounts = state.take_accounts().into_iter();
            state.remove_entry(*budget, &self.fast);
            former.accounts.extend(accounts.map(|(window, account)| ((*budget, window), account)));
        }
        self.former.insert(current, former);
    }

    /// Applies grants from central. They may be duplicated or arrive out of order.
    pub fn apply_grants(&mut self, grants: &CreditGrants, now: Mono) {
        if grants.era != self.era || !self.acknowledge_transfers(grants) {
            return;
        }
        if self.current != Some(grants.incarnation) {
            return self.acknowledge_page(grants);
        }
        if let Some(requested_at) = self.latency.requested_at.take() {
            let took = now.since(requested_at);
            self.latency.mean =
                if self.latency.measured { (self.latency.mean * 7 + took * 3) / 10 } else { took };
            self.latency.measured = true;
        }
        for row in &grants.rows {
            // Only a call recreates the state of an evicted end user.
            if row.budget.user() == 0 || self.budgets.contains_key(&row.budget) {
                self.budget_state(row.budget).apply_grant(row, now);
            }
        }
        for row in &grants.rows {
            self.reject_unaffordable(row.budget, now);
        }
        self.serve_under(grants.rows.iter().map(|row| row.budget));
        for row in &grants.rows {
            let Some(state) = self.budgets.get_mut(&row.budget) else { continue };
            let again = state.request_again();
            state.return_recalled();
            self.report_soon(row.budget, again);
            self.sync(row.budget);
        }
    }

    /// The report to send now, if any. Nothing is reported until the incarnation's start is durable: credit granted
    /// before a crash would otherwise stay charged and could never be returned.
    pub fn report(&mut self, now: Mono) -> Option<CreditReport> {
        self.urgent = false;
        let incarnation =
            self.current.filter(|current| self.start_is_durable && self.are_transfers_acked(*current))?;
        let first = self.users.first_row_number();
        let mut rows = self.users.eviction_rows(MAX_REPORT_ROWS / 2);
        self.activity.begin_report(now);
        while rows.len() < MAX_REPORT_ROWS
            && let Some(budget) = self.activity.next_to_report()
        {
            // Only end-user accounts return after an eviction, so other budgets number their rows from zero.
            let number = if budget.user() == 0 { 0 } else { first };
            if let Some(state) = self.budgets.get_mut(&budget) {
                state.rows((budget, number), (now, self.latency.mean), &mut rows);
            }
        }
        self.urgent = rows.len() >= MAX_REPORT_ROWS || self.users.has_eviction_rows();
        #[cfg(test)]
        self.inject_fault(&mut rows);
        if rows.is_empty() {
            return None;
        }
        let has_waiters = rows.iter().any(|row| row.shortfall > Amount::ZERO);
        if has_waiters && self.latency.requested_at.is_none() {
            self.latency.requested_at = Some(now);
        }
        Some(CreditReport { era: self.era, incarnation, rows })
    }

    /// The final reports of incarnations that have ended. The caller fills in the number of receipts in the spool.
    pub fn final_reports(&self) -> Vec<FinalReport> {
        let ended = self.former.iter().filter(|(incarnation, former)| {
            former.ended && former.has_no_holds() && self.are_transfers_acked(**incarnation)
        });
        ended
            .map(|(incarnation, former)| {
                let rows = former.accounts.iter();
                let rows =
                    rows.map(|((budget, window), account)| (*budget, *window, account.spent())).collect();
                FinalReport { incarnation: *incarnation, rows, receipts: 0 }
            })
            .collect()
    }

    /// Whether central has closed every incarnation and none is current.
    pub fn is_closed(&self) -> bool {
        self.current.is_none() && self.former.is_empty()
    }

    /// Drops an incarnation that central has permanently closed.
    pub fn closed(&mut self, incarnation: Incarnation) {
        self.pages.remove(&incarnation);
        if self.former.remove(&incarnation).is_some() {
            self.transfers.remove(&incarnation);
            self.outbox.push(JournalRecord::Closed(incarnation));
        }
    }

    /// Takes the records to write to the journal, in order.
    pub fn take_records(&mut self) -> Vec<JournalRecord> {
        std::mem::take(&mut self.outbox)
    }

    /// Whether there are records to write.
    pub const fn has_records(&self) -> bool {
        !self.outbox.is_empty()
    }

    /// Confirms that `record` and all earlier records are durable.
    pub fn written(&mut self, record: &JournalRecord) {
        match record {
            JournalRecord::Began(incarnation) => {
                for former in self.former.range_mut(..*incarnation).map(|(_earlier, former)| former) {
                    former.ended = true;
                }
                if self.current == Some(*incarnation) {
                    (self.start_is_durable, self.urgent) = (true, true);
                    self.activity.rescan();
                }
            }
            JournalRecord::Over(incarnation) => {
                if let Some(former) = self.former.get_mut(incarnation) {
                    former.ended = true;
                }
            }
            JournalRecord::Mark(mark) => self.mark_written(mark),
            JournalRecord::Transfer(record) => {
                if let Some(log) = self.transfers.get_mut(&record.incarnation) {
                    log.written(record);
                    self.urgent = true;
                }
            }
            JournalRecord::Closed(_) | JournalRecord::TransfersAcked(_) => {}
        }
    }

    fn mark_written(&mut self, mark: &AccountMark) {
        if self.current != Some(mark.incarnation) {
            let former = self.former.get_mut(&mark.incarnation);
            if let Some(account) =
                former.and_then(|former| former.accounts.get_mut(&(mark.budget, mark.window)))
            {
                account.written(mark.checkpoint());
            }
            return;
        }
        let Some(state) = self.budgets.get_mut(&mark.budget) else { return };
        let returned = state.written(mark.window, mark.checkpoint());
        self.serve_under(std::iter::once(mark.budget));
        let again = self.budgets.get_mut(&mark.budget).is_some_and(|state| state.request_again());
        self.report_soon(mark.budget, returned || again);
        self.sync(mark.budget);
    }

    /// Records that describe the complete state. Once they are durable, older records can be discarded.
    pub fn journal_snapshot(&self) -> Vec<JournalRecord> {
        let mut records = Vec::new();
        for (incarnation, former) in &self.former {
            records.push(JournalRecord::Began(*incarnation));
            records.extend(
                former.accounts.iter().filter_map(|(key, account)| mark(*incarnation, *key, account)),
            );
            if former.ended {
                records.push(JournalRecord::Over(*incarnation));
            }
        }
        if let Some(current) = self.current {
            records.push(JournalRecord::Began(current));
            for (budget, state) in &self.budgets {
                let accounts = state.accounts();
                records.extend(
                    accounts.filter_map(|(window, account)| mark(current, (*budget, window), account)),
                );
            }
        }
        records.extend(self.transfers.iter().flat_map(|(incarnation, log)| log.snapshot(*incarnation)));
        records
    }

    /// Remembers the unspent credit of the current incarnation, which is about to end.
    ///
    /// Credit belongs to an incarnation, so a restart returns all of it. The wallet requests each account's amount again under
    /// the new one, without waiting for a call. The amounts only size requests: central grants them like any others, and they
    /// are bounded by the same share of what remains of the budget.
    pub(super) fn remember_standing_credit(&mut self) {
        let unspent = self.budgets.iter().map(|(id, line)| (*id, line.unspent()));
        self.renewals.extend(unspent.filter(|(_id, amount)| *amount > Amount::ZERO));
    }

    /// Starts to renew up to `limit` remembered accounts. Accounts that are no longer configured are dropped.
    pub(super) fn start_renewals(&mut self, limit: usize, now: Mono) {
        if !self.start_is_durable || self.settings.is_empty() || base::mutant!(StandingNotRenewed) {
            return;
        }
        for _started in 0..limit {
            let Some((id, amount)) = self.renewals.pop_first() else { return };
            self.activate(&[(id, amount)]);
            if let Some(line) = self.budgets.get_mut(&id) {
                line.demand.inherit(amount, now);
                line.renew(now);
            }
        }
    }

    /// The incarnations that central has not closed, in ascending order.
    pub fn open_incarnations(&self) -> impl Iterator<Item = Incarnation> {
        self.former.keys().copied().chain(self.current)
    }

    /// The leases of all those incarnations, for a central tier that has lost log entries. `receipted` equals `spent`: the
    /// caller subtracts the receipts in its spool.
    pub fn lease_records(&self) -> Vec<LeaseRecord> {
        let mut records = Vec::new();
        for (incarnation, former) in &self.former {
            records.extend(former.accounts.iter().map(|(key, account)| record(*incarnation, *key, account)));
        }
        let Some(current) = self.current else { return records };
        for (budget, state) in &self.budgets {
            let open = state.open().map(|(window, _account)| window);
            let total = state.status().last_grant.map_or(Amount::ZERO, |balance| balance.spent);
            records.extend(state.accounts().map(|(window, account)| LeaseRecord {
                mesh_spent: if open == Some(window) { total } else { Amount::ZERO },
                ..record(current, (*budget, window), account)
            }));
        }
        records
    }
}

/// The journal record of an account, if it has one.
fn mark(
    incarnation: Incarnation,
    key: (BudgetId, WindowId),
    account: &LeaseAccount,
) -> Option<JournalRecord> {
    let checkpoint = account.newest_checkpoint();
    (checkpoint != AccountCheckpoint::default())
        .then(|| JournalRecord::Mark(AccountMark::new(incarnation, key, checkpoint)))
}

#[cfg(test)]
impl Wallet {
    /// Injected fault: reports returns before they are durable.
    fn inject_fault(&self, rows: &mut [wire::ledger::CreditReportRow]) {
        if self.mutant != Some(super::Mutant::ReportReturnsEarly) {
            return;
        }
        for row in rows {
            let state = self.budgets.get(&row.budget);
            let account =
                state.and_then(|state| state.accounts().find(|(window, _account)| *window == row.window));
            row.returned = account.map_or(row.returned, |(_window, account)| account.returned());
        }
    }
}

fn record(
    incarnation: Incarnation,
    (budget, window): (BudgetId, WindowId),
    account: &LeaseAccount,
) -> LeaseRecord {
    let leased = account.granted().saturating_sub(account.returned_durably());
    let spent = account.spent();
    LeaseRecord { incarnation, budget, window, leased, spent, receipted: spent, mesh_spent: Amount::ZERO }
}
