//! A scenario's steering expectations. Times are relative to the first fault.

use serde::Deserialize;

use super::{DurationRange, Probability};

/// A line that must appear in a log.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectedLogLine {
    /// How the name of its machine begins.
    pub by: String,
    /// How it begins.
    pub says: String,
    /// By when; absent: it is never said.
    pub within: Option<DurationRange>,
}

/// The limits on what an upstream that hangs may cost.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectedDiversion {
    /// Calls that begin this long after the hang must be answered.
    pub within: DurationRange,
    /// The most calls that the upstream may get while it hangs.
    pub max_calls: usize,
    /// It must have had three new calls this long after it resumed.
    pub returns_within: DurationRange,
}

/// The expected share of one region's calls that a given region serves.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectedShare {
    /// Where callers are.
    pub from: String,
    /// Where servers are.
    pub to: String,
    /// When the calls begin.
    pub during: DurationRange,
    /// The least and the most.
    pub between: [Probability; 2],
}
