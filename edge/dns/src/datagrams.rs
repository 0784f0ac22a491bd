//! DNS over UDP: one task a socket, so that a flood takes one core at most, and nothing is queued but by the kernel.

use std::future::poll_fn;
use std::io::IoSliceMut;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quinn::AsyncUdpSocket;
use quinn::udp::{RecvMeta, Transmit};
use runtime::Host;
use zone::{Asker, Limiter, Outcome, Pass, Transport};

use crate::responder::Responder;

/// Datagrams taken at once, before other tasks have their turn.
const BATCH: usize = 32;

/// The kernel may join up to 64 queries of one sender in one buffer.
const BUFFER: usize = 16 * 1024;

/// After the network refused to receive.
const PAUSE: Duration = Duration::from_millis(50);

pub(crate) async fn serve(
    host: Host,
    socket: Arc<dyn AsyncUdpSocket>,
    responder: Arc<Responder>,
    per_s: u32,
) {
    let mut limiter = Limiter::new(per_s, host.random_u64());
    let (mut room, mut out) = (vec![0; BATCH * BUFFER], Vec::new());
    let mut buffers: Vec<_> = room.chunks_mut(BUFFER).map(IoSliceMut::new).collect();
    let mut arrivals = [RecvMeta::default(); BATCH];
    // An answer comes from the address that was asked. Saying which costs the kernel a look-up.
    let has_many = socket.local_addr().is_ok_and(|at| at.ip().is_unspecified());
    loop {
        let count = match poll_fn(|cx| socket.poll_recv(cx, &mut buffers, &mut arrivals)).await {
            Ok(count) => count,
            Err(error) => {
                tracing::warn!(%error, "cannot receive DNS queries");
                host.sleep(PAUSE).await;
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
                if let Some(transport) = admit(limiter.pass(address, now), &responder)
                    && let Some(answer) = responder.answer(query, Asker { address, transport }, &mut out)
                {
                    send(&*socket, arrival.dst_ip.filter(|_| has_many), arrival.addr, answer);
                }
            }
        }
        tokio::task::yield_now().await;
    }
}

fn admit(pass: Pass, responder: &Responder) -> Option<Transport> {
    match pass {
        Pass::Answer => Some(Transport::Datagram),
        Pass::Slip => {
            responder.limited.inc();
            Some(Transport::Slipped)
        }
        Pass::Drop => {
            responder.limited.inc();
            responder.count(Outcome::Dropped);
            None
        }
    }
}

/// What finds no room is lost, and asked again.
fn send(socket: &dyn AsyncUdpSocket, src_ip: Option<IpAddr>, destination: SocketAddr, contents: &[u8]) {
    let transmit = Transmit { destination, ecn: None, contents, segment_size: None, src_ip };
    if let Err(error) = socket.try_send(&transmit) {
        tracing::trace!(%error, "a DNS answer was not sent");
    }
}
