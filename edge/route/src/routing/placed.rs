//! The placed models of a route, whose replicas come and go while a call waits.

use std::sync::Arc;
use std::time::Duration;

use base::Code;
use edge_core::plan::{ModelCandidate, ModelRole, ResolvedRoute};
use edge_front::rejection::Rejection;
use wire::catalog::{Catalog, Replica};
use wire::regions::StartState;

use super::{CallRoute, RouteError, Router, RoutingContext, route_over};

/// The retry delay of a call whose model has no replica.
const RETRY_AFTER: Duration = Duration::from_secs(5);

impl CallRoute {
    /// The model for whose start the call may wait: the first that it found without a replica, or else any placed one.
    pub fn awaited_model(&self) -> Option<&Arc<ModelCandidate>> {
        let missed = self.placed_models().find(|model| Some(model.index) == self.steering_context.missed);
        missed.or_else(|| self.placed_models().next())
    }

    /// The replicas of the placed models that `catalog` lists within the call's residency.
    pub fn listed_replicas(&self, catalog: &Catalog) -> Vec<Replica> {
        let models = self.placed_models().filter_map(|model| catalog.models.get(model.pool_name()));
        let replicas = models.flat_map(|model| &model.replicas);
        replicas.filter(|replica| self.steering_context.residency.allows(&replica.region)).cloned().collect()
    }

    /// The call's route with the replicas that `catalog` lists. All other settings stay as they were on arrival.
    pub fn with_replicas_of(&self, catalog: &Catalog) -> Arc<ResolvedRoute> {
        Arc::new(self.resolved_route.with_replicas_of(catalog, &self.region))
    }

    /// Routes the call again among its placed models in `current`, and forgets its failures.
    ///
    /// # Errors
    /// [`RouteError`] if no model can take the call; the route is then unchanged.
    pub fn reroute(
        &mut self,
        current: &Arc<ResolvedRoute>,
        context: &RoutingContext<'_>,
    ) -> Result<(), RouteError> {
        let role = if self.is_last_resort { ModelRole::LastResort } else { context.target_role() };
        let mut fresh = route_over(current, role, context)?;
        fresh.bounds.retain(|(index, _bound)| self.placed_models().any(|model| model.index == *index));
        if fresh.bounds.is_empty() {
            let message = "The model's servers have started, but cannot take this request.";
            return Err(RouteError::Refused(Code::NoTarget, message.to_owned()));
        }
        let Self { plan, bounds, resolved_route, .. } = *fresh;
        self.plan = plan;
        self.bounds = bounds;
        self.resolved_route = resolved_route;
        self.steering_context.unavailable_reason = None;
        Ok(())
    }

    /// Marks the route as that of a last resort.
    pub const fn mark_last_resort(&mut self) {
        self.is_last_resort = true;
    }

    /// A pinned call has none, because central does not start replicas in a region that a client chooses.
    fn placed_models(&self) -> impl Iterator<Item = &Arc<ModelCandidate>> {
        self.resolved_route.candidates().filter(|candidate| {
            let placement = candidate.model.serving.placement.as_ref();
            placement.is_some_and(|profile| profile.may_run_within(&self.steering_context.residency))
                && !self.is_pinned()
                && self.may_use(candidate)
                && self.gate.admits(candidate.index, self.gate.default_cause())
        })
    }
}

impl Router {
    /// Whether central has asked for a replica of `model` that is not ready yet.
    ///
    /// # Errors
    /// The client's error if no replica can start.
    pub fn is_starting(&self, model: &ModelCandidate) -> Result<bool, Rejection> {
        let plan = self.regions.plan.borrow();
        let cause = match plan.notice.starts.get(model.pool_name()) {
            _any if !plan.is_current(self.node.host.now()) => {
                "none can start while central is unreachable. Retry later."
            }
            None => return Ok(false),
            Some(StartState::Starting) => return Ok(true),
            Some(StartState::NotApplied) => {
                "automatic placement is off. Ask your operator to run `portolan models placement auto on`."
            }
            Some(StartState::NoRegion) => {
                "no region where it may run has a placement driver in service. Ask your operator to run `portolan models placement status`."
            }
            Some(StartState::NoSuitableNode) => {
                "no node has suitable GPUs. Ask your operator to run `portolan models placement status`."
            }
            Some(StartState::Failing) => {
                "its servers fail to start. Ask your operator to run `portolan models placement status`."
            }
        };
        Err(no_replica(cause))
    }
}

/// The error of a call whose model has no replica. `cause` completes its sentence.
pub fn no_replica(cause: &str) -> Rejection {
    let message = format!("No server for this model is available, and {cause}");
    Rejection::new(Code::NoTarget, message).retry_after(RETRY_AFTER)
}
