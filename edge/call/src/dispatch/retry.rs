//! Chooses the attempt that follows a failed one. A call that succeeds at once has none of this state.

use std::time::Duration;

use edge_core::bound::CostBound;
use edge_core::plan::{NodeLink, UpstreamPath};
use edge_core::retry::{FailedAttempt, MAX_QUEUE_WAIT, RetryDecision, RetryState, SameTargetRetry};
use edge_link::regions::PlannedAttempt;
use edge_route::convert::ParsedCall;
use edge_route::convert::repair::HistoryRepairs;
use edge_route::routing::CallRoute;
use egress::CallError;

use super::accounts::{self, IssuerSearch};
use super::failure::{ReportedFailure, exclude_culprit};
use super::{Dispatcher, quotes};
use crate::settle::CallState;

/// The state that a call's failed attempts have left.
#[derive(Default)]
pub(super) struct FailureHistory {
    tries: RetryState,
    pub(super) repairs: HistoryRepairs,
    pub(super) last: ReportedFailure,
    /// The first target that had no free slot; the call queues there if all else fails.
    full: Option<PlannedAttempt>,
}

/// An attempt with its failure.
pub(super) struct EndedAttempt {
    pub(super) planned: PlannedAttempt,
    pub(super) queue_timeout: Duration,
    pub(super) bound: CostBound,
    /// Whether the target speaks another API than the client.
    pub(super) is_translated: bool,
    pub(super) failed: Box<CallError>,
}

impl Dispatcher {
    /// Records a failure, and returns the next attempt with the time for which it may queue.
    pub(super) async fn after_failure(
        &self,
        ended: EndedAttempt,
        history: &mut FailureHistory,
        call: &ParsedCall,
        route: &mut CallRoute,
        state: &mut CallState,
    ) -> Option<(PlannedAttempt, Duration)> {
        let EndedAttempt { planned, queue_timeout, bound, is_translated, mut failed } = ended;
        let FailureHistory { tries, repairs, last, full } = history;
        quotes::record_failure(&self.host, &mut failed, call, state).await;
        let other_relay = self.next_relay(&planned, &failed, route, state).map(IssuerSearch::Next);
        match other_relay.or_else(|| self.search_issuer(&planned, &failed, call, route, state)) {
            Some(IssuerSearch::Next(other)) => return Some((*other, queue_timeout)),
            // The issuer is among the targets that failed, so the call waits for it or ends with its error.
            Some(IssuerSearch::Exhausted) if last.is_set() => {
                return self.retry_same_target(planned, None, full.take(), tries).await;
            }
            Some(IssuerSearch::Exhausted) | None => {}
        }
        if repairs.add(&self.host, call, &planned.attempt.candidate, &bound, &failed.failure).await {
            route.forget_refusals();
            return Some((planned, queue_timeout));
        }
        accounts::demote_keys(&planned.attempt, &failed, route, state);
        // The error body is in the target's API, which the client would not understand.
        failed.failure.body.take_if(|_| is_translated);
        if super::is_deferred(state, failed.failure.code) {
            last.update(failed.failure, &planned.attempt.candidate, false);
            return None;
        }
        let tried = exclude_culprit(route, &planned.attempt, &failed, tries);
        full.take_if(|full| route.bound(&full.attempt.candidate).is_none());
        let is_free = planned.attempt.path == UpstreamPath::Direct && failed.tail.hops.is_empty();
        let to_baseline = route.fall_back_to_baseline(&planned.attempt.candidate, tried.code);
        let again = if to_baseline { Some(None) } else { self.decide_retry(tries, &tried, is_free) };
        last.update(failed.failure, &planned.attempt.candidate, tries.has_backed_off());
        self.retry(planned, again?, route, full, tries).await
    }

