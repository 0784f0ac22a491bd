//! The routing settings of a replica, and of the queue in front of a model's replicas.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::registration::ReplicaRegistration;
use crate::catalog::Replica;

/// The tags of a replica, or those that a call requires of it, as values by name.
pub type ReplicaTags = BTreeMap<String, String>;

/// The routing settings of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaPolicy {
    /// The replica's share of calls relative to the others in its region; at least 1.
    pub weight: u32,
    /// Tags that routing rules can require.
    pub tags: ReplicaTags,
    /// Whether the replica gets calls only while the others are down or full.
    pub standby: bool,
    /// Maximum concurrent streamed calls.
    pub streams: Option<u32>,
    /// Input and output tokens per 24 hours, with a burst of that many.
    pub tokens_per_day: Option<u64>,
    /// Present if the server registered itself.
    pub registration: Option<ReplicaRegistration>,
    /// Set if each of these records of the URL's host is a replica.
    #[serde(default, with = "base::Since::<3>")]
    pub discover: Option<super::discovery::DnsRecords>,
    /// The nodes that count together towards its limits; `None` is the mesh's default.
    #[serde(default, with = "base::Since::<3>")]
    pub limit_scope: Option<crate::limits::LimitScope>,
}

impl Default for ReplicaPolicy {
    fn default() -> Self {
        Self {
            weight: 1,
            tags: ReplicaTags::new(),
            standby: false,
            streams: None,
            tokens_per_day: None,
            registration: None,
            discover: None,
            limit_scope: None,
        }
    }
}

impl ReplicaPolicy {
    /// The highest weight.
    pub const MAX_WEIGHT: u32 = 1_000;
    /// The most tags of one replica. Names and values have the form of a [`base::Name`].
    pub const MAX_TAGS: usize = 16;

    /// Whether the replica has every one of the `required` tags, with the same value.
    pub fn has_tags(&self, required: &ReplicaTags) -> bool {
        required.iter().all(|(name, value)| self.tags.get(name) == Some(value))
    }
}

impl Replica {
    /// Whether the server registered itself, rather than being configured or placed.
    pub fn is_registered(&self) -> bool {
        self.policy.registration.is_some()
    }
}

/// The bounds of a model's queue at each node; `None` selects the node's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSettings {
    /// Maximum waiting calls; 0 disables queueing.
    pub depth: Option<u32>,
    /// Maximum waiting calls of one tenant.
    pub tenant_depth: Option<u32>,
    /// Maximum wait of a call.
    pub timeout_ms: Option<u32>,
}

/// The limits of a provider key that the first format level lacks; `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtraKeyLimits {
    /// Calls per second, with a burst of one second's worth.
    pub requests_per_s: Option<u32>,
    /// Maximum concurrent streamed calls.
    pub streams: Option<u32>,
    /// Input and output tokens per 24 hours, with a burst of that many.
    pub tokens_per_day: Option<u64>,
    /// The nodes that count together towards its limits; `None` is the mesh's default.
    #[serde(default, with = "base::Since::<3>")]
    pub limit_scope: Option<crate::limits::LimitScope>,
}
