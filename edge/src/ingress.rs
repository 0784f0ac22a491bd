//! Where callers come in: connections over TCP and QUIC, HTTP/1.1, HTTP/2 and HTTP/3, one request at a time.
//!
//! Decided here: what a request is (a call of which operation, or a page), what a node takes of slow, large and many
//! callers, and how a request's body is read. Never here: who the caller is or what becomes of the call. Every request
//! of every HTTP version goes through one [`RequestHandler`].

mod body;
mod certificate;
pub(crate) mod headers;
mod http;
mod http3;
mod io;
mod listener;
mod paths;
pub(crate) mod quic;
mod response;
mod shares;
mod stalls;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use ::http::{HeaderValue, Request, Response};
use prometheus_client::metrics::gauge::Gauge;

pub(crate) use body::{BodyError, BodyLimits, RequestBody};
pub use certificate::TlsError;
pub use listener::BindError;
pub(crate) use listener::Listeners;
pub(crate) use paths::{
    CallKind, CallTarget, Endpoint, PathError, PathMatch, check_header_size, form, match_endpoint,
    match_path, parameter, query,
};
pub(crate) use response::{BodyAbortedError, BodyEnd, BodySender, ResponseBody};
pub(crate) use stalls::StallMonitor;

/// What becomes of a request. One boxed future a request: its memory is given back when the head is there, not when
/// the connection ends.
pub(crate) type RequestHandler =
    Arc<dyn Fn(Request<RequestBody>, &Arc<ConnectionInfo>) -> ResponseFuture + Send + Sync>;

/// A request being handled.
pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = Response<ResponseBody>> + Send>>;

/// How a request came in.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionInfo {
    /// HTTP version, as records and metrics name it.
    pub(crate) http: &'static str,
    /// Where HTTP/3 is served, for callers that came by another version.
    pub(crate) alt_svc: Option<HeaderValue>,
    /// Whether metrics are served here.
    pub(crate) metrics: bool,
    /// Connections of this version.
    pub(crate) connections: Gauge,
    /// Where its caller is.
    pub(crate) location: ClientLocation,
    /// The connection's place in a tenant's share; `None` where there is no connection.
    pub(crate) share: Option<Arc<shares::ConnectionShare>>,
}

/// Where a caller is, by the address of its connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ClientLocation {
    Country(geo::Country),
    Unknown,
    /// It is gone, and left the work at this edge.
    Stored,
}
