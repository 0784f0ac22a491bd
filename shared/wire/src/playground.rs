//! A request of the console's playground, which central relays to an edge.
//!
//! The edge answers a [`RelayedRequest`] with a [`RelayedReply`], and then sends the response's body in data frames.

use std::net::IpAddr;

use base::{Epoch, KeyHash};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The largest body of a request, in bytes.
pub const MAX_BODY_BYTES: usize = 4 * 1024 * 1024;

/// A `POST` to a model. It has no `Debug`, because it holds a prompt.
#[derive(Clone, Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "a prompt must reach no log")]
pub struct RelayedRequest {
    /// The hash of the key whose permissions, limits and budgets apply.
    pub key: KeyHash,
    /// The edge waits briefly for the key, and for a configuration that is at least this new.
    pub epoch: Epoch,
    /// The address of central's client, for the key's allow-lists.
    pub client: IpAddr,
    /// The path and query.
    pub path: String,
    /// The headers, as names and values.
    pub headers: Vec<(String, String)>,
    /// The JSON body.
    pub body: Bytes,
}

/// The head of the edge's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayedHead {
    /// The HTTP status.
    pub status: u16,
    /// The headers, as names and values.
    pub headers: Vec<(String, Vec<u8>)>,
}

/// `None` if the edge is draining and has not started the request, so that another edge may get it.
pub type RelayedReply = Option<RelayedHead>;
