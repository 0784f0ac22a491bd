//! Serves one QUIC connection: HTTP/3, with one task per request.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use ::http::Request;
use bytes::Bytes;
use h3::error::Code;
use h3::server::{RequestResolver, RequestStream};
use hyper::body::Body as _;
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{EndpointConfig, ServerConfig, TransportConfig, VarInt};
use ring::{hkdf, hmac};
use runtime::{Elapsed, Host, QuicRuntime, StopToken};
use rustls_pki_types::CertificateDer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::RequestBody;
use super::certificate::ListenerCertificate;
use super::http::{CONNECTION_WINDOW, ConnectionGauge, IDLE_TIMEOUT, STREAM_WINDOW, handshake};
use super::listener::{BindError, ListenerContext};
use super::paths::HEADER_READ_FACTOR;
use super::quic::{self, StreamStopSignals};
use super::response::ResponseBody;
use crate::config::{ClientSettings, NodeLimits};

/// A connection without a packet for this long is closed.
const QUIC_IDLE_TIMEOUT_MS: u32 = 30_000;

/// Keep-alive interval, so that a slow model does not make the connection time out.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// HTTP/3's own streams: control, two for QPACK, and spares for unknown types (RFC 9114 §6.2).
const MAX_UNI_STREAMS: u32 = 8;

/// More than QUIC lets a client open; the permits only count streams in progress.
const STREAM_PERMITS: usize = 65_536;
const ALL_STREAMS: u32 = 65_536;

type IncomingRequest = RequestResolver<quic::H3Connection, Bytes>;
type ResponseStream = RequestStream<quic::H3SendStream<Bytes>, Bytes>;

/// Opens the UDP side of a listener.
pub(super) fn endpoint(
    host: &Host,
    at: std::net::SocketAddr,
    certificate: &ListenerCertificate,
    clients: &ClientSettings,
    limits: &NodeLimits,
) -> Result<quinn::Endpoint, BindError> {
    let failed = |why: String| BindError::Quic { at, why };
    let socket = host.datagram(at).map_err(|source| BindError::Unavailable { at, source })?;
    let tls = certificate.quic_config(clients).map_err(|error| failed(error.to_string()))?;
    let crypto = QuicServerConfig::try_from(tls).map_err(|error| failed(error.to_string()))?;
    let mut secret = [0; 64];
    host.fill_random(&mut secret);
    let tokens = hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(&secret);
    let mut server = ServerConfig::new(Arc::new(crypto), Arc::new(tokens));
    server.transport_config(Arc::new(transport(limits)));
    host.fill_random(&mut secret);
    let mut config = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &secret)));
    let mut seed = [0; 32];
    host.fill_random(&mut seed);
    config.rng_seed(Some(seed));
    let runtime = Arc::new(QuicRuntime(host.clone()));
    quinn::Endpoint::new_with_abstract_socket(config, Some(server), socket, runtime)
        .map_err(|source| BindError::Unavailable { at, source })
}

fn transport(limits: &NodeLimits) -> TransportConfig {
    let mut config = TransportConfig::default();
    config
        .max_idle_timeout(Some(VarInt::from_u32(QUIC_IDLE_TIMEOUT_MS).into()))
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_concurrent_bidi_streams(VarInt::from_u32(limits.streams_per_connection))
        .max_concurrent_uni_streams(VarInt::from_u32(MAX_UNI_STREAMS))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW));
    config
}

