//! Finds the attempt that dispatch would send, without sending it.

use std::sync::Arc;
use std::time::Duration;

use base::Code;
use bytes::Bytes;
use edge_core::plan::{FailureCause, TargetAttempt, UpstreamPath};
use edge_front::ingress::ResponseBody;
use edge_front::rejection::{HandlerResult, Rejection};
use edge_route::arrival::origin::DryRun;
use edge_route::convert::repair::HistoryRepairs;
use edge_route::convert::{self, AttemptParams, OutboundError, ParsedCall};
use edge_route::request::CallRequest;
use edge_route::routing::CallRoute;
use edge_route::routing::filters::ExclusionReason;
use http::Response;
use wire::catalog::Timeouts;

use super::{Dispatcher, deadline_exceeded, explain_unavailable, no_target};
use crate::admission::AdmissionPermit;

impl Dispatcher {
    /// Ends a dry run: notes the accounts that the call would hold and the attempt that it would make. The response is empty.
    pub fn preview(
        &self,
        dry_run: &DryRun,
        request: &CallRequest,
        call: &ParsedCall,
        mut route: CallRoute,
        permit: &AdmissionPermit,
    ) -> HandlerResult {
        dry_run
            .accounts
            .get_or_init(|| permit.hold_amounts.iter().map(|(account, _amount)| *account).collect());
        let target = self.first_target(request, call, &mut route)?;
        dry_run.target.get_or_init(|| target);
        Ok(Response::new(ResponseBody::buffered(Bytes::new())))
    }

    /// The first attempt that would leave this node, with its timeouts.
    ///
    /// # Errors
    /// The [`Rejection`] that the call would get without one.
    fn first_target(
        &self,
        CallRequest { arrival, caller, details }: &CallRequest,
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
                repair: HistoryRepairs::default().at(&attempt.candidate),
            };
            let head = convert::outbound(arrival, caller, call, (attempt, &bound), params, None).and_then(
                |mut outbound| {
                    arrival.overrides.apply_timeouts(&mut outbound.head, Duration::ZERO)?;
                    Ok(outbound.head)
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
        if let Some(model) = route.awaited_model().filter(|_model| route.steering_context().missed.is_some())
        {
            self.router.is_starting(model)?;
            details.route_trace.step("cold_start", || {
                let meanwhile = route.fallback_model().map_or("wait for it", |_| "go to the last resort meanwhile");
                format!("{} has no replica; the request would start one, possibly in another region, and {meanwhile}", model.model.name)
            });
            details.route_trace.candidate(model, |report| (report.rank, report.excluded) = (Some(1), None));
            let attempt = TargetAttempt { candidate: Arc::clone(model), path: UpstreamPath::Local };
            return Ok((attempt, model.model.timeouts));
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
        instances.retain(|instance| instance.model == *attempt.candidate.pool_name());
        !instances.is_empty() && instances.iter().all(|instance| !instance.serving)
    }
}
