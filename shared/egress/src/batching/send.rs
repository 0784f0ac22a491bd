//! Sends a batch and gives each call its own results and its share of the usage.
//!
//! An error of a batch may be caused by, or quote, any call's input, so no client sees it. The calls are sent again
//! alone, unless a provider may have billed the batch: then each fails with its share, and its edge retries it.

use std::future::poll_fn;
use std::task::Poll;

use base::{Blame, Code, Tokens, Usage};
use bytes::Bytes;
use dialect::batch::{self, BatchItem};
use dialect::kserve::rest::{JSON_LENGTH_HEADER, RestBody};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use wire::call::{AttemptNote, CallFailure, CallHead, CallTail, ServeAt};
use wire::catalog::Operation;
use wire::ledger::Outcome;

use super::lanes::LaneSlot;
use super::{BatchMember, BatchPart, BatchReply, Claim, split_usage};
use crate::{CallError, Egress, Payload, UpstreamResponse};

/// Runs a batch until it has a result or none of its calls waits for one.
pub(super) async fn send(egress: Egress, members: Vec<BatchMember>, slot: LaneSlot) {
    let host = &egress.shared.host;
    let bytes = members.iter().map(|member| member.bytes).sum();
    let joining = host.compute_if_large(bytes, move || {
        let body = batch::join(&items(&members));
        (body, members)
    });
    // The calls of a lost job fail, because their channels close.
    let Ok((body, mut members)) = joining.await else { return };
    let Some((call, body)) = body.and_then(|body| Some((head(&egress, &members, &body)?, body))) else {
        return deliver(resend(&members, false), members);
    };
    egress.shared.options.queue.record_batch(members.len());
    let all_gone = poll_fn(|cx| {
        let gone = members.iter_mut().all(|member| member.reply.poll_closed(cx).is_ready());
        if gone { Poll::Ready(()) } else { Poll::Pending }
    });
    let result = tokio::select! {
        biased;
        result = egress.serve_request(call, Payload::concat(body.pieces), None, true) => result,
        () = all_gone => return,
    };
    slot.finish(result.is_ok());
    let mut response = match result {
        Ok(response) => response,
        Err(failed) => return deliver(split_failure(&members, &failed), members),
    };
    let own = egress.clone();
    let body = response.body.take_buffered().unwrap_or_default();
    let splitting = host.compute_if_large(body.len(), move || {
        deliver(split_response(&own, &members, response, &body), members);
    });
    let _delivered = splitting.await;
}

fn deliver(mut replies: Vec<BatchReply>, members: Vec<BatchMember>) {
    if base::mutant!(BatchResultsReversed) {
        replies.reverse();
    }
    for (member, reply) in members.into_iter().zip(replies) {
        drop(member.reply.send(reply));
    }
}

fn items(members: &[BatchMember]) -> Vec<&BatchItem> {
    members.iter().map(|member| &member.item).collect()
}

/// The head of the call with the latest deadline, with the size of all calls.
fn head(egress: &Egress, members: &[BatchMember], body: &RestBody) -> Option<CallHead> {
    let last = members.iter().max_by_key(|member| member.deadline)?;
    let mut call = CallHead {
        tokens: members.iter().map(|member| member.call.tokens).fold(0, u64::saturating_add),
        input: members.iter().map(|member| member.call.input).fold(Tokens(0), Tokens::saturating_add),
        session: None,
        // A failure is retried with each call alone.
        retries: Some(0),
        ..last.call.clone()
    };
    let remaining = last.deadline.since(egress.shared.host.now()).as_millis();
    call.timeouts.total_ms = u32::try_from(remaining).unwrap_or(u32::MAX);
    call.headers.push((CONTENT_TYPE.as_str().to_owned(), body.media_type().into()));
    call.headers
        .extend(body.json_length.map(|length| (JSON_LENGTH_HEADER.to_owned(), length.to_string().into())));
    if members.iter().any(|member| member.call.tenant != call.tenant) {
        call.headers.push((crate::call::engine::SEVERAL_TENANTS.to_owned(), Vec::new()));
    }
    Some(call)
}

