//! Target selection and failover: which target a call tries first, and which one after a failure.
//!
//! A model name resolves to targets (a route's, ordered or chosen by weight), a target to models (a group's, best
//! first), and a model to paths. The paths are, in order: replicas in this region; edges of other regions that have
//! replicas, nearest first; the provider, if this edge calls it directly; and central nodes that relay to the provider,
//! nearest first. A node behind a broken link is reached by a detour through another node.
//!
//! A [`FailoverPlan`] walks these in order and skips those that failed. It is consulted again after each failure, with
//! the current links. [`crate::retry`] decides whether to try again at all.
//!
//! Once [`PARTITION_THRESHOLD`] nodes of one region, or of central, were unreachable, the call assumes a partition and
//! tries the remaining nodes there last, so that they do not use up its attempts.

mod links;
mod receivers;
mod routes;

use std::sync::Arc;

use base::{Name, RegionName, Role};
use wire::catalog::policy::replica::ReplicaTags;
use wire::catalog::{Operation, Replica, Residency};

pub use links::{Detour, Detours, NodeLink, NodeLinks};
pub use receivers::{prefer_receivers, steady_rtt};
pub use routes::{
    InvalidName, McpRoutes, ModelCandidate, OrderRequest, ResolvedRoute, RouteTable, SubstituteGate,
};

/// Unreachable nodes in one region, or in central, after which the others there are tried last.
const PARTITION_THRESHOLD: usize = 2;

/// The reason why a call is offered to a model. Retries, hedges, downgrades and continuations choose among the models that
/// the call already has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelRole {
    /// A model of the requested name.
    Target,
    /// A target of the call's rule.
    RuleTarget,
    Substitute,
    LastResort,
    Canary,
    Shadow,
    /// The model of an open session, to which the requested name no longer leads.
    FormerTarget,
}

/// The way from this edge to an upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpstreamPath {
    /// A replica of this region, called by this node.
    Local,
    /// A replica of a peer region, called by that region's edge.
    Peer(Arc<NodeLink>),
    /// The model's provider, called by a central node.
    Central(Arc<NodeLink>),
    /// The model's provider, called by this node.
    Direct,
}

impl UpstreamPath {
    /// Whether the path ends at the model's provider.
    pub const fn is_provider(&self) -> bool {
        matches!(self, Self::Central(_) | Self::Direct)
    }

    /// The node that calls the upstream; `None` for this node.
    pub fn node(&self) -> Option<&NodeLink> {
        match self {
            Self::Local | Self::Direct => None,
            Self::Peer(link) | Self::Central(link) => Some(link),
        }
    }

    /// The path's name in metrics and records.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Peer(_) => "peer",
            Self::Central(_) => "central",
            Self::Direct => "direct",
        }
    }
}

/// A model and the path to reach it, for one attempt.
#[derive(Clone, Debug)]
pub struct TargetAttempt {
    /// The model to call.
    pub candidate: Arc<ModelCandidate>,
    /// The path to the model.
    pub path: UpstreamPath,
}

/// The cause of a failed attempt, which determines the other attempts to skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// The node was unreachable: skip all paths through it.
    Node,
    /// The upstream failed: skip other nodes that would reach the same upstream.
    Upstream,
    /// The node does not know the model. Other nodes in its region may, and it may serve other models.
    Configuration,
}

/// A node, path or upstream that failed for this call.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Exclusion {
    Node(Name),
    Detour(Detour),
    Direct(usize),
    ModelAt(usize, Name),
    Local(usize),
    Region(usize, RegionName),
    Provider(usize),
}

/// The targets of one call, and those that have failed so far.
#[derive(Clone, Debug)]
pub struct FailoverPlan {
    route: Arc<ResolvedRoute>,
    operation: Operation,
    random: u64,
    excluded: Vec<Exclusion>,
    residency: Residency,
    tags: ReplicaTags,
}

impl FailoverPlan {
    /// Creates the plan for one call. `random` alone determines the order of weighted targets.
    pub fn new(route: Arc<ResolvedRoute>, operation: Operation, random: u64) -> Self {
        Self {
            route,
            operation,
            random,
            excluded: Vec::new(),
            residency: Residency::default(),
            tags: ReplicaTags::new(),
        }
    }

    /// Restricts all paths to `residency`, whatever fails.
    #[must_use]
    pub fn within(self, residency: Residency) -> Self {
        Self { residency, ..self }
    }

    /// Restricts all paths to regions that have a replica with these `tags`. A provider has none.
    #[must_use]
    pub fn with_tags(self, tags: ReplicaTags) -> Self {
        Self { tags, ..self }
    }

    /// The best attempt that has not failed, if any. `usable` filters the models, for example to those with a bounded
    /// cost under a strict budget.
    pub fn next(&self, links: &NodeLinks, usable: impl Fn(&ModelCandidate) -> bool) -> Option<TargetAttempt> {
        self.choose(links, usable, |candidate, paths, _last_resort| {
            Some(TargetAttempt { candidate: Arc::clone(candidate), path: paths.into_iter().next()? })
        })
    }

