//! WebSocket (RFC 6455): the client side, and helpers shared with the gateway's server side. Handshake keys come from
//! the host's entropy.

use std::time::Duration;

use base::base64;
use bytes::Bytes;
use dialect::framing::lines;
use futures_util::stream::{self, SplitSink, Stream};
use futures_util::{SinkExt as _, StreamExt as _, TryStreamExt as _};
use http::header::{
    CONNECTION, CONTENT_TYPE, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use json::framing::MAX_EVENT;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use runtime::{ByteStream, Host, StopHandle, StopToken};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
pub use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
pub use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Message, Role};
use upstream::UpstreamFault;

use crate::call::MAX_ERROR_BODY;
use crate::call::source::RawBody;

/// Timeout for sending the close frame.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// An open WebSocket.
pub type UpgradedSocket = WebSocketStream<TokioIo<Upgraded>>;

/// Carries a client's session messages upstream: one message per line, in arbitrary chunks.
pub type Uplink = mpsc::Sender<Bytes>;

/// Computes `Sec-WebSocket-Accept` for a handshake key (§4.2.2).
pub fn accept_key(key: &[u8]) -> String {
    base64::encode(digest(
        &SHA1_FOR_LEGACY_USE_ONLY,
        &[key, b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"].concat(),
    ))
}

/// Wraps an upgraded connection. `limit` is the maximum message size in bytes.
pub async fn socket(upgraded: Upgraded, role: Role, limit: usize) -> UpgradedSocket {
    let config = WebSocketConfig::default()
        .read_buffer_size(8 * 1024)
        .write_buffer_size(0)
        .max_message_size(Some(limit))
        .max_frame_size(Some(limit));
    // Bound the write buffer, so that pongs to a peer that never reads cannot accumulate.
    WebSocketStream::from_raw_socket(
        TokioIo::new(upgraded),
        role,
        Some(config.max_write_buffer_size(8 * MAX_EVENT + 1024)),
    )
    .await
}

/// Performs the client handshake. Returns the socket, or the server's error response.
pub(crate) async fn open(
    host: &Host,
    stream: ByteStream,
    mut request: Request<()>,
) -> Result<Result<UpgradedSocket, Response<RawBody>>, UpstreamFault> {
    let key = base64::encode(host.random_u128().to_le_bytes());
    let headers = request.headers_mut();
    headers.remove(CONTENT_TYPE);
    headers.extend(
        [(CONNECTION, "Upgrade"), (UPGRADE, "websocket"), (SEC_WEBSOCKET_VERSION, "13")]
            .map(|(name, value)| (name, HeaderValue::from_static(value))),
    );
    headers.extend(key.parse().ok().map(|key| (SEC_WEBSOCKET_KEY, key)));
    let (mut sender, driver) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(closed)?;
    let _driving = host.spawn("egress-upgrade", driver.with_upgrades()).abort_on_drop();
    let response = sender.send_request(request.map(|()| Empty::<Bytes>::new())).await.map_err(closed)?;
    if response.status().as_u16() >= 400 {
        let (head, body) = response.into_parts();
        let body =
            Limited::new(body, MAX_ERROR_BODY).collect().await.map(|all| all.to_bytes()).unwrap_or_default();
        return Ok(Err(Response::from_parts(head, RawBody::from_bytes(body))));
    }
    let accepted = response
        .headers()
        .get(SEC_WEBSOCKET_ACCEPT)
        .is_some_and(|value| *value == accept_key(key.as_bytes()));
    if response.status() != StatusCode::SWITCHING_PROTOCOLS || !accepted {
        return Err(UpstreamFault::Malformed);
    }
    Ok(Ok(socket(hyper::upgrade::on(response).await.map_err(closed)?, Role::Client, MAX_EVENT).await))
}

/// Sends `first` and then the uplink's messages, for as long as the returned stream is alive. Only a normal closure
/// ends that stream without an error.
pub(crate) fn start_session(
    host: &Host,
    socket: UpgradedSocket,
    first: Option<Message>,
) -> (Uplink, impl Stream<Item = Result<Bytes, UpstreamFault>> + use<>) {
    let (sink, messages) = socket.split();
    let (uplink, outgoing) = mpsc::channel(1);
    let (reader_guard, reader_dropped) = StopHandle::new();
    drop(host.spawn("egress-socket", write(host.clone(), sink, first, outgoing, reader_dropped)));
    let messages = stream::try_unfold((messages, reader_guard), |(mut messages, reader_guard)| async {
        loop {
            match messages.try_next().await.ok().flatten().ok_or(UpstreamFault::Cut)? {
                message @ (Message::Text(_) | Message::Binary(_)) => {
                    return Ok(Some((message.into_data(), (messages, reader_guard))));
                }
                Message::Close(None | Some(CloseFrame { code: CloseCode::Normal, .. })) => return Ok(None),
                Message::Close(Some(_failure)) => return Err(UpstreamFault::Aborted),
                Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => {}
            }
        }
    });
    (uplink, messages)
}

/// Builds a text message, or a binary one if the bytes are not UTF-8.
pub fn text(bytes: Bytes) -> Message {
    bytes.clone().try_into().map_or(Message::Binary(bytes), Message::Text)
}

async fn write(
    host: Host,
    mut sink: SplitSink<UpgradedSocket, Message>,
    first: Option<Message>,
    mut outgoing: mpsc::Receiver<Bytes>,
    reader_dropped: StopToken,
) {
    let writing = async {
        let mut splitter = lines::LineSplitter::new(2 * MAX_EVENT);
        let mut pending = Vec::from_iter(first);
        loop {
            for message in pending.drain(..) {
                sink.send(message).await.ok()?;
            }
            let Some(chunk) = outgoing.recv().await else {
                return std::future::pending::<Option<()>>().await;
            };
            splitter.push(&chunk, |line| pending.push(text(Bytes::copy_from_slice(line)))).ok()?;
        }
    };
    tokio::select! {
        biased;
        () = reader_dropped.requested() => {}
        _broken = writing => {}
    }
    drop(
        host.timeout(
            CLOSE_TIMEOUT,
            sink.send(Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }))),
        )
        .await,
    );
}

fn closed(_error: hyper::Error) -> UpstreamFault {
    UpstreamFault::Closed
}
