//! Which target a call tries, and which next when that failed.
//!
//! A name stands for targets (a route's, ordered or drawn by weight); a target for models (a group's, best first); a
//! model for paths: replicas of this region, edges of the regions that have replicas (nearest first), its
//! provider if this edge calls it directly, the central nodes that relay to the provider (nearest first). A node behind a
//! cut link is reached by a detour through another node.
//!
//! The plan walks them in that order and skips what failed. It is
//! asked again after each failure, with the links as they are then. Whether to ask again is [`crate::retry`]'s.
//!
//! Where [`ENOUGH`] nodes of one place could not be reached, the place itself is cut off as far as this call can tell:
//! its other nodes come after everything else, so that they do not use up the tries.

mod links;
mod offers;

use std::sync::Arc;

use base::{Name, RegionName, Role};
use wire::catalog::{Operation, Residency};

pub use links::{Detour, Detours, Link, Links};
pub use offers::{Candidate, Offer, Offers};

/// Nodes of one region, or of central, that could not be reached before the others are left for last.
const ENOUGH: usize = 2;

/// How a call reaches what serves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Path {
    /// A replica of this region, called by this node.
    Local,
    /// A replica of a peer region, called by that region's edge.
    Peer(Arc<Link>),
    /// The model's provider, called by a central node.
    Central(Arc<Link>),
    /// The model's provider, called by this node.
    Direct,
}

impl Path {
    /// Whether the path ends at the model's provider.
    #[must_use]
    pub const fn is_provider(&self) -> bool {
        matches!(self, Self::Central(_) | Self::Direct)
    }

    /// The node that calls the upstream; `None` is this one.
    #[must_use]
    pub fn node(&self) -> Option<&Link> {
        match self {
            Self::Local | Self::Direct => None,
            Self::Peer(link) | Self::Central(link) => Some(link),
        }
    }

    /// The path's kind, as metrics and records name it.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Peer(_) => "peer",
            Self::Central(_) => "central",
            Self::Direct => "direct",
        }
    }
}

/// One try: a model and how to reach it.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// What is called.
    pub candidate: Arc<Candidate>,
    /// How.
    pub path: Path,
}

/// What an attempt's failure says about other attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Culprit {
    /// The node could not be reached: no path through it serves this call.
    Node,
    /// What serves the model there failed: other nodes would reach the same.
    Upstream,
    /// The node does not know the model: others of its place may, and it may serve other models.
    Configuration,
}

/// Something that failed for this call.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Avoided {
    Node(Name),
    Detour(Detour),
    Direct(usize),
    ModelAt(usize, Name),
    Local(usize),
    Region(usize, RegionName),
    Provider(usize),
}

/// The walk of one call over what its name stands for.
#[derive(Clone, Debug)]
pub struct Plan {
    offer: Arc<Offer>,
    operation: Operation,
    drawn: u64,
    avoided: Vec<Avoided>,
    residency: Residency,
}

impl Plan {
    /// A plan for one call. `drawn` is a random number: it alone decides among weighted targets.
    #[must_use]
    pub fn new(offer: Arc<Offer>, operation: Operation, drawn: u64) -> Self {
        Self { offer, operation, drawn, avoided: Vec::new(), residency: Residency::default() }
    }

    /// The same for a call that is bound: no path leads out of `residency`, whatever fails.
    #[must_use]
    pub fn within(self, residency: Residency) -> Self {
        Self { residency, ..self }
    }

    /// The best attempt that has not failed; `None` when there is no other. `usable` says which models the call may
    /// use at all (those whose cost has a bound, under a strict budget).
    #[must_use]
    pub fn next(&self, links: &Links, usable: impl Fn(&Candidate) -> bool) -> Option<Attempt> {
        self.choose(links, usable, |candidate, paths, _last_resort| {
            Some(Attempt { candidate: Arc::clone(candidate), path: paths.into_iter().next()? })
        })
    }

    /// Offers `pick` each model in turn with its paths, nearest first, until it takes one; then all again as a last resort.
    pub fn choose<T>(
        &self,
        links: &Links,
        usable: impl Fn(&Candidate) -> bool,
        mut pick: impl FnMut(&Arc<Candidate>, Vec<Path>, bool) -> Option<T>,
    ) -> Option<T> {
        [false, true].into_iter().find_map(|doubtful| {
            self.offer
                .in_order(self.drawn)
                .filter(|candidate| candidate.model.operations.contains(&self.operation) && usable(candidate))
                .find_map(|candidate| pick(candidate, self.paths(candidate, links, doubtful), doubtful))
        })
    }

