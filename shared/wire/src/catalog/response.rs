//! Rules for an upstream's responses.

use serde::{Deserialize, Serialize};

/// Maximum number of entries in [`ResponseRules::headers`] of one provider or model.
pub const MAX_HEADERS: usize = 64;

/// Upstream headers that are never forwarded. They describe the upstream's connection, its origin or the body before
/// processing, or the gateway sets them.
const RESERVED_HEADERS: [&str; 24] = [
    "alt-svc",
    "clear-site-data",
    "connection",
    "content-encoding",
    "content-length",
    "date",
    "etag",
    "keep-alive",
    "location",
    "nel",
    "proxy-authenticate",
    "proxy-connection",
    "refresh",
    "report-to",
    "request-id",
    "server",
    "set-cookie",
    "strict-transport-security",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "www-authenticate",
    "x-request-id",
];

/// Prefixes of CORS, transport and provider rate limit headers, and of the headers that only the gateway may set.
const RESERVED_PREFIXES: [&str; 6] =
    ["access-control-", "grpc-", "sec-websocket-", "x-portolan-", "x-ratelimit-", "anthropic-ratelimit-"];

/// Rules for an upstream's responses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponseRules {
    /// Further headers that reach the client: names in lower case, or prefixes that end with `*`.
    pub headers: Vec<String>,
    /// Names the space of the model's embeddings. A route uses only models of one space.
    pub embedding_space: Option<String>,
}

impl ResponseRules {
    /// Merges with `below`; these settings take precedence, and headers add up.
    pub fn merged_over(&self, below: &Self) -> Self {
        let more = self.headers.iter().filter(|header| !below.headers.contains(header));
        Self {
            headers: below.headers.iter().chain(more).cloned().collect(),
            embedding_space: self.embedding_space.clone().or_else(|| below.embedding_space.clone()),
        }
    }

    /// Whether the operator allows the header `name` (lower case) to reach the client.
    pub fn allows_header(&self, name: &str) -> bool {
        let matches =
            |entry: &String| entry.strip_suffix('*').map_or(entry == name, |start| name.starts_with(start));
        self.headers.iter().any(matches) && !is_reserved_header(name)
    }
}

/// Whether the upstream's header `name` (lower case) never reaches a client.
pub fn is_reserved_header(name: &str) -> bool {
    RESERVED_HEADERS.contains(&name) || RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

impl super::Model {
    /// The space of the model's embeddings: the configured one, or else the model's name at its upstreams.
    pub fn embedding_space(&self) -> &str {
        self.profile.response.embedding_space.as_deref().unwrap_or_else(|| self.upstream_name())
    }
}
