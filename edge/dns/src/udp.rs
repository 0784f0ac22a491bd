//! DNS over UDP. There is one task per socket, so a flood uses at most one core, and only the kernel queues datagrams.

use std::future::poll_fn;
use std::io::IoSliceMut;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quinn::AsyncUdpSocket;
use quinn::udp::{RecvMeta, Transmit};
use runtime::Host;
use zone::{DnsTransport, QueryOutcome, QuerySource, RateLimitAction, ResponseRateLimiter};

use crate::responder::DnsResponder;

/// Datagrams received per batch before yielding to other tasks.
const BATCH: usize = 32;

/// The kernel may coalesce up to 64 queries from one sender into one buffer.
const BUFFER: usize = 16 * 1024;

/// Delay after a receive error.
const ERROR_BACKOFF: Duration = Duration::from_millis(50);

pub(crate) async fn serve(
    host: Host,
    socket: Arc<dyn AsyncUdpSocket>,
    responder: Arc<DnsResponder>,
    per_s: u32,
) {
    let mut limiter = ResponseRateLimiter::new(per_s, host.random_u64());
    let mut storage = vec![0; BATCH * BUFFER];
    let mut out = Vec::new();
    let mut buffers: Vec<_> = storage.chunks_mut(BUFFER).map(IoSliceMut::new).collect();
    let mut arrivals = [RecvMeta::default(); BATCH];
    // A response must come from the address that was queried. Setting it costs a kernel lookup, so do that only on
    // wildcard sockets.
    let is_wildcard = socket.local_addr().is_ok_and(|at| at.ip().is_unspecified());
    loop {
        let count = match poll_fn(|cx| socket.poll_recv(cx, &mut buffers, &mut arrivals)).await {
            Ok(count) => count,
            Err(error) => {
                tracing::warn!(%error, "cannot receive DNS queries");
                host.sleep(ERROR_BACKOFF).await;
                continue;
            }
        };
        let now = host.now();
        // Nothing can be sent to port 0.
        for (arrival, buffer) in
            arrivals.iter().zip(&buffers).take(count).filter(|one| one.0.addr.port() != 0)
        {
            let address = arrival.addr.ip();
            for query in buffer.get(..arrival.len).unwrap_or_default().chunks(arrival.stride.max(1)) {
                if let Some(transport) = admit(limiter.check(address, now), &responder)
                    && let Some(answer) =
                        responder.answer(query, QuerySource { address, transport }, &mut out)
                {
                    send(&*socket, arrival.dst_ip.filter(|_| is_wildcard), arrival.addr, answer);
                }
            }
        }
        tokio::task::yield_now().await;
    }
}

fn admit(decision: RateLimitAction, responder: &DnsResponder) -> Option<DnsTransport> {
    match decision {
        RateLimitAction::Answer => Some(DnsTransport::Datagram),
        RateLimitAction::Slip => {
            responder.limited.inc();
            Some(DnsTransport::Slipped)
        }
        RateLimitAction::Drop => {
            responder.limited.inc();
            responder.count(QueryOutcome::Dropped);
            None
        }
    }
}

/// Drops the response if the send buffer is full; the client retries.
fn send(socket: &dyn AsyncUdpSocket, src_ip: Option<IpAddr>, destination: SocketAddr, contents: &[u8]) {
    let transmit = Transmit { destination, ecn: None, contents, segment_size: None, src_ip };
    if let Err(error) = socket.try_send(&transmit) {
        tracing::trace!(%error, "failed to send a DNS response");
    }
}