    /// The model of [`Self::next`]. A model of this region needs no list of paths until an attempt has failed.
    pub fn next_model(
        &self,
        links: &NodeLinks,
        usable: &dyn Fn(&ModelCandidate) -> bool,
    ) -> Option<Arc<ModelCandidate>> {
        if let Some(first) = self.route.leading_model()
            && first.local
            && self.excluded.is_empty()
            && self.tags.is_empty()
            && first.model.operations.contains(&self.operation)
            && usable(first)
        {
            return Some(Arc::clone(first));
        }
        self.next(links, usable).map(|attempt| attempt.candidate)
    }

    /// Passes each model and its paths, nearest first, to `pick` until it returns a value. A second pass, flagged as
    /// the last resort, includes nodes that appear partitioned.
    pub fn choose<T>(
        &self,
        links: &NodeLinks,
        usable: impl Fn(&ModelCandidate) -> bool,
        mut pick: impl FnMut(&Arc<ModelCandidate>, Vec<UpstreamPath>, bool) -> Option<T>,
    ) -> Option<T> {
        let mut offer = |candidate: &Arc<ModelCandidate>, last_resort: bool| {
            if !candidate.model.operations.contains(&self.operation) || !usable(candidate) {
                return None;
            }
            let paths = self.paths(candidate, links, last_resort);
            let regular = candidate.paths_before_standby(&paths, &self.tags);
            regular
                .and_then(|regular| pick(candidate, regular, last_resort))
                .or_else(|| pick(candidate, paths, last_resort))
        };
        let leading = self.route.leading_model();
        leading.and_then(|first| offer(first, false)).or_else(|| {
            [(false, usize::from(leading.is_some())), (true, 0)].into_iter().find_map(
                |(last_resort, offered)| {
                    self.route
                        .in_order(self.random)
                        .skip(offered)
                        .find_map(|candidate| offer(candidate, last_resort))
                },
            )
        })
    }

    /// Records a failed attempt, so that [`FailoverPlan::next`] skips attempts that would fail the same way.
    pub fn record_failure(&mut self, attempt: &TargetAttempt, cause: FailureCause) {
        let model = attempt.candidate.index;
        self.excluded.push(match (&attempt.path, cause) {
            (
                UpstreamPath::Local,
                FailureCause::Node | FailureCause::Upstream | FailureCause::Configuration,
            ) => Exclusion::Local(model),
            (UpstreamPath::Peer(link) | UpstreamPath::Central(link), FailureCause::Node) => match &link.via {
                Some(via) => Exclusion::Detour(Detour { to: link.node.clone(), via: via.name.clone() }),
                None => Exclusion::Node(link.node.clone()),
            },
            (UpstreamPath::Direct, FailureCause::Node | FailureCause::Configuration) => {
                Exclusion::Direct(model)
            }
            (UpstreamPath::Peer(link) | UpstreamPath::Central(link), FailureCause::Configuration) => {
                Exclusion::ModelAt(model, link.node.clone())
            }
            (UpstreamPath::Peer(link), FailureCause::Upstream) => {
                Exclusion::Region(model, link.region.clone())
            }
            (UpstreamPath::Central(_) | UpstreamPath::Direct, FailureCause::Upstream) => {
                Exclusion::Provider(model)
            }
        });
    }

    /// Forgets all failures, and leaves only upstreams of the same kind for the model of `attempt`: its replicas, or its
    /// provider.
    pub fn restart_like(&mut self, attempt: &TargetAttempt) {
        let model = attempt.candidate.index;
        let regions = attempt.candidate.regions.iter();
        self.excluded = if attempt.path.is_provider() {
            regions
                .map(|region| Exclusion::Region(model, region.clone()))
                .chain([Exclusion::Local(model)])
                .collect()
        } else {
            vec![Exclusion::Provider(model)]
        };
    }

    /// The paths to a candidate. Nodes that appear partitioned are included only with `last_resort`.
    fn paths(&self, candidate: &ModelCandidate, links: &NodeLinks, last_resort: bool) -> Vec<UpstreamPath> {
        let local = (candidate.local && !self.is_excluded(&Exclusion::Local(candidate.index)))
            .then_some(UpstreamPath::Local);
        let partitioned = |link: &NodeLink| {
            link.via.is_none()
                && self.is_partitioned(links.edges().iter().filter(|other| other.region == link.region))
        };
        let peers = links.routes(Role::Edge).filter(|link| {
            self.is_eligible_peer(candidate, link)
                && (last_resort || self.excluded.is_empty() || !partitioned(link))
        });
        let mut paths: Vec<UpstreamPath> = Vec::with_capacity(candidate.regions.len() + 1);
        paths.extend(local);
        if !candidate.regions.is_empty() {
            paths.extend(peers.cloned().map(UpstreamPath::Peer));
        }
        if candidate.relayed
            && self.residency.allows(&candidate.provider_region)
            && !self.is_excluded(&Exclusion::Provider(candidate.index))
        {
            paths.extend(self.provider_paths(candidate, links, last_resort));
        }
        if !self.tags.is_empty() {
            paths.retain(|path| candidate.replicas_at(path, &self.tags).next().is_some());
        }
        paths.retain(|path| path.node().is_none_or(|link| self.is_resident(link)));
        paths
    }

