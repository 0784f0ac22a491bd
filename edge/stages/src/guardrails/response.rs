//! The response stage for a response that is checked at once: one that is not a stream, or a stream that has ended.
//!
//! A refused response is settled as cut with the guardrail's code, so it is billed and does not count against the model.

use std::sync::Arc;

use base::Code;
use bytes::Bytes;
use content::{BodyKind, ContentError};
use dialect::{ClientApi, ClientFormat};
use edge_call::dispatch::{RemainingBody, StartedResponse};
use edge_call::settle::{CallState, mark_cut};
use edge_front::ingress::BodyError;
use edge_front::ingress::event_stream::is_event_stream;
use edge_front::rejection::Rejection;
use edge_route::arrival::Arrival;
use edge_route::convert::response::MAX_TRANSLATED_BYTES;
use egress::CallProgress;
use telemetry::record::GuardrailStage;
use wire::call::CallTail;
use wire::catalog::Operation;
use wire::ledger::Outcome;

use super::CallPolicy;
use super::stream::StreamGuard;

/// The policy of a call whose response must be checked or edited.
#[derive(Debug)]
pub struct ResponseGuard {
    pub(super) policy: Arc<CallPolicy>,
    pub(super) form: ClientFormat,
    operation: Operation,
}

impl ResponseGuard {
    pub fn of(policy: Option<&Arc<CallPolicy>>, arrival: &Arrival) -> Option<Self> {
        let policy = Arc::clone(policy?);
        let operation = arrival.operation;
        let guard = Self { policy, form: arrival.target.form, operation };
        let is_needed =
            guard.policy.at(GuardrailStage::Response).next().is_some() || guard.hidden_prompt().is_some();
        (is_needed && has_text(operation) && !base::mutant!(ResponseUnguarded)).then_some(guard)
    }

    /// The prompt that the response would repeat.
    pub(super) fn hidden_prompt(&self) -> Option<&str> {
        self.policy.prompt_text.as_deref().filter(|_text| self.form.api == ClientApi::Responses)
    }

    /// Checks a response, unless it is a stream in progress, which is left to its relay.
    ///
    /// # Errors
    /// [`Rejection`] if the response is refused. The call has then been settled.
    pub async fn check(
        &self,
        mut started: StartedResponse,
        state: &mut CallState,
    ) -> Result<StartedResponse, Rejection> {
        let is_stream = is_event_stream(&started.headers);
        let (body, tail) = match &mut started.rest {
            RemainingBody::Streaming(_) if is_stream => return Ok(started),
            RemainingBody::Ended(tail) => (Ok(started.start.clone()), tail.clone()),
            RemainingBody::Streaming(rest) => {
                let mut settled = CallProgress::Unknown;
                self.read_rest(
                    started.start.clone(),
                    rest.take(),
                    state.progress_mut().unwrap_or(&mut settled),
                )
                .await
            }
        };
        state.on_upstream_ended(&tail);
        // A client that leaves during the check pays for the response.
        if let Some(progress) = state.progress_mut() {
            *progress = CallProgress::Known(CallTail {
                outcome: Outcome::CallerGone,
                code: Some(Code::CallerGone),
                ..tail.clone()
            });
        }
        let checked = match &body {
            Ok(events) if is_stream => Ok(StreamGuard::new(self).check_all(events.clone()).await),
            Ok(body) => self.check_whole(body).await.map(|checked| (checked, None)),
            Err(unread) => Err(unread.clone()),
        };
        match checked {
            Ok((start, refusal)) => {
                let tail = refusal.into_iter().fold(tail, mark_cut);
                Ok(StartedResponse { start, rest: RemainingBody::Ended(tail), ..started })
            }
            Err(rejection) => {
                state.on_response_started(rejection.status(), self.policy.services.node.host.now());
                state.set_upstream_request_id(&started.headers);
                state.count_buffered(&body.unwrap_or_default(), &tail);
                let charge = state.settle(mark_cut(tail, rejection.code()));
                Err(rejection.without_retry(charge.header()))
            }
        }
    }

    async fn check_whole(&self, body: &Bytes) -> Result<Bytes, Rejection> {
        let hidden = self.hidden_prompt().and_then(|prompt| content::hide_system_prompt(body, prompt));
        let body = hidden.unwrap_or_else(|| body.clone());
        Ok(self.policy.check_body(BodyKind::Response(self.operation), &body).await?.unwrap_or(body))
    }

    /// Reads a large response to its end. Its body waits in `progress`, for settlement if the client disconnects.
    async fn read_rest(
        &self,
        start: Bytes,
        rest: egress::UpstreamBody,
        progress: &mut CallProgress,
    ) -> (Result<Bytes, Rejection>, CallTail) {
        let tail = rest.tail();
        *progress = CallProgress::Responding(Box::new(rest));
        let CallProgress::Responding(rest) = progress else {
            return (Err(super::results::interrupted()), tail);
        };
        let mut all =
            self.policy.services.node.body_memory.for_tenant(&self.policy.caller.principal().tenant).buffer();
        let mut next = Some(start);
        while let Some(chunk) = next {
            if all.len() + chunk.len() > MAX_TRANSLATED_BYTES {
                let guardrails: Vec<_> = self.policy.at(GuardrailStage::Response).cloned().collect();
                let error = ContentError::TooLarge { limit: MAX_TRANSLATED_BYTES };
                if let Err(rejection) =
                    self.policy.record_content_error((&guardrails, GuardrailStage::Response), error)
                {
                    return (Err(rejection), rest.tail());
                }
            }
            if let Err(full) = all.push(chunk) {
                return (Err(BodyError::from(full).into()), rest.tail());
            }
            next = rest.next().await;
        }
        let tail = rest.tail();
        let whole = (tail.outcome == Outcome::Complete).then(|| all.finish());
        (whole.ok_or_else(|| Rejection::of_cut(&tail)), tail)
    }
}

/// Whether the responses of an operation have text that this stage reads.
pub(super) fn has_text(operation: Operation) -> bool {
    !matches!(operation, Operation::Realtime | Operation::Infer | Operation::Mcp | Operation::Passthrough)
        && content::has_response_text(operation)
}
