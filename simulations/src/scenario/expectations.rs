//! What a scenario expects of steering. Times count from the first fault.

use serde::Deserialize;

use super::{DurationRange, Probability};

/// A line of a log.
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

/// How many of a region's calls a region answers.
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
