//! The settings of a tenant's log of redacted prompts and completions.

use base::{Name, RegionName};
use serde::{Deserialize, Serialize};

/// The settings of a tenant's content log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentLog {
    /// The regions whose nodes may store and read entries; never empty.
    pub regions: Vec<RegionName>,
    /// The time for which an entry is kept, in seconds.
    pub retention_s: u32,
    /// Guardrails whose rules redact the entries; empty for every built-in detector.
    pub redact: Vec<Name>,
    /// Maximum size of the tenant's log at one edge.
    pub max_bytes: u64,
}
