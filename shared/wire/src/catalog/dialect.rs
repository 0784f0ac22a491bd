//! Dialects: the upstream APIs that requests are written in and responses are parsed as.

use serde::{Deserialize, Serialize};

use super::{Operation, Transport};

/// The API of an upstream.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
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
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Dialect {
    /// OpenAI's HTTP API and its many compatible servers.
    #[default]
    Openai,
    /// Anthropic's Messages API and compatible servers.
    Anthropic,
    /// Google's Gemini API.
    Gemini,
    /// OpenAI's Responses API.
    Responses,
    /// Amazon Bedrock's Converse API.
    Bedrock,
    /// A JSON API that the model's [`Mapping`](super::Mapping) describes.
    Mapped,
    /// Version 2 of Cohere's API.
    Cohere,
    /// Ollama's own API.
    Ollama,
    /// KServe V2 over REST, with tensors in JSON.
    Kserve,
    /// KServe V2 over gRPC.
    KserveGrpc,
    /// KServe V2 over REST, with the binary tensor extension.
    Triton,
    /// KServe V2 over gRPC, with Triton's streams.
    TritonGrpc,
    /// The Model Context Protocol over Streamable HTTP. Level 2.
    Mcp,
}

impl Dialect {
    /// All dialects.
    pub const ALL: [Self; 13] = base::variants();

    /// Whether the dialect supports an operation.
    pub const fn supports(self, operation: Operation) -> bool {
        use Operation::{Chat, Embeddings, Infer, Rerank, Speech, Transcriptions};
        if matches!(operation, Operation::Passthrough) {
            return !self.is_grpc() && !matches!(self, Self::Mapped | Self::Mcp);
        }
        match self {
            Self::Openai => operation.openai_path().is_some() || matches!(operation, Operation::Extension),
            Self::Anthropic | Self::Responses => matches!(operation, Chat),
            Self::Gemini | Self::Ollama | Self::Bedrock => matches!(operation, Chat | Embeddings),
            Self::Cohere => matches!(operation, Chat | Embeddings | Rerank),
            Self::Mapped => matches!(operation, Chat | Embeddings | Transcriptions | Speech),
            Self::Kserve | Self::KserveGrpc | Self::Triton | Self::TritonGrpc => matches!(operation, Infer),
            Self::Mcp => matches!(operation, Operation::Mcp),
        }
    }

    /// Whether the dialect can be used over a transport.
    pub fn supports_transport(self, transport: Transport) -> bool {
        self == Self::Mapped || transport == if self.is_grpc() { Transport::Grpc } else { Transport::Http }
    }

    /// Whether its bodies are protocol buffers.
    pub const fn is_grpc(self) -> bool {
        matches!(self, Self::KserveGrpc | Self::TritonGrpc)
    }

    /// The field of an embeddings request that lists its inputs; `None` if such requests are not joined.
    pub const fn embeddings_field(self) -> Option<&'static str> {
        match self {
            Self::Openai | Self::Ollama => Some("input"),
            Self::Cohere => Some("texts"),
            _other => None,
        }
    }

    /// The name in files and records.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}
