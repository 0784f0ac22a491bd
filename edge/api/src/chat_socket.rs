//! Chat completions over a WebSocket. Each message is one call. Calls run in order, and each produces its chunks and a
//! final message whose `type` is `done`, `error` or `cancelled`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, RequestId};
use bytes::Bytes;
use dialect::openai::realtime::error;
use edge_front::ingress::{BodyAbortedError, BodyError, CallTarget, headers};
use edge_front::rejection::{HandlerResult, Rejection};
use edge_pipeline::websocket;
use egress::transport::websocket::{Message, UpgradedSocket, text};
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use json::framing::sse;
use serde_json::{Map, Value, json};
use wire::catalog::RequestOverrides;

use super::EndpointRequest;

/// A socket without a call for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

const MAX_QUEUED_CALLS: usize = 8;

type MessageSink = SplitSink<UpgradedSocket, Message>;

/// Reads the client's WebSocket messages and queues those that wait for their turn.
struct MessageReader<'a> {
    endpoint: &'a EndpointRequest,
    messages: &'a mut SplitStream<UpgradedSocket>,
    queued: VecDeque<Bytes>,
}

/// The error that closes a socket; `None` if the client closed it or it was idle.
type CloseReason = Option<Rejection>;

pub(super) fn handle(endpoint: EndpointRequest) -> HandlerResult {
    endpoint.caller()?;
    let headers = websocket::handshake(&endpoint.head)?;
    let mut response = websocket::upgrade(&Arc::clone(&endpoint.edge.node), |socket| async move {
        let (mut sink, mut messages) = socket.split();
        let Err(why) = serve(&endpoint, &mut sink, &mut messages).await;
        if let Ok(socket) = sink.reunite(messages) {
            websocket::close(&endpoint.edge.node, socket, why).await;
        }
    });
    response.headers_mut().extend(headers);
    Ok(response)
}

async fn serve(
    endpoint: &EndpointRequest,
    sink: &mut MessageSink,
    messages: &mut SplitStream<UpgradedSocket>,
) -> Result<!, CloseReason> {
    let mut reader = MessageReader { endpoint, messages, queued: VecDeque::new() };
    loop {
        let body = tokio::select! {
            biased;
            () = endpoint.edge.node.draining.requested() => return Err(Some(websocket::draining())),
            body = reader.next_call() => body?,
            () = endpoint.edge.host.sleep(IDLE_TIMEOUT) => return Err(None),
        };
        let request = endpoint.next_request_id();
        let mut last = Map::new();
        let kind = tokio::select! {
            biased;
            cancelled = reader.cancelled() => cancelled.map(|()| Ok("cancelled"))?,
            answered = run_call(endpoint, request, body, sink, &mut last) => answered,
        };
        let kind = kind.unwrap_or_else(|rejection| {
            let rejection = endpoint.count_rejection(rejection);
            last.extend(json_fields(&error(rejection.code(), rejection.message())));
            last.extend(
                rejection.retry_delay().map(|wait| ("retry_after_ms".to_owned(), json!(wait.as_millis()))),
            );
            "error"
        });
        last.extend([
            ("type".to_owned(), json!(kind)),
            ("request_id".to_owned(), json!(request.to_string())),
        ]);
        sink.send(Value::Object(last).to_string().into()).await.map_err(|_gone| None)?;
    }
}

/// Streams a call's chunks and returns the type of its `last` message.
async fn run_call(
    endpoint: &EndpointRequest,
    request: RequestId,
    body: Bytes,
    sink: &mut MessageSink,
    last: &mut Map<String, Value>,
) -> Result<&'static str, Rejection> {
    let streamed = RequestOverrides {
        set: [("stream".to_owned(), "true".to_owned())].into(),
        ..RequestOverrides::default()
    };
    let (head, mut events) = endpoint
        .call(request, CallTarget::default(), dialect::apply_overrides(&body, &streamed))
        .await?
        .into_parts();
    last.extend(head.headers.get(headers::LOST).map(|lost| ("lost".to_owned(), json!(lost.to_str().ok()))));
    let mut kind = Err(BodyAbortedError);
    while let Some(chunk) = events.next_chunk().await? {
        let payloads = sse::payloads(&chunk);
        if payloads.is_empty() {
            sink.send(Message::Ping(Bytes::new())).await.map_err(|_gone| BodyAbortedError)?;
        }
        for payload in payloads {
            if payload.trim_ascii() == b"[DONE]" {
                kind = Ok("done");
            } else if payload.starts_with(b"{\"error\":{") {
                last.extend(json_fields(&payload));
                kind = Ok("error");
            } else {
                sink.send(text(payload.into())).await.map_err(|_gone| BodyAbortedError)?;
            }
        }
    }
    Ok(kind?)
}

impl MessageReader<'_> {
    async fn next_call(&mut self) -> Result<Bytes, CloseReason> {
        loop {
            if let Some(call) = self.queued.pop_front() {
                return Ok(call);
            }
            self.receive().await?;
        }
    }

    async fn cancelled(&mut self) -> Result<(), CloseReason> {
        while !self.receive().await? {}
        Ok(())
    }

    /// Receives one message. Returns whether it is a cancellation.
    async fn receive(&mut self) -> Result<bool, CloseReason> {
        let message = websocket::receive(self.messages).await?.ok_or(None)?;
        if message.len() < 256 && json_fields(&message).get("type").is_some_and(|kind| kind == "cancel") {
            return Ok(true);
        }
        if self.queued.len() >= MAX_QUEUED_CALLS {
            return Err(Some(Rejection::new(
                Code::QueueFull,
                format!(
                    "More than {MAX_QUEUED_CALLS} requests are queued on this socket. Wait for their responses, or open more sockets."
                ),
            )));
        }
        let mut held = self.endpoint.body_memory().buffer();
        held.push(message).map_err(|full| Rejection::from(BodyError::MemoryExhausted(full)))?;
        self.queued.push_back(held.finish());
        Ok(false)
    }
}

fn json_fields(json: &[u8]) -> Map<String, Value> {
    serde_json::from_slice(json).unwrap_or_default()
}
