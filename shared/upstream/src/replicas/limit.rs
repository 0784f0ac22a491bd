//! The learned concurrency limits of the replicas, their shares, and the events other than successes that they are
//! learned from.

use std::time::Duration;

use base::Mono;
use wire::regions::LearnedLimit;

use super::{CallFlow, ReplicaBalancer, ReplicaState, ReplicaTicket};
use crate::Availability;
use crate::capacity::Refusal;

/// A call's place among those at a replica when it was sent.
#[derive(Clone, Debug)]
pub struct QueuePlace {
    replica: usize,
    flow: CallFlow,
    /// The calls that were ahead of it, plus those that had ended.
    number: i64,
}

impl ReplicaBalancer {
    /// Counts a client's call against the share of its flow. Also returns whether a probe should follow it, because it is
    /// part of a burst that may delay other tenants.
    pub fn add_to_flow(
        &mut self,
        ticket: &mut ReplicaTicket,
        flow: CallFlow,
        now: Mono,
    ) -> Option<(QueuePlace, bool)> {
        let member = self.members.get_mut(ticket.replica)?;
        member.shares.begin(&flow);
        let is_shared =
            || member.shares.has_several() || self.tenant_failures.serves_others(&flow.tenant, now);
        let needs_probe =
            is_shared() && member.capacity.take_probe_in_burst(ticket.calls_ahead.saturating_add(1), now);
        let number = member.ended + i64::from(ticket.calls_ahead);
        ticket.flow = Some(flow.clone());
        Some((QueuePlace { replica: ticket.replica, flow, number }, needs_probe))
    }

    /// Whether a call of `flow` may exceed a replica's learned limit, because others have more than their share of it. It
    /// then waits in the server's queue, so a server that refuses its excess allows none.
    pub fn is_below_share(&self, replica: usize, flow: &CallFlow, now: Mono) -> bool {
        self.members.get(replica).is_some_and(|member| {
            member.capacity.queue_limit(now).is_some_and(|limit| member.shares.excess(flow, limit) < 0)
        })
    }

    /// Whether a replica has over twice the calls of its limit, as after a burst that came before the limit was known.
    pub fn has_backlog(&self, replica: usize, now: Mono) -> bool {
        self.members.get(replica).is_some_and(|member| {
            member.capacity.queue_limit(now).is_some_and(|limit| member.calls(now) / 2 > limit)
        })
    }

    /// Decides whether a call without a response leaves the server's queue for the gateway's, which is fair. It does if it
    /// cannot have started, and its flow is above its share. There is no decision while no others use the replica.
    ///
    /// A decision is final: after the edges' recalls, the place of a call that stays is unknown.
    pub fn recall(&mut self, QueuePlace { replica, flow, number }: &QueuePlace, now: Mono) -> Option<bool> {
        let member = self.members.get_mut(*replica)?;
        let is_shared = member.shares.has_several() || self.tenant_failures.serves_others(&flow.tenant, now);
        let limit = member.capacity.queue_limit(now).filter(|_| is_shared)?;
        let is_recalled = number - member.ended >= limit.into() && member.shares.excess(flow, limit) > 0;
        if is_recalled {
            // The calls ahead of it do not advance when it ends.
            member.ended -= i64::from(1 + member.remote_load.0 / member.calls.max(1));
        }
        Some(is_recalled)
    }

    /// Returns whether a replica that is at its limit should get a probe, to find out whether it has more room.
    pub fn is_queue_probe_due(&self, replica: usize, now: Mono) -> bool {
        self.members.get(replica).is_some_and(|member| member.capacity.is_probe_due(member.calls(now), now))
    }

    /// Registers a probe of the server's queue.
    pub fn begin_queue_probe(&mut self, ticket: &ReplicaTicket) {
        if let Some(member) = self.members.get_mut(ticket.replica) {
            member.capacity.begin_probe(ticket.calls_ahead, ticket.started);
        }
    }

    /// Records the end of the probe that was `sent` then.
    pub fn end_queue_probe(&mut self, replica: usize, sent: Mono, is_answered: bool, now: Mono) {
        if let Some(member) = self.members.get_mut(replica) {
            member.capacity.end_probe(sent, is_answered, now);
        }
    }

