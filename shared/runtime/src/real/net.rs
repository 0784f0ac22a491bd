//! Sockets of the operating system.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quinn::Runtime as _;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use super::happy_eyeballs;
use crate::{BoxFuture, ByteStream, HostNetwork, StreamListener};

/// TCP keep-alive of outbound connections. It keeps NAT entries alive while a model computes, and detects a dead peer
/// after a minute.
const KEEP_ALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

/// The receive buffer that a UDP socket asks for, in bytes. Linux grants at most `net.core.rmem_max`.
const DATAGRAM_BUFFER: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct SystemNet;

impl HostNetwork for SystemNet {
    fn datagram(&self, at: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        let socket = std::net::UdpSocket::bind(at)?;
        // The default size works too, with more loss in bursts.
        drop(SockRef::from(&socket).set_recv_buffer_size(DATAGRAM_BUFFER));
        quinn::TokioRuntime.wrap_udp_socket(socket)
    }

    fn is_port_closed(&self, at: SocketAddr) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            probe(at).await.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
        })
    }

    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn StreamListener>>> {
        Box::pin(async move {
            Ok(Box::new(SystemListener(TcpListener::bind(at).await?)) as Box<dyn StreamListener>)
        })
    }

    fn lookup<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(tokio::net::lookup_host((host, port)).await?.collect()) })
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<ByteStream>> {
        Box::pin(async move { Ok(Box::new(self.connect_tcp(host, port).await?) as ByteStream) })
    }
}

impl SystemNet {
    async fn connect_tcp(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let stream = happy_eyeballs::connect(self.lookup(host, port).await?, TcpStream::connect).await?;
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&KEEP_ALIVE)?;
        Ok(stream)
    }
}

/// Sends an empty datagram and waits for an error. Only a connected socket receives ICMP errors.
async fn probe(at: SocketAddr) -> io::Result<()> {
    let ip = at.ip().to_canonical();
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect((ip, at.port())).await?;
    socket.send(&[]).await?;
    socket.ready(Interest::ERROR).await?;
    socket.take_error()?.map_or(Ok(()), Err)
}

#[derive(Debug)]
struct SystemListener(TcpListener);

impl StreamListener for SystemListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(ByteStream, SocketAddr)>> {
        Box::pin(async move {
            let (stream, peer) = self.0.accept().await?;
            stream.set_nodelay(true)?;
            Ok((Box::new(stream) as ByteStream, peer))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_without_a_process_is_closed() {
        let at = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        assert!(SystemNet.is_port_closed(at).await);
    }

    #[tokio::test]
    async fn an_outbound_connection_has_tcp_keep_alive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = SystemNet.connect_tcp("127.0.0.1", listener.local_addr().unwrap().port()).await.unwrap();
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), Duration::from_secs(30));
    }
}
