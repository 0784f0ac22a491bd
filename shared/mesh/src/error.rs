//! Errors of mesh connections and streams.

use std::net::SocketAddr;
use std::time::Duration;

use wire::codec::CodecError;
use wire::frame::{FrameKind, FrameLengthError};

use crate::PeerCheck;

/// A connection, a stream or a frame failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MeshError {
    /// The endpoint could not be created.
    #[error("cannot open the mesh endpoint at {at}: {why}")]
    Bind {
        /// The address to bind.
        at: SocketAddr,
        /// The underlying error message.
        why: String,
    },
    /// This node rejected the peer.
    #[error("refused the peer at {remote}: {reason}")]
    Refused {
        /// The peer's address.
        remote: SocketAddr,
        /// The check that the peer failed.
        check: PeerCheck,
        /// A description of the failure.
        reason: String,
    },
    /// The peer rejected this node.
    #[error("the peer at {remote} refused this node: {reason}")]
    RefusedByPeer {
        /// The peer's address.
        remote: SocketAddr,
        /// The check that this node failed, if the peer named it.
        check: Option<PeerCheck>,
        /// The peer's message.
        reason: String,
    },
    /// The peer did not respond.
    #[error("the node at {remote} did not respond: it is not running, or UDP to it is blocked")]
    Unreachable {
        /// The peer's address.
        remote: SocketAddr,
    },
    /// A host name has no usable address.
    #[error("cannot resolve {host}: {why}")]
    Unresolved {
        /// The name.
        host: String,
        /// The cause.
        why: String,
    },
    /// A recent dial failed and the backoff has not elapsed.
    #[error("not trying again for {retry_in:?}: {last}")]
    BackingOff {
        /// Time until the next attempt.
        retry_in: Duration,
        /// The error of the last attempt.
        last: String,
    },
    /// The connection is closed.
    #[error("the connection ended: {0}")]
    Closed(String),
    /// A request got no reply within its timeout.
    #[error("the peer did not reply in time")]
    TimedOut,
    /// The peer reset the stream.
    #[error("the peer reset the stream")]
    Reset,
    /// The peer stopped reading the stream.
    #[error("the peer stopped reading the stream")]
    Stopped,
    /// An earlier send was cancelled mid-frame, so the stream is unusable.
    #[error("an earlier send on the stream was cancelled mid-frame")]
    HalfSent,
    /// The stream ended within a frame.
    #[error("the stream ended within a frame")]
    Truncated,
    /// A frame's length exceeds the limit for its kind.
    #[error(transparent)]
    TooLong(#[from] FrameLengthError),
    /// A mandatory frame has an unknown kind.
    #[error("unknown mandatory frame kind {:#06x}", .0.0)]
    UnknownKind(FrameKind),
    /// The protocol requires a different kind of frame here.
    #[error("expected a frame of kind {:#06x}, found {}", expected.0, found.map_or_else(|| "the end".to_owned(), |kind| format!("{:#06x}", kind.0)))]
    Unexpected {
        /// The kind expected.
        expected: FrameKind,
        /// The kind found; `None` at the stream's end.
        found: Option<FrameKind>,
    },
    /// A message could not be encoded or decoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
}

impl MeshError {
    /// Whether an authenticated peer refused this node's certificate as revoked.
    pub const fn is_revocation(&self) -> bool {
        matches!(self, Self::RefusedByPeer { check: Some(PeerCheck::Revoked), .. })
    }

    pub(crate) fn closed(error: &quinn::ConnectionError) -> Self {
        Self::Closed(error.to_string())
    }
}

impl From<quinn::WriteError> for MeshError {
    fn from(error: quinn::WriteError) -> Self {
        match error {
            quinn::WriteError::Stopped(_code) => Self::Stopped,
            quinn::WriteError::ConnectionLost(lost) => Self::closed(&lost),
            quinn::WriteError::ClosedStream | quinn::WriteError::ZeroRttRejected => {
                Self::Closed("the stream is closed".to_owned())
            }
        }
    }
}

impl From<quinn::ReadError> for MeshError {
    fn from(error: quinn::ReadError) -> Self {
        match error {
            quinn::ReadError::Reset(_code) => Self::Reset,
            quinn::ReadError::ConnectionLost(lost) => Self::closed(&lost),
            quinn::ReadError::ClosedStream
            | quinn::ReadError::IllegalOrderedRead
            | quinn::ReadError::ZeroRttRejected => Self::Closed("the stream is closed".to_owned()),
        }
    }
}