    /// Removes the limits that no evidence supports any more, because the gateway's queue is about to refuse a call.
    pub fn remove_lapsed_limits(&mut self, now: Mono) {
        self.members.iter_mut().for_each(|member| member.capacity.remove_lapsed(now));
    }

    /// The most calls that the region's edges should have at a replica, if it has been full.
    pub fn learned_limit(&self, replica: usize, now: Mono) -> Option<u32> {
        self.members.get(replica)?.capacity.limit(now)
    }

    /// Whether a replica is known to be full. A limit that `is_configured` replaces the learned one.
    pub fn availability(&self, replica: usize, is_configured: bool, now: Mono) -> Availability {
        self.members.get(replica).map_or(Availability::Free, |member| {
            // The shared limit does not count the calls that started before it. Other edges' counts lag, so only a large
            // excess is certain.
            let calls =
                member.calls.max(member.calls.saturating_add(member.remote_load.0).saturating_sub(1) / 2);
            member.capacity.availability(if is_configured { 0 } else { calls }, now)
        })
    }

    /// Records that the server refused a call as overloaded, with its `Retry-After`. Returns whether the server is busy
    /// with other calls; otherwise the refusal is a failure.
    pub fn record_refusal(
        &mut self,
        ticket: &ReplicaTicket,
        wait: Option<Duration>,
        is_repeat: bool,
        now: Mono,
    ) -> bool {
        self.members.get_mut(ticket.replica).filter(|member| member.is_in_service()).is_some_and(|member| {
            let others = member.calls(now).saturating_sub(1);
            member.capacity.on_refusal(Refusal { ahead: ticket.calls_ahead, others, wait, is_repeat }, now)
        })
    }

    /// If a call went to the server's own queue because the limit was not yet as low as it is: the calls above the limit, then
    /// or now, whichever are more.
    pub fn excess(&self, ticket: &ReplicaTicket, now: Mono) -> Option<usize> {
        let limit = self.learned_limit(ticket.replica, now)?;
        let calls = self.members.get(ticket.replica)?.calls(now).max(ticket.calls_ahead.saturating_add(1));
        (ticket.calls_ahead >= limit && ticket.limit.is_none_or(|before| before > limit))
            .then(|| calls.saturating_sub(limit) as usize)
    }

    /// Records that a call was given up before it ended.
    pub fn record_abandoned(&mut self, ticket: &mut ReplicaTicket, is_stream: bool, now: Mono) {
        if let Some(member) = self.members.get_mut(ticket.replica)
            && !std::mem::replace(&mut ticket.is_learned, true)
        {
            let waited = ticket.sample.first_token.unwrap_or_else(|| now.since(ticket.started));
            member.capacity.on_abandoned(is_stream, waited, now);
        }
    }

    /// The limit of a replica if this edge has set it, to tell the region's other edges.
    pub fn own_limit(&self, replica: usize, now: Mono) -> Option<LearnedLimit> {
        self.members.get(replica)?.capacity.announcement(now)
    }

    /// Adopts a limit that another edge has set, unless this edge has set a newer one.
    pub fn adopt_limit(&mut self, replica: usize, limit: LearnedLimit, now: Mono) {
        if let Some(member) = self.members.get_mut(replica) {
            member.capacity.adopt(limit, now);
        }
    }
}

impl ReplicaTicket {
    /// The replica's calls when this one started, including it. A slot can be reused before the edge that freed it has
    /// reported that, so a count just above the limit is the limit.
    pub(super) fn load(&self) -> u32 {
        let calls = self.calls_ahead.saturating_add(1);
        let is_close = |limit: &u32| calls.saturating_sub(*limit) <= limit.div_ceil(4);
        self.limit.filter(is_close).map_or(calls, |limit| calls.min(limit))
    }
}

impl ReplicaState {
    /// Whether a further call would wait, at the server or for the learned limit.
    pub(super) fn is_full(&self, now: Mono) -> bool {
        self.capacity.slots(now).is_some_and(|slots| self.calls(now) >= slots)
    }
}
