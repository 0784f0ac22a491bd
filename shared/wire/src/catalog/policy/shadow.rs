//! Shadow traffic: copies of sampled calls that another model answers for comparison only.

use base::ModelName;
use serde::{Deserialize, Serialize};

use crate::catalog::Model;

/// The shadow of a model or a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShadowTraffic {
    /// The model that gets the copies. Its shadow budgets pay for them.
    pub model: ModelName,
    /// The sampled share of eligible calls, in millionths.
    pub per_million: u32,
    /// Maximum copies in flight to that model from one edge.
    pub concurrency: u32,
}

impl ShadowTraffic {
    /// The value of `per_million` that samples every call.
    pub const ALL_CALLS: u32 = 1_000_000;
    /// The default of `concurrency`.
    pub const DEFAULT_CONCURRENCY: u32 = 8;
    /// The upper limit of `concurrency`, and of all copies in flight from one edge.
    pub const MAX_CONCURRENCY: u32 = 256;
}

impl Model {
    /// Whether calls to the two models compete for a provider's keys or for a server.
    pub fn shares_upstream(&self, other: &Self) -> bool {
        let has_url = |url: &str| {
            other.replicas.iter().any(|replica| server_of(&replica.url).eq_ignore_ascii_case(server_of(url)))
        };
        self.name == other.name
            || (self.provider.is_some() && self.provider == other.provider)
            || self.replicas.iter().any(|replica| has_url(&replica.url))
    }
}

/// A replica's URL without the endings that lead to the same server.
fn server_of(url: &str) -> &str {
    url.trim_end_matches('/').trim_end_matches("/v1")
}