    /// Takes note that an attempt failed, so that [`Plan::next`] skips what would fail the same way.
    pub fn failed(&mut self, attempt: &Attempt, culprit: Culprit) {
        let model = attempt.candidate.index;
        self.avoided.push(match (&attempt.path, culprit) {
            (Path::Local, Culprit::Node | Culprit::Upstream | Culprit::Configuration) => {
                Avoided::Local(model)
            }
            (Path::Peer(link) | Path::Central(link), Culprit::Node) => match &link.via {
                Some(via) => Avoided::Detour(Detour { to: link.node.clone(), via: via.name.clone() }),
                None => Avoided::Node(link.node.clone()),
            },
            (Path::Direct, Culprit::Node | Culprit::Configuration) => Avoided::Direct(model),
            (Path::Peer(link) | Path::Central(link), Culprit::Configuration) => {
                Avoided::ModelAt(model, link.node.clone())
            }
            (Path::Peer(link), Culprit::Upstream) => Avoided::Region(model, link.region.clone()),
            (Path::Central(_) | Path::Direct, Culprit::Upstream) => Avoided::Provider(model),
        });
    }

    /// How to reach a candidate; nodes of places that seem cut off count only when `doubtful`.
    fn paths(&self, candidate: &Candidate, links: &Links, doubtful: bool) -> Vec<Path> {
        let local =
            (candidate.local && !self.avoids(&Avoided::Local(candidate.index))).then_some(Path::Local);
        let cut_off = |link: &Link| {
            link.via.is_none()
                && self.is_cut_off(links.edges().iter().filter(|other| other.region == link.region))
        };
        let peers = links.routes(Role::Edge).filter(|link| {
            self.may_ask(candidate, link) && (doubtful || self.avoided.is_empty() || !cut_off(link))
        });
        let mut paths: Vec<_> = local.into_iter().chain(peers.cloned().map(Path::Peer)).collect();
        if candidate.relayed
            && self.residency.allows(&candidate.provider_region)
            && !self.avoids(&Avoided::Provider(candidate.index))
        {
            paths.extend(self.provider_paths(candidate, links, doubtful));
        }
        paths.retain(|path| path.node().is_none_or(|link| self.is_resident(link)));
        paths
    }

    fn provider_paths(
        &self,
        candidate: &Candidate,
        links: &Links,
        doubtful: bool,
    ) -> impl Iterator<Item = Path> {
        let is_direct = candidate.model.provider.as_ref().is_some_and(|provider| links.is_direct(provider));
        let direct = (is_direct && !self.avoids(&Avoided::Direct(candidate.index))).then_some(Path::Direct);
        let cut_off = !doubtful && self.is_cut_off(links.central().iter());
        let relays = links.routes(Role::Central).filter(move |link| {
            // While central is down, dialling it would only use up the retries of a direct call.
            (!is_direct || link.rtt.is_some())
                && (!cut_off || link.via.is_some())
                && self.may_use(link)
                && self.may_know(candidate, link)
        });
        direct.into_iter().chain(relays.cloned().map(Path::Central))
    }

    /// Whether every node that sees the call on this link is within its residency.
    fn is_resident(&self, link: &Link) -> bool {
        self.residency.allows(&link.region)
            && link.via.as_ref().is_none_or(|via| self.residency.allows(&via.region))
    }

    fn is_cut_off<'a>(&self, place: impl Iterator<Item = &'a Arc<Link>>) -> bool {
        place.filter(|link| !self.may_use(link)).count() >= ENOUGH
    }

    fn may_ask(&self, candidate: &Candidate, link: &Link) -> bool {
        candidate.regions.contains(&link.region)
            && self.may_use(link)
            && self.may_know(candidate, link)
            && !self.avoids(&Avoided::Region(candidate.index, link.region.clone()))
    }

    fn may_know(&self, candidate: &Candidate, link: &Link) -> bool {
        !self.avoids(&Avoided::ModelAt(candidate.index, link.node.clone()))
    }

    fn may_use(&self, link: &Link) -> bool {
        !self.avoided.iter().any(|avoided| match avoided {
            Avoided::Node(node) => node == link.first_hop(),
            Avoided::Detour(detour) => detour.to == link.node && detour.via == *link.first_hop(),
            Avoided::ModelAt(..)
            | Avoided::Direct(_)
            | Avoided::Local(_)
            | Avoided::Region(..)
            | Avoided::Provider(_) => false,
        })
    }

    fn avoids(&self, what: &Avoided) -> bool {
        self.avoided.contains(what)
    }
}

#[cfg(test)]
mod tests;
