//! OpenAI's Realtime API. The session is one call: admitted and dispatched before the handshake is accepted, and paid for response by
//! response. It ends when its budgets do not hold for another.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Usage};
use bytes::Bytes;
use dialect::MAX_EVENT;
use dialect::framing::lines;
use dialect::openai::realtime::{self, Session};
use egress::ReplyBody;
use egress::transport::websocket::{Message, Socket, Uplink, text};
use futures_util::SinkExt as _;
use wire::call::Tail;
use wire::ledger::Outcome;

use crate::identity;
use crate::pipeline::convert::Call;
use crate::pipeline::dispatch::Rest;
use crate::pipeline::routing::Route;
use crate::pipeline::services::Edge;
use crate::pipeline::settle::Account;
use crate::pipeline::{Handled, errors, respond, websocket};
use crate::rejection::Rejection;

/// How long a response that is cancelled has to tell what it used; else it is charged its bounds.
const LAST_USAGE: Duration = Duration::from_secs(3);

/// Dropped, it closes its account.
struct Relay {
    edge: Arc<Edge>,
    call: Call,
    account: Account,
    body: ReplyBody,
    uplink: Uplink,
    lines: lines::Splitter,
    session: Session,
    /// For the server; nothing more is read of the caller until it is sent.
    unsent: Option<Bytes>,
    /// Whether the budgets hold for another response.
    is_held: bool,
    /// Why it ended, if not in good order.
    code: Option<Code>,
}

/// Opens the session of a call that was admitted.
pub(crate) async fn open(edge: &Arc<Edge>, call: Call, mut route: Route, mut account: Account) -> Handled {
    let opened = edge.dispatcher.dispatch(&call, &mut route, &mut account).await.and_then(|begun| {
        let session = if let Rest::Flowing(body) = begun.rest {
            body.uplink().map(|uplink| (body, uplink))
        } else {
            None
        };
        session.ok_or_else(|| errors::cut(Code::UpstreamInvalid))
    });
    let (body, uplink) = match opened {
        Ok(opened) => opened,
        Err(rejection) => return Err(respond::failed(edge, account, rejection)),
    };
    account.answered(101, edge.host.now());
    let tokens_per_s =
        account.view().and_then(|open| open.attempt.as_ref()?.0.candidate.model.audio?.tokens_per_s);
    let (lines, session) =
        (lines::Splitter::new(MAX_EVENT + 1), Session::new(edge.host.random_u64(), tokens_per_s));
    let relay = Relay {
        edge: Arc::clone(edge),
        call,
        account,
        body,
        uplink,
        lines,
        session,
        unsent: None,
        is_held: true,
        code: Some(Code::CallerGone),
    };
    Ok(websocket::switch(edge, |socket| relay.run(socket)))
}

impl Relay {
    async fn run(mut self, mut socket: Socket) {
        let (edge, why) = (Arc::clone(&self.edge), self.relay(&mut socket).await.err());
        self.code = why.as_ref().map(Rejection::code);
        tokio::join!(biased; self.wind_down(), websocket::close(&edge, socket, why));
    }

    /// The server's events come first: a caller cannot keep its bills from being read.
    async fn relay(&mut self, socket: &mut Socket) -> Result<(), Rejection> {
        let (edge, uplink) = (Arc::clone(&self.edge), self.uplink.clone());
        let mut tick = pin!(edge.host.sleep(edge.guard.keep_alive));
        while self.is_held {
            self.unsent = self.unsent.take().or_else(|| self.session.due());
            let told = tokio::select! {
                biased;
                () = edge.draining.wanted(), if !self.session.owes() => return Err(websocket::draining()),
                () = &mut tick => {
                    tick.set(edge.host.sleep(edge.guard.keep_alive));
                    vec![Message::Ping(Bytes::new())]
                }
                piece = self.body.next() => match piece {
                    Some(piece) => self.heard(&piece).await?,
                    None => return self.body.tail().code.map_or(Ok(()), |code| Err(errors::cut(code))),
                },
                Ok(place) = uplink.reserve(), if self.unsent.is_some() => {
                    place.send(lines::line(&self.unsent.take().unwrap_or_default()));
                    continue;
                }
                said = websocket::said(socket), if self.unsent.is_none() => match said? {
                    Some(event) => self.said(event),
                    None => return Ok(()),
                },
            };
            for message in told {
                socket.send(message).await.map_err(|_gone| errors::cut(Code::CallerGone))?;
            }
            if let Some(open) = self.account.view() {
                identity::identify(open.arrival.key, &edge.snapshots, edge.host.now())?;
            }
        }
        Err(Rejection::new(
            Code::BudgetExceeded,
            "A budget of this session does not hold for another response. Opening a new one tells which.",
        ))
    }

    /// What the caller is told of its own event.
    fn said(&mut self, event: Bytes) -> Vec<Message> {
        let refused = self.session.said(event).map(|unsent| self.unsent = unsent).err().map(Rejection::from);
        refused.map(|why| text(realtime::error(why.code(), why.message()))).into_iter().collect()
    }

    /// The events in a piece, paid for.
    async fn heard(&mut self, piece: &[u8]) -> Result<Vec<Message>, Rejection> {
        let (mut events, mut told, invalid) = (Vec::new(), Vec::new(), || errors::cut(Code::UpstreamInvalid));
        self.lines
            .push(piece, |line| events.push(Bytes::copy_from_slice(line)))
            .map_err(|_too_long| invalid())?;
        for event in events {
            let heard = self.session.heard(&event).ok_or_else(invalid)?;
            self.account.piece(event.len(), self.edge.host.now());
            if heard.is_billed {
                self.is_held = self.account.instalment(&self.call, heard.usage).await;
            }
            told.push(text(heard.event));
        }
        Ok(told)
    }

    /// Cancels what is under way, and hears what it used.
    async fn wind_down(mut self) {
        let (host, mut cancelled) = (self.edge.host.clone(), None);
        let winding = async {
            while self.session.owes() {
                let cancel = self
                    .session
                    .cancel()
                    .filter(|cancel| cancelled.replace(cancel.clone()).as_ref() != Some(cancel));
                for event in self.unsent.take().into_iter().chain(cancel) {
                    self.uplink.send(lines::line(&event)).await.ok()?;
                }
                let piece = self.body.next().await?;
                self.heard(&piece).await.ok()?;
            }
            Some(())
        };
        let _told_or_not = host.timeout(LAST_USAGE, winding).await;
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let outcome = match self.code {
            None => Outcome::Complete,
            Some(Code::CallerGone) => Outcome::CallerGone,
            Some(_other) => Outcome::Cut,
        };
        let usage = (!self.session.owes()).then(Usage::default);
        self.account.close(Tail { outcome, code: self.code, usage, ..self.body.tail() });
    }
}
