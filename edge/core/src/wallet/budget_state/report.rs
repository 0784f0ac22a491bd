//! The rows that one budget reports to central: its spending, its returned credit and its demand.

use std::time::Duration;

use base::{Amount, BudgetId, Mono, WindowId};
use wire::ledger::CreditReportRow;

use super::{BudgetState, scaled};
use crate::wallet::account::LeaseAccount;
use crate::wallet::{IDLE_TIMEOUT, TICK};

/// A closing window's row is resent at this interval until central marks it settled.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);

impl BudgetState {
    /// Appends the rows that changed, request credit or are due again. A new row is numbered at least `number`, because
    /// central opens no account, even in the next window, for a row that is numbered below an eviction.
    pub(in crate::wallet) fn rows(
        &mut self,
        (budget, number): (BudgetId, u64),
        (now, latency): (Mono, Duration),
        rows: &mut Vec<CreditReportRow>,
    ) {
        self.collect();
        self.update_target(now, latency);
        let want = self.want();
        let waiting = self.shortfall();
        let busy = !self.demand.is_idle(now, IDLE_TIMEOUT) || self.waiting.smallest().is_some();
        if let Some((window, account)) = &mut self.open {
            let requests = want > account.unspent() || waiting > Amount::ZERO;
            let row = row(budget, *window, account, want, waiting);
            let row = account.number(row, &mut self.numbers.1, number);
            self.starvation.on_report(&row);
            rows.extend(due(account, row, now, (requests || busy).then_some(TICK)));
        } else if self.is_initial_row_due(busy || self.renewing.is_some(), want, now) {
            let first = row(budget, WindowId(0), &LeaseAccount::default(), want, waiting);
            // Use a new number, so that earlier replies do not acknowledge this row.
            self.numbers.1 = self.numbers.1.saturating_add(1).max(number);
            (self.initial_row, self.unacked) = (Some((now, want)), Some(self.numbers.1));
            rows.push(CreditReportRow { sequence: self.numbers.1, ..first });
        }
        for (window, account) in self.closing.iter_mut().filter(|(_window, account)| !account.settled) {
            let row = row(budget, *window, account, Amount::ZERO, Amount::ZERO);
            let row = account.number(row, &mut self.numbers.1, number);
            rows.extend(due(account, row, now, Some(RESEND_INTERVAL)));
        }
    }

    /// Whether an initial row is due: calls need credit, or the grant for an earlier row may have been lost.
    fn is_initial_row_due(&self, busy: bool, want: Amount, now: Mono) -> bool {
        let Some((at, wanted)) = self.initial_row else {
            return self.unacked.is_some() || (self.terms.is_some() && busy);
        };
        let since = now.since(at);
        let requests = busy && (since >= TICK || wanted != want);
        (self.terms.is_some() && requests) || (self.unacked.is_some() && since >= RESEND_INTERVAL)
    }

    /// The desired unspent credit, including holds.
    fn want(&self) -> Amount {
        let (held, available) = self
            .open()
            .map_or((Amount::ZERO, Amount::ZERO), |(_window, account)| (account.held(), account.available()));
        let recalled = self.open().is_some_and(|(_window, account)| account.recall_above.is_some());
        if self.waiting.smallest().is_some() {
            let target = if recalled { Amount::ZERO } else { self.target };
            return held.saturating_add(self.waiting.sum()).saturating_add(target);
        }
        let enough = recalled || available.0 >= scaled(self.target, 6);
        held.saturating_add(if enough { available } else { self.target })
    }

    /// The shortfall of the next waiting call.
    fn shortfall(&self) -> Amount {
        self.next_uncovered().map_or(Amount::ZERO, |amount| amount.saturating_sub(self.available()))
    }

    /// Causes every row to be sent again, as after the end of a session.
    pub(in crate::wallet) fn report_again(&mut self) {
        self.initial_row = None;
        let open = self.open.iter_mut().map(|(_window, account)| account);
        for account in open.chain(self.closing.values_mut().map(Box::as_mut)) {
            (account.last_sent, account.awaiting_grant) = (None, false);
        }
    }
}

pub(super) fn row(
    budget: BudgetId,
    window: WindowId,
    account: &LeaseAccount,
    demand: Amount,
    shortfall: Amount,
) -> CreditReportRow {
    let spent = account.spent();
    let returned = account.returned_durably();
    CreditReportRow { budget, window, spent, returned, demand, shortfall, sequence: 0, evicted: false }
}

/// Returns the row if it changed, is due to be repeated, or was not acknowledged in time.
fn due(
    account: &mut LeaseAccount,
    row: CreditReportRow,
    now: Mono,
    repeat: Option<Duration>,
) -> Option<CreditReportRow> {
    let (sent, since) = match account.last_sent {
        Some((sent, at)) => (sent == row, now.since(at)),
        None => (false, Duration::ZERO),
    };
    let overdue = since >= RESEND_INTERVAL && !account.is_acked();
    if sent && !overdue && repeat.is_none_or(|after| since < after) {
        return None;
    }
    account.awaiting_grant |= row.shortfall > Amount::ZERO;
    account.last_sent = Some((row, now));
    Some(row)
}
