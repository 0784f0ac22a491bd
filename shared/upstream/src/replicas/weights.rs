//! The effect of replicas' weights on each balancing policy, and the replicas that capacity planning counts.

use std::time::Duration;

use wire::catalog::{Model, Replica};

use super::ReplicaState;
use crate::affinity::weighted_draw;

/// The virtual time of one call at weight 1. Every weight up to 16 divides it.
const STRIDE: u64 = 720_720 * 16;

/// A replica's weight, and its position in round robin.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplicaWeight {
    /// At least 1.
    weight: u32,
    /// The virtual time of its next turn.
    next_turn: u64,
}

impl Default for ReplicaWeight {
    fn default() -> Self {
        Self { weight: 1, next_turn: 0 }
    }
}

impl ReplicaWeight {
    pub(super) const fn get(self) -> u32 {
        self.weight
    }

    pub(super) fn set(&mut self, weight: u32) {
        self.weight = weight.max(1);
    }

    /// Calls per unit of weight, in units of 1/[`STRIDE`].
    pub(super) fn load(self, calls: u32) -> u64 {
        u64::from(calls) * STRIDE / u64::from(self.weight)
    }

    /// The replica's next turn at virtual time `now`. A replica that was unavailable does not make up for missed turns.
    pub(super) fn turn(self, now: u64) -> u64 {
        self.next_turn.max(now)
    }

    /// Takes the replica's turn and returns the new virtual time.
    pub(super) fn take_turn(&mut self, now: u64) -> u64 {
        let turn = self.turn(now);
        self.next_turn = turn.saturating_add(self.load(1));
        turn
    }

    /// A random key. Each replica has the lowest with a probability proportional to its weight.
    pub(super) fn draw(self, index: usize, random: u64) -> u64 {
        weighted_draw(random, index as u64, self.weight)
    }
}

/// The facts about all of a balancer's replicas that the score of one depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct WeightSummary {
    pub(super) has_standby: bool,
    lowest: u32,
    is_even: bool,
}

impl WeightSummary {
    pub(super) fn of(members: &[ReplicaState]) -> Self {
        let mut lowest = u32::MAX;
        let mut highest = 0;
        let mut has_standby = false;
        for member in members.iter().filter(|member| !member.is_removed) {
            (lowest, highest) = (lowest.min(member.weight.weight), highest.max(member.weight.weight));
            has_standby |= member.is_standby;
        }
        Self { has_standby, lowest, is_even: lowest >= highest }
    }

    /// The wait at a replica that works off its backlog faster in proportion to its weight.
    pub(super) fn scale(self, wait: Duration, of: ReplicaWeight) -> Duration {
        if self.is_even { wait } else { wait.saturating_mul(self.lowest) / of.weight }
    }

    /// Orders equally loaded replicas: in rotation, or at random by weight if the weights differ. The rotation covers
    /// only the `count` replicas that the call may go to, among which this one has `position`.
    pub(super) fn tiebreak(self, position: usize, count: usize, of: ReplicaWeight, random: u64) -> u64 {
        if self.is_even {
            ((random >> 32) + position as u64) % count as u64
        } else {
            of.draw(position, random)
        }
    }
}

/// The replicas that count as a region's capacity. Standby replicas count only in a region that has no others.
pub fn planned_replicas(model: &Model) -> impl Iterator<Item = &Replica> {
    model.replicas.iter().filter(|replica| {
        !replica.policy.standby
            || model.replicas.iter().all(|other| other.policy.standby || other.region != replica.region)
    })
}
