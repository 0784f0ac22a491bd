//! What carries a call to an upstream, as the scheme of its URL says.

/// What carries a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// HTTP/1.1, or HTTP/2 where TLS agrees on it.
    Http,
    /// The gRPC service of KServe V2.
    Grpc,
    /// WebSocket messages (RFC 6455).
    WebSocket,
    /// Messages on TCP, each behind its length in four bytes, big-endian.
    Tcp,
    /// A ZeroMQ REQ socket.
    Zmq,
}

impl Transport {
    /// That of a URL, and whether it has TLS.
    #[must_use]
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

    /// Whether its requests have a path of the operator's choice.
    #[must_use]
    pub const fn has_paths(self) -> bool {
        matches!(self, Self::Http | Self::WebSocket)
    }

    /// Whether a connection serves more than one call. Of the others, closing is the only way to cancel a call.
    #[must_use]
    pub const fn is_pooled(self) -> bool {
        matches!(self, Self::Http | Self::Grpc)
    }
}
