//! One query to one name server: over UDP, and over TCP if the answer is truncated or late.

use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use quinn::udp::{RecvMeta, Transmit};
use runtime::Host;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const UDP_TIMEOUT: Duration = Duration::from_secs(1);
const TCP_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest datagram that no common path fragments.
const MAX_UDP_PAYLOAD: u16 = 1_232;

/// Returns a whole response with the code `NOERROR` or `NXDOMAIN`.
pub(super) async fn ask(host: &Host, server: SocketAddr, query: Query) -> io::Result<Message> {
    let mut id = [0; 2];
    let mut edns = Edns::new();
    host.fill_random(&mut id);
    edns.set_max_payload(MAX_UDP_PAYLOAD);
    let mut request = Message::new(u16::from_be_bytes(id), MessageType::Query, OpCode::Query);
    request.metadata.recursion_desired = true;
    request.add_query(query).set_edns(edns);
    let encoded = request.to_vec().map_err(|error| io::Error::other(error.to_string()))?;
    let parse = |bytes: Vec<u8>| {
        Message::from_vec(&bytes).ok().filter(|response| {
            (response.metadata.id, response.metadata.message_type)
                == (request.metadata.id, MessageType::Response)
                && response.queries == request.queries
                && !response.metadata.truncation
        })
    };
    let datagram = host.timeout(UDP_TIMEOUT, over_udp(host, server, &encoded)).await;
    let mut response = datagram.ok().and_then(Result::ok).and_then(parse);
    if response.is_none() {
        let streamed = host.timeout(TCP_TIMEOUT, over_tcp(host, server, &encoded)).await;
        response = parse(streamed.map_err(|_late| io::ErrorKind::TimedOut)??);
    }
    let response = response.ok_or_else(|| io::Error::other("the response is invalid"))?;
    match response.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(response),
        code => Err(io::Error::other(code.to_string())),
    }
}

async fn over_udp(host: &Host, server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = host.datagram(SocketAddr::new(any, 0))?;
    let mut poller = Arc::clone(&socket).create_io_poller();
    poll_fn(|cx| poller.as_mut().poll_writable(cx)).await?;
    socket.try_send(&Transmit {
        destination: server,
        ecn: None,
        contents: request,
        segment_size: None,
        src_ip: None,
    })?;
    let mut buffer = vec![0; MAX_UDP_PAYLOAD.into()];
    let mut arrivals = [RecvMeta::default()];
    loop {
        poll_fn(|cx| socket.poll_recv(cx, &mut [IoSliceMut::new(&mut buffer)], &mut arrivals)).await?;
        let [arrival] = arrivals;
        if arrival.addr == server {
            buffer.truncate(arrival.len);
            return Ok(buffer);
        }
    }
}

async fn over_tcp(host: &Host, server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = host.connect(&server.ip().to_string(), server.port()).await?;
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), request].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    Ok(response)
}
