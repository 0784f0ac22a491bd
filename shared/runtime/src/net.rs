//! Datagram sockets and byte streams.

use std::net::SocketAddr;
use std::sync::Arc;
use std::{fmt, io};

use tokio::io::{AsyncRead, AsyncWrite};

use crate::BoxFuture;

/// A reliable byte stream between two hosts.
pub trait AsyncStream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> AsyncStream for T {}

/// A byte stream on the host's network, real or simulated.
pub type ByteStream = Box<dyn AsyncStream>;

/// Accepts byte streams. Dropping it stops listening.
pub trait StreamListener: fmt::Debug + Send + Sync {
    /// Accepts the next stream and returns it with the peer's address. Cancel safe.
    ///
    /// # Errors
    /// The network error. Accepting may succeed again after a transient one, such as an aborted connection or no free
    /// descriptor.
    fn accept(&self) -> BoxFuture<'_, io::Result<(ByteStream, SocketAddr)>>;

    /// The bound address.
    ///
    /// # Errors
    /// If the socket is closed.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A host's network.
pub trait HostNetwork: fmt::Debug + Send + Sync {
    /// Binds a datagram socket.
    ///
    /// # Errors
    /// The network error, such as an address in use.
    fn datagram(&self, at: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>>;

    /// Sends one empty datagram to `at`, and returns true if that machine answers that no process has the port (ICMP port
    /// unreachable). Without an answer it may never return.
    fn is_port_closed(&self, _at: SocketAddr) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Whether the interface that leads to `to` is known to carry a UDP payload of `len` bytes in one packet. Sends nothing.
    fn fits_interface(&self, _to: SocketAddr, _len: usize) -> bool {
        false
    }

    /// Listens for byte streams.
    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn StreamListener>>>;

    /// Resolves a name or a literal address.
    fn lookup<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;

    /// Connects a byte stream to a name or an address.
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<ByteStream>>;

    /// The local address from which packets to `destination` would leave. Nothing is sent.
    fn source_address(&self, _destination: SocketAddr) -> Option<SocketAddr> {
        None
    }

    /// Whether the host has just failed to open a socket for lack of files, ports or buffers. A failure to connect then says
    /// nothing about the peer.
    fn lacks_sockets(&self) -> bool {
        false
    }
}
