//! Lets a call that nothing can serve now wait for a replica of a placed model.
//!
//! The call has passed admission, and keeps its slots in the limiters. It holds no credit while it waits. Whenever replicas
//! are listed, it is routed again, holds its budgets again and is dispatched. It keeps its place until a replica has taken
//! it, so the backlog of a start is not shed as overload.

use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Code, Elsewhere, Mono};
use edge_call::admission::AdmissionError;
use edge_call::dispatch::StartedResponse;
use edge_call::settle::{CallState, OpenCall};
use edge_core::plan::ModelCandidate;
use edge_front::ingress::headers;
use edge_front::rejection::Rejection;
use edge_link::budget::BudgetError;
use edge_link::regions::cold_starts::{QueuePlace, WaitingRequest};
use edge_route::convert::{ParsedCall, timeouts};
use edge_route::destination;
use edge_route::route_trace::RouteTrace;
use edge_route::routing::placed::no_replica;
use edge_route::routing::{CallRoute, RouteError, RoutingContext};
use egress::QueueLimits;
use wire::catalog::Replica;

use crate::services::Edge;

/// The interval at which a call checks whether it should still wait.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The pause before replicas that did not take a call are tried again.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(250), cap: Duration::from_secs(8) };
/// Central's reason against a start must last this long, since it may be older than the call's demand.
const OBSTACLE_GRACE: Duration = Duration::from_secs(3);
/// The longest wait while listed replicas are unusable and no other starts. Placement replaces one after a minute of ejection.
const REPLACEMENT_GRACE: Duration = Duration::from_secs(90);
/// The longest wait for the context of a new replica, whose server may list none.
const CONTEXT_GRACE: Duration = Duration::from_secs(30);
/// Slow start: so many of a tenant's calls go to a new replica at once, and the number doubles each second. The edge thus
/// learns the replica's limit before a backlog is inside the server, from where no call can move to another replica.
const INITIAL_WINDOW: usize = 4;
/// A call after which the connections to this many new replicas failed may be what ends them.
const MAX_LOST_REPLICAS: u32 = 3;

/// Serves a call whose dispatch ended with `error`, once a placed model of its route has a replica.
///
/// # Errors
/// `error` if a replica would not help, or else the reason why the wait ended.
pub(crate) async fn serve(
    edge: &Edge,
    call: &mut ParsedCall,
    route: &mut CallRoute,
    state: &mut CallState,
    error: Rejection,
) -> Result<StartedResponse, Rejection> {
    let Some((model, open)) = route.awaited_model().cloned().zip(state.view()) else { return Err(error) };
    let code = error.code();
    let has_alternative_failed = route.steering_context().missed.is_some()
        && (code.elsewhere() == Elsewhere::Yes || code == Code::QueueFull);
    // A verification tests the servers as they are.
    if !(is_unavailable(code) || has_alternative_failed) || open.arrival.tap().is_some() {
        return Err(error);
    }
    let metrics = edge.node.metrics.queue("start");
    let priority = open.caller.principal().priority.max(open.arrival.attribution.priority);
    let Some(mut wait) = ReplicaWait::begin(edge, model, route, open, error) else {
        metrics.record_shed(1);
        return Err(queue_full());
    };
    loop {
        state.begin_replica_wait();
        let depth = metrics.enter(priority);
        let listed = wait.until_listed(route, state).await;
        drop(depth);
        let waited = state.end_replica_wait();
        listed.inspect_err(|error| metrics.record_shed(usize::from(error.code() == Code::QueueFull)))?;
        match dispatch_again(edge, call, route, state).await {
            Ok(started) => {
                metrics.record_wait(priority, waited);
                return Ok(started);
            }
            Err(failure) => wait.record_failure(failure)?,
        }
    }
}

/// The state of one call's wait.
struct ReplicaWait<'a> {
    edge: &'a Edge,
    model: Arc<ModelCandidate>,
    place: QueuePlace<'a>,
    deadline: Mono,
    /// The replicas that were listed at the last check.
    replicas: Vec<Replica>,
    /// The failed dispatches to those replicas.
    failures: u32,
    lost_replicas: u32,
    retry_at: Mono,
    /// The beginning of slow start.
    listed_at: Mono,
    last: DispatchError,
    /// The last time at which nothing was known to prevent a start.
    possible_at: Mono,
    /// The last time at which a replica was starting, newly listed or merely busy.
    progress_at: Mono,
}

/// A failed dispatch.
struct DispatchError {
    rejection: Rejection,
    /// Whether other calls use the slots or the credit that the call needs.
    is_busy: bool,
}

