//! The hold of a route at a lower output cap.

use base::{Amount, Tokens};
use edge_core::bound::{CallSize, CostBound};

use super::CallRoute;
use crate::pipeline::convert::ParsedCall;
use crate::snapshot::budgets::PayingBudget;

impl CallRoute {
    /// The most output tokens that any of the route's models may write; zero if the call takes no output cap.
    pub(crate) fn max_output(&self, call: &ParsedCall) -> Tokens {
        let outputs = self.bounds.iter().filter_map(|(_model, bound)| bound.output);
        outputs.max().filter(|_most| call.accepts_cap()).unwrap_or_default()
    }

    /// Whether a budget pays for only some of the route's models, so that the call can continue without that budget.
    pub(crate) fn has_optional_payer(&self) -> bool {
        self.payers.iter().any(|payer| self.bounds.iter().any(|(model, _bound)| !payer.pays_for(*model)))
    }

    /// The largest output cap at which `payer` holds no more than `most`; zero if there is none.
    pub(crate) fn largest_cap(&self, call: &ParsedCall, payer: &PayingBudget, most: Amount) -> Tokens {
        let (mut fits, mut too_large) = (0, self.max_output(call).0.saturating_add(1));
        while too_large - fits > 1 {
            let middle = fits + (too_large - fits) / 2;
            if self.hold_at(call, payer, Tokens(middle)).is_some_and(|hold| hold <= most) {
                fits = middle;
            } else {
                too_large = middle;
            }
        }
        Tokens(fits)
    }

    /// The amount that `payer` holds if the output cap is lowered to `cap`.
    pub(crate) fn hold_at(&self, call: &ParsedCall, payer: &PayingBudget, cap: Tokens) -> Option<Amount> {
        let paid = self
            .resolved_route
            .candidates()
            .filter(|model| self.may_use(model) && payer.pays_for(model.index));
        let holds = paid.filter_map(|candidate| {
            let size = call.size(&candidate.model);
            let size = CallSize { cap: Some(size.cap.map_or(cap, |given| given.min(cap))), ..size };
            CostBound::of(&size, call.operation(), &candidate.model, true, self.at).hold(&payer.budget)
        });
        holds.max()
    }
}