    fn provider_paths(
        &self,
        candidate: &ModelCandidate,
        links: &NodeLinks,
        last_resort: bool,
    ) -> impl Iterator<Item = UpstreamPath> {
        let is_direct = candidate.model.provider.as_ref().is_some_and(|provider| links.is_direct(provider));
        let direct = (is_direct && !self.is_excluded(&Exclusion::Direct(candidate.index)))
            .then_some(UpstreamPath::Direct);
        let partitioned = !last_resort && self.is_partitioned(links.central().iter());
        let relays = links.routes(Role::Central).filter(move |link| {
            // While central is down, dialling it would only use up the retries of a direct call.
            (!is_direct || link.rtt.is_some())
                && (!partitioned || link.via.is_some())
                && self.may_use(link)
                && self.may_know_model(candidate, link)
        });
        direct.into_iter().chain(relays.cloned().map(UpstreamPath::Central))
    }

    /// Whether every node on this link is within the call's residency.
    fn is_resident(&self, link: &NodeLink) -> bool {
        self.residency.allows(&link.region)
            && link.via.as_ref().is_none_or(|via| self.residency.allows(&via.region))
    }

    fn is_partitioned<'a>(&self, group: impl Iterator<Item = &'a Arc<NodeLink>>) -> bool {
        group.filter(|link| !self.may_use(link)).count() >= PARTITION_THRESHOLD
    }

    fn is_eligible_peer(&self, candidate: &ModelCandidate, link: &NodeLink) -> bool {
        candidate.regions.contains(&link.region)
            && (self.excluded.is_empty()
                || (self.may_use(link)
                    && self.may_know_model(candidate, link)
                    && !self.is_excluded(&Exclusion::Region(candidate.index, link.region.clone()))))
    }

    fn may_know_model(&self, candidate: &ModelCandidate, link: &NodeLink) -> bool {
        !self.is_excluded(&Exclusion::ModelAt(candidate.index, link.node.clone()))
    }

    fn may_use(&self, link: &NodeLink) -> bool {
        !self.excluded.iter().any(|excluded| match excluded {
            Exclusion::Node(node) => node == link.first_hop(),
            Exclusion::Detour(detour) => detour.to == link.node && detour.via == *link.first_hop(),
            Exclusion::ModelAt(..)
            | Exclusion::Direct(_)
            | Exclusion::Local(_)
            | Exclusion::Region(..)
            | Exclusion::Provider(_) => false,
        })
    }

    fn is_excluded(&self, exclusion: &Exclusion) -> bool {
        self.excluded.contains(exclusion)
    }
}

impl ModelCandidate {
    /// Whether a replica within `residency` has all of `tags`, or placement can start one that has.
    pub fn has_tagged_replica(&self, tags: &ReplicaTags, residency: &Residency) -> bool {
        let placement = self.model.serving.placement.as_ref();
        placement.is_some_and(|profile| {
            profile.controls.replica.policy.has_tags(tags) && profile.may_run_within(residency)
        }) || self
            .model
            .replicas
            .iter()
            .any(|replica| replica.policy.has_tags(tags) && residency.allows(&replica.region))
    }

    /// The replicas at the end of `path` that have all of `tags`.
    fn replicas_at(&self, path: &UpstreamPath, tags: &ReplicaTags) -> impl Iterator<Item = &Replica> {
        let is_there = move |replica: &Replica| match path {
            UpstreamPath::Local => !self.regions.contains(&replica.region),
            UpstreamPath::Peer(link) => link.region == replica.region,
            UpstreamPath::Central(_) | UpstreamPath::Direct => false,
        };
        self.model.replicas.iter().filter(move |replica| is_there(replica) && replica.policy.has_tags(tags))
    }

    /// The paths to regions with regular replicas, if there are such paths and others lead only to standby replicas.
    fn paths_before_standby(&self, paths: &[UpstreamPath], tags: &ReplicaTags) -> Option<Vec<UpstreamPath>> {
        if !self.model.replicas.iter().any(|replica| replica.policy.standby) {
            return None;
        }
        let is_regular =
            |path: &&UpstreamPath| self.replicas_at(path, tags).any(|replica| !replica.policy.standby);
        let has_standby_region = paths.iter().any(|path| !path.is_provider() && !is_regular(&path));
        let regular: Vec<_> = paths.iter().filter(is_regular).cloned().collect();
        (has_standby_region && !regular.is_empty()).then_some(regular)
    }
}

#[cfg(test)]
mod tests;