impl From<Rejection> for DispatchError {
    fn from(rejection: Rejection) -> Self {
        Self { is_busy: matches!(rejection.code(), Code::ModelOverloaded | Code::QueueFull), rejection }
    }
}

impl<'a> ReplicaWait<'a> {
    /// Queues the call; `None` if the queue is full.
    fn begin(
        edge: &'a Edge,
        model: Arc<ModelCandidate>,
        route: &CallRoute,
        open: &OpenCall,
        rejection: Rejection,
    ) -> Option<Self> {
        let principal = open.caller.principal();
        let request = WaitingRequest {
            tenant: principal.tenant.clone(),
            weight: principal.weight,
            residency: open.caller.residency().clone(),
            is_demand: true,
        };
        let catalog = open.caller.snapshot().catalog();
        let settings = catalog.models.get(model.pool_name()).unwrap_or(&model.model).policy.queue;
        let limits = QueueLimits {
            total: edge.node.limits.queue_depth as usize,
            per_tenant: edge.node.limits.queue_tenant_depth as usize,
            batch_aging: Duration::ZERO,
        };
        let place = edge.router.regions.cold_starts.enter(
            model.pool_name(),
            request,
            limits.with_settings(settings),
        )?;
        open.details
            .route_trace
            .step("cold_start", || format!("waits for a replica of {}", model.model.name));
        let now = edge.host.now();
        let millis = |ms: u32| Duration::from_millis(ms.into());
        let total = millis(timeouts::of_model(&model.model, &open.arrival).total_ms);
        let own = open.arrival.overrides.time_left(Duration::ZERO);
        let patience = own.into_iter().chain(settings.timeout_ms.map(millis)).fold(total, Duration::min);
        Some(Self {
            edge,
            model,
            place,
            deadline: open.arrival.started + patience,
            replicas: route.listed_replicas(catalog),
            failures: 1,
            lost_replicas: 0,
            retry_at: now + CHECK_INTERVAL,
            last: DispatchError { rejection, is_busy: false },
            listed_at: now,
            possible_at: now,
            progress_at: now,
        })
    }

    /// Waits until there are replicas to try. `state` is exclusive only so that the future is `Send`.
    async fn until_listed(&mut self, route: &CallRoute, state: &mut CallState) -> Result<(), Rejection> {
        let edge = self.edge;
        let mut changes = edge.snapshots.watch();
        loop {
            let now = edge.host.now();
            state.view().map_or(Ok(()), |open| self.check_call(open, now))?;
            let listed = route.listed_replicas(edge.snapshots.load().catalog());
            if listed.iter().any(|replica| !self.replicas.contains(replica)) {
                if !self.last.is_busy {
                    self.listed_at = now;
                }
                self.failures = 0;
                self.retry_at = now;
                self.possible_at = now;
                self.progress_at = now;
            }
            self.replicas = listed;
            let is_due = !self.replicas.is_empty() && now >= self.retry_at;
            let is_sent = is_due && self.place.position() < self.window(now);
            if !self.place.set_demand(!is_sent) {
                return Err(queue_full());
            }
            if is_sent {
                return Ok(());
            }
            if !is_due {
                self.check_placement(now)?;
            }
            let pause = CHECK_INTERVAL.min(self.deadline.since(now));
            let _changed_or_elapsed = edge.host.timeout(pause, changes.next()).await;
        }
    }

    fn window(&self, now: Mono) -> usize {
        let seconds = u32::try_from(now.since(self.listed_at).as_secs()).unwrap_or(u32::MAX);
        INITIAL_WINDOW.saturating_mul(2_usize.saturating_pow(seconds))
    }

    /// Fails if the call's time is over, or the configuration in force would refuse it.
    fn check_call(&self, open: &OpenCall, now: Mono) -> Result<(), Rejection> {
        let edge = self.edge;
        let arrival = &open.arrival;
        if arrival.overrides.time_left(now.since(arrival.started)) == Some(Duration::ZERO) {
            let message = "The request timed out while it waited for a server of the model to start.";
            return Err(Rejection::new(Code::DeadlineExceeded, message));
        }
        if now >= self.deadline {
            return Err(no_replica("none became ready within the request's timeout. Retry later."));
        }
        if edge.node.draining.is_requested() && !self.last.is_busy {
            let message = "This node is shutting down before the model has started. Send the request again.";
            return Err(Rejection::new(Code::Draining, message).retry_after(Duration::from_secs(1)));
        }
        let snapshot = edge.snapshots.load();
        let models = &snapshot.catalog().models;
        let current = models.get(&self.model.model.name).or_else(|| models.get(self.model.pool_name()));
        if current.is_none_or(|model| model.not_live().is_some()) {
            return Err(RouteError::ModelNotFound.into());
        }
        // A token may expire during the wait, as it may during a response.
        if arrival.origin.caller().is_some() || open.caller.external().is_some() {
            return Ok(());
        }
        let caller = edge.authenticate(arrival.key, &arrival.connection)?;
        if let Some(name) = &open.details.requested_model {
            destination::find_name(&caller, name.as_str()).map_err(RouteError::from)?;
        }
        if open.caller.residency().intersect(caller.residency()) != *open.caller.residency() {
            return Err(no_replica("your data residency changed during the wait. Send the request again."));
        }
        Ok(())
    }

