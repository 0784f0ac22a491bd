//! Overhead: failed attempts that a provider may bill anyway, after a timeout, a broken link or an unusable response.
//! The client does not pay for them. The provider's budgets do, with a separate receipt, and must hold again before
//! that provider is retried. Otherwise retries could overspend them.

use base::{Code, Mono, Name, TenantName, Usage};
use edge_core::plan::TargetAttempt;
use egress::CallError;
use telemetry::record::OverheadRecord;
use wire::ledger::{Outcome, Receipt, ReceiptKind};

use super::{CallBill, CallState, OpenCall};

impl CallState {
    /// Renews the holds of the attempt's provider budgets if an earlier attempt used them up. Returns whether the
    /// attempt is covered.
    pub(crate) async fn renew_provider_holds(&mut self, attempt: &TargetAttempt) -> bool {
        let has_given_up_holds =
            |open: &OpenCall| !open.attempts.overhead.is_empty() || open.segments.is_some();
        let Some(open) = self.0.as_mut().filter(|open| has_given_up_holds(open)) else { return true };
        let permit = &mut open.permit;
        let Some(hold) = &mut permit.hold else { return false };
        let held = hold.amounts();
        let mut amounts = permit.hold_amounts.clone();
        amounts.retain(|(budget, most)| {
            let pays =
                permit.payers.iter().any(|payer| payer.id() == *budget && payer.pays_overhead(attempt));
            pays && most.0 > 0 && held.iter().all(|(holding, _amount)| holding != budget)
        });
        // Boxed, so that calls without a retry do not carry its state.
        amounts.is_empty() || Box::pin(hold.renew(&amounts)).await
    }
}

impl OpenCall {
    /// The bill of the attempt in progress, which failed; `None` when it reported no usage and no provider can charge for it.
    pub(super) fn overhead_bill(&self, failed: &CallError, now: Mono) -> Option<CallBill> {
        let is_reported = failed.tail.usage.is_some_and(|usage| usage != Usage::default());
        let is_billable = is_reported || (self.attempts.provider().is_some() && may_be_billed(failed));
        CallBill::of_overhead(self, &failed.tail, now)
            .filter(|_| is_billable && !base::mutant!(OverheadUnpaid))
    }

    /// Charges overhead of the last attempt to its provider's budgets, with a receipt of its own.
    pub(super) fn pay_overhead(&mut self, bill: &CallBill, outcome: Outcome, code: Option<Code>) {
        let mut receipt = Receipt {
            kind: ReceiptKind::Overhead,
            tenant: TenantName::mesh(),
            tenant_generation: 0,
            app: Name::mesh(),
            key: Name::mesh(),
            scenario: None,
            user: None,
            attempts: 1,
            ..self.receipt(bill, outcome, code)
        };
        receipt.routing.all_tags = Default::default();
        receipt.routing.attributes = Default::default();
        self.services.reporter.metrics.charged_at_provider(&receipt);
        let tokens = bill.usage.input.saturating_add(bill.usage.output);
        let cost = bill.cost;
        let remainder = outcome != Outcome::Failed;
        self.attempts.overhead.extend(self.attempts.provider().map(|provider| OverheadRecord {
            provider,
            tokens,
            cost,
            remainder,
        }));
        if let Some(hold) = &mut self.permit.hold {
            hold.settle_part(receipt, &bill.actual);
        }
    }
}

/// Providers do not bill requests that they reject, whether by an error status or by an equivalent error in a
/// successful response.
fn may_be_billed(failed: &CallError) -> bool {
    let failure = &failed.failure;
    let refused = failure.upstream_status.is_some_and(|status| status >= 300)
        || matches!(failure.code, Code::UpstreamRateLimited | Code::UpstreamAuth | Code::ModelOverloaded)
        || matches!(failure.code, Code::InvalidRequest | Code::ContextTooLong);
    failed.tail.reached_upstream && !refused
}
