//! This node's links to the other nodes of the mesh, nearest first.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::{Name, RegionName, Role};
use wire::control::NodeAddr;

/// Below this many calls, an edge uses only its nearest relay.
const RELAY_LOAD_STEP: usize = 256;

/// The link to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLink {
    /// The node's name.
    pub node: Name,
    /// The node's role; never `Operator`.
    pub role: Role,
    /// The node's region.
    pub region: RegionName,
    /// The address of the node's mesh endpoint.
    pub mesh: SocketAddr,
    /// Round-trip time of the open connection; `None` if not connected.
    pub rtt: Option<Duration>,
    /// The intermediate node, if this link is a detour.
    pub via: Option<NodeAddr>,
    /// This edge's calls at a relay, in steps of 256.
    pub load_step: usize,
}

/// A route to one node through another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Detour {
    /// The destination.
    pub to: Name,
    /// The intermediate node.
    pub via: Name,
}

/// Working detours and their round-trip times.
pub type Detours = BTreeMap<Detour, Duration>;

impl NodeLink {
    /// The node that this edge sends the link's packets to.
    pub fn first_hop(&self) -> &Name {
        self.via.as_ref().map_or(&self.node, |via| &via.name)
    }

    /// The node's address.
    pub fn address(&self) -> NodeAddr {
        NodeAddr { name: self.node.clone(), role: self.role, region: self.region.clone(), mesh: self.mesh }
    }
}

/// Orders links by preference: connected first, then nearest, then by name.
fn rank(link: &NodeLink) -> (bool, Option<Duration>, &Name) {
    (link.rtt.is_none(), link.rtt, &link.node)
}

/// A snapshot of all links of a node.
#[derive(Clone, Debug, Default)]
pub struct NodeLinks {
    edges: Vec<Arc<NodeLink>>,
    central: Vec<Arc<NodeLink>>,
    /// All links of `edges` and `central` and the detours to them, best first.
    routes: Vec<Arc<NodeLink>>,
    /// Providers that this edge calls itself.
    direct: Arc<BTreeSet<Name>>,
}

impl NodeLinks {
    /// Builds the links of node `own` in region `home` from the node list and the open connections. Edges in `home` are
    /// excluded, because they would call the same replicas.
    pub fn new(nodes: &[NodeAddr], own: &Name, home: &RegionName, connected: &[(Name, Duration)]) -> Self {
        let mut links: Vec<_> = nodes
            .iter()
            .filter(|node| node.name != *own)
            .map(|node| {
                let rtt = connected.iter().find(|(name, _)| *name == node.name).map(|(_, rtt)| *rtt);
                Arc::new(NodeLink {
                    node: node.name.clone(),
                    role: node.role,
                    region: node.region.clone(),
                    mesh: node.mesh,
                    rtt,
                    via: None,
                    load_step: 0,
                })
            })
            .collect();
        links.sort_by(|a, b| rank(a).cmp(&rank(b)));
        links.retain(|link| link.role == Role::Central || (link.role == Role::Edge && link.region != *home));
        let (central, edges) = links.iter().cloned().partition(|link| link.role == Role::Central);
        Self { edges, central, routes: links, direct: Arc::default() }
    }

    /// Adds detours. They rank after open links, and before links that are closed or need a detour.
    #[must_use]
    pub fn with_detours(mut self, nodes: &[NodeAddr], detours: &Detours) -> Self {
        for (detour, rtt) in detours {
            let to = self.edges.iter().chain(&self.central).find(|link| link.node == detour.to);
            if let Some((to, via)) = to.zip(nodes.iter().find(|node| node.name == detour.via)) {
                self.routes.push(Arc::new(NodeLink {
                    rtt: Some(*rtt),
                    via: Some(via.clone()),
                    ..NodeLink::clone(to)
                }));
            }
        }
        self.routes.sort_by_key(|link| {
            let is_cut = link.via.is_none() && detours.keys().any(|detour| detour.to == link.node);
            (is_cut || link.rtt.is_none(), link.via.is_some(), link.rtt.is_none(), link.rtt)
        });
        self
    }

