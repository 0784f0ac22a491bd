//! An admitted request to an MCP server, until its response has been sent and it is settled.

use base::Code;
use bytes::Bytes;
use edge_call::settle::CallState;
use edge_front::ingress::{BodyEnd, ResponseBody, headers};
use egress::CallError;
use http::{HeaderValue, Response};
use mcp::{Exchange, Forward, Outcome, Reply, ReplyTo};
use wire::call::{CallTail, McpCallKind};
use wire::ledger;

use super::MessageGuard;
use super::reply::{self, RefusalError};
use super::stream::ServerStream;
use crate::mcp_servers::link::ServerLink;
use crate::mcp_servers::shared_sessions::SharedSession;

/// The response to a request that a server received.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "the largest variant is the usual one")]
pub(super) enum ServerAnswer {
    Whole(Reply, Outcome, CallTail),
    Stream(Box<ServerStream>),
    Failed(Box<CallError>),
}

impl ServerAnswer {
    /// Whether the server failed with a status that some servers give to an unknown session.
    pub(super) fn may_be_lost_session(&self) -> bool {
        match self {
            Self::Whole(_reply, outcome, _tail) => matches!(outcome, Outcome::Refused(_)),
            Self::Failed(failed) => matches!(failed.failure.upstream_status, Some(422 | 500)),
            Self::Stream(_) => false,
        }
    }
}

/// Dropping this unsettled means that the client disconnected. The call is then charged if a server may have it.
#[derive(Debug)]
pub(super) struct RunningCall {
    pub(super) link: ServerLink,
    pub(super) state: CallState,
    pub(super) guard: MessageGuard,
    pub(super) kind: McpCallKind,
    /// Keeps a shared session open.
    pub(super) session: Option<SharedSession>,
    /// Set while the request is within a session, where only a notification cancels it.
    pub(super) exchange: Option<Exchange>,
    is_cancelled_by_disconnect: bool,
    reply_to: ReplyTo,
    method: &'static str,
    /// `None` until the call is settled.
    outcome: Option<Outcome>,
    /// The charge in dollars, once the call is settled.
    cost: Option<HeaderValue>,
}

