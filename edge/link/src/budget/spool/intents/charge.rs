//! An attempt in flight, and the receipts that it leaves if the process dies.
//!
//! The client's budgets pay an estimate. The provider may have billed more, since the end of the response was not
//! observed, so its strict budgets pay all that they held.

use std::time::Duration;

use base::{Amount, BudgetId, Incarnation, NanoUsd, PriceVersion, Tokens, Unit, Usage, WindowId};
use serde::{Deserialize, Serialize};
use wire::ledger::{Charge, Receipt, ReceiptKind};

use super::PROGRESS_INTERVAL;

/// The most output tokens per second that are charged unseen. Large hosted models reach about this; a higher measured
/// speed may come from cached responses, and the client is not to blame for the crash.
const MAX_PER_SECOND: Tokens = Tokens(300);

/// An attempt that is dispatched and has no receipt yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AttemptIntent {
    /// The incarnation of the request's hold; `None` when no budget pays for it.
    pub incarnation: Option<Incarnation>,
    /// The crash receipt as of the dispatch: the estimated input, the output of a stream's earlier segments, no cost
    /// and no charges.
    pub receipt: Receipt,
    /// The dispatch time, in milliseconds since the process started.
    pub begun_ms: u64,
    /// Whether the model may not have started on it: it waits in a queue, or is a session between responses. The client
    /// then pays only once there is progress.
    pub waiting: bool,
    /// Whether output is sent as it is generated, so that there is none before the first progress mark.
    pub streams: bool,
    /// The model's usual output in one second.
    pub per_second: Tokens,
    pub price: Option<PriceVersion>,
    pub output_cap: Option<Tokens>,
    pub budgets: Vec<HeldBudget>,
    pub progress: Option<OutputProgress>,
}

/// The hold under one budget.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct HeldBudget {
    pub budget: BudgetId,
    pub window: WindowId,
    pub held: Amount,
    pub unit: Unit,
    /// Whether the budget pays for this attempt's response.
    pub pays_response: bool,
    /// Whether the budget belongs to this attempt's provider.
    pub of_provider: bool,
}

/// The output that a response had at a time, in milliseconds since the process started.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct OutputProgress {
    pub(super) output: Tokens,
    pub(super) at_ms: u64,
}

impl AttemptIntent {
    pub(super) fn holds_credit(&self) -> bool {
        self.budgets.iter().any(|budget| budget.held > Amount::ZERO)
    }

    /// The receipts of a process that last ran at `alive_ms`: the client's, and one for the rest of the provider's
    /// holds.
    pub(super) fn into_receipts(self, alive_ms: u64) -> impl Iterator<Item = Receipt> {
        let elapsed = Duration::from_millis(alive_ms.saturating_sub(self.begun_ms));
        let started = !self.waiting || self.progress.is_some();
        let usage = if started { self.usage(elapsed) } else { Usage::default() };
        let cost = self.price.as_ref().filter(|_| started).map_or(NanoUsd(0), |price| price.cost(&usage));
        let mut charges = Vec::new();
        let mut rest = Vec::new();
        let mut rest_cost = NanoUsd(0);
        for &HeldBudget { budget, window, held, unit, pays_response, of_provider } in &self.budgets {
            let owed = if started && pays_response { in_unit(unit, &usage, cost) } else { Amount::ZERO };
            if owed > Amount::ZERO {
                charges.push(Charge {
                    budget,
                    window,
                    amount: owed.min(held),
                    overrun: owed.saturating_sub(held),
                });
            }
            if of_provider && held > owed {
                rest.push(Charge {
                    budget,
                    window,
                    amount: held.saturating_sub(owed),
                    overrun: Amount::ZERO,
                });
                if unit == Unit::NanoUsd {
                    rest_cost = rest_cost.max(NanoUsd(held.0.saturating_sub(cost.0)));
                }
            }
        }
        let of = &self.receipt;
        let at = of.at.plus(elapsed);
        let providers = (!rest.is_empty()).then(|| Receipt {
            model: of.model.clone(),
            provider: of.provider.clone(),
            cost: rest_cost,
            charges: rest,
            ..Receipt::blank(ReceiptKind::Crash, of.request, at, of.region.clone())
        });
        let callers = started.then_some(Receipt { at, usage, cost, charges, ..self.receipt });
        callers.into_iter().chain(providers)
    }

    fn usage(&self, elapsed: Duration) -> Usage {
        let (seen, unseen) = match self.progress {
            // Output more than `PROGRESS_INTERVAL` after the mark would have produced another mark.
            Some(OutputProgress { output, at_ms }) => {
                let until_mark = Duration::from_millis(at_ms.saturating_sub(self.begun_ms));
                (output, elapsed.saturating_sub(until_mark).min(PROGRESS_INTERVAL))
            }
            None if self.streams => (Tokens(0), Duration::ZERO),
            None => (Tokens(0), elapsed),
        };
        let more = unseen.as_millis().saturating_mul(self.per_second.min(MAX_PER_SECOND).0.into()) / 1_000;
        let output = seen.saturating_add(Tokens(u64::try_from(more).unwrap_or(u64::MAX)));
        let timed = self.price.as_ref().is_some_and(PriceVersion::counts_seconds);
        Usage {
            output: self
                .output_cap
                .map_or(output, |cap| output.min(cap))
                .saturating_add(self.receipt.usage.output),
            busy_ms: if timed { u32::try_from(elapsed.as_millis()).unwrap_or(u32::MAX) } else { 0 },
            ..self.receipt.usage
        }
    }
}

const fn in_unit(unit: Unit, usage: &Usage, cost: NanoUsd) -> Amount {
    match unit {
        Unit::Requests => Amount(1),
        Unit::Tokens => Amount(usage.input.saturating_add(usage.output).0),
        Unit::InputTokens => Amount(usage.input.0),
        Unit::OutputTokens => Amount(usage.output.0),
        Unit::NanoUsd => Amount(cost.0),
    }
}
