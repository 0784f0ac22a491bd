//! The failures of replicas that an edge reports for operators, with their servers' messages.

use std::fmt;

use base::{ModelName, Name};
use serde::{Deserialize, Serialize};

/// Something that fails at a replica, whether or not it is in service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ReplicaProblem {
    pub kind: ReplicaProblemKind,
    pub model: ModelName,
    pub replica: Name,
    /// The last error, with the server's own message. Secrets are masked.
    pub message: String,
}

impl ReplicaProblem {
    /// Keeps one problem of each kind and replica, however many edges report it.
    pub fn merge<'a>(reported: impl Iterator<Item = &'a Self>) -> Vec<Self> {
        let mut all: Vec<_> = reported.cloned().collect();
        all.sort_unstable();
        all.dedup_by(|a, b| (a.kind, &a.model, &a.replica) == (b.kind, &b.model, &b.replica));
        all
    }
}

/// What fails at a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaProblemKind {
    /// The lookup of a replica with `discover`.
    Dns,
    /// The health check.
    Probe,
    /// Loading a low-rank adapter.
    Adapter,
    /// Reading `metrics_path`.
    Metrics,
}

impl ReplicaProblemKind {
    /// What happened, as a predicate of the replica.
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Dns => "cannot be resolved",
            Self::Probe => "fails its health check",
            Self::Adapter => "lacks a LoRA adapter",
            Self::Metrics => "has no readable metrics",
        }
    }

    /// What an operator should do.
    pub const fn fix(self) -> &'static str {
        match self {
            Self::Dns => {
                "Check the host in its `url`, the records of that name, and the edge's name servers."
            }
            Self::Probe => {
                "Check the server, and the model's `upstream_model`, `operations`, `url` and `credential`."
            }
            Self::Adapter => {
                "Check `lora.path`, and that the server is vLLM or SGLang and loads adapters at run time."
            }
            Self::Metrics => {
                "Turn on the server's metrics, or correct `serving.metrics_path` and `metrics_port`."
            }
        }
    }
}

impl fmt::Display for ReplicaProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica {} of {} {}: {}", self.replica, self.model, self.kind.describe(), self.message)
    }
}