/// Serves a connection until it ends. After `stop`, it finishes requests in progress and accepts no new ones.
pub(super) async fn serve(
    incoming: quinn::Incoming,
    listener: Arc<ListenerContext>,
    stop: StopToken,
    _permit: OwnedSemaphorePermit,
) {
    // The handshake proves this address. A later one may be spoofed until its path is validated.
    let peer = incoming.remote_address().ip();
    if !listener.queue.wait(Some(peer), &[], &stop).await {
        return incoming.refuse();
    }
    let Ok(connecting) = incoming.accept() else { return };
    let Some(connection) = handshake(&listener, &stop, async { Ok(connecting.await?) }).await else { return };
    // QUIC carries no PROXY header, so such a proxy's client is unknown.
    let address = Some(peer).filter(|peer| !listener.expects_proxy_header(*peer));
    let listener = {
        let identity = connection.peer_identity();
        let chain = identity.as_ref().and_then(|any| any.downcast_ref::<Vec<CertificateDer<'static>>>());
        listener.for_peer(address).with_chain(chain.map(Vec::as_slice))
    };
    let _open = ConnectionGauge::new(&listener.http3.connections);
    let signals = StreamStopSignals::default();
    let quic = quic::H3Connection::new(connection.clone(), signals.clone());
    let mut builder = h3::server::builder();
    let headers = listener.limits.header_bytes.saturating_mul(HEADER_READ_FACTOR);
    builder.send_grease(false).max_field_section_size(u64::from(headers));
    let mut h3 = match builder.build(quic).await {
        Ok(h3) => h3,
        Err(error) => return tracing::debug!(%error, "HTTP/3 connection failed"),
    };
    let streams = Arc::new(Semaphore::new(STREAM_PERMITS));
    let mut draining = false;
    loop {
        tokio::select! {
            biased;
            accepted = h3.accept() => match (accepted, Arc::clone(&streams).try_acquire_owned()) {
                (Ok(Some(request)), Ok(permit)) => {
                    let work = serve_request(request, Arc::clone(&listener), signals.clone(), permit);
                    drop(listener.host.spawn("http3-stream", work));
                }
                (Ok(Some(_)), Err(_)) | (Ok(None), _) => return,
                (Err(error), _) => return tracing::trace!(%error, "an HTTP/3 connection ended"),
            },
            () = stop.requested(), if !draining => {
                draining = true;
                if let Err(error) = h3.shutdown(0).await {
                    return tracing::debug!(%error, "HTTP/3 connection failed");
                }
            }
            _all = streams.acquire_many(ALL_STREAMS), if draining => return,
            () = listener.host.sleep(IDLE_TIMEOUT) => {
                if streams.available_permits() == STREAM_PERMITS {
                    return;
                }
            }
        }
    }
}

/// Serves one request. The work is dropped as soon as the client stops reading the response.
async fn serve_request(
    incoming: IncomingRequest,
    listener: Arc<ListenerContext>,
    signals: StreamStopSignals,
    _permit: OwnedSemaphorePermit,
) {
    let (request, stream) =
        match listener.host.timeout(listener.limits.header_timeout, incoming.resolve_request()).await {
            Ok(Ok(resolved)) => resolved,
            Ok(Err(error)) => return tracing::debug!(%error, "an HTTP/3 request is malformed"),
            Err(_late) => return tracing::debug!("an HTTP/3 request's headers took too long"),
        };
    let Some(mut gone) = signals.take(stream.id()) else { return };
    let (reply, body) = stream.split();
    let request = request.map(|()| RequestBody::Quic(Box::new(body)));
    tokio::select! {
        biased;
        () = &mut gone => return,
        () = respond(request, reply, &listener) => {}
    }
    // Wait until the client has everything: closing the connection earlier would discard the rest.
    let _late: Result<(), Elapsed> = listener.host.timeout(listener.limits.stall_timeout, gone).await;
}

async fn respond(request: Request<RequestBody>, mut reply: ResponseStream, listener: &Arc<ListenerContext>) {
    let (head, mut body) = (listener.handler)(request, &listener.http3).await.into_parts();
    let sent = send(&mut reply, ::http::Response::from_parts(head, ()), &mut body, listener).await;
    if sent.is_none() {
        reply.stop_stream(Code::H3_INTERNAL_ERROR);
    }
}

/// Returns `None` if either side aborted the response.
async fn send(
    reply: &mut ResponseStream,
    head: ::http::Response<()>,
    body: &mut ResponseBody,
    listener: &ListenerContext,
) -> Option<()> {
    let timeout = listener.limits.stall_timeout;
    listener.host.timeout(timeout, reply.send_response(head)).await.ok()?.ok()?;
    while !body.is_end_stream() {
        let Some(chunk) = poll_fn(|cx| body.poll_chunk(cx)).await else { break };
        listener.host.timeout(timeout, reply.send_data(chunk.ok()?)).await.ok()?.ok()?;
    }
    reply.finish().await.ok()
}
