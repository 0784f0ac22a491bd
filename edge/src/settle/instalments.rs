//! A session pays response by response: each gets a receipt of its own, and the budgets hold anew for the next.

use base::{RequestId, Tokens, Usage};
use wire::call::Tail;
use wire::ledger::{Outcome, Receipt};

use super::{Account, Bill, Closed};
use crate::convert::Call;
use crate::{record, thresholds};

/// What a session's earlier receipts cover.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Paid {
    pub(super) tokens: Tokens,
    pub(super) busy_ms: u32,
}

impl Account {
    /// Pays for one response, by its bounds where it told no `usage`. Says whether the budgets hold for another.
    pub(crate) async fn instalment(&mut self, call: &Call, usage: Option<Usage>) -> bool {
        let Some(open) = self.0.as_deref_mut() else { return false };
        let (edge, ended) = (&open.edge, open.edge.host.now());
        let tail =
            Tail { outcome: Outcome::Complete, code: None, usage, reached_upstream: true, hops: Vec::new() };
        let bill = Bill::of(open, &tail, ended);
        let receipt = Receipt {
            request: RequestId::new(edge.host.wall(), edge.dice.draw_wide()),
            ..open.receipt(&bill, Outcome::Complete, None)
        };
        let closed = Closed { open, receipt: &receipt, ended };
        edge.metrics.closed(&closed);
        record::keep(edge, &closed);
        open.paid.tokens =
            open.paid.tokens.saturating_add(bill.usage.input).saturating_add(bill.usage.output);
        open.paid.busy_ms = open.paid.busy_ms.saturating_add(bill.usage.busy_ms);
        let payers: Vec<_> = open.payers().cloned().collect();
        let asks: Vec<_> = open
            .asks()
            .iter()
            .copied()
            .filter(|(id, _most)| payers.iter().any(|payer| payer.id() == *id))
            .collect();
        let Some(hold) = &mut open.permit.hold else { return false };
        hold.settle_part(receipt, &bill.actual);
        thresholds::reached(call, &payers, open.caller.principal(), &edge.purse).refused.is_none()
            && (asks.is_empty() || hold.renew(&asks).await)
    }
}
