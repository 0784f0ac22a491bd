//! What a call comes to, from what its upstream reported or, where it reported nothing, from what bounds it.

use base::{Amount, BudgetId, Mono, NanoUsd, PriceVersion, Tokens, Unit, Usage, WallMs};
use wire::call::Tail;
use wire::catalog::{Dialect, Operation};
use wire::ledger::Outcome;

use super::Open;
use super::metered::Stopped;

/// What a call comes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Bill {
    /// What it used, reported or bounded.
    pub(super) usage: Usage,
    /// Whether `usage` is a bound.
    pub(super) estimated: bool,
    /// Which version of the model's price it is computed with.
    pub(super) price_from: Option<WallMs>,
    /// Money.
    pub(super) cost: NanoUsd,
    /// What each budget pays.
    pub(super) actual: Vec<(BudgetId, Amount)>,
}

impl Bill {
    /// The bill of a call that ended at `ended` as `tail` says.
    pub(super) fn of(open: &Open, tail: &Tail, ended: Mono) -> Self {
        let bound = open.attempt.as_ref().map(|(_, bound)| bound);
        let operation = open.arrival.operation;
        // Sound is priced by its characters or its seconds, which are counted here and which few servers report.
        let is_measured = operation == Operation::Speech || operation.hears();
        let input =
            bound
                .and_then(|bound| {
                    if is_measured && bound.likely > Tokens(0) { Some(bound.likely) } else { bound.input }
                })
                .unwrap_or_default();
        let output = bound.and_then(|bound| bound.output);
        let worked = match tail.outcome {
            Outcome::Complete | Outcome::Cut => true,
            Outcome::CallerGone if base::mutant!(ChargeDropped) => false,
            Outcome::CallerGone if operation == Operation::Realtime && open.times.head.is_none() => false,
            Outcome::CallerGone | Outcome::Lost => tail.reached_upstream,
            Outcome::Failed => false,
        };
        if !worked {
            return Self::of_usage(open, Usage::default(), false, false);
        }
        let reports_early =
            open.attempt.as_ref().is_some_and(|(of, _)| of.candidate.model.dialect != Dialect::Openai);
        match (tail.usage, &open.stopped) {
            // Its output has a token for each byte since the last report, which may be more than the model could write.
            (Some(so_far), stopped) if reports_early && open.stream && tail.outcome != Outcome::Complete => {
                let most = stopped.as_ref().map(|stopped| stopped.written).max(output);
                let usage =
                    Usage { output: most.map_or(so_far.output, |most| most.min(so_far.output)), ..so_far };
                Self::of_usage(open, open.with_pieces(usage, ended), true, true)
            }
            (Some(reported), _) => Self::of_usage(open, open.with_pieces(reported, ended), false, true),
            (None, Some(Stopped { written, .. })) => {
                let likely = bound.map(|bound| bound.likely).unwrap_or_default();
                let usage = open.with_pieces(Usage::of_text(likely, *written), ended);
                Self::of_usage(open, usage, true, true)
            }
            (None, None) if open.sent.pieces > 0 => {
                // A byte-level tokenizer never puts more tokens into a text than it has bytes.
                let sent = Tokens(open.sent.bytes);
                let output = output.map_or(sent, |most| most.min(sent));
                let usage = open.with_pieces(Usage::of_text(input, output), ended);
                Self::of_usage(open, usage, true, true)
            }
            (None, None) => {
                let usage = open.with_pieces(Usage::of_text(input, output.unwrap_or_default()), ended);
                let pays = |id| open.payers().any(|payer| payer.id() == id);
                let held = open.asks().iter().filter(|(id, _most)| pays(*id)).copied().collect();
                Self { actual: held, ..Self::of_usage(open, usage, true, true) }
            }
        }
    }

    /// The bill of an attempt that failed at `ended` and that its provider may charge for: what was reported, or else the most
    /// that it can have cost.
    pub(super) fn of_overhead(open: &Open, reported: Option<Usage>, ended: Mono) -> Option<Self> {
        let (attempt, bound) = open.attempt.as_ref()?;
        let most = Usage::of_text(bound.input.unwrap_or_default(), bound.output.unwrap_or_default());
        let usage = open.with_pieces(reported.unwrap_or(most), ended);
        let mut bill = Self::of_usage(open, usage, reported.is_none(), true);
        if let Some(dearest) = bound.amount(Unit::NanoUsd).filter(|_| bill.estimated) {
            bill.cost = NanoUsd(dearest.0);
        }
        let payers = open.permit.payers.iter().filter(|payer| payer.pays_overhead(attempt));
        bill.actual =
            payers.map(|payer| (payer.id(), amount(payer.budget.unit, &usage, bill.cost))).collect();
        Some(bill)
    }

    fn of_usage(open: &Open, usage: Usage, estimated: bool, worked: bool) -> Self {
        let price = open.price();
        let cost = price.filter(|_| worked).map_or(NanoUsd(0), |price| price.cost(&usage));
        let pays = |unit| if worked { amount(unit, &usage, cost) } else { Amount::ZERO };
        let actual = open.payers().map(|payer| (payer.id(), pays(payer.budget.unit))).collect();
        Self { usage, estimated, price_from: price.map(|price| price.from), cost, actual }
    }
}

/// What one attempt comes to in a budget's unit.
const fn amount(unit: Unit, usage: &Usage, cost: NanoUsd) -> Amount {
    match unit {
        Unit::Requests => Amount(1),
        Unit::Tokens => Amount(usage.input.saturating_add(usage.output).0),
        Unit::InputTokens => Amount(usage.input.0),
        Unit::OutputTokens => Amount(usage.output.0),
        Unit::NanoUsd => Amount(cost.0),
    }
}

impl Open {
    /// The version of the model's price that the last attempt is held and charged by.
    pub(super) fn price(&self) -> Option<&PriceVersion> {
        let (attempt, bound) = self.attempt.as_ref()?;
        bound.price(&attempt.candidate.model)
    }

    /// What an upstream reported, and what it cannot know: the call's images, and how long the attempt took where that
    /// costs, which is no longer than the call may.
    pub(super) fn with_pieces(&self, usage: Usage, ended: Mono) -> Usage {
        let Some((attempt, bound)) = &self.attempt else { return usage };
        let timed = self.trying.filter(|_| self.price().is_some_and(PriceVersion::counts_seconds));
        let most = attempt.candidate.model.timeouts.total_ms;
        let busy_ms =
            timed.map_or(0, |trying| trying.busy_ms(ended).min(most).saturating_sub(self.paid.busy_ms));
        Usage { images: bound.images, busy_ms, ..usage }
    }
}
