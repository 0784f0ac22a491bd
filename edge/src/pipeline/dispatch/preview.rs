//! Finds the attempt that dispatch would send, without sending it.

use std::time::Duration;

use base::Code;
use edge_core::plan::{FailureCause, TargetAttempt, UpstreamPath};
use wire::catalog::Timeouts;

use super::{Dispatcher, deadline_exceeded, explain_unavailable, no_target};
use crate::identity::Caller;
use crate::pipeline::arrival::Arrival;
use crate::pipeline::convert::repair::HistoryRepairs;
use crate::pipeline::convert::{self, AttemptParams, OutboundError, ParsedCall};
use crate::pipeline::routing::CallRoute;
use crate::pipeline::routing::filters::ExclusionReason;
use crate::rejection::Rejection;

impl Dispatcher {
    /// The first attempt that would leave this node, with its timeouts.
    ///
    /// # Errors
    /// The [`Rejection`] that the call would get without one.
    pub(crate) fn preview(
        &self,
        (arrival, caller): (&Arrival, &Caller),
        call: &ParsedCall,
        route: &mut CallRoute,
    ) -> Result<(TargetAttempt, Timeouts), Rejection> {
        let mut conversion_error = None;
        while let Some((planned, queue_timeout)) = self.next(route) {
            let attempt = &planned.attempt;
            let bound = *route.bound(&attempt.candidate).ok_or_else(no_target)?;
            let params = AttemptParams {
                number: 1,
                trace: arrival.trace,
                elapsed: Duration::ZERO,
                queue_timeout,
                session: route.steering_context().session,
                repair: HistoryRepairs::default().at(&attempt.candidate),
            };
            let head = convert::outbound(arrival, caller, call, (attempt, &bound), params).and_then(
                |mut outbound| {
                    arrival
                        .overrides
                        .apply_timeouts(&mut outbound.head, Duration::ZERO)
                        .map(|()| outbound.head)
                },
            );
            match head {
                Ok(head) => {
                    route.trace_attempt(&planned);
                    if !self.is_ejected(attempt) {
                        return Ok((planned.attempt, head.timeouts));
                    }
                    route.trace_failure(Code::NoTarget);
                    route.failed(attempt, FailureCause::Upstream);
                }
                Err(OutboundError::DeadlineExceeded) => return Err(deadline_exceeded()),
                Err(OutboundError::Unsupported(why)) => {
                    conversion_error.get_or_insert(why);
                    route.exclude_models(&[attempt.candidate.index], &ExclusionReason::Conversion);
                }
            }
        }
        let rejection = conversion_error.map_or_else(no_target, Rejection::from);
        Err(explain_unavailable(rejection, route.steering_context()))
    }

    /// Whether the attempt would fail at once, because this node's breakers have ejected all of its upstreams.
    fn is_ejected(&self, attempt: &TargetAttempt) -> bool {
        let mut instances = match attempt.path {
            UpstreamPath::Local => self.egress.instances(),
            UpstreamPath::Direct => self.providers.instances(),
            UpstreamPath::Peer(_) | UpstreamPath::Central(_) => return false,
        };
        instances.retain(|instance| instance.model == attempt.candidate.model.name);
        !instances.is_empty() && instances.iter().all(|instance| !instance.serving)
    }
}
