//! The reasons why content does not pass.

use json::index::IndexError;

/// Content must not be forwarded. The message holds nothing of the content, so it can be logged and sent to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ContentError {
    /// A rule with the action `block` matched.
    #[error("a guardrail blocked the content")]
    Blocked,
    /// A part is not text, and a guardrail refuses such parts.
    #[error("it has an image, a recording or a file that the guardrail cannot read")]
    Unread,
    /// The texts cannot be read, for this reason.
    #[error("guardrails cannot inspect the content: {0}")]
    Uninspectable(&'static str),
    /// The text of an attached file cannot be read, for this reason.
    #[error("a file {0}")]
    Document(&'static str),
    /// A mask applies to the text of a PDF.
    #[error("a PDF has a value to mask, and cannot be edited; send its text instead")]
    Unmaskable,
    /// An event, or the buffered part of a stream, is too large.
    #[error("guardrails cannot inspect more than {limit} bytes at a time; ask for a shorter response")]
    TooLarge {
        /// The limit in bytes.
        limit: usize,
    },
}

pub(crate) type Result<T, E = ContentError> = std::result::Result<T, E>;

impl From<IndexError> for ContentError {
    fn from(IndexError(reason): IndexError) -> Self {
        Self::Uninspectable(reason)
    }
}
