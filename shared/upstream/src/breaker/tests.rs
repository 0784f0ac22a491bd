use proptest::prelude::*;

use super::*;
use crate::BreakerOutcome::{Failed, TimedOut, Unreachable};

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
    let mut breaker = CircuitBreaker::new(BreakerOptions::default(), at(0));
    let early = breaker.generation();
    breaker.open(TripReason::Broken, at(0), 0);
    breaker.record(early, GOOD, at(100), 0);
    assert_eq!((breaker.tripped(), breaker.take_probe(at(100))), (Some(TripReason::Broken), false));
    assert!(breaker.take_probe(at(1_000)));
    breaker.record(breaker.generation(), GOOD, at(1_000), 0);
    assert_eq!(
        [1, 3, 5, 7, 9].map(|second| breaker.traffic_share(at(second * 1_000)).to_string()),
        ["0.1", "0.2", "0.4", "0.8", "1"]
    );
}

/// REQ RES-7
#[test]
fn two_minutes_of_failure_latch_it_until_a_human_resets_it() {
    let mut breaker = CircuitBreaker::new(
        BreakerOptions { latch_after: Some(Duration::from_secs(120)), ..BreakerOptions::default() },
        at(0),
    );
    (0..130).for_each(|second| breaker.record(breaker.generation(), Failed, at(second * 1_000), 0));
    breaker.record(breaker.generation(), GOOD, at(900_000), 0);
    assert!(breaker.is_latched() && !breaker.take_probe(at(900_000)));
    breaker.reset(at(900_000));
    assert!(breaker.traffic_share(at(900_000)) > 0.0);
}

/// Case B099: a probe that is cancelled, gets a 400 or hangs does not block later probes.
#[test]
fn a_probe_without_a_verdict_frees_its_slot() {
    let mut breaker = CircuitBreaker::new(BreakerOptions::default(), at(0));
    breaker.open(TripReason::Broken, at(0), 0);
    assert_eq!([499, 500, 501].map(|ms| breaker.take_probe(at(ms))), [false, true, false]);
    breaker.abandon(breaker.generation(), at(600));
    assert_eq!([600, 1_599, 1_600].map(|ms| breaker.take_probe(at(ms))), [true, false, true]);
}

#[test]
fn a_burst_of_errors_takes_out_only_what_has_a_stand_in() {
    let tripped = |has_stand_in| {
        let mut breaker = CircuitBreaker::new(BreakerOptions::default(), at(0));
        for outcome in [GOOD, Failed].repeat(3) {
            breaker.record_with_alternative(breaker.generation(), outcome, has_stand_in, at(0), 0);
        }
        breaker.tripped()
    };
    assert_eq!([true, false].map(tripped), [Some(TripReason::Burst), None]);
}

proptest! {
    /// Holds regardless of lost or late outcomes, and of how many probes overtake the successful one.
    #[test]
    fn half_open_is_never_stuck(steps in prop::collection::vec((0..5usize, 0..3_000u64, any::<u64>()), 0..60), takes in 0..60u64) {
        let mut breaker = CircuitBreaker::new(BreakerOptions::default(), at(0));
        let mut now = 0;
        let mut passes = Vec::new();
        for (kind, gap, random) in steps {
            now += gap;
            breaker.take_probe(at(now));
            passes.push(breaker.generation());
            if let Some(outcome) = [GOOD, Failed, TimedOut, Unreachable].get(kind) {
                let pass = passes.remove(if random % 4 == 0 { 0 } else { passes.len() - 1 });
                breaker.record(pass, *outcome, at(now), random);
            }
        }
        now += 30_000;
        prop_assert!(breaker.take_probe(at(now)));
        let pass = breaker.generation();
        for _ in 0..takes {
            now += 1_000;
            breaker.take_probe(at(now));
        }
        breaker.record(pass, GOOD, at(now), 0);
        prop_assert!(breaker.traffic_share(at(now + 8_000)) >= 1.0);
    }
}

fn at(ms: u64) -> Mono {
    Mono::ZERO + Duration::from_millis(ms)
}
