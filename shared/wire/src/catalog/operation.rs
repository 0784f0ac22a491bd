//! The operations that models support.

use serde::{Deserialize, Serialize};

/// A kind of request that a model serves. New variants go at the end.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Operation {
    /// Continues a conversation.
    Chat,
    /// Turns texts into vectors.
    Embeddings,
    /// Continues a text.
    Completions,
    /// Classifies content.
    Moderations,
    /// Orders documents by their relevance.
    Rerank,
    /// Generates images.
    Images,
    /// Edits images.
    ImageEdits,
    /// Transcribes audio.
    Transcriptions,
    /// Transcribes audio into English.
    Translations,
    /// Synthesizes speech.
    Speech,
    /// Holds a session over a WebSocket.
    Realtime,
    /// Runs inference on tensors.
    Infer,
    /// A request to an MCP server, such as a tool call. Level 2.
    Mcp,
    /// A request of an API that the gateway does not read. Level 3.
    Passthrough,
    /// A request to a further path of an inference engine, such as `/tokenize` or `/score`. Level 4.
    Extension,
}

impl Operation {
    /// All operations.
    pub const ALL: [Self; 15] = base::variants();

    /// The path in OpenAI's API, or at servers that extend it.
    pub const fn openai_path(self) -> Option<&'static str> {
        Some(match self {
            Self::Chat => "/v1/chat/completions",
            Self::Embeddings => "/v1/embeddings",
            Self::Completions => "/v1/completions",
            Self::Moderations => "/v1/moderations",
            Self::Rerank => "/v1/rerank",
            Self::Images => "/v1/images/generations",
            Self::ImageEdits => "/v1/images/edits",
            Self::Transcriptions => "/v1/audio/transcriptions",
            Self::Translations => "/v1/audio/translations",
            Self::Speech => "/v1/audio/speech",
            Self::Realtime => "/v1/realtime",
            Self::Infer | Self::Mcp | Self::Passthrough | Self::Extension => return None,
        })
    }

    /// The name in files, metrics and records.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// Whether the operation generates text up to a token cap in the request.
    pub const fn is_capped(self) -> bool {
        matches!(self, Self::Chat | Self::Completions)
    }

    /// Whether the operation converts audio to text.
    pub const fn takes_audio(self) -> bool {
        matches!(self, Self::Transcriptions | Self::Translations)
    }

    /// Whether the operation generates or edits images.
    pub const fn generates_images(self) -> bool {
        matches!(self, Self::Images | Self::ImageEdits)
    }

    /// Whether requests are `multipart/form-data`.
    pub const fn is_multipart(self) -> bool {
        self.takes_audio() || matches!(self, Self::ImageEdits)
    }

    /// Whether streams use server-sent events. Other operations stream their protocol's own messages.
    pub const fn uses_sse(self) -> bool {
        !matches!(self, Self::Realtime | Self::Infer | Self::Passthrough)
    }
}