    /// Fails if no usable replica is going to come.
    fn check_placement(&mut self, now: Mono) -> Result<(), Rejection> {
        let is_listed = !self.replicas.is_empty();
        let is_busy = is_listed && self.last.is_busy;
        match if is_busy { Ok(true) } else { self.edge.router.is_starting(&self.model) } {
            Ok(true) => (self.possible_at, self.progress_at) = (now, now),
            Ok(false) => self.possible_at = now,
            Err(obstacle) if !is_listed && now.since(self.possible_at) >= OBSTACLE_GRACE => {
                return Err(obstacle);
            }
            Err(_obstacle) => {}
        }
        let grace =
            if self.last.rejection.code() == Code::UnboundedCost { CONTEXT_GRACE } else { REPLACEMENT_GRACE };
        let is_stuck = now.since(self.possible_at) >= OBSTACLE_GRACE || now.since(self.progress_at) >= grace;
        if is_listed && is_stuck { Err(self.last.rejection.clone()) } else { Ok(()) }
    }

    /// Schedules the next dispatch, or fails if waiting does not help.
    fn record_failure(&mut self, failure: DispatchError) -> Result<(), Rejection> {
        let code = failure.rejection.code();
        self.lost_replicas += u32::from(self.failures == 0 && code == Code::UpstreamUnreachable);
        // The context that bounds the cost becomes known shortly after a replica is listed.
        let lacks_context = code == Code::UnboundedCost;
        if !(failure.is_busy || lacks_context || is_unavailable(code))
            || self.lost_replicas >= MAX_LOST_REPLICAS
        {
            return Err(failure.rejection);
        }
        self.failures = if lacks_context { 1 } else { self.failures + 1 };
        let now = self.edge.host.now();
        self.retry_at = now + BACKOFF.delay(self.failures, self.edge.node.rng.next_u64());
        // The call may have queued or run for long at a replica that was lost only now.
        if (self.failures == 1 && !lacks_context) || self.last.is_busy {
            (self.possible_at, self.progress_at) = (now, now);
        }
        self.last = failure;
        Ok(())
    }
}

/// Routes the call to the replicas that are listed now, holds its budgets and dispatches it.
async fn dispatch_again(
    edge: &Edge,
    call: &mut ParsedCall,
    route: &mut CallRoute,
    state: &mut CallState,
) -> Result<StartedResponse, DispatchError> {
    let current = route.with_replicas_of(edge.snapshots.load().catalog());
    call.reread_contexts(&edge.node, &current);
    if let Some(open) = state.view() {
        let trace = &RouteTrace::default();
        let context = RoutingContext::new(&edge.router, &open.arrival, &open.caller, call, trace);
        route.reroute(&current, &context).map_err(Rejection::from)?;
    }
    let notices = state.hold_again(call, route).await.map_err(|denied| DispatchError {
        is_busy: matches!(
            denied,
            AdmissionError::Budget(BudgetError::Busy { .. } | BudgetError::QueueFull { .. }, _)
        ),
        rejection: edge.admission.reject(denied, call.form().api),
    })?;
    let mut started = edge.dispatcher.dispatch(call, route, state).await?;
    started.headers.extend(notices.into_iter().map(|notice| (headers::BUDGET, notice)));
    Ok(started)
}

/// Whether a dispatch that failed with `code` found no server to take the call.
const fn is_unavailable(code: Code) -> bool {
    matches!(
        code,
        Code::NoTarget
            | Code::UpstreamUnreachable
            | Code::MeshUnreachable
            | Code::ResidencyUnavailable
            | Code::Draining
    )
}

fn queue_full() -> Rejection {
    Rejection::new(Code::QueueFull, "Too many requests wait for this model to start. Retry later.")
        .retry_after(Duration::from_secs(5))
}
