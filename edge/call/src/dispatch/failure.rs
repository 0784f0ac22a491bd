//! Interprets a failed attempt: its kind for the retry policy, its culprit, and whether the client should hear of it.

use std::time::Duration;

use base::{Code, Tokens};
use edge_core::plan::{FailureCause, ModelCandidate, TargetAttempt, UpstreamPath};
use edge_core::retry::{FailedAttempt, RetryState};
use edge_route::routing::CallRoute;
use edge_route::routing::capacity::room;
use egress::CallError;
use wire::call::CallFailure;

/// The failure that the client gets if no attempt succeeds, with the context of its model.
#[derive(Debug, Default)]
pub(super) struct ReportedFailure(Option<(CallFailure, Tokens)>);

impl ReportedFailure {
    /// Replaces the failure with a later one at `candidate`, unless the earlier one is the better explanation.
    pub(super) fn update(&mut self, later: CallFailure, candidate: &ModelCandidate, is_repeat: bool) {
        let context = room(&candidate.model);
        let stays = self.0.as_ref().is_some_and(|(earlier, earlier_context)| match later.code {
            // A larger model may hold the call once it has recovered, so the client need not shorten it.
            Code::ContextTooLong => earlier.code != Code::ContextTooLong && *earlier_context > context,
            // The earlier error ejected the server.
            Code::NoTarget => {
                is_repeat && matches!(earlier.code, Code::UpstreamError | Code::UpstreamTimeout)
            }
            _other => false,
        });
        if !stays {
            self.0 = Some((later, context));
        }
    }

    pub(super) const fn is_set(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn into_failure(self) -> Option<CallFailure> {
        self.0.map(|(failure, _context)| failure)
    }
}

/// Removes from `route` the attempts that would fail in the same way. Returns the input of the retry policy.
pub(super) fn exclude_culprit(
    route: &mut CallRoute,
    attempt: &TargetAttempt,
    failed: &CallError,
    tries: &mut RetryState,
) -> FailedAttempt {
    let tried = attempt_result(failed);
    route.trace_failure(tried.code);
    route.failed(attempt, culprit(&attempt.path, &tried));
    route.release_substitutes(&tried);
    route.count_attempts(&attempt.candidate, &failed.tail);
    tries.allow_retries(attempt.candidate.model.policy.registry.retries.unwrap_or_default());
    if tried.code == Code::ContextTooLong {
        route.exclude_too_small(&attempt.candidate);
    }
    tried
}

fn attempt_result(failed: &CallError) -> FailedAttempt {
    let CallError { failure, tail, .. } = failed;
    let servers = tail.hops.iter().filter(|hop| hop.result == Err(failure.code)).count();
    FailedAttempt {
        code: failure.code,
        reached_upstream: tail.reached_upstream,
        retry_after: failure.retry_after_ms.map(|ms| Duration::from_millis(ms.into())),
        is_single_5xx: servers == 1 && failure.upstream_status.is_some_and(|status| status >= 500),
    }
}

/// Attributes a failure to the node that was called, its configuration, or its upstream.
const fn culprit(path: &UpstreamPath, attempt_result: &FailedAttempt) -> FailureCause {
    match attempt_result.code {
        // Central may reach a provider that this edge cannot, or have a newer credential.
        Code::UpstreamUnreachable | Code::UpstreamAuth | Code::NoTarget
            if matches!(path, UpstreamPath::Direct) =>
        {
            FailureCause::Node
        }
        _ if attempt_result.is_unknown_model() => FailureCause::Configuration,
        Code::MeshUnreachable | Code::Draining | Code::Overloaded | Code::ConfigStale => FailureCause::Node,
        _of_the_upstream => FailureCause::Upstream,
    }
}
