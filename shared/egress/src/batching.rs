//! Micro-batching: joins compatible embeddings or tensor calls into one upstream request.
//!
//! A call waits only while every server of its model has such a request in progress. Its batch is sent when one of those
//! ends, when the batch is full, or when its first call has waited for the model's limit, which a backlog at the
//! servers extends. A batch runs in a task of its own, so no caller's disconnect or deadline affects the others.

mod backlog;
mod lanes;
mod send;

use std::cmp::Reverse;
use std::time::Duration;

use base::{Code, Mono, Name, Tokens, Usage};
use bytes::Bytes;
use dialect::batch::BatchItem;
use dialect::kserve::rest::JSON_LENGTH_HEADER;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use tokio::sync::oneshot;
use wire::call::{CallHead, CallPurpose, CallTail, ServeAt};
use wire::catalog::policy::inference::BatchTerms;

use crate::forward::progress::{PendingTail, cancelled_tail};
use crate::{CallError, CallProgress, CallResult, Egress, Payload, UpstreamBody, UpstreamResponse};
use lanes::{Joined, LaneSlot};

pub(crate) use lanes::BatchLanes;

/// A larger call is sent alone: joining copies it, and its size outweighs a fixed cost per call.
const MAX_CALL_BYTES: u64 = 1 << 20;

/// A call in a batch.
#[derive(Debug)]
struct BatchMember {
    call: CallHead,
    item: BatchItem,
    /// The size of the body.
    bytes: usize,
    /// The input tokens that the call's hold covers.
    held_input: Option<Tokens>,
    deadline: Mono,
    reply: oneshot::Sender<BatchReply>,
}

/// The end of a call's part in a batch.
#[derive(Debug)]
pub(crate) enum BatchReply {
    /// The call's own part of the batch's result.
    Done(Result<Box<BatchPart>, Box<CallError>>),
    /// No other call has joined, so the call sends itself.
    Alone(LaneSlot),
    /// The batch failed at no cost, so the call is sent again alone. `reached`: a server had accepted the batch.
    Resend { reached: bool },
}

/// A call's part of the response to its batch.
#[derive(Debug)]
pub(crate) struct BatchPart {
    status: u16,
    headers: HeaderMap,
    body: Bytes,
    provider_key: Option<Name>,
    tail: CallTail,
}

/// A call that waits for its batch. Dropping it takes the call out of a batch that has not been sent.
struct WaitingCall<'a> {
    egress: &'a Egress,
    joined: Joined,
    reply: Option<oneshot::Receiver<BatchReply>>,
    /// Receives the call's progress if it is cancelled.
    progress: Option<&'a mut CallProgress>,
}

impl BatchPart {
    fn into_response(self) -> UpstreamResponse {
        let Self { status, headers, body, provider_key, tail } = self;
        UpstreamResponse {
            status,
            headers,
            body: UpstreamBody::complete(body, tail),
            provider_key,
            replica: None,
            notes: Vec::new(),
        }
    }
}

impl BatchReply {
    /// The tail of a call whose client has left.
    pub(crate) fn into_tail(self) -> CallTail {
        match self {
            Self::Done(result) => result.map_or_else(|failed| failed.tail, |part| part.tail),
            Self::Alone(_) | Self::Resend { .. } => cancelled_tail(false, Vec::new()),
        }
    }
}

