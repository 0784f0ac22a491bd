//! Dispatches a message for an MCP server. Nothing is hedged, and a tool call gets another attempt only if no server can
//! have received it.

use std::time::Duration;

use base::Code;
use bytes::Bytes;
use dialect::ClientApi;
use edge_core::plan::{TargetAttempt, UpstreamPath};
use edge_core::retry::{RetryState, SameTargetRetry};
use edge_route::convert::mcp::McpMessage;
use edge_route::routing::CallRoute;
use egress::{CallError, CallResult, Payload, UpstreamResponse};
use wire::call::{CallHead, McpCallKind};

use super::Dispatcher;
use super::failure::exclude_culprit;
use crate::settle::CallState;

/// Writes an attempt's head from the time used and the queue timeout; `None` if the call has timed out.
type HeadWriter<'a> = &'a (dyn Fn(&TargetAttempt, Duration, Duration) -> Option<CallHead> + Sync);

impl Dispatcher {
    /// Sends attempts until one responds, and returns the response with its path. A billed request has a `state`.
    ///
    /// # Errors
    /// The last failure. If a tool call reached a server, its attempt is left open in `state`, to be settled.
    pub async fn dispatch_mcp(
        &self,
        message: McpMessage<'_>,
        route: &mut CallRoute,
        state: Option<&mut CallState>,
    ) -> Result<(UpstreamResponse, UpstreamPath), Box<CallError>> {
        if let Some(owner) = &message.request.owner {
            route.restrict_to(owner).ok_or_else(no_target)?;
        }

        let runs_once = message.kind == McpCallKind::ToolCall && !base::mutant!(ToolCallRetried);
        let head =
            |attempt: &TargetAttempt, elapsed, queue_timeout| message.head(attempt, elapsed, queue_timeout);
        self.dispatch_unread(&head, message.request.body.to_bytes(), runs_once, route, state).await
    }

    /// As [`Self::dispatch_mcp`], for any body that needs no conversion.
    pub async fn dispatch_unread(
        &self,
        head: HeadWriter<'_>,
        body: Bytes,
        runs_once: bool,
        route: &mut CallRoute,
        mut state: Option<&mut CallState>,
    ) -> Result<(UpstreamResponse, UpstreamPath), Box<CallError>> {
        self.retry_budget.lock().deposit();
        let started = self.host.now();
        let mut tries = RetryState::default();
        let mut full = None;
        let (mut planned, mut queue_timeout) = self.next(route).ok_or_else(no_target)?;
        loop {
            let head = head(&planned.attempt, self.host.now().since(started), queue_timeout);
            let head = head
                .ok_or_else(|| CallError::aborted(Code::DeadlineExceeded, "the request timed out", false))?;
            let outbound = (head, body.clone().into());
            let failed = match self.attempt_mcp(&planned.attempt, outbound, route, state.as_deref_mut()).await
            {
                Ok(response) => return Ok((response, planned.attempt.path)),
                Err(failed) if runs_once && failed.tail.reached_upstream => return Err(failed),
                Err(failed) => failed,
            };
            state.iter_mut().for_each(|state| state.on_attempt_failed(&failed));
            let tried = exclude_culprit(route, &planned.attempt, &failed, &mut tries);
            // Fetches from a server that is down must not use up the retry budget of clients' calls.
            let Some(again) = self.decide_retry(&mut tries, &tried, state.is_none()) else {
                return Err(failed);
            };
            if again == Some(SameTargetRetry::Queue) {
                full.get_or_insert_with(|| planned.clone());
            }
            (planned, queue_timeout) = match self.next_after_failure(route) {
                Some(other) => (other, Duration::ZERO),
                None => {
                    let again = again.filter(|_| state.is_some());
                    self.retry_same_target(planned, again, full.take(), &mut tries).await.ok_or(failed)?
                }
            };
        }
    }

    async fn attempt_mcp(
        &self,
        attempt: &TargetAttempt,
        (mut head, body): (CallHead, Payload),
        route: &CallRoute,
        mut state: Option<&mut CallState>,
    ) -> CallResult {
        if let Some((state, bound)) = state.as_deref_mut().zip(route.bound(&attempt.candidate)) {
            if !state.renew_provider_holds(attempt).await {
                return Err(CallError::aborted(
                    Code::BudgetExceeded,
                    "the provider's budget is used up",
                    false,
                ));
            }
            state.begin_attempt(attempt, *bound, ClientApi::Openai.losses());
            // A queued call reports no progress when it starts to run, so after a crash it counts as started.
            if !state.record_intent(false) {
                return Err(CallError::aborted(Code::StorageFull, "the request cannot be recorded", false));
            }
            if let Some(open) = state.view() {
                (head.attempt, head.traceparent) =
                    (open.attempts.count, Some(open.span_of(open.attempts.count).to_string()));
            }
        }
        self.send(&attempt.path, (head, body), state).await.map_err(|mut failed| {
            // A server's message may quote the arguments.
            failed
                .notes
                .iter_mut()
                .filter(|note| note.status.is_some())
                .for_each(|note| note.message.clear());
            failed
        })
    }
}

fn no_target() -> Box<CallError> {
    CallError::aborted(Code::NoTarget, "no path leads to the server", false)
}