impl RunningCall {
    pub(super) fn new(
        link: ServerLink,
        state: CallState,
        guard: MessageGuard,
        forward: &Forward<'_>,
        (reply_to, method): (ReplyTo, &'static str),
    ) -> Self {
        Self {
            link,
            state,
            guard,
            kind: if forward.billable_tool().is_some() { McpCallKind::ToolCall } else { McpCallKind::Read },
            session: None,
            exchange: None,
            is_cancelled_by_disconnect: forward.is_cancelled_by_disconnect(),
            reply_to,
            method,
            outcome: None,
            cost: None,
        }
    }

    /// Settles and answers a request that did not run.
    pub(super) fn refuse(mut self, refusal: RefusalError) -> Response<ResponseBody> {
        let code = refusal.to_rejection().code();
        self.outcome = Some(Outcome::Refused(code.status()));
        self.state.settle_failure(code, code.status());
        refusal.into_response(&self.link.mcp.node, &self.reply_to)
    }

    pub(super) async fn respond(mut self, answer: ServerAnswer) -> Response<ResponseBody> {
        let mut response = match answer {
            ServerAnswer::Failed(failed) => self.fail(*failed),
            ServerAnswer::Whole(reply, outcome, tail) => self.respond_whole(reply, outcome, tail).await,
            ServerAnswer::Stream(mut stream) => {
                self.state.on_response_started(200, self.link.mcp.node.host.now());
                let first = self.next_event(&mut stream).await;
                if self.outcome.is_none() {
                    return self.relay(first, stream);
                }
                reply::event_stream(ResponseBody::buffered(first))
            }
        };
        response.headers_mut().extend(self.cost.take().map(|cost| (headers::COST, cost)));
        response
    }

    async fn respond_whole(
        &mut self,
        mut reply: Reply,
        outcome: Outcome,
        tail: CallTail,
    ) -> Response<ResponseBody> {
        let node = &self.link.mcp.node;
        let body = reply.body.to_bytes();
        self.state.on_response_started(reply.status, node.host.now());
        let (withheld, response) = match self.guard.check_output(&body).await {
            Ok(masked) => {
                reply.body = masked.unwrap_or(body).into();
                (None, reply::response(&reply))
            }
            Err(blocked) => (Some(blocked.code()), reply::rejection_response(node, blocked, &self.reply_to)),
        };
        self.state.on_chunk_sent(response.body().known_len().unwrap_or(0), node.host.now());
        self.settle(outcome, tail, withheld);
        response
    }

    fn fail(&mut self, failed: CallError) -> Response<ResponseBody> {
        let outcome = failed.failure.upstream_status.map_or(Outcome::Unknown, Outcome::of_failure);
        let may_have_run = outcome.may_have_run() && self.kind == McpCallKind::ToolCall;
        let refusal = RefusalError::of_failure(&self.link.server, &failed, may_have_run);
        self.state.add_notes(failed.notes);
        self.state.set_status(failed.failure.code.status());
        self.settle(outcome, failed.tail, None);
        refusal.into_response(&self.link.mcp.node, &self.reply_to)
    }

    fn relay(mut self, first: Bytes, mut stream: Box<ServerStream>) -> Response<ResponseBody> {
        let stall_monitor = self.link.mcp.node.stall_monitor.clone();
        reply::event_stream(ResponseBody::streaming(&stall_monitor, move |sender| async move {
            sender.send(first).await;
            while self.outcome.is_none() {
                sender.send(self.next_event(&mut stream).await).await;
            }
            BodyEnd::Complete
        }))
    }

    /// The next event or keep-alive. The call is settled before its last event is returned.
    async fn next_event(&mut self, stream: &mut ServerStream) -> Bytes {
        let host = &self.link.mcp.node.host;
        let keep_alive = self.link.mcp.node.limits.keep_alive;
        let event = host.timeout(keep_alive, stream.next(&self.link)).await;
        let Ok(event) = event else { return stream.keep_alive() };
        let (event, withheld) = match self.guard.filter_event(event.unwrap_or_default()).await {
            Ok(event) => (event, None),
            Err(blocked) => {
                (self.reply_to.refusal(blocked.code(), blocked.message()).event(), Some(blocked.code()))
            }
        };
        self.state.on_chunk_sent(event.len(), host.now());
        if let Some(outcome) = stream.outcome().or_else(|| withheld.map(|_code| Outcome::Unknown)) {
            let tail = stream.finish(&self.link).await;
            self.settle(outcome, tail, withheld);
        }
        event
    }

    /// `withheld` is the reason why the client does not get the server's response.
    fn settle(&mut self, outcome: Outcome, tail: CallTail, withheld: Option<Code>) {
        let (ended, code) = match (outcome, tail.outcome) {
            _any if withheld.is_some() => (ledger::Outcome::Cut, withheld),
            (Outcome::Completed | Outcome::ToolFailed | Outcome::InputRequired | Outcome::Error(_), _) => {
                (ledger::Outcome::Complete, None)
            }
            (_, ledger::Outcome::Failed | ledger::Outcome::Cut) => (tail.outcome, tail.code),
            (Outcome::Unknown, _) => (ledger::Outcome::Cut, Some(Code::UpstreamInvalid)),
            (Outcome::Refused(_) | Outcome::SessionExpired, _) => {
                // The server may have changed its revision.
                self.link.mcp.request_refresh(&self.link.server);
                (ledger::Outcome::Failed, Some(Code::UpstreamError))
            }
        };
        self.outcome = Some(outcome);
        self.cost = self
            .state
            .settle(CallTail { outcome: ended, code, reached_upstream: outcome.may_have_run(), ..tail })
            .header();
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        let is_abandoned =
            self.outcome.map_or(self.is_cancelled_by_disconnect, |outcome| outcome == Outcome::Unknown);
        if let Some(cancellation) =
            self.exchange.as_ref().filter(|_| is_abandoned).and_then(Exchange::cancellation)
        {
            drop(self.link.notify(cancellation));
        }
        let (label, is_ok) = match self.outcome.unwrap_or(Outcome::Unknown) {
            Outcome::Completed => ("completed", true),
            Outcome::ToolFailed => ("tool_error", true),
            Outcome::InputRequired => ("input_required", true),
            Outcome::Error(_) => ("error", false),
            Outcome::Refused(_) | Outcome::SessionExpired => ("not_run", false),
            Outcome::Unknown => ("unknown", false),
        };
        let metrics = &self.link.mcp.node.metrics.mcp;
        metrics.count_request(self.method, is_ok);
        if self.kind == McpCallKind::ToolCall {
            metrics.count_tool_call(self.link.server.as_str(), label);
        }
    }
}
