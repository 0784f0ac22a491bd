//! Bills a realtime session per response: each gets its own receipt, and the budgets then hold again for the next.

use base::{Mono, RequestId, Tokens, Usage};
use edge_route::convert::ParsedCall;
use edge_route::routing::session::SessionRoute;
use wire::call::CallTail;
use wire::ledger::{Outcome, Receipt};

use super::{CallBill, CallState};
use crate::admission::thresholds;

/// The totals that a session's earlier receipts cover.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PaidInstalments {
    pub(super) busy_ms: u32,
    /// The end time and input tokens of the last response. The next response reads that input again.
    pub(super) last: Option<(Mono, Tokens)>,
}

impl CallState {
    /// Bills one response, by estimate if it reported no `usage`. Returns whether the budgets hold for another.
    pub async fn settle_instalment(&mut self, call: &ParsedCall, usage: Option<Usage>) -> bool {
        let Some(open) = self.0.as_deref_mut() else { return false };
        let services = &open.services;
        let ended = open.services.now();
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
            request: RequestId::new(services.node.host.wall(), services.node.rng.next_u128()),
            ..open.receipt(&bill, Outcome::Complete, None)
        };
        open.report(&receipt, ended);
        if let Some((attempt, _bound)) = &open.attempts.last {
            let tokens = bill.usage.input.saturating_add(bill.usage.output);
            services.admission.count_tokens(&open.caller, &attempt.candidate.bindings.limiter, tokens);
        }
        open.billing.paid.last = Some((ended, bill.usage.input));
        open.billing.paid.busy_ms = open.billing.paid.busy_ms.saturating_add(bill.usage.busy_ms);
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
        thresholds::evaluate(call, &payers, open.caller.principal(), &services.budgets).refused.is_none()
            && (amounts.is_empty() || hold.renew(&amounts).await)
            && open.record_intent(true)
    }

    /// Moves a session between two responses to the budgets and prices of `next`. A hold that it has (`is_held`) stays if
    /// its amounts do. Returns whether the budgets hold for another response.
    pub async fn readmit(&mut self, call: &mut ParsedCall, next: SessionRoute, is_held: bool) -> bool {
        let SessionRoute { caller, model, mut route } = next;
        let Some((open, bound)) = self.0.as_deref_mut().zip(route.bound(&model).copied()) else {
            return false;
        };
        if base::mutant!(SessionKeepsPayers) {
            return is_held;
        }
        if let Some((attempt, own)) = &mut open.attempts.last {
            (attempt.candidate, *own) = (model, bound);
        }
        (open.caller, open.details.rule) = (caller, call.rule().cloned());
        if is_held && route.hold_amounts() == open.permit.hold_amounts {
            open.permit.payers = route.payers().to_vec();
            return thresholds::evaluate(
                call,
                route.payers(),
                open.caller.principal(),
                &open.services.budgets,
            )
            .refused
            .is_none();
        }
        open.end_intent();
        open.permit.exchange_hold(&open.services.admission, &open.caller, call, &mut route).await.is_ok()
            && open.record_intent(true)
    }
}