    /// Spreads load over the central nodes in the nearest one's region: the node with the fewest `calls` comes first,
    /// in steps of 256 calls.
    #[must_use]
    pub fn with_relay_loads(mut self, calls: impl Fn(&Name) -> usize) -> Self {
        let is_open =
            |link: &NodeLink| link.role == Role::Central && link.via.is_none() && link.rtt.is_some();
        for link in self.routes.iter_mut().filter(|link| is_open(link)) {
            let link = Arc::make_mut(link);
            link.load_step = calls(&link.node) / RELAY_LOAD_STEP;
        }
        let nearest = self.routes(Role::Central).next().filter(|link| is_open(link)).cloned();
        if let Some(nearest) = nearest {
            self.routes.sort_by_cached_key(|link| {
                if is_open(link) && link.region == nearest.region { link.load_step } else { usize::MAX }
            });
        }
        self
    }

    /// Adds the providers that this edge calls itself.
    #[must_use]
    pub fn with_direct(self, direct: Arc<BTreeSet<Name>>) -> Self {
        Self { direct, ..self }
    }

    /// Whether this edge calls a provider itself.
    pub fn is_direct(&self, provider: &Name) -> bool {
        self.direct.contains(provider)
    }

    /// Whether this edge has no open link, no detour and no provider that it calls itself.
    pub fn is_isolated(&self) -> bool {
        self.direct.is_empty() && self.routes.iter().all(|link| link.rtt.is_none())
    }

    /// Links and detours to the nodes of one role, best first.
    pub fn routes(&self, role: Role) -> impl Iterator<Item = &Arc<NodeLink>> {
        self.routes.iter().filter(move |link| link.role == role)
    }

    /// The links that satisfy `wanted`, in the same order.
    pub fn only(&self, wanted: impl Fn(&NodeLink) -> bool) -> Self {
        let of = |links: &[Arc<NodeLink>]| links.iter().filter(|link| wanted(link)).cloned().collect();
        Self {
            edges: of(&self.edges),
            central: of(&self.central),
            routes: of(&self.routes),
            direct: Arc::clone(&self.direct),
        }
    }

    /// Edges of other regions, best first.
    pub fn edges(&self) -> &[Arc<NodeLink>] {
        &self.edges
    }

    /// Central nodes, best first.
    pub fn central(&self) -> &[Arc<NodeLink>] {
        &self.central
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edge_is_isolated_without_an_open_link_or_a_provider_of_its_own() {
        let name: Name = "relay".parse().unwrap();
        let home: RegionName = "eu".parse().unwrap();
        let mesh = "127.0.0.1:1".parse().unwrap();
        let nodes = [NodeAddr { name: name.clone(), role: Role::Central, region: home.clone(), mesh }];
        let links = |open: &[(Name, Duration)]| NodeLinks::new(&nodes, &"edge".parse().unwrap(), &home, open);
        assert!(links(&[]).is_isolated());
        assert!(!links(&[(name, Duration::ZERO)]).is_isolated());
        assert!(!links(&[]).with_direct(Arc::new(["openai".parse().unwrap()].into())).is_isolated());
    }

    #[test]
    fn a_busy_relay_yields_only_to_others_of_its_region() {
        let nodes = [("a", "eu"), ("b", "eu"), ("c", "us")].map(|(name, region)| NodeAddr {
            name: name.parse().unwrap(),
            role: Role::Central,
            region: region.parse().unwrap(),
            mesh: "127.0.0.1:1".parse().unwrap(),
        });
        let rtts: Vec<_> =
            nodes.iter().zip(1..).map(|(node, ms)| (node.name.clone(), Duration::from_millis(ms))).collect();
        for (calls, expected) in [(100, "abc"), (300, "bac")] {
            let links = NodeLinks::new(&nodes, &"edge".parse().unwrap(), &nodes[0].region, &rtts)
                .with_relay_loads(|node| if node.as_str() == "a" { calls } else { 0 });
            assert_eq!(
                links.routes(Role::Central).map(|link| link.node.as_str()).collect::<String>(),
                expected
            );
        }
    }
}
