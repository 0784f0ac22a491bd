//! What a scenario expects of steering. Times count from the first fault.

use serde::Deserialize;

use super::{Chance, Times};

/// A line of a log.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Logged {
    /// How the name of its machine begins.
    pub by: String,
    /// How it begins.
    pub says: String,
    /// By when; absent: it is never said.
    pub within: Option<Times>,
}

/// How many of a region's calls a region answers.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Share {
    /// Where callers are.
    pub from: String,
    /// Where servers are.
    pub to: String,
    /// When the calls begin.
    pub during: Times,
    /// The least and the most.
    pub between: [Chance; 2],
}
