//! The scope of a limit, and the messages with which nodes share limits (`docs/design/limits.md`).
//!
//! Two nodes have one ordered stream, whose frames are lists of [`LimitMessage`]s. Nothing here is stored.

use std::sync::Arc;
use std::time::Duration;

use base::{Name, RegionName, Since};
use serde::{Deserialize, Serialize};

use crate::catalog::Limits;

/// The nodes whose requests count together towards a limit.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum LimitScope {
    Edge,
    Region,
    Mesh,
}

impl LimitScope {
    pub const ALL: [Self; 3] = base::variants();

    /// The name in configuration.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// One of the settings of [`Limits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LimitKind {
    Streams,
    Concurrency,
    RequestsPerS,
    RequestsPerMin,
    TokensPerMin,
    TokensPerDay,
}

impl LimitKind {
    /// The period of a rate; `None` for a limit on calls in progress.
    pub const fn period(self) -> Option<Duration> {
        match self {
            Self::Streams | Self::Concurrency => None,
            Self::RequestsPerS => Some(Duration::from_secs(1)),
            Self::RequestsPerMin | Self::TokensPerMin => Some(Duration::from_secs(60)),
            Self::TokensPerDay => Some(Duration::from_secs(86_400)),
        }
    }

    pub const fn counts_tokens(self) -> bool {
        matches!(self, Self::TokensPerMin | Self::TokensPerDay)
    }
}

impl Limits {
    /// The limits that are set.
    pub fn configured(&self) -> impl Iterator<Item = (LimitKind, u64)> + use<> {
        let all = [
            (LimitKind::Streams, self.streams.map(u64::from)),
            (LimitKind::Concurrency, self.concurrency.map(u64::from)),
            (LimitKind::RequestsPerS, self.requests_per_s.map(u64::from)),
            (LimitKind::RequestsPerMin, self.requests_per_min.map(u64::from)),
            (LimitKind::TokensPerMin, self.tokens_per_min),
            (LimitKind::TokensPerDay, self.tokens_per_day),
        ];
        all.into_iter().filter_map(|(kind, limit)| Some((kind, limit?)))
    }

    pub fn is_unlimited(&self) -> bool {
        self.configured().next().is_none()
    }
}

impl crate::catalog::Replica {
    pub fn limits(&self) -> Limits {
        Limits {
            concurrency: self.concurrency,
            requests_per_s: self.requests_per_s,
            requests_per_min: self.requests_per_min,
            tokens_per_min: self.tokens_per_min,
            tokens_per_day: self.policy.tokens_per_day,
            streams: self.policy.streams,
            scope: self.policy.limit_scope,
        }
    }
}

impl crate::catalog::ProviderKey {
    pub fn limits(&self) -> Limits {
        Limits {
            concurrency: self.concurrency,
            requests_per_s: self.extra_limits.requests_per_s,
            requests_per_min: self.requests_per_min,
            tokens_per_min: self.tokens_per_min,
            tokens_per_day: self.extra_limits.tokens_per_day,
            streams: self.extra_limits.streams,
            scope: self.extra_limits.limit_scope,
        }
    }
}

/// A node that takes part in sharing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Member {
    pub is_central: bool,
    pub name: Name,
    pub region: RegionName,
}

/// Identifies one limit at every node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LimitId {
    /// The limited object, such as `tenant/acme`.
    pub subject: Arc<str>,
    pub kind: LimitKind,
    /// `None` for the whole mesh.
    pub region: Option<RegionName>,
    /// Whether central nodes take part, as they do for a provider's keys.
    pub includes_central: bool,
}

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LimitMessage {
    /// The nodes that the sender is connected to, and itself. It has reported its shares to their coordinators among
    /// these. Each side starts with this message.
    View(Vec<Member>),
    /// To a limit's coordinator.
    Report(LimitId, ShareReport),
    /// From a limit's coordinator.
    Grant(LimitId, ShareGrant),
    /// To the node that would coordinate a rate without the sender.
    Backup(LimitId, RateUsage),
    /// A sign of life.
    Ping { wants_reply: bool, has_shares: bool },
}

/// The state of a rate's bucket, in a form that needs no common clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateUsage {
    pub limit: u64,
    pub full_in: Duration,
}

/// Wrapping sums over the grants of a lease. The difference between both ends' sums is in transit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantTotals {
    pub messages: u64,
    pub spare: u64,
    /// Slots for calls that asked.
    pub slots: u64,
}

/// A node's share of a limit, and what it needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareReport {
    /// Changes whenever the node starts anew with a coordinator.
    pub lease: u64,
    pub received: GrantTotals,
    /// The configured limit, as of the node's last call.
    pub limit: u64,
    /// Whether there was a call since the last report, so that `limit` is current.
    pub is_active: bool,
    /// Capacity that the node may use without asking.
    pub spare: u64,
    /// The spare capacity that it would like.
    pub wanted: u64,
    /// Its calls in progress.
    pub running: u64,
    /// Use of a rate since the last report, less refunds. Excludes what was asked for.
    pub used: i64,
    /// In a lease's first report: what the node knows of the rate.
    pub usage: Option<RateUsage>,
    /// The amounts of new calls that wait for an answer.
    pub asks: Vec<u64>,
    /// Whether the node's queue waits for a slot.
    pub is_queueing: bool,
    /// The last [`ShareGrant::per_mille`] that the node got.
    pub per_mille: u16,
    /// Whether this ends the lease.
    pub is_last: bool,
    /// Whether the queue was last seen with only batch calls, so that other nodes' queues go first.
    #[serde(with = "Since::<4>")]
    pub has_only_batch: bool,
}

/// A coordinator's answer to reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareGrant {
    pub lease: u64,
    /// Further spare capacity.
    pub spare: u64,
    /// Whether `spare` is for the node's queue, which must use or return it at once.
    pub is_offer: bool,
    /// Whether each of the oldest unanswered calls is admitted.
    pub answers: Vec<bool>,
    /// While set, the node keeps no spare capacity, and reports a freed slot at once.
    pub is_scarce: bool,
    /// Whether the node must report now.
    pub is_poll: bool,
    /// The limit in force, and for a rate its use by all nodes.
    pub usage: RateUsage,
    /// Calls in progress at all nodes.
    pub running: u64,
    /// The node's part of recent demand, which it keeps if it is cut off. `None` in a partition.
    pub per_mille: Option<u16>,
}
