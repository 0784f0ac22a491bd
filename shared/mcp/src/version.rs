//! The protocol revisions that the gateway speaks, and the `_meta` keys of the stateless one.

use super::value::{Json, Object};

pub(super) const META_VERSION: &str = "io.modelcontextprotocol/protocolVersion";
pub(super) const META_CAPABILITIES: &str = "io.modelcontextprotocol/clientCapabilities";
pub(super) const META_CLIENT: &str = "io.modelcontextprotocol/clientInfo";
pub(super) const META_LOG_LEVEL: &str = "io.modelcontextprotocol/logLevel";
pub(super) const META_SERVER: &str = "io.modelcontextprotocol/serverInfo";

/// The gateway's `clientInfo` and `serverInfo`.
pub(super) const IMPLEMENTATION: Json<'_> =
    Json::Raw(concat!(r#"{"name":"portolan","version":""#, env!("CARGO_PKG_VERSION"), r#""}"#));

/// The log levels, least severe first.
const LOG_LEVELS: [&str; 8] =
    ["debug", "info", "notice", "warning", "error", "critical", "alert", "emergency"];

/// A revision of the protocol. Those with a handshake are handled alike: nothing is translated between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProtocolVersion {
    /// A draft that the official TypeScript SDK accepts.
    V2024_10_07,
    /// A revision from before Streamable HTTP, which early SDKs name on that transport too.
    V2024_11_05,
    /// The first revision with Streamable HTTP. Its batches are refused.
    V2025_03_26,
    /// The first revision with the `MCP-Protocol-Version` header.
    V2025_06_18,
    /// The last revision with a handshake and sessions.
    V2025_11_25,
    /// The stateless revision: each request carries its version and the client's capabilities.
    V2026_07_28,
}

impl ProtocolVersion {
    const NEWEST_FIRST: [Self; 4] =
        [Self::V2026_07_28, Self::V2025_11_25, Self::V2025_06_18, Self::V2025_03_26];

    /// The revision's date, as messages and headers have it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::V2024_10_07 => "2024-10-07",
            Self::V2024_11_05 => "2024-11-05",
            Self::V2025_03_26 => "2025-03-26",
            Self::V2025_06_18 => "2025-06-18",
            Self::V2025_11_25 => "2025-11-25",
            Self::V2026_07_28 => "2026-07-28",
        }
    }

    /// Whether the revision has no handshake and no sessions.
    pub const fn is_stateless(self) -> bool {
        matches!(self, Self::V2026_07_28)
    }

    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        Self::NEWEST_FIRST
            .into_iter()
            .chain([Self::V2024_11_05, Self::V2024_10_07])
            .find(|version| version.as_str().as_bytes() == text)
    }

    /// The answer to `initialize`: the requested revision if it has a handshake, or else the newest that has one.
    pub(super) fn negotiate(requested: &str) -> Self {
        Self::parse(requested.as_bytes())
            .filter(|version| !version.is_stateless())
            .unwrap_or(Self::V2025_11_25)
    }

    pub(super) fn with_handshake() -> Json<'static> {
        Json::Array(
            Self::NEWEST_FIRST
                .iter()
                .filter(|version| !version.is_stateless())
                .map(|version| version.as_str().into())
                .collect(),
        )
    }

    pub(super) fn supported() -> Json<'static> {
        Json::Array(Self::NEWEST_FIRST.iter().map(|version| version.as_str().into()).collect())
    }
}

/// Sets the members of `_meta` that make the gateway the client of a stateless request, with no capabilities.
pub(super) fn set_gateway_meta(meta: &mut Object<'_>) {
    meta.set(META_VERSION, ProtocolVersion::V2026_07_28.as_str());
    meta.set(META_CAPABILITIES, Object::default());
    meta.set(META_CLIENT, IMPLEMENTATION);
}

/// The rank of a log level, where 0 is the least severe.
pub(super) fn log_severity(level: &str) -> Option<usize> {
    LOG_LEVELS.iter().position(|known| *known == level)
}
