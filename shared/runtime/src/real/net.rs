//! Sockets of the operating system.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use quinn::Runtime as _;
use tokio::net::{TcpListener, TcpStream};

use crate::{BoxFuture, ByteStream, HostNetwork, StreamListener};

#[derive(Debug)]
pub(super) struct SystemNet;

impl HostNetwork for SystemNet {
    fn datagram(&self, at: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        quinn::TokioRuntime.wrap_udp_socket(std::net::UdpSocket::bind(at)?)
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
        Box::pin(async move {
            let stream = TcpStream::connect((host, port)).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as ByteStream)
        })
    }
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
