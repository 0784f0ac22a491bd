//! Sends a call straight to its route's `last_resort` if none of the route's own models is live, or all of them hang.

use std::sync::Arc;

use base::Code;
use edge_core::plan::{ModelRole, ResolvedRoute};
use edge_front::identity::Caller;
use wire::catalog::Operation;

use super::{CallRoute, RouteError, RoutingContext};
use crate::destination::is_replaced;
use crate::route_trace::RouteTrace;

fn usable<'a>(resolved_route: &'a ResolvedRoute, caller: &Caller) -> Option<&'a Arc<ResolvedRoute>> {
    resolved_route
        .last_resort()
        .filter(|fallback| has_live_model(fallback) && !is_replaced(caller, fallback.name()))
}

fn has_live_model(resolved_route: &ResolvedRoute) -> bool {
    resolved_route.candidates().any(|candidate| candidate.not_live.is_none())
}

/// The route's last resort if only that is live, or else the route itself, whose targets have `role`.
pub fn or_own<'a>(
    resolved_route: &'a ResolvedRoute,
    role: ModelRole,
    caller: &Caller,
) -> (&'a ResolvedRoute, ModelRole) {
    usable(resolved_route, caller)
        .filter(|_fallback| !has_live_model(resolved_route))
        .map_or((resolved_route, role), |fallback| (fallback, ModelRole::LastResort))
}

/// Routes a call for which `resolved_route` gave `error` to the last resort, if the cause is that no model is live.
///
/// # Errors
/// `error` if there is no last resort for this case, or else the last resort's own error.
#[cold]
pub(super) fn route_after(
    error: RouteError,
    resolved_route: &ResolvedRoute,
    context: &RoutingContext<'_>,
) -> Result<Box<CallRoute>, RouteError> {
    let is_none_live = matches!(error, RouteError::Refused(Code::ModelNotFound, _));
    let Some(fallback) = usable(resolved_route, context.caller).filter(|_fallback| is_none_live) else {
        return Err(error);
    };
    context.trace.step("last_resort", || format!("no target is live, so {} serves", fallback.name()));
    let (with_canaries, rollouts) = super::rollouts::assign(fallback, None, context);
    let mut route =
        super::route_over(with_canaries.as_ref().unwrap_or(fallback), ModelRole::LastResort, context)?;
    (route.is_last_resort, route.rollouts) = (true, rollouts);
    Ok(route)
}

/// Lets a call try the last resort first, if all of its targets hang.
pub(super) fn skip_hung_targets(own: &mut CallRoute, context: &RoutingContext<'_>) {
    let has_fallbacks = |_: &_| !own.is_pinned() && context.call.operation() != Operation::Realtime;
    let Some(fallback) = own.fallback_model().filter(has_fallbacks) else { return };
    let accepts = |_: &_| {
        let untraced = RoutingContext { trace: &RouteTrace::default(), ..*context };
        super::route_over(fallback, ModelRole::LastResort, &untraced).is_ok()
    };
    if let Some(hung) = own.hung_targets(&context.router.view.load(), &context.router.regions).filter(accepts)
    {
        context
            .trace
            .step("last_resort", || format!("no target answers, so {} is tried first", fallback.name()));
        own.doubted.extend(hung);
        own.skips_hung = true;
    }
}

impl CallRoute {
    /// Whether the call skips its route's targets, because none is live.
    pub const fn is_last_resort(&self) -> bool {
        self.is_last_resort
    }
}
