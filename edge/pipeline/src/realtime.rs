//! OpenAI's Realtime API. A session is one call: it is admitted and dispatched before the handshake is accepted, and
//! billed per response. Each of its [`turns`] is admitted under the current configuration.

mod turns;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Usage};
use bytes::Bytes;
use dialect::framing::lines;
use dialect::openai::realtime::{self, RealtimeSession};
use edge_call::dispatch::RemainingBody;
use edge_call::settle::CallState;
use edge_front::rejection::{HandlerResult, Rejection};
use edge_route::convert::ParsedCall;
use edge_route::routing::CallRoute;
use edge_route::routing::session::SessionUpstream;
use edge_stages::references;
use egress::UpstreamBody;
use egress::transport::websocket::{Message, UpgradedSocket, Uplink, text};
use futures_util::SinkExt as _;
use json::framing::MAX_EVENT;
use wire::call::CallTail;
use wire::ledger::Outcome;

use crate::services::Edge;
use crate::{cold_start, respond, websocket};
use turns::SessionPolicy;

/// Time for a cancelled response to report its usage; otherwise it is charged an estimate.
const FINAL_USAGE_TIMEOUT: Duration = Duration::from_secs(3);

/// Relays one session's events. Settles the call on drop.
struct RealtimeRelay {
    edge: Arc<Edge>,
    call: ParsedCall,
    state: CallState,
    policy: SessionPolicy,
    body: UpstreamBody,
    uplink: Uplink,
    lines: lines::LineSplitter,
    session: RealtimeSession,
    /// An event for the server; nothing more is read from the client until it is sent.
    unsent: Option<Bytes>,
    /// Whether credit is held for another response.
    is_held: bool,
    /// The error that ended the session, if any.
    code: Option<Code>,
}

/// Opens the session of a call that was admitted.
pub async fn open(
    edge: &Arc<Edge>,
    mut call: ParsedCall,
    mut route: CallRoute,
    mut state: CallState,
) -> HandlerResult {
    let started = match edge.dispatcher.dispatch(&call, &mut route, &mut state).await {
        Ok(started) => Ok(started),
        Err(error) => Box::pin(cold_start::serve(edge, &mut call, &mut route, &mut state, error)).await,
    };
    let opened = started.and_then(|started| {
        let session = if let RemainingBody::Streaming(body) = started.rest {
            body.uplink().map(|uplink| (body, uplink))
        } else {
            None
        };
        let policy = state.view().and_then(|open| {
            let upstream = SessionUpstream {
                attempt: open.attempts.last.as_ref()?.0.clone(),
                tags: call.replica_tags().clone(),
            };
            Some(SessionPolicy::new(open.caller.clone(), upstream))
        });
        session.zip(policy).ok_or_else(|| Rejection::truncated(Code::UpstreamInvalid))
    });
    let ((body, uplink), policy) = match opened {
        Ok(opened) => opened,
        Err(rejection) => return Err(respond::settle_failure(state, rejection)),
    };
    state.on_response_started(101, edge.host.now());
    let tokens_per_s =
        state.view().and_then(|open| open.attempts.last.as_ref()?.0.candidate.model.audio?.tokens_per_s);
    let lines = lines::LineSplitter::new(MAX_EVENT + 1);
    let session = RealtimeSession::new(edge.host.random_u64(), tokens_per_s);
    let relay = RealtimeRelay {
        edge: Arc::clone(edge),
        call,
        state,
        policy,
        body,
        uplink,
        lines,
        session,
        unsent: None,
        is_held: true,
        code: Some(Code::CallerGone),
    };
    Ok(websocket::upgrade(&edge.node, |socket| relay.run(socket)))
}

impl RealtimeRelay {
    async fn run(mut self, mut socket: UpgradedSocket) {
        let edge = Arc::clone(&self.edge);
        let why = self.relay(&mut socket).await.err();
        self.code = why.as_ref().map(Rejection::code);
        tokio::join!(biased; self.wind_down(), websocket::close(&edge.node, socket, why));
    }

