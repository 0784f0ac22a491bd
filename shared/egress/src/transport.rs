//! Connections to upstream servers: TCP and TLS, and the protocols that run over them.

pub(crate) mod connection;
pub(crate) mod dial;
pub(crate) mod fetch;
pub(crate) mod grpc;
pub(crate) mod http2;
pub(crate) mod origin;
pub(crate) mod proxy;
pub(crate) mod tcp_zmq;
pub(crate) mod tls;
pub mod websocket;
