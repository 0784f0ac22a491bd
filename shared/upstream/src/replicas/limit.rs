//! The learned concurrency limits of the replicas, and the events other than successes that they are learned from.

use std::time::Duration;

use base::Mono;
use wire::regions::LearnedLimit;

use super::{ReplicaBalancer, ReplicaState, ReplicaTicket};
use crate::Availability;
use crate::capacity::Refusal;

impl ReplicaBalancer {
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
        self.members.get_mut(ticket.replica).filter(|member| member.is_in_service(now)).is_some_and(
            |member| {
                let others = member.calls(now).saturating_sub(1);
                member
                    .capacity
                    .on_refusal(Refusal { ahead: ticket.calls_ahead, others, wait, is_repeat }, now)
            },
        )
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

    /// The limits of a replica that this edge has set, to tell the region's other edges.
    pub fn own_limits(&self, replica: usize, now: Mono) -> impl Iterator<Item = LearnedLimit> {
        self.members.get(replica).into_iter().flat_map(move |member| member.capacity.announcements(now))
    }

    /// Adopts a limit that another edge has set, unless a newer one is known.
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
