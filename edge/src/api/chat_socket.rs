//! Chat completions over a WebSocket. Each message is a call, answered in its turn by its chunks and one last message, whose `type` is
//! `done`, `error` or `cancelled`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, RequestId};
use bytes::Bytes;
use dialect::framing::sse;
use dialect::openai::realtime::error;
use egress::transport::websocket::{Message, Socket, text};
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Map, Value, json};
use wire::catalog::Overrides;

use super::Door;
use crate::ingress::{Asks, BodyError, Broken, headers};
use crate::pipeline::{Handled, websocket};
use crate::rejection::Rejection;

/// A socket without a call for so long is closed.
const REST: Duration = Duration::from_secs(300);

/// Calls that may wait for their turn.
const WAITING: usize = 8;

type Sink = SplitSink<Socket, Message>;

struct Listener<'a> {
    door: &'a Door,
    messages: &'a mut SplitStream<Socket>,
    waiting: VecDeque<Bytes>,
}

/// Why a socket is closed; `None`: by its caller, or for want of calls.
type Closed = Option<Rejection>;

pub(super) fn enter(door: Door) -> Handled {
    door.caller()?;
    let headers = websocket::handshake(&door.head)?;
    let mut response = websocket::switch(&Arc::clone(&door.edge), |socket| async move {
        let (mut sink, mut messages) = socket.split();
        let Err(why) = serve(&door, &mut sink, &mut messages).await;
        if let Ok(socket) = sink.reunite(messages) {
            websocket::close(&door.edge, socket, why).await;
        }
    });
    response.headers_mut().extend(headers);
    Ok(response)
}

async fn serve(
    door: &Door,
    sink: &mut Sink,
    messages: &mut SplitStream<Socket>,
) -> Result<std::convert::Infallible, Closed> {
    let mut listener = Listener { door, messages, waiting: VecDeque::new() };
    loop {
        let body = tokio::select! {
            biased;
            () = door.edge.draining.wanted() => return Err(Some(websocket::draining())),
            body = listener.next_call() => body?,
            () = door.edge.host.sleep(REST) => return Err(None),
        };
        let (request, mut last) = (door.next_request(), Map::new());
        let kind = tokio::select! {
            biased;
            cancelled = listener.cancelled() => cancelled.map(|()| Ok("cancelled"))?,
            answered = answer(door, request, body, sink, &mut last) => answered,
        };
        let kind = kind.unwrap_or_else(|rejection| {
            let rejection = door.counted(rejection);
            last.extend(members(&error(rejection.code(), rejection.message())));
            last.extend(rejection.wait().map(|wait| ("retry_after_ms".to_owned(), json!(wait.as_millis()))));
            "error"
        });
        last.extend([
            ("type".to_owned(), json!(kind)),
            ("request_id".to_owned(), json!(request.to_string())),
        ]);
        sink.send(Value::Object(last).to_string().into()).await.map_err(|_gone| None)?;
    }
}

/// Sends a call's chunks, and gives the type of its `last` message.
async fn answer(
    door: &Door,
    request: RequestId,
    body: Bytes,
    sink: &mut Sink,
    last: &mut Map<String, Value>,
) -> Result<&'static str, Rejection> {
    let streamed =
        Overrides { set: [("stream".to_owned(), "true".to_owned())].into(), ..Overrides::default() };
    let (head, mut events) =
        door.call(request, Asks::default(), dialect::overridden(&body, &streamed)).await?.into_parts();
    last.extend(head.headers.get(headers::LOST).map(|lost| ("lost".to_owned(), json!(lost.to_str().ok()))));
    let mut kind = Err(Broken);
    while let Some(piece) = events.piece().await? {
        let payloads = sse::payloads(&piece);
        if payloads.is_empty() {
            sink.send(Message::Ping(Bytes::new())).await.map_err(|_gone| Broken)?;
        }
        for payload in payloads {
            if payload.trim_ascii() == b"[DONE]" {
                kind = Ok("done");
            } else if payload.starts_with(b"{\"error\":{") {
                last.extend(members(&payload));
                kind = Ok("error");
            } else {
                sink.send(text(payload.into())).await.map_err(|_gone| Broken)?;
            }
        }
    }
    Ok(kind?)
}

impl Listener<'_> {
    async fn next_call(&mut self) -> Result<Bytes, Closed> {
        loop {
            if let Some(call) = self.waiting.pop_front() {
                return Ok(call);
            }
            self.hear().await?;
        }
    }

    async fn cancelled(&mut self) -> Result<(), Closed> {
        while !self.hear().await? {}
        Ok(())
    }

    /// Takes one message, and says whether it cancels.
    async fn hear(&mut self) -> Result<bool, Closed> {
        let message = websocket::said(self.messages).await?.ok_or(None)?;
        if message.len() < 256 && members(&message).get("type").is_some_and(|kind| kind == "cancel") {
            return Ok(true);
        }
        if self.waiting.len() >= WAITING {
            return Err(Some(Rejection::new(
                Code::QueueFull,
                format!(
                    "More than {WAITING} calls wait on this socket. Await their answers, or open more sockets."
                ),
            )));
        }
        let mut held = self.door.bodies().gather();
        held.push(message).map_err(|full| Rejection::from(BodyError::NoRoom(full)))?;
        self.waiting.push_back(held.finish());
        Ok(false)
    }
}

fn members(json: &[u8]) -> Map<String, Value> {
    serde_json::from_slice(json).unwrap_or_default()
}
