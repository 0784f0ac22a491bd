//! Checks the figures documented for a mesh of twenty edges, 4 to 200 ms of round trip from central, under uneven and
//! shifting demand: 1,000 calls per second, each holding two to four times its cost for 0.1 to 0.9 s.

use std::time::Duration;

use base::Amount;

use super::{BUDGET, COMMIT_MS, Call, HoldRejectReason, World};

const EDGES: u64 = 20;
/// One-way delays in milliseconds.
const DELAYS: [u64; 5] = [2, 15, 40, 70, 100];
/// About 100,000 calls.
const LIMIT: u64 = 1_000_000;
/// Demand moves to other edges this often.
const SHIFT_MS: u64 = 10_000;

#[test]
fn twenty_edges_use_a_budget_up_before_they_refuse() {
    let mut world = mesh();
    world.exhaust();
    assert!(world.first_refusal >= Some(LIMIT / 1_000 * 999), "{:?}", world.first_refusal);
    assert!((LIMIT / 1_000 * 999..=LIMIT).contains(&world.charged), "{}", world.charged);
    assert_eq!(world.falsely_refused, 0);
    assert!(
        world.reasons.iter().all(|why| matches!(why, HoldRejectReason::Exceeded { .. })),
        "the queue never stalls"
    );
    assert!(world.fast * 100 >= world.served * 90, "{} of {} without the lock", world.fast, world.served);
}

#[test]
fn an_edge_lost_with_its_disk_strands_only_its_own_credit() {
    let mut world = mesh();
    // Calls queue for the lost edge's credit, since it may come back.
    world.queue = Duration::from_secs(1);
    world.load(9_000);
    world.edges[0].lost = true;
    let stranded = world.edges[0].unspent();
    world.exhaust();
    assert!(world.first_refusal >= Some(LIMIT / 100 * 99), "{:?}", world.first_refusal);
    assert!(stranded <= LIMIT / 100 * 6, "{stranded} at the busiest edge");
    assert!((LIMIT / 1_000 * 999..=LIMIT).contains(&(world.charged + stranded)), "{}", world.charged);
}

#[test]
fn without_standing_credit_idle_credit_is_back_within_two_seconds() {
    let mut world = mesh();
    world.reconfigure(|budget| budget.credit.standing_ms = Some(0));
    world.load(5_000);
    let took = world.time_until(|world| world.ledger.check()[0].outstanding == Amount::ZERO);
    assert!(took <= 2_000, "{took} ms");
}

#[test]
fn recalled_credit_is_back_within_six_tenths_of_a_second() {
    let mut world = World::new(1_000, &[100, 100]);
    for _call in 0..100 {
        world.call(0, Call { hold: 10, cost: 0, time: 1, tries: 1 });
        world.run(10);
    }
    assert!(world.edges[0].unspent() > 0);
    world.call(1, Call { hold: 1_000, cost: 1_000, time: 1, tries: 1 });
    // Time until central sends the grant that moves the whole budget to the other edge.
    let took = world.time_until(|world| world.edges[1].unspent() == 1_000) - world.edges[1].delay;
    assert!(took <= 600, "{took} ms");
}

#[test]
fn a_limit_lowered_below_what_is_spent_stops_every_edge_within_six_tenths_of_a_second() {
    let mut world = mesh();
    // The worst moment: central has just replied to the last reports of a tick.
    world.load(5_000 + 100 + COMMIT_MS);
    world.budget.limit = Amount(world.charged / 2);
    world.ledger.set_budget(&world.budget);
    let lowered = world.ms;
    world.load(5_000);
    let took = world.last_admitted - lowered;
    assert!(took <= 600, "{took} ms");
    assert!(world.edges.iter().all(|edge| edge.wallet.status(BUDGET).unwrap().free == Amount::ZERO));
}

fn mesh() -> World {
    World::new(LIMIT, &DELAYS.repeat(4))
}

impl World {
    /// Sends one call per millisecond. The busiest edge gets 22 %, the quietest 2.5 %; a lost edge's calls go to the
    /// next.
    fn load(&mut self, ms: u64) {
        for _step in 0..ms {
            let random = self.ms.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 24;
            let rank = (random % 1_000).pow(2) * EDGES / 1_000_000;
            let at = usize::try_from((rank + self.ms / SHIFT_MS * 7) % EDGES).unwrap();
            let at = (at + usize::from(self.edges[at].lost)) % self.edges.len();
            let cost = 5 + random % 11;
            self.call(at, Call { hold: cost * (2 + random % 3), cost, time: 100 + random % 797, tries: 8 });
            self.run(1);
        }
    }

    /// Sends calls until six seconds after the first rejection, then lets their retries finish.
    fn exhaust(&mut self) {
        while self.first_refusal.is_none() {
            self.load(1);
        }
        self.load(6_000);
        self.run(10_000);
    }
}
