//! Transports to upstreams, selected by the URL scheme.

/// The protocol that carries a call to an upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// HTTP/1.1, or HTTP/2 if TLS negotiates it.
    Http,
    /// The gRPC service of KServe V2.
    Grpc,
    /// WebSocket messages (RFC 6455).
    WebSocket,
    /// Messages on TCP, each prefixed with its length as four big-endian bytes.
    Tcp,
    /// A ZeroMQ REQ socket.
    Zmq,
}

impl Transport {
    /// The transport of a URL, and whether it uses TLS.
    pub fn from_url(url: &str) -> Option<(Self, bool)> {
        Some(match url.split_once("://")?.0 {
            "http" => (Self::Http, false),
            "https" => (Self::Http, true),
            "grpc" => (Self::Grpc, false),
            "grpcs" => (Self::Grpc, true),
            "ws" => (Self::WebSocket, false),
            "wss" => (Self::WebSocket, true),
            "tcp" => (Self::Tcp, false),
            "zmq" => (Self::Zmq, false),
            _other => return None,
        })
    }

    /// Whether requests have a configurable path.
    pub const fn has_paths(self) -> bool {
        matches!(self, Self::Http | Self::WebSocket)
    }

    /// Whether connections are reused. On other transports, closing the connection is the only way to cancel a call.
    pub const fn is_pooled(self) -> bool {
        matches!(self, Self::Http | Self::Grpc)
    }
}
