use base::{TenantName, Tokens};
use proptest::prelude::*;

use super::*;
use crate::BreakerOutcome::{self, Failed, TimedOut, Unreachable};
use crate::{BreakerOptions, OutcomeWindow, ReplicaBalancer, ReplicaTicket};

const GOOD: BreakerOutcome = BreakerOutcome::Responded(Duration::from_millis(100));

/// REQ RES-1
#[test]
fn each_rule_trips_on_its_own_pattern() {
    let trip = |pattern: &[BreakerOutcome], gap_ms: u64| {
        let mut window = OutcomeWindow::new(Duration::MAX);
        (0..2_000)
            .zip(pattern.iter().cycle())
            .find_map(|(call, outcome)| window.record(*outcome, at(call * gap_ms)))
    };
    assert_eq!(trip(&[Unreachable], 15_000), Some(TripReason::Consecutive));
    assert_eq!(trip(&[Unreachable, Unreachable, GOOD], 500), Some(TripReason::FailureShare));
    assert_eq!(trip(&[GOOD, Failed], 200), Some(TripReason::Burst));
    assert_eq!(trip(&[GOOD, GOOD, TimedOut], 500), Some(TripReason::Timeouts));
    assert_eq!(trip(&[GOOD, GOOD, Failed], 200), None);
    assert_eq!(trip(&[&[GOOD; 99][..], &[Failed]].concat(), 1), None);
}

/// REQ RES-5
#[test]
fn only_a_probe_closes_it_and_calls_return_from_a_tenth_doubling() {
    let mut replicas = replicas(1, BreakerOptions::default());
    let mut early = call(&mut replicas, 0);
    replicas.breaker(0).unwrap().open(TripReason::Broken, at(0), 0);
    replicas.record(&mut early, GOOD, at(100), 0);
    assert!(probe(&mut replicas, 100).is_none() && !replicas.breaker(0).unwrap().is_closed());
    let mut probe = probe(&mut replicas, 1_000).unwrap();
    replicas.record(&mut probe, GOOD, at(1_000), 0);
    assert_eq!(
        [1, 3, 5, 7, 9].map(|second| replicas
            .breaker(0)
            .unwrap()
            .traffic_share(at(second * 1_000))
            .to_string()),
        ["0.1", "0.2", "0.4", "0.8", "1"]
    );
}

/// REQ RES-7
#[test]
fn two_minutes_of_failure_latch_it_until_a_human_resets_it() {
    let options = BreakerOptions { latch_after: Some(Duration::from_secs(120)), ..BreakerOptions::default() };
    let mut replicas = replicas(1, options);
    for (second, outcome) in (0..130).map(|second| (second, Failed)).chain([(900, GOOD)]) {
        let mut ticket = call(&mut replicas, second * 1_000);
        replicas.record(&mut ticket, outcome, at(second * 1_000), 0);
    }
    assert!(probe(&mut replicas, 900_000).is_none());
    let breaker = replicas.breaker(0).unwrap();
    assert!(breaker.is_latched());
    breaker.reset(at(900_000));
    assert!(breaker.traffic_share(at(900_000)) > 0.0);
}

/// Case B099: a probe that is cancelled, gets a 400 or hangs does not block later probes.
#[test]
fn a_probe_without_a_verdict_frees_its_slot() {
    let second = Duration::from_secs(1);
    let mut breaker = CircuitBreaker::default();
    breaker.open(TripReason::Broken, at(0), 0);
    assert_eq!([499, 500, 501].map(|ms| breaker.take_probe(second, at(ms))), [false, true, false]);
    breaker.request_probe(at(600));
    assert_eq!([600, 1_599, 1_600].map(|ms| breaker.take_probe(second, at(ms))), [true, false, true]);
}

#[test]
fn a_burst_of_errors_takes_out_only_what_has_a_stand_in() {
    let tripped = |count| {
        let mut replicas = replicas(count, BreakerOptions::default());
        for outcome in [GOOD, Failed].repeat(3) {
            let mut ticket = call(&mut replicas, 0);
            replicas.record(&mut ticket, outcome, at(0), 0);
        }
        replicas.breaker(0).unwrap().tripped()
    };
    assert_eq!([2, 1].map(tripped), [Some(TripReason::Burst), None]);
}

#[test]
fn failures_concern_their_tenants_until_two_fail_without_a_success_between() {
    let [one, two, other]: [TenantName; 3] = ["one", "two", "other"].map(|name| name.parse().unwrap());
    let mut breakers = TenantBreakers::default();
    let fail = |breakers: &mut TenantBreakers, tenant| {
        breakers.record_failure(tenant, (TripReason::Empty, 3), at(1), at(1), 0)
    };
    let blocked = |breakers: &TenantBreakers| {
        [&one, &two, &other].map(|tenant| breakers.blocks_until(tenant, at(1)).is_some())
    };
    for _round in 0..3 {
        for tenant in [&one, &two] {
            fail(&mut breakers, tenant);
            breakers.record_success(&other, at(1));
        }
    }
    assert_eq!(blocked(&breakers), [true, true, false]);
    assert_eq!(
        [&one, &one, &one, &two].map(|tenant| fail(&mut breakers, tenant)),
        [false, false, false, true]
    );
    assert_eq!(blocked(&breakers), [true; 3]);
}

proptest! {
    /// Holds regardless of lost or late outcomes, and of how many probes overtake the successful one.
    #[test]
    fn half_open_is_never_stuck(steps in prop::collection::vec((0..5usize, 0..3_000u64, any::<u64>()), 0..60), takes in 0..60u64) {
        let mut replicas = replicas(1, BreakerOptions::default());
        let mut now = 0;
        let mut tickets = Vec::new();
        for (kind, gap, random) in steps {
            now += gap;
            tickets.push(probe(&mut replicas, now).unwrap_or_else(|| call(&mut replicas, now)));
            if let Some(outcome) = [GOOD, Failed, TimedOut, Unreachable].get(kind) {
                let mut ticket = tickets.remove(if random % 4 == 0 { 0 } else { tickets.len() - 1 });
                replicas.record(&mut ticket, *outcome, at(now), random);
            }
        }
        now += 30_000;
        tickets.into_iter().for_each(|ticket| replicas.end(ticket, at(now)));
        if !replicas.breaker(0).unwrap().is_closed() {
            let mut ticket = probe(&mut replicas, now).unwrap();
            for _ in 0..takes {
                now += 1_000;
                probe(&mut replicas, now);
            }
            replicas.record(&mut ticket, GOOD, at(now), 0);
        }
        prop_assert!(replicas.breaker(0).unwrap().traffic_share(at(now + 8_000)) >= 1.0);
    }
}

fn replicas(count: usize, options: BreakerOptions) -> ReplicaBalancer {
    let mut replicas = ReplicaBalancer::new(None, Duration::ZERO);
    (0..count).for_each(|_| _ = replicas.push(options, at(0)));
    replicas
}

fn call(replicas: &mut ReplicaBalancer, ms: u64) -> ReplicaTicket {
    replicas.acquire_at(0, Tokens(1), at(ms)).unwrap()
}

fn probe(replicas: &mut ReplicaBalancer, ms: u64) -> Option<ReplicaTicket> {
    replicas.probe(0, Tokens(1), at(ms))
}

fn at(ms: u64) -> Mono {
    Mono::ZERO + Duration::from_millis(ms)
}
