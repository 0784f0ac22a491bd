//! A call's budget hold, and the wait for one. Both release their resources on drop.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Amount, BudgetId, Mono, RequestId};
use edge_core::wallet::{HoldRejection, WaitId, Wallet, WalletHold};
use tokio::sync::oneshot;
use wire::ledger::{Receipt, ReceiptKind};

use super::rates::{self, RatePermit};
use super::{BillingIdentity, BudgetError, Budgets, BudgetsState};

/// Credit held for one call, or for an admitted call that no budget pays for. Settle it once; dropped unsettled it is
/// released with an empty receipt, because a call that makes an attempt always settles its hold.
#[derive(Debug)]
#[must_use = "a hold that is dropped is released"]
pub struct Hold {
    budgets: Budgets,
    request: RequestId,
    identity: BillingIdentity,
    held: Option<WalletHold>,
    /// The parts of providers' rates, which need no credit.
    rates: Vec<RatePermit>,
    waited: bool,
}

impl Hold {
    pub(super) const fn new(
        budgets: Budgets,
        request: RequestId,
        identity: BillingIdentity,
        held: WalletHold,
        waited: bool,
    ) -> Self {
        Self { budgets, request, identity, held: Some(held), rates: Vec::new(), waited }
    }

    /// Adds parts of providers' rates. If one is refused, or the call is cancelled, the credit is released.
    pub(super) async fn with_rates(mut self, amounts: &[(BudgetId, Amount)]) -> Result<Self, BudgetError> {
        let mut unused = UnusedCredit { budgets: self.budgets.clone(), held: self.held.take() };
        self.rates = self.budgets.take_rates(amounts).await?;
        self.held = unused.held.take();
        Ok(self)
    }

    /// Settles at the call's `actual` cost under each budget; budgets that are not listed pay nothing. Returns the
    /// spooled receipt, with its charges filled in.
    pub fn settle(mut self, mut receipt: Receipt, actual: &[(BudgetId, Amount)]) -> Arc<Receipt> {
        receipt.charges = rates::settle(&mut self.rates, actual);
        match self.held.take() {
            Some(held) => self.budgets.settle(held, receipt, actual),
            None => Arc::new(receipt),
        }
    }

    /// Settles only the budgets listed in `actual`, with a separate receipt.
    pub fn settle_part(&mut self, mut receipt: Receipt, actual: &[(BudgetId, Amount)]) {
        receipt.charges = rates::settle(&mut self.rates, actual);
        let Some(held) = &mut self.held else { return };
        let part = held.split_off(|budget| actual.iter().any(|(named, _cost)| *named == budget));
        self.budgets.update(|state| drop(state.bill(part, receipt, actual)));
    }

    /// Releases the hold under one budget, without charge.
    pub fn release_part(&mut self, budget: BudgetId) {
        self.rates.retain(|rate| rate.budget != budget);
        let Some(unused) = self.held.as_mut().map(|held| held.split_off(|other| other == budget)) else {
            return;
        };
        self.budgets.update(|state| drop(state.wallet.settle(unused, &[])));
    }

    /// Holds again under budgets whose part was settled, all or none. Returns whether it succeeded.
    pub async fn renew(&mut self, amounts: &[(BudgetId, Amount)]) -> bool {
        self.try_renew(amounts).await.is_ok()
    }

    /// Like [`Self::renew`], and returns the reason for a refusal.
    pub async fn try_renew(&mut self, amounts: &[(BudgetId, Amount)]) -> Result<(), BudgetError> {
        let lost = BudgetError::Unavailable { budget: BudgetId::default() };
        let mut hold = self.budgets.hold(self.request, self.identity.clone(), amounts).await?;
        let mut more = hold.held.take().ok_or(lost)?;
        self.rates.append(&mut hold.rates);
        let absorbed = self.held.as_mut().is_some_and(|held| held.absorb(&mut more));
        self.budgets.release(more);
        if absorbed { Ok(()) } else { Err(lost) }
    }

    /// Releases everything held, without charge.
    pub fn release_all(&mut self) {
        let Some(unused) = self.held.as_mut().map(|held| held.split_off(|_all| true)) else { return };
        self.budgets.update(|state| drop(state.wallet.settle(unused, &[])));
        self.rates.clear();
    }

    /// The held credit; `None` once the hold is settled.
    pub const fn held(&self) -> Option<&WalletHold> {
        self.held.as_ref()
    }

    /// Whether the call had to wait for credit.
    pub const fn waited(&self) -> bool {
        self.waited
    }

    /// The amount held under each budget.
    pub fn amounts(&self) -> Vec<(BudgetId, Amount)> {
        let parts = self.held.as_ref().map(Wallet::parts).unwrap_or_default();
        let rates = self.rates.iter().map(|rate| (rate.budget, rate.amount));
        parts.iter().map(|part| (part.budget, part.amount)).chain(rates).collect()
    }

    /// The receipt of a call whose outcome is unknown.
    fn lost_receipt(&self) -> Receipt {
        let BillingIdentity { tenant, app, key, scenario, user, region } = self.identity.clone();
        let blank = Receipt::blank(ReceiptKind::Call, self.request, self.budgets.shared.host.wall(), region);
        Receipt { tenant, app, key, scenario, user, ..blank }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if self.held.is_some() {
            let receipt = self.lost_receipt();
            tracing::warn!(request = %self.request, "a hold was never settled; it is released");
            if let Some(held) = self.held.take() {
                drop(self.budgets.settle(held, receipt, &[]));
            }
        }
    }
}

