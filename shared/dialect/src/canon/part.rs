//! The content of a turn: text, media, tool calls, tool results and reasoning.

use base::base64;
use bytes::Bytes;

/// One piece of content in a turn.
#[derive(Clone, Debug, PartialEq)]
pub enum ContentPart {
    /// Text.
    Text {
        /// The text.
        text: String,
        /// Whether the provider may cache the prompt up to this point.
        cache: bool,
    },
    /// An image, audio, video or file.
    Media(Media),
    /// A tool call made by the model.
    ToolCall(ToolCall),
    /// The result of a tool call.
    ToolResult(ToolResult),
    /// The model's reasoning. With its signature and unchanged, it can be sent back to the model that produced it.
    Reasoning {
        /// The reasoning, or a summary of it.
        text: String,
        /// Lets the provider verify that it produced the text.
        signature: Option<String>,
    },
    /// Reasoning that only the provider can read.
    EncryptedReasoning {
        /// Opaque data, exactly as the provider sent it.
        data: String,
    },
    /// The model declines to respond.
    Refusal {
        /// The refusal message.
        text: String,
    },
}

impl ContentPart {
    /// Creates a text part without a cache breakpoint.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Text { text: text.into(), cache: false }
    }

    /// Whether the provider may cache the prompt up to this point.
    pub(crate) fn is_cached(&self) -> bool {
        match self {
            Self::Text { cache, .. }
            | Self::Media(Media { cache, .. })
            | Self::ToolCall(ToolCall { cache, .. }) => *cache,
            Self::ToolResult(result) => result.cache || result.parts.iter().any(Self::is_cached),
            Self::Reasoning { .. } | Self::EncryptedReasoning { .. } | Self::Refusal { .. } => false,
        }
    }

    /// Whether the part is reasoning, readable or encrypted.
    pub(crate) const fn is_reasoning(&self) -> bool {
        matches!(self, Self::Reasoning { .. } | Self::EncryptedReasoning { .. })
    }

    /// Returns the part's own cache mark, if it can have one.
    pub(crate) const fn cache_mark(&mut self) -> Option<&mut bool> {
        match self {
            Self::Text { cache, .. }
            | Self::Media(Media { cache, .. })
            | Self::ToolCall(ToolCall { cache, .. })
            | Self::ToolResult(ToolResult { cache, .. }) => Some(cache),
            Self::Reasoning { .. } | Self::EncryptedReasoning { .. } | Self::Refusal { .. } => None,
        }
    }

    /// Returns the text of a text part, a refusal or a plain-text document.
    pub(crate) fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text { text, .. }
            | Self::Refusal { text }
            | Self::Media(Media { source: MediaSource::Text(text), .. }) => Some(text),
            Self::Media(_)
            | Self::ToolCall(_)
            | Self::ToolResult(_)
            | Self::Reasoning { .. }
            | Self::EncryptedReasoning { .. } => None,
        }
    }
}

/// An image, audio, video or file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Media {
    /// The kind of media.
    pub kind: MediaKind,
    /// The data or its location.
    pub source: MediaSource,
    /// The media type, such as `image/png`, if given.
    pub media_type: Option<String>,
    /// The file name or title.
    pub name: Option<String>,
    /// OpenAI's detail level: `low`, `high` or `auto`.
    pub detail: Option<String>,
    /// Whether the provider may cache the prompt up to this point.
    pub cache: bool,
}

impl Media {
    /// Returns the media's URL, or its bytes as a data URL (RFC 2397).
    pub(crate) fn to_url(&self, default_type: &str) -> String {
        let media_type = self.media_type.as_deref().unwrap_or(default_type);
        match &self.source {
            MediaSource::Url(url) | MediaSource::Stored(url) => url.clone(),
            MediaSource::Bytes(bytes) => format!("data:{media_type};base64,{}", base64::encode(bytes)),
            MediaSource::Text(text) => format!("data:{media_type};base64,{}", base64::encode(text)),
        }
    }
}

/// The kind of a media part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MediaKind {
    /// A still picture.
    Image,
    /// Audio.
    Audio,
    /// Video.
    Video,
    /// A document.
    File,
}

/// The data or location of a media part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MediaSource {
    /// Inline bytes.
    Bytes(Bytes),
    /// A URL that the provider fetches.
    Url(String),
    /// An id or URI in the provider's own store.
    Stored(String),
    /// Plain text, as a document.
    Text(String),
}

/// A tool call made by the model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToolCall {
    /// Links the call to its result. Never empty: readers generate ids for dialects that have none.
    pub id: String,
    /// The tool's name.
    pub name: String,
    /// A JSON object; `{}` if the model gave no arguments.
    pub arguments: String,
    /// The provider's signature of the reasoning that led to the call.
    pub signature: Option<String>,
    /// Whether the provider may cache the prompt up to this point.
    pub cache: bool,
}

/// The result of a tool call.
#[derive(Clone, Debug, PartialEq)]
pub struct ToolResult {
    /// The id of the tool call.
    pub id: String,
    /// The tool's name; empty if the dialect omits it and no matching call is known.
    pub name: String,
    /// The output: text and media.
    pub parts: Vec<ContentPart>,
    /// Whether the tool failed, if specified.
    pub failed: Option<bool>,
    /// Whether the provider may cache the prompt up to this point.
    pub cache: bool,
}
