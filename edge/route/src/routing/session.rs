//! Routes an open realtime session again, to the model that it is connected to.

use std::sync::Arc;

use base::{Code, RegionName};
use edge_core::plan::{ModelCandidate, ModelRole, ResolvedRoute, TargetAttempt};
use edge_front::identity::Caller;
use wire::catalog::policy::replica::ReplicaTags;

use super::{CallRoute, RouteError, Router, RoutingContext, rollouts, rules, serving_region};
use crate::arrival::Arrival;
use crate::convert::ParsedCall;
use crate::destination::Approach;
use crate::route_trace::RouteTrace;

/// The upstream that a session is connected to, which no later configuration changes.
#[derive(Debug)]
pub struct SessionUpstream {
    pub attempt: TargetAttempt,
    /// The tags that its replica is known to have.
    pub tags: ReplicaTags,
}

/// A session's caller, model and budgets under one configuration.
#[derive(Debug)]
pub struct SessionRoute {
    pub caller: Caller,
    pub model: Arc<ModelCandidate>,
    pub route: Box<CallRoute>,
}

impl Router {
    /// Selects the session's rule and checks its model, under the configuration of `caller`.
    ///
    /// # Errors
    /// [`RouteError`] if the session must end.
    pub fn route_session(
        &self,
        arrival: &Arrival,
        caller: &Caller,
        call: &mut ParsedCall,
        upstream: &SessionUpstream,
    ) -> Result<SessionRoute, RouteError> {
        let trace = &RouteTrace::default();
        call.set_rule_outcome(None);
        call.set_rule_outcome(rules::select(self, arrival, caller, call, trace));
        let context = &RoutingContext::new(self, arrival, caller, call, trace);
        let own = super::resolve(context)?;
        let with_canaries = rollouts::with_canaries(&own, caller.routes());
        let own = with_canaries.as_ref().unwrap_or(&own);
        let former = caller
            .routes()
            .model(upstream.attempt.candidate.model.name.as_str())
            .cloned()
            .map(ResolvedRoute::of_model);
        let routes = [
            (Some(own), context.target_role()),
            (own.last_resort().map(AsRef::as_ref), ModelRole::LastResort),
            (former.as_ref(), ModelRole::FormerTarget),
        ];
        let found = routes.into_iter().find_map(|(route, role)| {
            Some((route?, role, route?.candidates().find(|model| upstream.serves(model))?))
        });
        let (route, role, model) = found.ok_or_else(|| {
            let why = "The model of this session is no longer available to it. Open a new session.";
            RouteError::Refused(Code::ModelNotFound, why.to_owned())
        })?;
        let checked = context.sender().check(model, Approach::new(route, role, model));
        let destination = checked.map_err(|denial| RouteError::of_denial(denial, route, context))?;
        upstream.check_place(model, &self.node.region, context)?;
        Ok(SessionRoute {
            caller: caller.clone(),
            model: Arc::clone(model),
            route: super::route_to(destination, context)?,
        })
    }
}

impl SessionUpstream {
    fn serves(&self, other: &ModelCandidate) -> bool {
        let TargetAttempt { candidate, path } = &self.attempt;
        candidate.served_name() == other.served_name()
            && candidate.client_provider == other.client_provider
            && (!path.is_provider() || candidate.model.provider == other.model.provider)
    }

    /// A new call would be steered to an allowed replica of the model, but a session cannot move.
    fn check_place(
        &self,
        model: &ModelCandidate,
        home: &RegionName,
        context: &RoutingContext<'_>,
    ) -> Result<(), RouteError> {
        let residency = context.caller.residency();
        if !residency.allows(serving_region(model, &self.attempt.path, home)) {
            return Err(RouteError::OutsideResidency(residency.clone()));
        }
        let has_tags =
            context.call.replica_tags().iter().all(|(name, value)| self.tags.get(name) == Some(value));
        has_tags.ok_or(RouteError::NoTaggedReplica)
    }
}
