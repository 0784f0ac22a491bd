//! Sends a call that no client waits for, such as a shadow copy or a probe.

use std::sync::Arc;
use std::time::Duration;

use base::Code;
use edge_link::regions::PlannedAttempt;
use edge_route::convert::repair::HistoryRepair;
use edge_route::convert::{OutboundError, ParsedCall};
use edge_route::routing::CallRoute;
use wire::call::{CallPurpose, CallTail};
use wire::ledger::Outcome;

use super::{Dispatcher, RemainingBody, StartedResponse, copies, quotes};
use crate::settle::CallState;

impl Dispatcher {
    /// Makes one attempt, the `planned` or the route's first, that neither queues nor touches the retry budget. Reads its
    /// response to the end, and settles the call.
    ///
    /// # Errors
    /// The code of a failure before the response.
    pub async fn send_once(
        self: &Arc<Self>,
        planned: Option<PlannedAttempt>,
        call: &ParsedCall,
        route: &mut CallRoute,
        mut state: CallState,
    ) -> Result<(), Code> {
        let started = self.attempt_once(planned, call, route, &mut state).await;
        let started = started.inspect_err(|code| state.settle_failure(*code, code.status()))?;
        self.discard(started, state).await;
        Ok(())
    }

    /// The response stays in the target's API, because nobody reads it.
    async fn attempt_once(
        self: &Arc<Self>,
        planned: Option<PlannedAttempt>,
        call: &ParsedCall,
        route: &mut CallRoute,
        state: &mut CallState,
    ) -> Result<StartedResponse, Code> {
        let mut planned = planned.or_else(|| Some(self.next(route)?.0)).ok_or(Code::NoTarget)?;
        let bound = *route.bound(&planned.attempt.candidate).ok_or(Code::NoTarget)?;
        let repair = HistoryRepair::default();
        let written = call.write_on_pool(&self.host, &planned.attempt.candidate, &bound, repair).await;
        let target = (&planned.attempt, &bound);
        let mut outbound = self.outbound(state, call, target, Duration::ZERO, (repair, written)).map_err(
            |error| match error {
                OutboundError::DeadlineExceeded => Code::DeadlineExceeded,
                OutboundError::Unsupported(_) => Code::InvalidRequest,
            },
        )?;
        (outbound.head.purpose, outbound.translation) = (CallPurpose::Shadow, None);
        // A batch would share its attempts with clients' calls.
        outbound.head.batch = None;
        // No client could delete the copy's response.
        if outbound.head.dialect == wire::catalog::Dialect::Responses && !outbound.head.is_compaction {
            outbound.body = copies::unstored(&self.host, &outbound.body).await.ok_or(Code::InvalidRequest)?;
        }
        let mut failed = match self.attempt(&mut planned, (outbound, &bound), call, route, state).await {
            Ok(started) => return Ok(started),
            Err(failed) => failed,
        };
        quotes::record_failure(&self.host, &mut failed, call, state).await;
        Err(failed.failure.code)
    }

    /// Reads a response to its end, counting it as a relay would, and settles its call.
    async fn discard(
        &self,
        StartedResponse { status, start, rest, .. }: StartedResponse,
        mut state: CallState,
    ) {
        let now = self.host.now();
        state.on_response_started(status, now);
        if !start.is_empty() {
            state.on_chunk_sent(start.len(), now);
        }
        let tail = match rest {
            RemainingBody::Ended(tail) => {
                state.count_buffered(&start, &tail);
                tail
            }
            RemainingBody::Streaming(mut body) => loop {
                let Some(chunk) = body.next().await else { break body.tail() };
                let now = self.host.now();
                state.on_chunk_sent(chunk.len(), now);
                if state.on_events(&chunk, now).is_some() {
                    break CallTail {
                        outcome: Outcome::Cut,
                        code: Some(Code::BudgetExceeded),
                        ..body.tail()
                    };
                }
            },
        };
        state.settle(tail);
    }
}
