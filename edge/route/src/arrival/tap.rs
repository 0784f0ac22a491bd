//! The link between model verification and one of its calls: it supplies the caller, caps the cost, and collects the bill.
//!
//! Only verification creates a tap. No header or key leads to one, so clients cannot use its caller.

use base::{Code, NanoUsd};
use edge_core::bound::CostBound;
use edge_front::identity::Caller;
use edge_front::rejection::Rejection;
use runtime::Lock;
use telemetry::record::{AttemptRecord, OverheadRecord};
use wire::ledger::Receipt;

/// The caller and the spending cap of one call, and the pipeline's observations of it.
#[derive(Debug)]
pub struct CallTap {
    /// Replaces authentication.
    pub caller: Caller,
    allowance: NanoUsd,
    observed: Lock<TapObservations>,
}

/// The pipeline's observations of a call.
#[derive(Debug, Default)]
pub struct TapObservations {
    /// Set once the call is routed.
    pub bound: Option<CostBound>,
    /// Whether the call was refused because it may cost more than its allowance.
    pub is_over_allowance: bool,
    /// Set once the call is settled.
    pub receipt: Option<Receipt>,
    /// The cost of failed attempts that a provider may bill, which the receipt does not include.
    pub overhead: NanoUsd,
    pub attempts: Vec<AttemptRecord>,
}

impl CallTap {
    pub fn new(caller: Caller, allowance: NanoUsd) -> Self {
        Self { caller, allowance, observed: Lock::default() }
    }

    /// Checks the call's maximum cost against the allowance. A model without a price has no cost to check.
    ///
    /// # Errors
    /// [`Rejection`] if the cost may exceed the allowance.
    pub fn authorize<'a>(
        &self,
        bounds: impl Iterator<Item = &'a CostBound> + Clone,
    ) -> Result<(), Rejection> {
        let mut observed = self.observed.lock();
        observed.bound = bounds.clone().next().copied();
        for bound in bounds.filter(|bound| bound.price_from.is_some()) {
            let Some(cost) = bound.cost else {
                let part = bound.unbounded.unwrap_or("output");
                return Err(Rejection::new(
                    Code::UnboundedCost,
                    format!("the model's settings do not bound its {part}"),
                ));
            };
            if cost > self.allowance {
                observed.is_over_allowance = true;
                let message = format!(
                    "the call may cost {cost}, and {} of the spending cap is available",
                    self.allowance
                );
                return Err(Rejection::new(Code::BudgetExceeded, message));
            }
        }
        Ok(())
    }

    /// Keeps the settled call's receipt, the bound of its last attempt, and its attempts.
    pub fn record(
        &self,
        receipt: &Receipt,
        bound: Option<CostBound>,
        overhead: &[OverheadRecord],
        attempts: Vec<AttemptRecord>,
    ) {
        let mut observed = self.observed.lock();
        observed.bound = bound.or(observed.bound);
        observed.receipt = Some(receipt.clone());
        observed.overhead = overhead.iter().fold(NanoUsd(0), |sum, attempt| sum.saturating_add(attempt.cost));
        observed.attempts = attempts;
    }

    pub fn take(&self) -> TapObservations {
        std::mem::take(&mut *self.observed.lock())
    }
}
