//! The result of a call: a started response, or a failure before its first byte. Both report their attempts.

use base::Name;
use http::HeaderMap;
use wire::call::{AttemptNote, CallFailure, CallTail};

use crate::UpstreamBody;

/// A started response, or the failure of all attempts.
pub type CallResult = Result<UpstreamResponse, Box<CallError>>;

/// A response whose start has been validated.
#[derive(Debug)]
pub struct UpstreamResponse {
    /// The upstream's success status.
    pub status: u16,
    /// The headers that the client may see, without the body's length and encoding.
    pub headers: HeaderMap,
    pub body: UpstreamBody,
    /// The name of the provider key used.
    pub provider_key: Option<Name>,
    /// The replica that has answered, if it may have stored the response.
    pub replica: Option<Name>,
    /// The upstream errors of earlier attempts.
    pub notes: Vec<AttemptNote>,
}

/// A call failed before any part of a response was passed on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallError {
    /// The error for the client.
    pub failure: CallFailure,
    /// The call's outcome, usage and hops.
    pub tail: CallTail,
    /// The upstream errors of its attempts.
    pub notes: Vec<AttemptNote>,
}