impl Egress {
    /// Serves a call whose model declares batching. The future is boxed because it calls [`Self::serve`] again.
    pub(crate) fn serve_batched<'a>(
        &'a self,
        (call, terms): (CallHead, BatchTerms),
        body: Payload,
        mut progress: Option<&'a mut CallProgress>,
    ) -> BoxFuture<'a, CallResult> {
        Box::pin(async move {
            let mut call = CallHead { batch: None, ..call };
            let host = &self.shared.host;
            let servers = self.servers_in_service(&call);
            let deadline = host.now() + Duration::from_millis(call.timeouts.total_ms.into());
            if !may_join(&call, &body) {
                return self.serve(call, body, progress).await;
            }
            if let Some(slot) = self.shared.batches.take_idle_slot(self, &call.model, servers) {
                let result = self.serve(call, body, progress).await;
                slot.finish(result.is_ok());
                return result;
            }
            let Some((item, bytes)) = self.read_item(&call, &body).await else {
                return self.serve(call, body, progress).await;
            };
            let (reply, replied) = oneshot::channel();
            let held_input = terms.held_input;
            let len = bytes.len();
            let member = BatchMember {
                call: without_client_headers(&call),
                item,
                bytes: len,
                held_input,
                deadline,
                reply,
            };
            let Some(joined) = self.shared.batches.join(self, member, terms.limits, servers) else {
                return self.serve(call, bytes.into(), progress).await;
            };
            let waiting =
                WaitingCall { egress: self, joined, reply: Some(replied), progress: progress.as_deref_mut() };
            let reply = waiting.wait(deadline).await?;
            let remaining = deadline.since(host.now()).as_millis();
            call.timeouts.total_ms = u32::try_from(remaining).unwrap_or(u32::MAX).max(1);
            let slot = match reply {
                BatchReply::Done(result) => return result.map(|part| part.into_response()),
                BatchReply::Alone(slot) => Some(slot),
                // The calls of a batch need more slots alone than they did together.
                BatchReply::Resend { reached: true } => {
                    call.queue_timeout_ms = call.timeouts.total_ms;
                    None
                }
                BatchReply::Resend { reached: false } => None,
            };
            let result = self.serve(call, bytes.into(), progress).await;
            if let Some(slot) = slot {
                slot.finish(result.is_ok());
            }
            result
        })
    }

    fn servers_in_service(&self, call: &CallHead) -> usize {
        let groups = self.shared.groups.load();
        let instances = groups.get(&call.model).into_iter().flat_map(|group| &group.instances);
        let usable = instances
            .filter(|one| one.spec.at == call.serve_at && !one.spec.policy.standby && one.is_in_service());
        usable.count().max(1)
    }

    /// Parses a body. Returns `None` if it must be sent alone.
    async fn read_item(&self, call: &CallHead, body: &Payload) -> Option<(BatchItem, Bytes)> {
        let bytes = body.as_bytes()?.clone();
        let json_length = call.headers.iter().find(|(name, _value)| name == JSON_LENGTH_HEADER);
        let json_length = json_length.map(|(_name, value)| value.clone());
        let operation = call.operation;
        let dialect = call.dialect;
        let reading = self.shared.host.compute_if_large(bytes.len(), move || {
            Some((BatchItem::read(operation, dialect, &bytes, json_length.as_deref())?, bytes))
        });
        reading.await.ok()?
    }
}

/// Keeps the headers that select features of the upstream, or its cache. The others describe a single client or body.
fn without_client_headers(call: &CallHead) -> CallHead {
    let mut call = call.clone();
    call.headers
        .retain(|(name, _value)| name == "openai-beta" || name == crate::call::engine::TENANT_GENERATION);
    call
}

fn may_join(call: &CallHead, body: &Payload) -> bool {
    // A provider's failure may have been billed, so it is not repeated here; the edge's retry must then be alone.
    let is_paid_retry = call.serve_at == ServeAt::Provider && call.attempt > 1;
    body.size() <= MAX_CALL_BYTES
        && !body.is_one_shot()
        && !call.stream
        && call.purpose == CallPurpose::Request
        && !is_paid_retry
}

impl WaitingCall<'_> {
    async fn wait(mut self, deadline: Mono) -> Result<BatchReply, Box<CallError>> {
        let egress = self.egress;
        let host = &self.egress.shared.host;
        let mut replied = None;
        while let Some(reply) = &mut self.reply {
            replied = host.timeout(self.joined.due.min(deadline).since(host.now()), reply).await.ok();
            if replied.is_some() || self.joined.due >= deadline {
                break;
            }
            self.joined.due = egress.shared.batches.send_due(egress, &self.joined).unwrap_or(deadline);
        }
        self.reply = None;
        if let Some(progress) = self.progress.take() {
            *progress = CallProgress::not_started();
        }
        match replied {
            Some(Ok(reply)) => Ok(reply),
            Some(Err(_task_ended)) => {
                Err(CallError::aborted(Code::Internal, "the request's batch was aborted", true))
            }
            None => {
                let reached = !egress.shared.batches.leave(&self.joined);
                Err(CallError::aborted(Code::DeadlineExceeded, "the request timed out", reached))
            }
        }
    }
}

impl Drop for WaitingCall<'_> {
    fn drop(&mut self) {
        let Some(reply) = self.reply.take() else { return };
        let was_waiting = self.egress.shared.batches.leave(&self.joined);
        if let Some(progress) = self.progress.take() {
            *progress = if was_waiting {
                CallProgress::not_started()
            } else {
                CallProgress::Pending(Box::new(PendingTail::of_batch(self.egress.shared.host.clone(), reply)))
            };
        }
    }
}

