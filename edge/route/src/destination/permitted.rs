//! The models that a call may be dispatched to, and the budgets that pay there.

use std::ops::Deref;
use std::sync::Arc;

use edge_core::bound::CostBound;
use edge_core::plan::{McpRoutes, ModelCandidate};
use edge_front::identity::Caller;
use edge_front::ingress::headers::Attribution;
use edge_front::snapshot::budgets::{self, PayingBudget};

use super::Destination;

/// The index of each model that has passed the check, with the call's cost bound there. No model can be added.
#[derive(Debug)]
pub(crate) struct PermittedModels(Vec<(usize, CostBound)>);

impl PermittedModels {
    pub(crate) fn new(destinations: &[(Destination<'_>, CostBound)]) -> Self {
        Self(destinations.iter().map(|(destination, bound)| (destination.model.index, *bound)).collect())
    }

    /// The `model` as a destination, if it is among these.
    pub(crate) fn destination<'a>(&self, model: &'a Arc<ModelCandidate>) -> Option<Destination<'a>> {
        self.0
            .iter()
            .any(|(index, _bound)| *index == model.index)
            .then_some(Destination { model, baseline: None })
    }

    pub(crate) fn retain(&mut self, keeps: impl FnMut(&(usize, CostBound)) -> bool) {
        self.0.retain(keeps);
    }

    pub(crate) fn bounds_mut(&mut self) -> impl Iterator<Item = (&usize, &mut CostBound)> {
        self.0.iter_mut().map(|(model, bound)| (&*model, bound))
    }
}

impl Deref for PermittedModels {
    type Target = [(usize, CostBound)];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'a> Destination<'a> {
    /// The exception to the check: an MCP server for the messages that fetch its lists and maintain its sessions. A client
    /// causes those only at servers that the check has offered to it.
    pub fn for_mcp_control(routes: &'a McpRoutes) -> Option<Self> {
        Some(Self { model: routes.route(None).candidates().next()?, baseline: None })
    }

    /// The other exception: a request that only cancels or deletes a response which `model` has made.
    pub const fn for_cleanup(model: &'a Arc<ModelCandidate>) -> Self {
        Self { model, baseline: None }
    }
}

/// All budgets that pay for a call that one of `destinations` serves.
pub fn payers<'a>(
    caller: &Caller,
    attribution: &Attribution,
    destinations: impl Iterator<Item = Destination<'a>> + Clone,
) -> Vec<PayingBudget> {
    let models = destinations
        .map(|one| (one.model.as_ref(), one.baseline.filter(|_| !base::mutant!(CanaryOutsideBudget))));
    budgets::payers(caller.principal(), attribution, models, caller.snapshot().model_budgets())
}