    /// Chooses the next attempt after a failure. The call has lost time already, so connected links are preferred to
    /// dialling.
    pub(super) fn next_after_failure(&self, route: &mut CallRoute) -> Option<PlannedAttempt> {
        let links = self.view.load();
        let is_connected = |link: &NodeLink| self.links.live(link.first_hop()).is_some();
        let best = route.next(&links, &self.regions)?;
        match &best.attempt.path {
            UpstreamPath::Peer(link) | UpstreamPath::Central(link) if !is_connected(link) => {
                route.next(&links.only(is_connected), &self.regions).or(Some(best))
            }
            UpstreamPath::Peer(_) | UpstreamPath::Central(_) | UpstreamPath::Local | UpstreamPath::Direct => {
                Some(best)
            }
        }
    }

    /// Decides whether to retry: `None` if not, else how the same target may be tried again. An attempt that `is_free`
    /// never left this process, so its retry does not use the retry budget. Nor does moving on from a refusal, or one
    /// tenant could use up the budget at will, or from a node that declines the call.
    pub(super) fn decide_retry(
        &self,
        tries: &mut RetryState,
        attempt_result: &FailedAttempt,
        is_free: bool,
    ) -> Option<Option<SameTargetRetry>> {
        let now = self.host.now();
        match tries.on_failure(attempt_result, now.as_nanos()) {
            RetryDecision::Stop => None,
            // A call that found no free slot has caused no upstream work.
            RetryDecision::Failover { same_target: Some(SameTargetRetry::Queue) } => {
                Some(Some(SameTargetRetry::Queue))
            }
            RetryDecision::Failover { same_target } => (is_free
                || attempt_result.is_declined()
                || attempt_result.is_refusal()
                || attempt_result.is_full()
                || self.retry_budget.lock().try_withdraw(now))
            .then_some(same_target),
        }
    }

    /// The attempt that follows a `failed` one: at another target if there is one, and else `again` at the same.
    async fn retry(
        &self,
        failed: PlannedAttempt,
        again: Option<SameTargetRetry>,
        route: &mut CallRoute,
        full: &mut Option<PlannedAttempt>,
        tries: &mut RetryState,
    ) -> Option<(PlannedAttempt, Duration)> {
        let again = again.filter(|_| route.bound(&failed.attempt.candidate).is_some());
        if again == Some(SameTargetRetry::Queue) {
            full.get_or_insert_with(|| failed.clone());
        }
        let next = self.next_after_failure(route);
        // The queue of a target that works is better than a target that hangs.
        let tenant = route.steering_context().tenant.as_ref();
        let hangs = |PlannedAttempt { attempt, .. }: &PlannedAttempt| {
            tenant.is_some_and(|tenant| {
                self.regions.silences.is_avoided(&attempt.candidate, &attempt.path, tenant)
            })
        };
        let can_queue = full.as_ref().is_some_and(|full| !hangs(full));
        match next.filter(|next| !can_queue || !hangs(next)) {
            Some(other) => Some((other, Duration::ZERO)),
            None => self.retry_same_target(failed, again, full.take(), tries).await,
        }
    }

    /// Retries when no other target is left: queues at the first target that was full, or repeats the same attempt
    /// after a backoff.
    pub(super) async fn retry_same_target(
        &self,
        attempt: PlannedAttempt,
        again: Option<SameTargetRetry>,
        full: Option<PlannedAttempt>,
        tries: &mut RetryState,
    ) -> Option<(PlannedAttempt, Duration)> {
        if let Some(full) = full {
            tries.mark_queued();
            let timeout_ms = full.attempt.candidate.model.policy.queue.timeout_ms;
            return Some((full, timeout_ms.map_or(MAX_QUEUE_WAIT, |ms| Duration::from_millis(ms.into()))));
        }
        match again? {
            SameTargetRetry::After(wait) => {
                tries.mark_backed_off();
                self.host.sleep(wait).await;
            }
            SameTargetRetry::Queue => {}
        }
        Some((attempt, Duration::ZERO))
    }
}