/// A call's claim on the usage of its batch.
#[derive(Clone, Copy, Debug)]
struct Claim {
    /// The call's size: its counted or estimated tokens, or its rows.
    weight: u64,
    /// The most input tokens that the call can have; `None` if unbounded.
    held_input: Option<Tokens>,
}

/// The shares sum to `total`, unless its input exceeds what all holds cover: a call never pays for more than it can have
/// used. Each share of the time is at least 1 ms, because 0 stands for a call that was not batched.
fn split_usage(total: &Usage, claims: &[Claim]) -> Vec<Usage> {
    let weights: Vec<u64> = claims.iter().map(|claim| claim.weight.max(1)).collect();
    let holds: Vec<u64> =
        claims.iter().map(|claim| claim.held_input.map_or(u64::MAX, |held| held.0)).collect();
    let unbounded = vec![u64::MAX; claims.len()];
    let input = apportion(total.input.0, &weights, &holds);
    let cached = apportion(total.cached_input.0, &weights, &input);
    let output = apportion(total.output.0, &weights, &unbounded);
    let busy_ms = apportion(total.busy_ms.into(), &weights, &unbounded);
    let share = |(((input, cached), output), busy_ms): (((u64, u64), u64), u64)| Usage {
        cached_input: Tokens(cached),
        busy_ms: u32::try_from(busy_ms).unwrap_or(u32::MAX).max(1),
        service_tier: total.service_tier,
        ..Usage::of_text(Tokens(input), Tokens(output))
    };
    let mut shares: Vec<Usage> = input.into_iter().zip(cached).zip(output).zip(busy_ms).map(share).collect();
    if let Some(total) = total.reported_cost {
        for (share, cost) in shares.iter_mut().zip(apportion(total.0, &weights, &unbounded)) {
            share.reported_cost = Some(base::NanoUsd(cost));
        }
    }
    shares
}

/// Splits `total` in proportion to positive `weights`. The excess of a share over its cap goes to the others.
fn apportion(total: u64, weights: &[u64], caps: &[u64]) -> Vec<u64> {
    let mut shares = vec![0; weights.len()];
    let mut open: Vec<(&mut u64, u128, u64)> = shares
        .iter_mut()
        .zip(weights)
        .zip(caps)
        .map(|((share, weight), cap)| (share, (*weight).into(), *cap))
        .collect();
    let mut remaining = u128::from(total);
    let mut all_weight = weights.iter().copied().map(u128::from).sum::<u128>();
    while let Some(at) =
        open.iter().position(|(_share, weight, cap)| remaining * weight / all_weight >= u128::from(*cap))
    {
        let (share, weight, cap) = open.remove(at);
        (*share, remaining, all_weight) = (cap, remaining - u128::from(cap), all_weight - weight);
    }
    // Each open share is now below its cap, and so has room for one more unit.
    open.sort_by_key(|(_share, weight, _cap)| Reverse(remaining * weight % all_weight));
    let mut left =
        remaining - open.iter().map(|(_share, weight, _cap)| remaining * weight / all_weight).sum::<u128>();
    for (share, weight, cap) in open {
        let extra = left.min(1);
        left -= extra;
        *share = u64::try_from(remaining * weight / all_weight + extra).unwrap_or(cap);
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_follow_the_weights_and_a_capped_one_passes_its_excess_on() {
        assert_eq!(apportion(10, &[1, 1, 1], &[u64::MAX; 3]), [4, 3, 3]);
        assert_eq!(apportion(100, &[1, 6, 3], &[u64::MAX; 3]), [10, 60, 30]);
        assert_eq!(apportion(100, &[1, 6, 3], &[u64::MAX, 20, 50]), [30, 20, 50]);
        assert_eq!(apportion(u64::MAX, &[u64::MAX; 2], &[u64::MAX; 2]), [1 << 63, (1 << 63) - 1]);
    }

    #[test]
    fn shares_sum_to_the_total_or_to_the_caps_and_none_exceeds_its_cap() {
        for case in 0..4_096_u64 {
            let digit = |at: u64| (case >> (2 * at)) & 3;
            let weights = [0, 1, 2].map(|at| 1 + 3 * digit(at));
            let caps = [3, 4, 5].map(|at| 2 * digit(at));
            for total in [0, 1, 5, 7, 11, 19] {
                let shares = apportion(total, &weights, &caps);
                assert_eq!(shares.iter().sum::<u64>(), total.min(caps.iter().sum()), "{weights:?} {caps:?}");
                assert!(shares.iter().zip(caps).all(|(share, cap)| *share <= cap), "{weights:?} {caps:?}");
            }
        }
    }
}
