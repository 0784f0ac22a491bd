//! The bill of a call: its reported usage or an estimate, at the price that its hold was computed with.

use base::{Amount, BudgetId, Code, Feature, Mono, NanoUsd, PriceVersion, Unit, Usage, WallMs};
use wire::call::CallTail;
use wire::catalog::Operation;
use wire::ledger::Outcome;

use super::{CallState, OpenCall};

/// The usage and cost of a call or an attempt, and each budget's charge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CallBill {
    /// Reported or estimated usage.
    pub(super) usage: Usage,
    /// Whether `usage` is an estimate.
    pub(super) estimated: bool,
    /// Identifies the price version that was applied.
    pub(super) price_from: Option<WallMs>,
    pub(super) cost: NanoUsd,
    /// The charge to each budget.
    pub(super) actual: Vec<(BudgetId, Amount)>,
}

impl CallBill {
    /// The bill of a call that ended at `ended` with `tail`.
    pub(super) fn of(open: &OpenCall, tail: &CallTail, ended: Mono) -> Self {
        let operation = open.arrival.operation;
        if operation == Operation::Mcp {
            return Self::of_mcp(open, tail);
        }
        if open.is_suspended() && !base::mutant!(SuspendedResponseCharged) {
            // As an estimate, the first call leaves the worst case to the provider's budgets: no later one may be admitted.
            return Self::of_usage(open, Usage::default(), open.arrival.resumption().is_none(), false);
        }
        let worked = match tail.outcome {
            Outcome::Cut if open.has_failed_in_background(tail) => false,
            Outcome::Complete | Outcome::Cut => true,
            Outcome::CallerGone if base::mutant!(ChargeDropped) => false,
            Outcome::CallerGone if operation == Operation::Realtime && open.times.head.is_none() => false,
            Outcome::CallerGone | Outcome::Lost => tail.reached_upstream,
            Outcome::Failed => false,
        };
        if !worked {
            return Self::of_usage(open, Usage::default(), false, false);
        }
        if operation == Operation::Passthrough {
            return Self::of_usage(open, Usage::default(), false, !open.billing.is_refused);
        }
        let reported = open.final_usage(tail);
        let usage = reported.unwrap_or_else(|| open.estimated_usage(tail, ended));
        Self::of_usage(open, open.complete_usage(usage, ended), reported.is_none(), true)
    }

    /// The bill of an attempt that failed at `ended` and that its upstream may charge for: its reported usage, or else the
    /// worst case.
    pub(super) fn of_overhead(open: &OpenCall, tail: &CallTail, ended: Mono) -> Option<Self> {
        let (attempt, _bound) = open.attempts.last.as_ref()?;
        let mut bill = match tail.usage.filter(|usage| !open.has_only_tools(usage)) {
            Some(reported) => Self::of_usage(open, open.complete_usage(reported, ended), false, true),
            None => {
                let stops = open.details.stream || tail.code == Some(Code::UpstreamUnreachable);
                let (usage, cost) = open.worst_case(tail, stops, ended)?;
                Self { cost, ..Self::of_usage(open, usage, true, true) }
            }
        };
        let payers = open.permit.payers.iter().filter(|payer| payer.pays_overhead(attempt));
        bill.actual =
            payers.map(|payer| (payer.id(), amount(payer.budget.unit, &bill.usage, bill.cost))).collect();
        Some(bill)
    }

    pub(super) fn of_usage(open: &OpenCall, usage: Usage, estimated: bool, worked: bool) -> Self {
        let price = open.price();
        let cost = price
            .map(|price| price.cost(&usage))
            .or(usage.reported_cost)
            .filter(|_| worked)
            .unwrap_or_default();
        let pays = |unit| if worked { amount(unit, &usage, cost) } else { Amount::ZERO };
        let actual = open.payers().map(|payer| (payer.id(), pays(payer.budget.unit))).collect();
        Self { usage, estimated, price_from: price.map(|price| price.from), cost, actual }
    }

