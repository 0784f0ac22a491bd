//! The budget operations that the control session uses: grants in, reports and receipts out.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Amount, BudgetId, Incarnation};
use edge_core::delivery::BACKLOG_RECEIPTS;
use edge_core::wallet::RecallStats;
use wire::control::Welcome;
use wire::ledger::{CreditGrants, CreditReport, FinalReport, ReceiptBatch};
use wire::recovery::LeaseRecord;

use super::Budgets;

impl Budgets {
    /// The incarnation to resume, and the highest one known.
    pub(crate) fn incarnations(&self) -> (Option<Incarnation>, Option<Incarnation>) {
        let state = self.shared.state.lock();
        (state.wallet.to_resume(), state.wallet.last())
    }

    /// Starts to spend the credit recorded in the journal while central is unavailable. Returns whether there was an
    /// incarnation to resume.
    pub fn adopt(&self, outage: Duration) -> bool {
        self.update(|state| {
            let is_adopted = state.wallet.adopt();
            state.wallet.expire_credit(outage);
            is_adopted
        })
    }

    /// Stops using the credit that central may replace after an `outage` of this length.
    pub(crate) fn expire_credit(&self, outage: Duration) {
        self.update(|state| state.wallet.expire_credit(outage));
    }

    pub fn welcome(&self, welcome: &Welcome) {
        self.update(|state| {
            state.wallet.welcome(welcome);
            if let Some(current) = state.wallet.current() {
                state.spool.assign(current);
            }
        });
    }

    /// Each budget's current window (granted and not returned, spent, held), and the number of unacknowledged receipts.
    pub fn balances(&self) -> (Vec<(BudgetId, [Amount; 3])>, usize) {
        let state = self.shared.state.lock();
        (state.wallet.totals().collect(), state.spool.unacknowledged())
    }

    /// Central's credit recalls since the last call, and the amounts returned.
    pub fn take_recalls(&self) -> BTreeMap<BudgetId, RecallStats> {
        self.shared.state.lock().wallet.take_recalls()
    }

    pub(crate) fn set_grants_paused(&self, is_paused: bool) {
        self.shared.grants_paused.store(is_paused, Ordering::Relaxed);
    }

    pub(crate) fn detached(&self) {
        self.set_grants_paused(false);
        self.update(|state| state.wallet.detached());
    }

    pub fn granted(&self, grants: &CreditGrants) {
        let now = self.shared.host.now();
        self.update(|state| state.wallet.apply_grants(grants, now));
    }

    pub fn report(&self) -> Option<CreditReport> {
        let now = self.shared.host.now();
        let wall = self.shared.host.wall();
        self.update(|state| {
            state.wallet.set_wall(now, wall);
            state.wallet.final_page(now).or_else(|| state.wallet.report(now))
        })
    }

    /// Final reports that may be sent, because all receipts of their incarnation are durable.
    pub(crate) fn final_reports(&self) -> Vec<FinalReport> {
        let mut state = self.shared.state.lock();
        let with_count = |final_report: FinalReport| {
            let receipts = state.spool.count(final_report.incarnation)?;
            // Central charges what the rows claim beyond the receipts. A recovered incarnation's rows are its ceilings.
            let rows = if self.intents().is_recovered(final_report.incarnation) {
                Vec::new()
            } else {
                final_report.rows
            };
            Some(FinalReport { rows, receipts, ..final_report })
        };
        let complete: Vec<FinalReport> =
            state.wallet.final_reports().into_iter().filter_map(with_count).collect();
        complete.into_iter().filter_map(|report| state.wallet.fit_final(report)).collect()
    }

    /// Incarnations with receipts, and the first position of each that central has not acknowledged.
    pub fn unsent(&self) -> Vec<(Incarnation, u64)> {
        self.shared.state.lock().spool.incarnations().collect()
    }

    /// The leases of all incarnations that central has not closed, and each one's acknowledged receipts, at one instant.
    pub(crate) fn lease_records(&self) -> (Vec<LeaseRecord>, Vec<(Incarnation, u64)>) {
        let mut state = self.shared.state.lock();
        state.wallet.begin_recovery();
        let mut leases = state.wallet.lease_records();
        let spooled = state.spool.unacknowledged_charges();
        let mut acked: BTreeMap<_, _> = state.wallet.open_incarnations().map(|open| (open, 0)).collect();
        acked.extend(state.spool.incarnations());
        drop(state);
        for lease in &mut leases {
            let unacknowledged = spooled.get(&(lease.incarnation, lease.budget, lease.window));
            lease.receipted = lease.spent.saturating_sub(unacknowledged.copied().unwrap_or_default());
        }
        (leases, acked.into_iter().collect())
    }

    /// The position after the last receipt of an incarnation that may be sent.
    pub(crate) fn durable_end(&self, incarnation: Incarnation) -> u64 {
        self.shared.state.lock().spool.durable_end(incarnation)
    }

    /// The last measurement of the disk that holds the journal and the spool.
    pub fn disk(&self) -> Option<base::disk::DiskOutlook> {
        *self.shared.disk.lock()
    }

    pub fn batch(&self, incarnation: Incarnation, from: u64, limit: usize) -> Option<ReceiptBatch> {
        let state = self.shared.state.lock();
        state.wallet.are_transfers_acked(incarnation).then(|| state.spool.batch(incarnation, from, limit))?
    }

    /// Records an acknowledgement. It wakes the session only if it may open the window or let the edge leave.
    pub fn applied(&self, incarnation: Incarnation, next: u64) {
        let may_send = self.update(|state| {
            let had_backlog = state.spool.unacknowledged() >= BACKLOG_RECEIPTS;
            state.spool.acked(incarnation, next);
            had_backlog || state.spool.is_empty()
        });
        if may_send {
            self.shared.link.notify_one();
        }
    }

    pub fn closed(&self, incarnation: Incarnation) {
        self.update(|state| {
            state.wallet.closed(incarnation);
            state.spool.closed(incarnation);
        });
        self.shared.link.notify_one();
    }

    /// Stops taking holds and prepares the final report.
    pub fn retire(&self) {
        self.update(|state| state.wallet.retire());
        self.shared.link.notify_one();
    }

    /// Whether everything was settled, sent and closed.
    pub(crate) fn is_settled(&self) -> bool {
        let state = self.shared.state.lock();
        self.open_calls() == 0
            && state.wallet.has_no_holds()
            && state.wallet.is_closed()
            && state.spool.is_empty()
    }

    /// Waits until there is something to send to central.
    pub(crate) async fn wait_for_update(&self) {
        self.shared.link.notified().await;
    }
}
