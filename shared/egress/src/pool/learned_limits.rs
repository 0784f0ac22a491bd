//! Applies the concurrency limits that are learned for replicas, probes their servers' queues, and exchanges the limits
//! with the region's other edges.

use std::sync::Arc;

use base::{Mono, Tokens};
use upstream::{Availability, CallFlow, ReplicaBalancer};
use wire::call::ServeAt;
use wire::catalog::Dialect;
use wire::regions::{LearnedLimit, replica_key};

use crate::pool::EgressState;
use crate::pool::group::InstanceGroup;
use crate::pool::health::probe_head;
use crate::pool::instance::{ChosenSeat, InstancePermit, UpstreamInstance};
use crate::pool::waiting::{SlotRequest, TriedTargets};
use crate::{Egress, Upstream};

impl Upstream {
    /// Whether this is a model server. A provider's load is not ours, and the times of tools say nothing about load.
    pub(super) fn has_slots(&self) -> bool {
        self.at == ServeAt::Replicas && self.keys.is_empty() && self.dialect != Dialect::Mcp
    }

    pub(super) fn learns_limit(&self) -> bool {
        self.has_slots() && self.limits.concurrency.is_none()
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
        if self.is_below_share(member, replicas, now) {
            return self;
        }
        let is_configured = member.spec.limits.concurrency.is_some();
        Self {
            learned_limit: replicas.learned_limit(member.index(), now),
            full: Some(replicas.availability(member.index(), is_configured, now))
                .filter(|offer| *offer != Availability::Free),
            ..self
        }
    }

    pub(super) fn flow(self) -> CallFlow {
        CallFlow { priority: self.call.priority, tenant: self.call.tenant.clone(), weight: self.call.weight }
    }

    /// Whether the call may exceed the learned limit. One that a server has refused waits for its turn instead, and so does
    /// a queued one, unless a backlog at the server keeps turns from coming.
    fn is_below_share(self, member: &UpstreamInstance, replicas: &ReplicaBalancer, now: Mono) -> bool {
        self.tried.refusals == 0
            && replicas.learned_limit(member.index(), now).is_some()
            && member.spec.learns_limit()
            && (!self.is_queued || replicas.has_backlog(member.index(), now))
            && replicas.is_below_share(member.index(), &self.flow(), now)
    }
}

impl InstanceGroup {
    /// Whether a call need not wait behind the queued ones.
    pub(super) fn has_share_for(&self, request: SlotRequest<'_>, now: Mono) -> bool {
        let replicas = self.replicas.lock();
        self.instances.iter().any(|member| request.is_below_share(member, &replicas, now))
    }
}

impl EgressState {
    /// Offers a replica's backlog to the gateway's queue, and looks for more room at one that is at its limit.
    pub(super) fn check_queue(self: &Arc<Self>, member: &Arc<UpstreamInstance>, now: Mono) {
        if !member.spec.learns_limit() {
            return;
        }
        if member.balancer().lock().has_backlog(member.index(), now) {
            member.silence().waiting.notify_waiters();
        }
        if member.balancer().lock().is_queue_probe_due(member.index(), now) {
            self.probe_queue(member);
        }
    }

    /// Sends a probe behind the calls at a replica.
    #[cold]
    pub(crate) fn probe_queue(self: &Arc<Self>, member: &Arc<UpstreamInstance>) {
        let shared = Arc::clone(self);
        let member = Arc::clone(member);
        if member.has_probe() {
            drop(
                self.host.spawn("egress-queue-probe", async move { shared.send_queue_probe(&member).await }),
            );
        }
    }

    async fn send_queue_probe(self: &Arc<Self>, member: &Arc<UpstreamInstance>) -> Option<()> {
        let (probe, queue) = member.spec.probe.as_ref().zip(self.queue(&member.spec.model))?;
        let call = probe_head(&member.spec, probe);
        let sent = self.host.now();
        let permit = {
            let mut replicas = member.balancer().lock();
            let replica_ticket = replicas.acquire_at(member.index(), Tokens(1), sent)?;
            replicas.begin_queue_probe(&replica_ticket);
            let chosen = ChosenSeat { replicas: &mut replicas, replica_ticket };
            InstancePermit::acquire(
                member,
                chosen,
                &queue,
                self,
                sent,
                SlotRequest::new(&call, &TriedTargets::default()),
            )
        };
        let mut is_answered = false;
        if let Some(mut permit) = permit {
            permit.mark_probe(true);
            is_answered = permit.confirm(call.tokens, true).await
                && self.send_probe(permit, &call, probe.body.clone()).await.is_ok();
        }
        member.balancer().lock().end_queue_probe(member.index(), sent, is_answered, self.host.now());
        Some(())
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
                let limit = replicas.own_limit(member.index(), now);
                all.extend(limit.map(|limit| (replica_key(model, &member.spec.name), limit)));
            }
        }
        all
    }
}
