//! An edge's evidence on providers, replicas and requested models, from which central derives problems.

use std::collections::BTreeMap;

use base::{Blame, Code, ModelName, Name, TenantName};
use serde::{Deserialize, Serialize};

/// One edge's evidence since its last report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetReport {
    pub outcomes: Vec<(OutcomeSubject, OutcomeCounts)>,
    /// The hosted models that have stopped answering.
    pub silent: Vec<SilentModel>,
    /// The replicas in its region that are slow or have stopped answering.
    pub delays: Vec<ReplicaDelay>,
    /// The requests that now wait at the edge for a free slot.
    pub queued: BTreeMap<ModelName, u32>,
}

/// What outcomes are counted for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OutcomeSubject {
    /// The responses that clients get for the name of a model, group or route.
    Requested(ModelName),
    /// The attempts at a provider's model. Each name of a wildcard counts apart.
    Hosted { provider: Name, model: ModelName },
    /// The attempts with a provider's key. Only a rejected key or an exhausted account counts as a failure.
    Key { provider: Name, key: Name },
}

/// The outcomes of one subject. The retries of a request count as one failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutcomeCounts {
    pub answered: u32,
    pub failed: u32,
    /// Client errors that a wrong configuration can cause too.
    pub refused: u32,
    /// The last of the most telling failures or refusals.
    pub sample: Option<FailureSample>,
}

/// One failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureSample {
    pub code: Code,
    pub tenant: Option<TenantName>,
    /// The model that was tried.
    pub model: Option<ModelName>,
    /// `None` if the gateway called no upstream, as behind an open circuit breaker.
    pub upstream: Option<UpstreamFailure>,
}

/// An upstream's part of a [`FailureSample`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpstreamFailure {
    pub status: Option<u16>,
    /// Without secrets and quotes of the request. May be empty.
    pub message: String,
    /// Whether the provider's key or its account is the cause.
    pub is_of_key: bool,
}

impl FailureSample {
    /// Whether the client got an error of the class 4xx that no upstream is to blame for.
    pub fn is_refusal(&self) -> bool {
        self.code.status() < 500 && self.code.blame() != Blame::Upstream
    }

    /// Whether this sample says at least as much about the cause as an `earlier` one.
    pub fn supersedes(&self, earlier: &Self) -> bool {
        let rank = |sample: &Self| (!sample.is_refusal(), sample.upstream.is_some());
        rank(self) >= rank(earlier)
    }
}

/// A hosted model that accepts requests and answers none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilentModel {
    pub provider: Name,
    pub model: ModelName,
    pub silent_s: u64,
    /// Whether the requests have other targets.
    pub has_failover: bool,
}

/// A replica that is slow or has stopped answering.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaDelay {
    pub model: ModelName,
    pub replica: Name,
    /// The length of its silence, or else the time of its last answer.
    pub delay_ms: u32,
    pub is_silent: bool,
}