    /// A request to an MCP server costs its fixed price if the server may have run it, whatever the client received.
    pub(super) fn of_mcp(open: &OpenCall, tail: &CallTail) -> Self {
        let is_waived = base::mutant!(FailedToolCallFree) && tail.code.is_some();
        Self::of_usage(open, Usage::default(), false, tail.reached_upstream && !is_waived)
    }
}

/// One attempt's charge in a budget's unit.
pub(super) const fn amount(unit: Unit, usage: &Usage, cost: NanoUsd) -> Amount {
    match unit {
        Unit::Requests => Amount(1),
        Unit::Tokens => Amount(usage.input.saturating_add(usage.output).0),
        Unit::InputTokens => Amount(usage.input.0),
        Unit::OutputTokens => Amount(usage.output.0),
        Unit::NanoUsd => Amount(cost.0),
    }
}

impl OpenCall {
    /// The version of the model's price that the last attempt is held and charged by.
    pub(super) fn price(&self) -> Option<&PriceVersion> {
        let (attempt, bound) = self.attempts.last.as_ref()?;
        bound.price(&attempt.candidate.model)
    }

    /// Whether the bill has usage at a model without a price, and no cost that the provider reported.
    pub(super) fn is_unpriced(&self, bill: &CallBill) -> bool {
        self.price().is_none_or(|price| price.extras.is_estimate)
            && bill.usage.reported_cost.is_none()
            && bill.usage != Usage::default()
    }

    /// Adds what an upstream cannot report: the call's images and, if time is priced, the attempt's duration up to the
    /// call's timeout.
    pub(super) fn complete_usage(&self, usage: Usage, ended: Mono) -> Usage {
        let Some((attempt, bound)) = &self.attempts.last else { return usage };
        let timed = self.current.timer.filter(|_| self.price().is_some_and(PriceVersion::counts_seconds));
        let limit = attempt.candidate.model.timeouts.total_ms;
        let busy_ms = timed
            .map_or(0, |timer| timer.busy_ms(ended).min(limit).saturating_sub(self.billing.paid.busy_ms));
        let inference = &attempt.candidate.model.policy.inference;
        // A call in a batch pays for its share of the time.
        let is_share = inference.batching.is_some() && usage.busy_ms > 0;
        let busy_ms = if is_share { busy_ms.min(usage.busy_ms) } else { busy_ms };
        // A KServe server reports no usage, and the edge has measured the recording.
        let (input, audio_input) = match inference.tensors {
            Some(_) => (bound.likely, bound.likely),
            None => (usage.input, usage.audio_input),
        };
        let reported_cost = self.price().map_or(usage.reported_cost, |price| price.reported_cost(&usage));
        let reported_cost = reported_cost.filter(|_cost| !base::mutant!(ReportedCostIgnored));
        let mut usage = bound.extras.complete(Usage {
            input,
            audio_input,
            images: bound.images,
            busy_ms,
            reported_cost,
            ..usage
        });
        // A cost must follow from its receipt, which names a geography only from this level on.
        usage.regional.take_if(|_| !self.services.node.host.formats().supports(Feature::RegionalSurcharge));
        usage
    }
}

impl CallState {
    /// Names the tool in the call's receipts.
    pub fn set_tool(&mut self, tool: Option<&str>) {
        if let Some(open) = &mut self.0 {
            open.billing.tool = tool.map(Into::into);
        }
    }

    /// Makes a call on a passthrough route free if its response has an error status.
    pub fn waive_if_refused(&mut self, status: u16) {
        if let Some(open) = &mut self.0 {
            open.billing.is_refused = status >= 400;
        }
    }

    /// Sets the status in the record of a call that got no response.
    pub fn set_status(&mut self, status: u16) {
        if let Some(open) = &mut self.0 {
            open.response.status = status;
        }
    }
}
