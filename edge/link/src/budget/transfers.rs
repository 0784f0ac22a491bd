//! The budget operations for [transfers](wire::transfers) between the edges of a region.

use std::pin::pin;
use std::time::Duration;

use base::{Amount, BudgetId, Mono};
use edge_core::wallet::CreditRegion;
use wire::transfers::{CreditRequest, GivenCredit, TransferBatch};

use super::Budgets;

impl Budgets {
    pub fn set_region(&self, region: Option<CreditRegion>) {
        self.shared.state.lock().wallet.set_region(region);
    }

    /// Waits until [`Self::credit_request`] may have a result.
    pub async fn wait_for_shortfall(&self) {
        self.shared.shortfall.notified().await;
    }

    /// The credit to request from other edges, after an `outage` of central.
    pub fn credit_request(&self, outage: Duration) -> Option<CreditRequest> {
        let request = self.shared.state.lock().wallet.credit_request(outage, self.shared.host.now());
        request.filter(|_request| self.can_journal())
    }

    /// Reduces `request` to what is still needed.
    pub fn update_request(&self, request: &mut CreditRequest) {
        self.shared.state.lock().wallet.update_request(request, self.shared.host.now());
    }

    /// Records that every edge was asked for the credit of `request`.
    pub fn end_request(&self, request: &CreditRequest) {
        self.shared.state.lock().wallet.end_request(request, self.shared.host.now());
    }

    /// Durably gives up credit for another edge. Credit whose result is dropped stays reserved.
    pub async fn give(&self, request: &CreditRequest, outage: Duration) -> Vec<GivenCredit> {
        if self.is_attached() && request.accounts.iter().any(|need| self.has_free_credit(need.budget)) {
            // Each transfer holds up this edge's own reports for a round trip, so all of a second are made together.
            let second = self.shared.host.now().since(Mono::ZERO).as_secs();
            self.shared.host.sleep_until(Mono::ZERO + Duration::from_secs(second + 1)).await;
        }
        if !self.can_journal() {
            return Vec::new();
        }
        let pending = self.update(|state| state.wallet.give(request, outage));
        loop {
            let written = pin!(self.shared.journal_written.notified());
            let reply = self.shared.state.lock().wallet.durable_reply(&pending);
            if let Some(reply) = reply {
                return reply;
            }
            written.await;
        }
    }

    pub fn receive(&self, credit: &[GivenCredit]) {
        self.update(|state| state.wallet.receive(credit));
    }

    /// The transfers to tell central of now.
    pub(crate) fn transfer_batches(&self) -> Vec<TransferBatch> {
        self.shared.state.lock().wallet.transfer_batches(self.shared.host.now())
    }

    fn has_free_credit(&self, account: BudgetId) -> bool {
        self.shared.state.lock().wallet.status(account).is_some_and(|status| status.free > Amount::ZERO)
    }

    fn can_journal(&self) -> bool {
        !self.lacks_storage() && !self.shared.host.is_disk_stalled()
    }
}
