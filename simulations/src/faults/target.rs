//! Selects the machines that a fault affects, by name or by their role at the time of injection.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::scenario::Scenario;

/// The machines that a fault affects. Each variant's comment gives its syntax in scenario files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum FaultTarget {
    /// The machine of that name.
    Machine(String),
    /// `leader`: central's leader.
    Leader,
    /// `follower`: a central node that does not lead.
    Follower,
    /// `followers`: all central nodes but the leader.
    Followers,
    /// `any:central`
    AnyCentral,
    /// `any:edge`
    AnyEdge,
    /// `any-edge:eu`: one edge of the region.
    AnyEdgeOf(String),
    /// `any:model`: a model server.
    AnyModel,
    /// `all:central`
    AllCentrals,
    /// `all:edge`
    AllEdges,
    /// `all:model`
    AllModels,
    /// `edges:eu`: all edges of the region.
    Edges(String),
    /// `region:eu`: every machine of the region, its callers included.
    Region(String),
    /// `leader-region`: every machine of the leader's region.
    LeaderRegion,
    /// `everybody`: all others, callers included.
    Everybody,
}

/// Words without a name in them.
const WORDS: [(&str, FaultTarget); 11] = [
    ("leader", FaultTarget::Leader),
    ("follower", FaultTarget::Follower),
    ("followers", FaultTarget::Followers),
    ("any:central", FaultTarget::AnyCentral),
    ("any:edge", FaultTarget::AnyEdge),
    ("any:model", FaultTarget::AnyModel),
    ("all:central", FaultTarget::AllCentrals),
    ("all:edge", FaultTarget::AllEdges),
    ("all:model", FaultTarget::AllModels),
    ("leader-region", FaultTarget::LeaderRegion),
    ("everybody", FaultTarget::Everybody),
];

impl FaultTarget {
    /// Whether the scenario has what it names.
    ///
    /// # Errors
    /// What it does not have.
    pub(crate) fn check(&self, scenario: &Scenario) -> Result<(), String> {
        match self {
            Self::Machine(name) => {
                let topology = &scenario.topology;
                let nodes =
                    topology.centrals().into_iter().chain(topology.edge_spots()).map(|spot| spot.name);
                let servers = topology.server.iter().map(|server| server.name.clone());
                let known: Vec<String> = nodes.chain(servers).collect();
                if known.contains(name) {
                    return Ok(());
                }
                let words: Vec<&str> = WORDS.iter().map(|(word, _)| *word).collect();
                Err(format!(
                    "no machine is called {name:?}; there are {}; or write region:NAME, {}",
                    known.join(", "),
                    words.join(", ")
                ))
            }
            Self::Region(region) | Self::Edges(region) | Self::AnyEdgeOf(region)
                if !scenario.regions().contains(region) =>
            {
                Err(format!("no region is called {region:?}; there are {}", scenario.regions().join(", ")))
            }
            _ => Ok(()),
        }
    }
}

impl FaultTarget {
    /// Whether it is one or more edges.
    pub(crate) fn is_edges(&self, scenario: &Scenario) -> bool {
        match self {
            Self::AnyEdge | Self::AnyEdgeOf(_) | Self::AllEdges | Self::Edges(_) => true,
            Self::Machine(name) => scenario.topology.edge_spots().iter().any(|spot| spot.name == *name),
            _ => false,
        }
    }

    /// Whether it is one or more model servers.
    pub(crate) fn is_models(&self, scenario: &Scenario) -> bool {
        match self {
            Self::AnyModel | Self::AllModels => true,
            Self::Machine(name) => scenario.topology.server.iter().any(|server| server.name == *name),
            _ => false,
        }
    }

    /// Whether it is one central node.
    pub(crate) fn is_central(&self, scenario: &Scenario) -> bool {
        match self {
            Self::Leader | Self::Follower | Self::AnyCentral => true,
            Self::Machine(name) => scenario.topology.centrals().iter().any(|spot| spot.name == *name),
            _ => false,
        }
    }
}

impl FromStr for FaultTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some((_, target)) = WORDS.iter().find(|(word, _)| *word == text) {
            return Ok(target.clone());
        }
        match text.split_once(':') {
            Some(("region", region)) => Ok(Self::Region(region.to_owned())),
            Some(("edges", region)) => Ok(Self::Edges(region.to_owned())),
            Some(("any-edge", region)) => Ok(Self::AnyEdgeOf(region.to_owned())),
            Some(_) => {
                Err(format!("{text:?} is no target; write a machine's name, leader, any:edge, region:eu"))
            }
            None => Ok(Self::Machine(text.to_owned())),
        }
    }
}

impl fmt::Display for FaultTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Machine(name) => f.write_str(name),
            Self::Region(region) => write!(f, "region:{region}"),
            Self::Edges(region) => write!(f, "edges:{region}"),
            Self::AnyEdgeOf(region) => write!(f, "any-edge:{region}"),
            other => {
                let word = WORDS.iter().find(|(_, target)| target == other).map(|(word, _)| *word);
                f.write_str(word.unwrap_or_default())
            }
        }
    }
}

impl TryFrom<String> for FaultTarget {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<FaultTarget> for String {
    fn from(target: FaultTarget) -> Self {
        target.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_reads_back_as_it_was_written() {
        for text in
            WORDS.iter().map(|(word, _)| *word).chain(["edge-eu-2", "region:us", "edges:us", "any-edge:us"])
        {
            assert_eq!(text.parse::<FaultTarget>().unwrap().to_string(), text);
        }
        assert!("all:cats".parse::<FaultTarget>().is_err());
    }
}