/// Credit of a call that is not admitted yet. Dropping it leaves no receipt.
struct UnusedCredit {
    budgets: Budgets,
    held: Option<WalletHold>,
}

impl Drop for UnusedCredit {
    fn drop(&mut self) {
        if let Some(held) = self.held.take() {
            self.budgets.release(held);
        }
    }
}

impl Budgets {
    fn settle(&self, held: WalletHold, receipt: Receipt, actual: &[(BudgetId, Amount)]) -> Arc<Receipt> {
        self.update(|state| {
            self.count_closed();
            state.bill(held, receipt, actual)
        })
    }

    /// Spools a receipt whose hold ended with an earlier process. All its charges must be overruns.
    pub async fn bill_late(&self, receipt: Receipt) -> Result<(), BudgetError> {
        let (held, _waited) = self.take_credit(&receipt.tenant, &[], Duration::ZERO).await?;
        drop(self.settle(held, receipt, &[]));
        Ok(())
    }

    /// Releases a hold without charge.
    fn release(&self, held: WalletHold) {
        self.update(|state| {
            drop(state.wallet.settle(held, &[]));
            self.count_closed();
        });
    }
}

impl BudgetsState {
    fn bill(
        &mut self,
        held: WalletHold,
        mut receipt: Receipt,
        actual: &[(BudgetId, Amount)],
    ) -> Arc<Receipt> {
        let settled = self.wallet.settle(held, actual);
        let of_rates = std::mem::replace(&mut receipt.charges, settled.charges);
        receipt.charges.extend(of_rates);
        let receipt = Arc::new(receipt);
        self.spool.push(settled.incarnation, Arc::clone(&receipt));
        receipt
    }
}

/// A call that waits for credit.
#[derive(Debug)]
pub(super) struct PendingHold {
    budgets: Budgets,
    id: WaitId,
    /// The time of the call's next review.
    until: Mono,
    decision: Option<oneshot::Receiver<Result<WalletHold, HoldRejection>>>,
}

impl PendingHold {
    pub(super) const fn new(
        budgets: Budgets,
        id: WaitId,
        until: Mono,
        answer: oneshot::Receiver<Result<WalletHold, HoldRejection>>,
    ) -> Self {
        Self { budgets, id, until, decision: Some(answer) }
    }

    /// Waits for the wallet's decision. At each review the wallet decides whether the call keeps waiting; `queue` is
    /// how long it may wait for other calls to end.
    pub(super) async fn decision(mut self, queue: Duration) -> Result<WalletHold, BudgetError> {
        while let Some(answer) = &mut self.decision {
            tokio::select! {
                biased;
                answered = answer => {
                    let Ok(answered) = answered else { break };
                    self.decision = None;
                    return answered.map_err(|refused| self.budgets.reject_waiter(refused));
                },
                () = self.budgets.shared.host.sleep_until(self.until) => {}
            }
            // No grant can be used while the journal's disk is full.
            if self.budgets.shared.journal_full.load(Ordering::Relaxed) {
                return self.stop_waiting().map_err(|_short| BudgetError::StorageFull);
            }
            let now = self.budgets.shared.host.now();
            let Some(next) = self.budgets.update(|state| {
                let sheds = state.wallet.is_attached() && state.waiting.is_shedding(self.id);
                state.wallet.review(
                    self.id,
                    if sheds { queue.min(upstream::TARGET_DELAY) } else { queue },
                    now,
                )
            }) else {
                break;
            };
            self.until = next;
        }
        self.stop_waiting()
    }

    /// Leaves the queue, taking a decision that may have arrived in the meantime.
    fn stop_waiting(&mut self) -> Result<WalletHold, BudgetError> {
        let gone = BudgetError::Unavailable { budget: BudgetId::default() };
        let Some(mut answer) = self.decision.take() else { return Err(gone) };
        if let Ok(answered) = answer.try_recv() {
            return answered.map_err(|refused| self.budgets.reject_waiter(refused));
        }
        let refused = self.budgets.update(|state| {
            state.waiting.abandon(self.id);
            state.wallet.cancel_wait(self.id)
        });
        match refused {
            Some(refused) => Err(self.budgets.reject_waiter(refused)),
            // Decided between the two checks.
            None => match answer.try_recv() {
                Ok(answered) => answered.map_err(|refused| self.budgets.reject_waiter(refused)),
                Err(_gone) => Err(gone),
            },
        }
    }
}

impl Budgets {
    /// Ends a wait that produced no hold.
    fn reject_waiter(&self, refused: HoldRejection) -> BudgetError {
        self.count_closed();
        self.refusal(refused)
    }
}

impl Drop for PendingHold {
    /// The call was cancelled: leave the queue, or release the hold.
    fn drop(&mut self) {
        if self.decision.is_none() {
            return;
        }
        if let Ok(held) = self.stop_waiting() {
            self.budgets.release(held);
        }
    }
}
