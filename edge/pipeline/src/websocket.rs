//! Server side of the WebSocket opening and closing handshakes (RFC 6455 §4.2, §7).

use base::Code;
use edge_front::identity;
use edge_front::ingress::ResponseBody;
use edge_front::rejection::Rejection;
use edge_route::context::NodeContext;
use egress::transport::websocket::{
    self, CLOSE_TIMEOUT, CloseCode, CloseFrame, Message, Role, UpgradedSocket,
};
use futures_util::{SinkExt as _, StreamExt as _};
use http::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION,
    UPGRADE,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Version};
use json::framing::MAX_EVENT;

/// The headers that accept a handshake.
pub fn handshake(head: &Parts) -> Result<HeaderMap, Rejection> {
    let header_is = |name, wanted: &[u8]| {
        head.headers.get(name).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(wanted))
    };
    let is_websocket = head.version == Version::HTTP_11
        && head.method == Method::GET
        && header_is(UPGRADE, b"websocket")
        && header_is(SEC_WEBSOCKET_VERSION, b"13");
    let key = head.headers.get(SEC_WEBSOCKET_KEY).filter(|_key| is_websocket).ok_or_else(|| {
        Rejection::new(
            Code::InvalidRequest,
            "This path requires a WebSocket of version 13, opened over HTTP/1.1.",
        )
    })?;
    let accept = websocket::accept_key(key.as_bytes());
    // A browser fails the connection unless one of its subprotocols is selected.
    let protocol = identity::protocols(&head.headers).find(|offer| ["realtime", "chat"].contains(offer));
    let headers = [
        (CONNECTION, Some("Upgrade")),
        (UPGRADE, Some("websocket")),
        (SEC_WEBSOCKET_ACCEPT, Some(&*accept)),
        (SEC_WEBSOCKET_PROTOCOL, protocol),
    ];
    Ok(headers
        .into_iter()
        .filter_map(|(name, value)| Some((name, HeaderValue::from_bytes(value?.as_bytes()).ok()?)))
        .collect())
}

/// The `101` response, after which `session` owns the socket.
pub fn upgrade<F: Future<Output = ()> + Send + 'static>(
    node: &NodeContext,
    session: impl FnOnce(UpgradedSocket) -> F + Send + 'static,
) -> Response<ResponseBody> {
    let limit = node.limits.body_bytes.min(MAX_EVENT);
    let mut response = Response::new(ResponseBody::upgrade(move |upgraded| async move {
        session(websocket::socket(upgraded, Role::Server, limit).await).await;
    }));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response
}

/// Closes a socket, after an error event if `why` is set.
pub async fn close(node: &NodeContext, mut socket: UpgradedSocket, why: Option<Rejection>) {
    let code = match why.as_ref().map(Rejection::code) {
        None => CloseCode::Normal,
        Some(Code::Draining) => CloseCode::Away,
        Some(code) if code.status() < 500 => CloseCode::Policy,
        Some(_server_error) => CloseCode::Error,
    };
    let error =
        why.as_ref().map(|why| websocket::text(dialect::openai::realtime::error(why.code(), why.message())));
    let last =
        Message::Close(Some(CloseFrame { code, reason: why.map_or("", |why| why.code().as_str()).into() }));
    let closing = async {
        // Neither is sent if the client closed first; further reads acknowledge its close frame.
        for message in error.into_iter().chain([last]) {
            drop(socket.send(message).await);
        }
        drop(socket.flush().await);
        while let Some(Ok(_unwanted)) = socket.next().await {}
    };
    let (Ok(()) | Err(runtime::Elapsed)) = node.host.timeout(CLOSE_TIMEOUT, closing).await;
}

/// The client's next message; `None` once it has closed. Cancel safe.
pub async fn receive<E>(
    socket: &mut (impl futures_util::Stream<Item = Result<Message, E>> + Unpin),
) -> Result<Option<bytes::Bytes>, Rejection> {
    loop {
        match socket.next().await {
            Some(Ok(message @ (Message::Text(_) | Message::Binary(_)))) => {
                return Ok(Some(message.into_data()));
            }
            Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => {}
            Some(Ok(Message::Close(_))) | None => return Ok(None),
            Some(Err(_broken)) => {
                return Err(Rejection::new(
                    Code::CallerGone,
                    "A message was too large or broke the protocol.",
                ));
            }
        }
    }
}

pub fn draining() -> Rejection {
    Rejection::new(Code::Draining, "This node is shutting down. Open a new socket.")
}
