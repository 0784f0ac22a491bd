//! The effect of replicas' tags and standby roles on the choice of a region.

use wire::catalog::policy::replica::ReplicaTags;
use wire::catalog::{Replica, Residency};

use super::{ModelCandidate, UpstreamPath};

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
    pub(super) fn replicas_at(
        &self,
        path: &UpstreamPath,
        tags: &ReplicaTags,
    ) -> impl Iterator<Item = &Replica> {
        let is_there = move |replica: &Replica| match path {
            UpstreamPath::Local => !self.regions.contains(&replica.region),
            UpstreamPath::Peer(link) => link.region == replica.region,
            UpstreamPath::Central(_) | UpstreamPath::Direct => false,
        };
        self.model.replicas.iter().filter(move |replica| is_there(replica) && replica.policy.has_tags(tags))
    }

    /// The paths to regions with regular replicas, if there are such paths and others lead only to standby replicas.
    pub(super) fn paths_before_standby(
        &self,
        paths: &[UpstreamPath],
        tags: &ReplicaTags,
    ) -> Option<Vec<UpstreamPath>> {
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
