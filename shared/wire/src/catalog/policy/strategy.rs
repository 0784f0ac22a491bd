//! Strategies that order the models of a group or the targets of a route.

use serde::{Deserialize, Serialize};

/// An order in which alternatives are tried. New variants go at the end.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::VariantArray, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Strategy {
    /// As listed.
    Ordered,
    /// At random, by weight.
    Weighted,
    /// By the weighted sum of a group's score terms.
    Score,
    /// Each in turn.
    RoundRobin,
    /// By the call's expected cost, those within the latency budget first.
    Cheapest,
    /// By recent latency.
    Fastest,
    /// By the number of calls in progress.
    LeastOutstanding,
}

impl Strategy {
    /// All strategies.
    pub const ALL: [Self; 7] = base::variants();

    /// The name in configuration files and request headers.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// The strategy of this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|strategy| strategy.as_str() == name)
    }
}

/// A strategy that the first release could not express, with its parameter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// `None` leaves the order to a group's scoring or to a route's own `strategy`.
    pub strategy: Option<Strategy>,
    /// The latency that [`Strategy::Cheapest`] accepts; `None` accepts any.
    pub latency_budget_ms: Option<u32>,
}
