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
pub(crate) mod event_stream;
mod forwarded;
mod header_timer;
pub(crate) mod headers;
mod http;
mod http3;
pub(crate) mod idempotency_key;
mod io;
mod listener;
pub(crate) mod observer;
mod paths;
mod proxy_protocol;
pub(crate) mod quic;
mod response;
mod shares;
mod stalls;
pub(crate) mod tags;
mod unread;

use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use ::http::{HeaderValue, Request, Response};
use prometheus_client::metrics::gauge::Gauge;

pub(crate) use acme::AcmeSlots;
pub(crate) use aliases::resolve_alias;
pub(crate) use body::{BodyError, BodyLimits, RequestBody};
pub use certificate::{TlsError, check_tls_files};
pub(crate) use client_certificate::{CertificateRefusal, ClientCertificate};
pub(crate) use decompress::ContentCoding;
pub use listener::BindError;
pub(crate) use listener::{ListenerOpener, Listeners};
pub use paths::{CallKind, Endpoint};
pub(crate) use paths::{
    CallTarget, MCP_METADATA, PathError, PathMatch, check_header_size, form, is_forwarded, match_endpoint,
    match_path, parameter, query,
};
pub(crate) use response::{BodyAbortedError, BodyEnd, BodySender, ResponseBody};
pub(crate) use stalls::StallMonitor;

/// Handles one request. The future is boxed, so that its memory is freed when the response head is ready and not when
/// the connection ends.
pub(crate) type RequestHandler =
    Arc<dyn Fn(Request<RequestBody>, &Arc<ConnectionInfo>) -> ResponseFuture + Send + Sync>;

/// The future that produces a response.
pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = Response<ResponseBody>> + Send>>;

/// Properties of the connection that a request arrived on.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionInfo {
    /// HTTP version, as records and metrics name it.
    pub(crate) http: &'static str,
    pub(crate) is_tls: bool,
    /// Advertises HTTP/3 to clients of other versions.
    pub(crate) alt_svc: Option<HeaderValue>,
    pub(crate) metrics: crate::config::MetricsAccess,
    /// Gauge of open connections of this HTTP version.
    pub(crate) connections: Gauge,
    pub(crate) location: ClientLocation,
    /// The connection's slot in a tenant's share; `None` if there is no connection.
    pub(crate) share: Option<Arc<shares::ConnectionShare>>,
    /// `None` if no client is connected, as for a batch.
    pub(crate) peer: Option<ClientPeer>,
}

/// The address and the certificate of a connected client.
#[derive(Clone, Debug)]
pub(crate) struct ClientPeer {
    /// Behind a trusted proxy, the address that it states; `None` if it states none.
    pub(crate) address: Option<IpAddr>,
    /// Not verified yet.
    pub(crate) certificate: Option<Arc<ClientCertificate>>,
}

/// A client's location, from its IP address.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ClientLocation {
    Country(geo::Country),
    Unknown,
    /// No client is connected: the work is stored at this edge, as a batch is.
    Stored,
    /// Stored work that a client in this country has submitted.
    StoredFrom(geo::Country),
}
