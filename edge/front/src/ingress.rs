//! Client-facing listeners: TCP and QUIC connections, and HTTP/1.1, HTTP/2 and HTTP/3 requests.
//!
//! Matches paths, reads request bodies, and protects the node from slow, large and numerous clients. It does not
//! authenticate or route calls. Every request of every HTTP version goes through one [`RequestHandler`].

mod accept_queue;
mod acme;
mod aliases;
mod body;
mod certificate;
mod client_certificate;
mod decompress;
pub mod event_stream;
mod forwarded;
mod header_timer;
pub mod headers;
mod http;
mod http3;
pub mod idempotency_key;
mod io;
mod listener;
pub mod observer;
mod paths;
mod proxy_protocol;
pub(crate) mod quic;
mod response;
mod shares;
mod stalls;
pub mod tags;
mod unread;

use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use ::http::{HeaderValue, Request, Response};
use prometheus_client::metrics::gauge::Gauge;

pub use acme::AcmeSlots;
pub use aliases::resolve_alias;
pub use body::{BodyError, BodyLimits, RequestBody};
pub use certificate::{TlsError, check_tls_files};
pub(crate) use client_certificate::CertificateRefusal;
pub use client_certificate::ClientCertificate;
pub use decompress::ContentCoding;
pub use listener::{BindError, ListenerOpener, Listeners};
pub use paths::{
    CallKind, CallTarget, Endpoint, MCP_METADATA, PathError, PathMatch, check_header_size, form,
    is_forwarded, match_endpoint, match_path, parameter, query,
};
pub use response::{BodyAbortedError, BodyEnd, BodySender, ResponseBody};
pub use stalls::StallMonitor;

/// Handles one request. The future is boxed, so that its memory is freed when the response head is ready and not when
/// the connection ends.
pub type RequestHandler =
    Arc<dyn Fn(Request<RequestBody>, &Arc<ConnectionInfo>) -> ResponseFuture + Send + Sync>;

/// The future that produces a response.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Response<ResponseBody>> + Send>>;

/// Properties of the connection that a request arrived on.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// HTTP version, as records and metrics name it.
    pub http: &'static str,
    pub is_tls: bool,
    /// Advertises HTTP/3 to clients of other versions.
    pub alt_svc: Option<HeaderValue>,
    pub metrics: crate::config::MetricsAccess,
    /// Gauge of open connections of this HTTP version.
    pub connections: Gauge,
    pub location: ClientLocation,
    /// The connection's slot in a tenant's share; `None` if there is no connection.
    pub share: Option<Arc<shares::ConnectionShare>>,
    /// `None` if no client is connected, as for a batch.
    pub peer: Option<ClientPeer>,
}

/// The address and the certificate of a connected client.
#[derive(Clone, Debug)]
pub struct ClientPeer {
    /// Behind a trusted proxy, the address that it states; `None` if it states none.
    pub address: Option<IpAddr>,
    /// Not verified yet.
    pub certificate: Option<Arc<ClientCertificate>>,
}

/// A client's location, from its IP address.
#[derive(Clone, Copy, Debug)]
pub enum ClientLocation {
    Country(geo::Country),
    Unknown,
    /// No client is connected: the work is stored at this edge, as a batch is.
    Stored,
    /// Stored work that a client in this country has submitted.
    StoredFrom(geo::Country),
}