/// Splits the usage in `tail`, and the time that the upstream took.
fn shares(members: &[BatchMember], tail: &CallTail) -> Vec<Option<Usage>> {
    let Some(usage) = tail.usage else { return vec![None; members.len()] };
    if base::mutant!(BatchBilledWhole) {
        return vec![Some(usage); members.len()];
    }
    let claim = |member: &BatchMember| Claim {
        weight: match member.call.operation {
            Operation::Embeddings => member.call.input.0,
            _tensors => member.item.inputs() as u64,
        },
        held_input: member.held_input,
    };
    let busy_ms = tail.hops.last().map_or(0, |hop| hop.total_us.div_ceil(1_000));
    let claims: Vec<_> = members.iter().map(claim).collect();
    split_usage(&Usage { busy_ms, ..usage }, &claims).into_iter().map(Some).collect()
}

fn split_response(
    egress: &Egress,
    members: &[BatchMember],
    mut response: UpstreamResponse,
    body: &Bytes,
) -> Vec<BatchReply> {
    let tail = response.body.tail();
    let shares = shares(members, &tail);
    let json_length = response.headers.remove(JSON_LENGTH_HEADER);
    let parts =
        batch::split(&items(members), (body, json_length.as_ref().map(HeaderValue::as_bytes)), &shares);
    let Some(parts) = parts else {
        let message = "the model's response does not have one result for each input";
        let mut failed = CallError::aborted(Code::UpstreamInvalid, message, true);
        (failed.tail.usage, failed.tail.hops) = (tail.usage, tail.hops);
        return split_failure(members, &failed);
    };
    let reply = |((member, part), usage): ((&BatchMember, RestBody), Option<Usage>)| {
        BatchReply::Done(own_response(egress, member, &response, part, CallTail { usage, ..tail.clone() }))
    };
    members.iter().zip(parts).zip(shares).map(reply).collect()
}

/// Builds one call's response, within its tenant's share of the memory budget.
fn own_response(
    egress: &Egress,
    member: &BatchMember,
    response: &UpstreamResponse,
    part: RestBody,
    tail: CallTail,
) -> Result<Box<BatchPart>, Box<CallError>> {
    let mut headers = response.headers.clone();
    if !member.call.dialect.is_grpc() {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(part.media_type()));
    }
    if let Some(length) = part.json_length {
        headers.insert(JSON_LENGTH_HEADER, length.into());
    }
    let mut held = egress.shared.options.responses.for_tenant(&member.call.tenant).buffer();
    if held.push(Bytes::from(part.pieces.concat())).is_err() {
        let message = "this node has no memory for more responses; try again shortly";
        let mut failed = CallError::aborted(Code::Overloaded, message, true);
        (failed.tail.usage, failed.tail.hops) = (tail.usage, tail.hops);
        return Err(failed);
    }
    let status = response.status;
    let provider_key = response.provider_key.clone();
    Ok(Box::new(BatchPart { status, headers, body: held.finish(), provider_key, tail }))
}

fn split_failure(members: &[BatchMember], failed: &CallError) -> Vec<BatchReply> {
    let CallError { failure, tail, .. } = failed;
    let is_refusal = failure.upstream_status.is_some_and(|status| (400..500).contains(&status))
        && tail.usage.is_none_or(|usage| usage == Usage::default());
    let at_provider = members.iter().any(|member| member.call.serve_at == ServeAt::Provider);
    if !at_provider || !tail.reached_upstream || is_refusal {
        return resend(members, tail.reached_upstream);
    }
    let code = if failure.code.blame() == Blame::Caller { Code::UpstreamError } else { failure.code };
    let hop = u16::try_from(tail.hops.len().saturating_sub(1)).unwrap_or(u16::MAX);
    let own_failure = |usage: Option<Usage>| {
        let message = "the model's provider failed to answer a batch that included the request".to_owned();
        let status = failure.upstream_status;
        let request_id = None;
        BatchReply::Done(Err(Box::new(CallError {
            failure: CallFailure { code, message, body: None, ..failure.clone() },
            tail: CallTail { outcome: Outcome::Failed, code: Some(code), usage, ..tail.clone() },
            notes: vec![AttemptNote {
                hop,
                status,
                message: String::new(),
                usage,
                request_id,
                is_account_limit: false,
            }],
        })))
    };
    shares(members, tail).into_iter().map(own_failure).collect()
}

fn resend(members: &[BatchMember], reached: bool) -> Vec<BatchReply> {
    members.iter().map(|_member| BatchReply::Resend { reached }).collect()
}
