//! Bills a realtime session per response: each gets its own receipt, and the budgets then hold again for the next.

use base::{Mono, RequestId, Tokens, Usage};
use wire::call::CallTail;
use wire::ledger::{Outcome, Receipt};

use super::{CallBill, CallState, SettledCall};
use crate::pipeline::admission::thresholds;
use crate::pipeline::convert::ParsedCall;
use crate::pipeline::observe;

/// The totals that a session's earlier receipts cover.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PaidInstalments {
    pub(super) tokens: Tokens,
    pub(super) busy_ms: u32,
    /// The end time and input tokens of the last response. The next response reads that input again.
    pub(super) last: Option<(Mono, Tokens)>,
}

impl CallState {
    /// Bills one response, by estimate if it reported no `usage`. Returns whether the budgets hold for another.
    pub(crate) async fn settle_instalment(&mut self, call: &ParsedCall, usage: Option<Usage>) -> bool {
        let Some(open) = self.0.as_deref_mut() else { return false };
        let (edge, ended) = (&open.edge, open.edge.host.now());
        let tail = CallTail { usage, ..CallTail::without_usage(Outcome::Complete, None, true, Vec::new()) };
        let mut bill = CallBill::of(open, &tail, ended);
        // Overhead-only budgets hold once for the whole session, so only budgets that pay for responses take the risk.
        for (budget, worst) in
            open.remaining_risk(&bill, &tail, ended).into_iter().flat_map(|risk| risk.actual)
        {
            bill.actual
                .iter_mut()
                .filter(|(paying, _)| *paying == budget)
                .for_each(|(_, amount)| *amount = worst);
        }
        let receipt = Receipt {
            request: RequestId::new(edge.host.wall(), edge.rng.next_u128()),
            ..open.receipt(&bill, Outcome::Complete, None)
        };
        let settled = SettledCall { open, receipt: &receipt, ended };
        edge.metrics.closed(&settled);
        observe::record_settled(edge, &settled);
        open.paid.tokens =
            open.paid.tokens.saturating_add(bill.usage.input).saturating_add(bill.usage.output);
        open.paid.last = Some((ended, bill.usage.input));
        open.paid.busy_ms = open.paid.busy_ms.saturating_add(bill.usage.busy_ms);
        let payers: Vec<_> = open.payers().cloned().collect();
        let amounts: Vec<_> = open
            .hold_amounts()
            .iter()
            .copied()
            .filter(|(id, _most)| payers.iter().any(|payer| payer.id() == *id))
            .collect();
        open.end_intent();
        let Some(hold) = &mut open.permit.hold else { return false };
        hold.settle_part(receipt, &bill.actual);
        thresholds::evaluate(call, &payers, open.caller.principal(), &edge.budgets).refused.is_none()
            && (amounts.is_empty() || hold.renew(&amounts).await)
            && open.record_intent(true)
    }
}
