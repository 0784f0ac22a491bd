//! The registry of nodes: their addresses and current processes. Incarnations are managed by the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use base::{Incarnation, Name, NodeId, RegionName, Role, Since, WallMs};
use serde::{Deserialize, Serialize};
use wire::control::NodeAddr;

use crate::collect::CollectOrdered as _;
use crate::{LogMs, Registration};

/// The nodes of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRegistry {
    /// Members of the Raft group.
    pub members: BTreeMap<NodeId, NodeAddr>,
    /// IDs of all members that are known to have had a log.
    pub joined: BTreeSet<NodeId>,
    /// Edges that registered, by the name in their certificate.
    pub edges: BTreeMap<Name, EdgeNode>,
    /// The removals in progress, by their targets.
    #[serde(with = "Since::<4>")]
    pub removals: BTreeMap<String, crate::removal::Removal>,
}

/// An edge's latest registration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeNode {
    /// The region in the edge's certificate.
    pub region: RegionName,
    /// Address of its mesh endpoint.
    pub mesh: SocketAddr,
    /// Boot ID of its current process.
    pub boot: u64,
    /// The incarnation that process spends under.
    pub incarnation: Incarnation,
    /// Format level of its messages.
    pub level: u16,
    /// The version of its build.
    pub build: String,
    pub registered: WallMs,
    /// Whether it is unlisted: it shut down gracefully, expired, was revoked or was declared lost.
    pub left: bool,
    /// Present once it has expired. A replacement may then take its name.
    #[serde(default, with = "Since::<3>")]
    pub expiry: Option<EdgeExpiry>,
}

/// The expiry of an edge that no node has heard from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeExpiry {
    pub at: LogMs,
    /// False for an edge that had shut down gracefully.
    pub was_listed: bool,
}

impl EdgeNode {
    /// Whether it expired without having shut down.
    pub fn has_failed(&self) -> bool {
        self.expiry.is_some_and(|expiry| expiry.was_listed)
    }
}

impl NodeRegistry {
    /// Every node, central ones first, each group in the order of its key. Edges that left are not listed.
    pub fn nodes(&self) -> Vec<NodeAddr> {
        let present = self.edges.iter().filter(|(_name, edge)| !edge.left);
        let edges = present.map(|(name, edge)| NodeAddr {
            name: name.clone(),
            role: Role::Edge,
            region: edge.region.clone(),
            mesh: edge.mesh,
        });
        self.members.values().cloned().chain(edges).collect()
    }

    /// The listed edges, and the failed ones of regions that have no other: an outage of a region does not end by expiry.
    pub fn expected_edges(&self) -> impl Iterator<Item = (&Name, &EdgeNode)> {
        let served = self.served_regions();
        self.edges
            .iter()
            .filter(move |(_name, edge)| !edge.left || (edge.has_failed() && !served.contains(&edge.region)))
    }

    /// The regions that have a listed edge.
    pub(crate) fn served_regions(&self) -> BTreeSet<&RegionName> {
        self.edges.values().filter(|edge| !edge.left).map(|edge| &edge.region).collect_set()
    }

    /// Records an edge's registration. Returns whether the list of nodes changed.
    pub(crate) fn register(
        &mut self,
        at: WallMs,
        registration: &Registration,
        level: u16,
        incarnation: Incarnation,
    ) -> bool {
        let now = EdgeNode {
            region: registration.region.clone(),
            mesh: registration.hello.mesh,
            boot: registration.hello.boot,
            incarnation,
            level,
            build: registration.hello.build.clone(),
            registered: at,
            left: false,
            expiry: None,
        };
        match self.edges.insert(registration.edge.clone(), now) {
            None => true,
            Some(before) => {
                (before.left && !base::mutant!(ReturnUntold))
                    || before.mesh != registration.hello.mesh
                    || before.region != registration.region
            }
        }
    }

    /// Records that a process left. Returns whether the list of nodes changed.
    pub(crate) fn leave(&mut self, edge: &Name, boot: u64) -> bool {
        match self.edges.get_mut(edge) {
            Some(node) if node.boot == boot && !node.left => {
                node.left = true;
                true
            }
            Some(_newer_or_left) => false,
            None => false,
        }
    }
}
