//! Messages between the edges of one region about what they have in memory (level 3).

use std::time::Duration;

use base::{KeyHash, ModelName, NanoUsd, RequestId, TenantName, Usage};
use serde::{Deserialize, Serialize};

use crate::blocks::ChunkNote;
use crate::idempotency::ReplayedResponse;

/// A message to another edge of the region. Each variant has its own [exchange](crate::exchange).
#[derive(Debug, Serialize, Deserialize)]
pub enum SiblingQuery {
    /// Asks for a cached response that is younger than `max_age`.
    CacheEntry { tenant: TenantName, key: [u8; 32], max_age: Duration },
    /// Asks for the session of a key and an end user with an MCP server.
    McpSession { server: String, user: (KeyHash, u64) },
    /// Tells which chunks of requests distant nodes have.
    Chunks(Vec<ChunkNote>),
    /// Asks for credit.
    Credit(#[serde(with = "base::Only::<4>")] crate::transfers::CreditRequest),
}

/// A cache entry without its body, which follows once the asking edge has chosen it.
#[derive(Debug, Serialize, Deserialize)]
pub struct OfferedEntry {
    pub age: Duration,
    pub request: RequestId,
    pub head: ReplayedResponse,
    pub form: ResponseForm,
    pub origin: ResponseOrigin,
}

/// The form in which a client asks for its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ResponseForm {
    /// One body.
    Whole,
    /// Server-sent events.
    Events { has_usage: bool },
    /// Gemini's stream as a JSON array.
    Array,
}

/// The upstream call that produced a complete response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ResponseOrigin {
    /// The configured name.
    pub model: ModelName,
    /// A digest of the model's settings.
    pub model_version: Option<[u8; 32]>,
    pub usage: Usage,
    pub is_estimated: bool,
    pub cost: NanoUsd,
}
