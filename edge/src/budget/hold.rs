//! A call's hold, and a call that waits for one. Both clean up after themselves when they are dropped.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Amount, BudgetId, Mono, RequestId};
use edge_core::wallet::{Held, Refused, WaitId, Wallet};
use tokio::sync::oneshot;
use wire::ledger::{Receipt, ReceiptKind};

use super::{Billed, Purse, Refusal, State};

/// Credit held for one call, or for an admitted call that no budget pays for. Settle it once; dropped unsettled it is
/// released with an empty receipt, because a call that makes an attempt always settles its hold.
#[derive(Debug)]
#[must_use = "a hold that is dropped is released"]
pub struct Hold {
    purse: Purse,
    request: RequestId,
    payer: Billed,
    held: Option<Held>,
    waited: bool,
}

impl Hold {
    pub(super) const fn new(
        purse: Purse,
        request: RequestId,
        payer: Billed,
        held: Held,
        waited: bool,
    ) -> Self {
        Self { purse, request, payer, held: Some(held), waited }
    }

    /// Settles at what the call cost under each budget; one not named paid nothing. Gives back the receipt as spooled,
    /// its charges filled in.
    pub fn settle(mut self, receipt: Receipt, actual: &[(BudgetId, Amount)]) -> Receipt {
        match self.held.take() {
            Some(held) => self.purse.settle(held, receipt, actual),
            None => receipt,
        }
    }

    /// Settles only what is held under the budgets that `actual` names, with a receipt of its own.
    pub(crate) fn settle_part(&mut self, receipt: Receipt, actual: &[(BudgetId, Amount)]) {
        let Some(held) = &mut self.held else { return };
        let part = held.split_off(|budget| actual.iter().any(|(named, _cost)| *named == budget));
        self.purse.change(|state| drop(state.bill(part, receipt, actual)));
    }

    /// Holds anew under budgets whose part was settled, all or none. Says whether they could.
    pub(crate) async fn renew(&mut self, asks: &[(BudgetId, Amount)]) -> bool {
        let more = self.purse.hold(self.request, self.payer.clone(), asks).await;
        let Some(mut more) = more.ok().and_then(|mut more| more.held.take()) else { return false };
        let absorbed = self.held.as_mut().is_some_and(|held| held.absorb(&mut more));
        self.purse.release(more);
        absorbed
    }

    /// Gives back all that is held, which has paid for nothing, and holds `asks` instead, all or none. Says whether it could.
    pub(crate) async fn exchange(&mut self, asks: &[(BudgetId, Amount)]) -> bool {
        let Some(unused) = self.held.as_mut().map(|held| held.split_off(|_all| true)) else { return false };
        self.purse.change(|state| drop(state.wallet.settle(unused, &[])));
        self.renew(asks).await
    }

    /// The credit that it holds; `None` once it is settled.
    pub(crate) const fn held(&self) -> Option<&Held> {
        self.held.as_ref()
    }

    /// Whether the call had to wait for credit.
    #[must_use]
    pub const fn waited(&self) -> bool {
        self.waited
    }

    /// What is held under each budget.
    #[must_use]
    pub fn amounts(&self) -> Vec<(BudgetId, Amount)> {
        let parts = self.held.as_ref().map(Wallet::parts).unwrap_or_default();
        parts.iter().map(|part| (part.budget, part.amount)).collect()
    }

    /// The receipt of a call of which nobody said how it ended.
    fn lost(&self) -> Receipt {
        let Billed { tenant, app, key, scenario, user, region } = self.payer.clone();
        let blank = Receipt::blank(ReceiptKind::Call, self.request, self.purse.shared.host.wall(), region);
        Receipt { tenant, app, key, scenario, user, ..blank }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if self.held.is_some() {
            let receipt = self.lost();
            tracing::warn!(request = %self.request, "a hold was never settled; it is released");
            if let Some(held) = self.held.take() {
                drop(self.purse.settle(held, receipt, &[]));
            }
        }
    }
}

impl Purse {
    fn settle(&self, held: Held, receipt: Receipt, actual: &[(BudgetId, Amount)]) -> Receipt {
        self.change(|state| {
            self.count_closed();
            state.bill(held, receipt, actual)
        })
    }

    /// Gives back a hold that paid for nothing.
    fn release(&self, held: Held) {
        self.change(|state| {
            drop(state.wallet.settle(held, &[]));
            self.count_closed();
        });
    }
}

impl State {
    fn bill(&mut self, held: Held, mut receipt: Receipt, actual: &[(BudgetId, Amount)]) -> Receipt {
        let settled = self.wallet.settle(held, actual);
        receipt.charges = settled.charges;
        self.spool.push(settled.incarnation, Arc::new(receipt.clone()));
        receipt
    }
}

/// A call that waits for credit.
#[derive(Debug)]
pub(super) struct Waiting {
    purse: Purse,
    id: WaitId,
    /// The time of its next review.
    until: Mono,
    answer: Option<oneshot::Receiver<Result<Held, Refused>>>,
}

impl Waiting {
    pub(super) const fn new(
        purse: Purse,
        id: WaitId,
        until: Mono,
        answer: oneshot::Receiver<Result<Held, Refused>>,
    ) -> Self {
        Self { purse, id, until, answer: Some(answer) }
    }

    /// The answer. The wallet decides at each review whether the call goes on waiting; `queue` is the time that it may wait
    /// for other calls to end.
    pub(super) async fn answer(mut self, queue: Duration) -> Result<Held, Refusal> {
        while let Some(answer) = &mut self.answer {
            tokio::select! {
                biased;
                answered = answer => {
                    let Ok(answered) = answered else { break };
                    self.answer = None;
                    return answered.map_err(|refused| self.purse.no_hold(refused));
                },
                () = self.purse.shared.host.sleep_until(self.until) => {}
            }
            // No grant can be used while the journal's disk is full.
            if self.purse.shared.journal_full.load(Ordering::Relaxed) {
                return self.end().map_err(|_short| Refusal::StorageFull);
            }
            let now = self.purse.shared.host.now();
            let Some(next) = self.purse.change(|state| state.wallet.review(self.id, queue, now)) else {
                break;
            };
            self.until = next;
        }
        self.end()
    }

    /// Leaves the queue; the answer may have come in the meantime.
    fn end(&mut self) -> Result<Held, Refusal> {
        let gone = Refusal::Unavailable { budget: BudgetId::default() };
        let Some(mut answer) = self.answer.take() else { return Err(gone) };
        if let Ok(answered) = answer.try_recv() {
            return answered.map_err(|refused| self.purse.no_hold(refused));
        }
        let refused = self.purse.change(|state| {
            state.waiting.remove(self.id);
            state.wallet.give_up(self.id)
        });
        match refused {
            Some(refused) => Err(self.purse.no_hold(refused)),
            // Decided between the two looks.
            None => match answer.try_recv() {
                Ok(answered) => answered.map_err(|refused| self.purse.no_hold(refused)),
                Err(_gone) => Err(gone),
            },
        }
    }
}

impl Purse {
    /// A call that waited goes without a hold.
    fn no_hold(&self, refused: Refused) -> Refusal {
        self.count_closed();
        self.refusal(refused)
    }
}

impl Drop for Waiting {
    /// The caller left: its place or its hold is given up.
    fn drop(&mut self) {
        if self.answer.is_none() {
            return;
        }
        if let Ok(held) = self.end() {
            self.purse.release(held);
        }
    }
}
