//! Applies the concurrency limits that are learned for replicas, and exchanges them with the region's other edges.

use base::Mono;
use upstream::{Availability, ReplicaBalancer};
use wire::call::ServeAt;
use wire::catalog::Dialect;
use wire::regions::{LearnedLimit, replica_key};

use crate::pool::instance::UpstreamInstance;
use crate::pool::waiting::SlotRequest;
use crate::{Egress, Upstream};

impl Upstream {
    /// Whether this is a model server. A provider's load is not ours, and the times of tools say nothing about load.
    pub(super) fn has_slots(&self) -> bool {
        self.at == ServeAt::Replicas && self.keys.is_empty() && self.dialect != Dialect::Mcp
    }
}

impl SlotRequest<'_> {
    /// The request with what is learned about `member`.
    pub(super) fn at(self, member: &UpstreamInstance, replicas: &ReplicaBalancer, now: Mono) -> Self {
        if !member.spec.has_slots() {
            return self;
        }
        if self.tried.busy.contains(&member.index()) {
            return Self { full: Some(Availability::Full { until: None }), ..self };
        }
        let is_configured = member.spec.limits.concurrency.is_some();
        Self {
            learned_limit: replicas.learned_limit(member.index(), now),
            full: Some(replicas.availability(member.index(), is_configured, now))
                .filter(|offer| *offer != Availability::Free),
            ..self
        }
    }
}

impl Egress {
    /// The limits that this node has set, by [`replica_key`].
    pub fn learned_limits(&self) -> Vec<(u64, LearnedLimit)> {
        let now = self.shared.host.now();
        let mut all = Vec::new();
        for (model, group) in self.shared.groups.load().iter() {
            let replicas = group.replicas.lock();
            for member in group.instances.iter().filter(|member| member.spec.has_slots()) {
                let limits = replicas.own_limits(member.index(), now);
                all.extend(limits.map(|limit| (replica_key(model, &member.spec.name), limit)));
            }
        }
        all
    }
}
