//! Serves an embeddings call by several requests, for models that take fewer texts at once than clients send.

use std::time::Duration;

use base::{Code, Tokens, Usage};
use bytes::Bytes;
use futures_util::future::join_all;
use wire::call::{CallHead, CallTail};
use wire::catalog::{Dialect, Operation};

use crate::{CallError, CallProgress, CallResult, Egress, Payload, UpstreamBody};

/// The requests of one call that run at once.
const CONCURRENCY: usize = 8;

/// The requests in `body`; `None` if it is a single one.
pub(crate) fn requests_of(call: &CallHead, body: &Payload) -> Option<Vec<Bytes>> {
    let may_split =
        matches!(call.dialect, Dialect::Bedrock | Dialect::Gemini) && call.operation == Operation::Embeddings;
    if may_split { dialect::split_embeddings_call(body.as_bytes()?) } else { None }
}

impl Egress {
    /// The call fails with its first failed request, and then reports the usage of those that succeeded.
    pub(crate) async fn serve_split(
        &self,
        mut call: CallHead,
        requests: Vec<Bytes>,
        progress: Option<&mut CallProgress>,
    ) -> CallResult {
        let host = &self.shared.host;
        let deadline = host.now() + Duration::from_millis(call.timeouts.total_ms.into());
        let count = requests.len().max(1) as u64;
        call.batch = None;
        call.tokens = call.tokens.div_ceil(count);
        call.input = Tokens(call.input.0.div_ceil(count));
        if let Some(progress) = progress {
            *progress = CallProgress::Unknown;
        }
        let mut bodies = Vec::new();
        let mut input = Some(Tokens(0));
        let mut last = None;
        for round in requests.chunks(CONCURRENCY) {
            call.timeouts.total_ms =
                u32::try_from(deadline.since(host.now()).as_millis()).unwrap_or(u32::MAX).max(1);
            call.queue_timeout_ms = call.timeouts.total_ms;
            let mut failure = None;
            for result in
                join_all(round.iter().map(|body| self.serve(call.clone(), body.clone().into(), None))).await
            {
                match result {
                    Ok(mut response) => {
                        bodies.extend(response.body.take_buffered());
                        let tail = response.body.tail();
                        input = input.zip(tail.usage).map(|(sum, usage)| sum.saturating_add(usage.input));
                        last = Some((response, tail));
                    }
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
            if let Some(mut error) = failure {
                if last.is_some() {
                    error.tail.reached_upstream = true;
                    error.tail.usage = input.map(|input| Usage::of_text(input, Tokens(0)));
                }
                return Err(error);
            }
        }
        let bytes = bodies.iter().map(Bytes::len).sum();
        let api = crate::target_of(call.dialect);
        let joined = host.compute_if_large(bytes, move || dialect::join_embeddings(api, &bodies)).await;
        let Some(((mut response, tail), body)) = last.zip(joined.ok().flatten()) else {
            return Err(CallError::aborted(
                Code::UpstreamInvalid,
                "the model's responses are not embeddings",
                true,
            ));
        };
        let usage = input.map(|input| Usage::of_text(input, Tokens(0)));
        response.body = UpstreamBody::complete(body, CallTail { usage, ..tail });
        Ok(response)
    }
}
