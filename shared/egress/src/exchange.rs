//! What a call comes to: an answer that begins, or a failure before its first byte. Both tell their attempts.

use base::Name;
use http::HeaderMap;
use wire::call::{AttemptNote, CallFailure, CallTail};

use crate::UpstreamBody;

/// What a call comes to.
pub type CallResult = Result<UpstreamResponse, Box<CallError>>;

/// An answer begins; it was found to be one.
#[derive(Debug)]
pub struct UpstreamResponse {
    /// The upstream's status, a success.
    pub status: u16,
    /// The headers that the caller may see. Neither length nor encoding of the body is among them.
    pub headers: HeaderMap,
    /// The body.
    pub body: UpstreamBody,
    /// The key of the provider that it was asked with.
    pub provider_key: Option<Name>,
    /// What upstreams said to the attempts before it.
    pub notes: Vec<AttemptNote>,
}

/// No answer; nothing of one was handed on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallError {
    /// What happened, for the caller.
    pub failure: CallFailure,
    /// How it went.
    pub tail: CallTail,
    /// What upstreams said to its attempts.
    pub notes: Vec<AttemptNote>,
}