    /// Server events have priority, so that a client cannot keep its usage from being read.
    async fn relay(&mut self, socket: &mut UpgradedSocket) -> Result<(), Rejection> {
        let edge = Arc::clone(&self.edge);
        let uplink = self.uplink.clone();
        let mut tick = pin!(edge.host.sleep(edge.node.limits.keep_alive));
        loop {
            if let Some(limited) = self.admit().await? {
                send(socket, error_event(&limited)).await?;
                continue;
            }
            let messages = tokio::select! {
                biased;
                () = edge.node.draining.requested(), if !self.session.has_unbilled_work() => return Err(websocket::draining()),
                () = &mut tick => {
                    tick.set(edge.host.sleep(edge.node.limits.keep_alive));
                    vec![Message::Ping(Bytes::new())]
                }
                chunk = self.body.next() => match chunk {
                    Some(chunk) => self.on_server_chunk(&chunk).await?,
                    None => return self.body.tail().code.map_or(Ok(()), |code| Err(Rejection::truncated(code))),
                },
                Ok(permit) = uplink.reserve(), if self.unsent.is_some() => {
                    permit.send(lines::line(&self.unsent.take().unwrap_or_default()));
                    continue;
                }
                received = websocket::receive(socket), if self.unsent.is_none() => match received? {
                    Some(event) => self.on_client_event(event).await?,
                    None => return Ok(()),
                },
            };
            for message in messages {
                send(socket, message).await?;
            }
        }
    }

    /// Queues a client event for the server. Returns an error event if only that event is rejected.
    async fn on_client_event(&mut self, event: Bytes) -> Result<Vec<Message>, Rejection> {
        let refusal = match self.check_event(&event)? {
            None => self.queue(event).await.err(),
            refusal => refusal,
        };
        Ok(refusal.iter().map(error_event).collect())
    }

    async fn queue(&mut self, event: Bytes) -> Result<(), Rejection> {
        let caller = &self.policy.caller;
        let model = &self.policy.upstream.attempt.candidate.model;
        references::check_event(&self.edge.responses, caller, (&self.call, model), &event).await?;
        self.unsent = self.session.on_client_event(event.clone())?;
        self.log(&event, true);
        Ok(())
    }

    /// Splits a chunk into events for the client, and bills each finished response.
    async fn on_server_chunk(&mut self, chunk: &[u8]) -> Result<Vec<Message>, Rejection> {
        let mut events = Vec::new();
        let mut messages = Vec::new();
        let invalid = || Rejection::truncated(Code::UpstreamInvalid);
        self.lines
            .push(chunk, |line| events.push(Bytes::copy_from_slice(line)))
            .map_err(|_too_long| invalid())?;
        for event in events {
            let parsed = self.session.on_server_event(&event).ok_or_else(invalid)?;
            self.state.on_chunk_sent(event.len(), self.edge.host.now());
            self.policy.has_unrequested_turn |= parsed.is_unrequested;
            if parsed.has_final_text {
                self.log(&event, false);
            } else {
                self.log_delta(&event);
            }
            if parsed.is_billed {
                self.is_held = self.state.settle_instalment(&self.call, parsed.usage).await;
                self.move_hold().await;
            }
            messages.push(text(parsed.event));
        }
        Ok(messages)
    }

    /// Cancels responses in progress and waits for their usage.
    async fn wind_down(mut self) {
        let host = self.edge.host.clone();
        let mut cancelled = None;
        let winding = async {
            while self.session.has_unbilled_work() {
                let cancel = self
                    .session
                    .cancel()
                    .filter(|cancel| cancelled.replace(cancel.clone()).as_ref() != Some(cancel));
                for event in self.unsent.take().into_iter().chain(cancel) {
                    self.uplink.send(lines::line(&event)).await.ok()?;
                }
                let chunk = self.body.next().await?;
                self.on_server_chunk(&chunk).await.ok()?;
            }
            Some(())
        };
        let _timed_out = host.timeout(FINAL_USAGE_TIMEOUT, winding).await;
    }
}

async fn send(socket: &mut UpgradedSocket, message: Message) -> Result<(), Rejection> {
    socket.send(message).await.map_err(|_gone| Rejection::truncated(Code::CallerGone))
}

fn error_event(rejection: &Rejection) -> Message {
    text(realtime::error(rejection.code(), rejection.message()))
}

impl Drop for RealtimeRelay {
    fn drop(&mut self) {
        let outcome = match self.code {
            None => Outcome::Complete,
            Some(Code::CallerGone) => Outcome::CallerGone,
            Some(_other) => Outcome::Cut,
        };
        let usage = (!self.session.has_unbilled_work()).then(Usage::default);
        self.state.settle(CallTail { outcome, code: self.code, usage, ..self.body.tail() });
    }
}
