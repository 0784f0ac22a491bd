//! The estimator in front of simulated servers, beside the same clients without it.

use base::Tokens;
use wire::prompt::chain_hash;

use super::*;
use simulation::{Lengths, Outcome, SMALL, Setup, Signal, simulate};

mod simulation;

const LARGE: Setup = Setup { slots: [128, 128], batch_cost: 3.0 / 128.0, clients: 512, rate: 96.0, ..SMALL };
const ALL: [Signal; 4] = [Signal::Gauges, Signal::Refusals, Signal::Streams, Signal::WholeResponses];

/// Checks the outcome for each signal and each kind of lengths. Its throughput is relative to that of direct clients.
fn check(setup: Setup, holds: impl Fn(Setup, &Outcome) -> bool) {
    let mut failures = Vec::new();
    for lengths in [Lengths::Equal, Lengths::Mixed, Lengths::Hidden] {
        let setup = Setup { lengths, seed: chain_hash(1, 1), ..setup };
        let direct = simulate(setup, None);
        for signal in ALL {
            let setup = Setup { signal, ..setup };
            let mut outcome = simulate(setup, Some(CapacityEstimator::default()));
            outcome.throughput /= direct.throughput;
            if !holds(setup, &outcome) {
                failures.push((signal, lengths, outcome));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:.2?} in {setup:?}");
}

/// Whether the server keeps 95 % of its throughput, with few more calls than slots in the end.
fn is_full_without_queue(setup: Setup, outcome: &Outcome) -> bool {
    let ratio = match (setup.signal, setup.lengths) {
        (Signal::Gauges, _) => 1.3,
        // Such times say little, so only the throughput is required.
        (Signal::WholeResponses, Lengths::Hidden) => f64::INFINITY,
        (Signal::Refusals | Signal::Streams | Signal::WholeResponses, _) => 3.0,
    };
    outcome.throughput >= 0.95 && outcome.calls <= (setup.slots[1] as f64).mul_add(ratio, 1.0)
}

/// REQ LIM-4
#[test]
fn the_excess_of_a_small_server_waits_at_the_gateway() {
    check(SMALL, is_full_without_queue);
    check(Setup { rate: 1_000.0, ..SMALL }, is_full_without_queue);
    check(Setup { slots: [1, 1], rate: 3.0, ..SMALL }, is_full_without_queue);
}

#[test]
fn clients_that_give_up_do_not_hide_the_queue() {
    for rate in [12.0, 40.0] {
        check(Setup { patience: Some(6.0), rate, clients: 300, ..SMALL }, |_, outcome| outcome.calls <= 12.0);
    }
}

#[test]
fn a_large_server_keeps_its_throughput_although_batches_slow_it() {
    check(LARGE, |_, outcome| outcome.throughput >= 0.95);
    check(Setup { rate: 36.0, ..LARGE }, |_, outcome| outcome.throughput >= 0.95);
}

#[test]
fn a_cluster_behind_one_address_keeps_its_throughput() {
    check(Setup { workers: 8, clients: 200, rate: 96.0, ..SMALL }, |_, outcome| outcome.throughput >= 0.95);
}

#[test]
fn the_limit_follows_a_capacity_that_changes() {
    for slots in [[4, 16], [16, 4]] {
        check(Setup { slots, clients: 100, rate: 48.0, seconds: 300.0, ..SMALL }, is_full_without_queue);
    }
}

#[test]
fn a_server_that_has_grown_gets_all_calls_within_ten_seconds() {
    for later_slowdown in [1.0, 5.0, 30.0] {
        let setup = Setup { slots: [4, 1_000], clients: 100, rate: 48.0, later_slowdown, ..SMALL };
        check(setup, |setup, outcome| outcome.last_held < setup.seconds / 3.0 + 10.0);
    }
}

#[test]
fn a_second_of_refusals_leaves_no_limit_behind() {
    let at = |ms| Mono::ZERO + Duration::from_millis(ms);
    let mut capacity = CapacityEstimator::default();
    (0..5).for_each(|step| {
        _ = capacity.on_refusal(Refusal { ahead: 10, others: 10, ..Refusal::default() }, at(step * 200));
    });
    assert_eq!(
        [800, 1_800, 2_800, 3_800].map(|ms| capacity.limit(at(ms))),
        [Some(10), Some(10), Some(20), None]
    );
}

#[test]
fn a_limit_gives_way_once_its_server_reports_room_and_begins_while_a_queue_grows() {
    let at = |seconds| Mono::ZERO + Duration::from_secs(seconds);
    let mut capacity = CapacityEstimator::default();
    let mut report = |second, running: u32, waiting| {
        let load =
            ServerLoad { calls: Some(running + waiting), waiting: Some(waiting), ..ServerLoad::default() };
        capacity.on_report(load, running + waiting, at(second));
        capacity.remove_lapsed(at(second));
        capacity.limit(at(second))
    };
    // A burst that the server is starting, and then one that it cannot keep up with.
    assert_eq!([report(0, 100, 300), report(1, 300, 100), report(2, 400, 0)], [None; 3]);
    assert_eq!([report(3, 130, 140), report(4, 260, 280), report(5, 260, 30)], [None, Some(293), Some(293)]);
    assert_eq!(report(6, 0, 0), None);
}

#[test]
fn a_server_that_never_queues_is_not_throttled() {
    let wide = Setup { slots: [1_000, 1_000], ..LARGE };
    for setup in [
        Setup { rate: 30.0, ..wide },
        Setup { rate: 1_000.0, clients: 200, ..wide },
        Setup { rate: 3.0, ..wide },
        Setup { rate: 10.0, batch_cost: 0.0, later_slowdown: 8.0, ..wide },
    ] {
        check(setup, |_, outcome| outcome.held_share <= 0.0);
    }
}

/// The gauges are those of a llama.cpp server with two slots.
#[test]
fn gauges_that_lag_behind_a_growing_queue_give_a_limit() {
    let mut capacity = CapacityEstimator::default();
    let mut now = Mono::ZERO;
    for (calls, waiting) in [(4, 0), (7, 2), (9, 4)] {
        now = now + Duration::from_secs(1);
        let load = ServerLoad { calls: Some(2 + waiting), waiting: Some(waiting), ..ServerLoad::default() };
        capacity.on_report(load, calls, now);
    }
    assert_eq!(capacity.limit(now), Some(3));
}

/// The server has 8 slots. In the first round, clients left a backlog; in the second, the backlog stands.
#[test]
fn a_backlog_above_the_limit_neither_inflates_nor_lowers_it() {
    let sample =
        |calls, ms| TimingSample::new(calls, None, Duration::from_millis(ms), Tokens(100), Tokens(80));
    let at = |seconds| Mono::ZERO + Duration::from_secs(seconds);
    let unloaded = sample(1, 1_000);
    for first_ms in [1_000, 3_000] {
        let mut rounds = RoundController::new([unloaded.response / unloaded.work, 0.0], at(0));
        rounds.add(sample(24, first_ms), at(5));
        (0..7).for_each(|_call| rounds.add(sample(24, 3_000), at(5)));
        assert_eq!(rounds.next_limit(8, 2.0, at(8)), Some(10), "{first_ms}");
    }
}

/// The limits after `rounds` of eight calls, each given by their load and duration, at a server with 4 slots.
fn limits_after_onset(onset: (u32, u64), rounds: &[[(u32, u64); 2]]) -> Vec<Option<u32>> {
    let sample =
        |(calls, ms)| TimingSample::new(calls, None, Duration::from_millis(ms), Tokens(6), Tokens(5));
    let at = |seconds| Mono::ZERO + Duration::from_secs(seconds);
    let unloaded_pace = sample((1, 1_000)).response / sample((1, 1_000)).work;
    let recent = sample::TimingSummary::of(&[sample(onset)].into(), [unloaded_pace, 0.0]);
    let mut controller =
        RoundController::after_onset(&onset::Onset { limit: 7, unloaded_pace, recent }, false, at(0));
    let limits = rounds.iter().zip(1..).map(|(round, number)| {
        round.repeat(4).into_iter().for_each(|call| controller.add(sample(call), at(number * 20)));
        controller.next_limit(7, 2.0, at(number * 20 + 3))
    });
    limits.collect()
}

/// The backlog grew after the queue was detected. In the last case, calls were quick because the clients ahead had left.
#[test]
fn calls_behind_the_first_backlog_neither_remove_nor_raise_the_limit() {
    let within = (7, 1_750);
    for (onset, backlog) in
        [((13, 3_250), (13, 5_000)), ((15, 4_500), (40, 10_000)), ((13, 2_500), (13, 2_500))]
    {
        let limits = limits_after_onset(onset, &[[backlog, within], [within; 2]]);
        assert_eq!(limits, [None, Some(5)], "behind {backlog:?}");
    }
}

#[test]
fn calls_of_a_servers_other_clients_do_not_keep_the_first_round_from_ending() {
    let limits = limits_after_onset((20, 5_000), &[[(10, 2_500); 2]; 4]);
    assert_eq!(limits, [None, None, None, Some(5)]);
}

/// The server has 4 slots. The excess goes elsewhere, so the load sometimes falls to them.
#[test]
fn a_prompt_call_at_a_low_load_does_not_raise_the_limit() {
    let sample = |calls, ms| TimingSample::new(calls, None, Duration::from_millis(ms), Tokens(6), Tokens(5));
    let at = |seconds| Mono::ZERO + Duration::from_secs(seconds);
    let unloaded = sample(4, 1_000);
    let mut rounds = RoundController::new([unloaded.response / unloaded.work, 0.0], at(0));
    rounds.add(unloaded, at(5));
    (0..7).for_each(|_call| rounds.add(sample(7, 1_750), at(5)));
    assert_eq!(rounds.next_limit(7, 2.0, at(8)), Some(5));
}

/// The server has 4 slots, and this edge sends half of a burst. Its first call counts two others, but waits behind four.
#[test]
fn a_call_that_counted_too_few_others_does_not_raise_the_limit() {
    for earlier_calls in [1, 3] {
        let mut capacity = CapacityEstimator::default();
        let mut now = Mono::ZERO;
        let burst = [8, 7, 6, 9, 10, 13, 16, 17, 19, 21, 20].map(|calls: u32| (calls, calls.div_ceil(4)));
        for (calls, seconds) in [(1, 1), (earlier_calls, 1), (3, 2)].into_iter().chain(burst) {
            let total = Duration::from_secs(seconds.into());
            now = Mono::ZERO + total;
            capacity.on_success(TimingSample::new(calls, None, total, Tokens(6), Tokens(5)), now);
        }
        assert!(matches!(capacity.limit(now), Some(5..=7)), "{:?}", capacity.limit(now));
    }
}

/// The server has 4 slots, and other edges send most of a burst.
#[test]
fn an_edge_learns_from_other_edges_calls_but_sets_a_first_limit_only_after_its_own() {
    let sample = |calls: u32| {
        TimingSample::new(calls, None, Duration::from_secs(calls.div_ceil(4).into()), Tokens(6), Tokens(5))
    };
    let at = |seconds| Mono::ZERO + Duration::from_secs(seconds);
    let mut capacity = CapacityEstimator::default();
    (1..=18).for_each(|calls| capacity.on_remote_success(sample(calls), at(4)));
    assert!(!capacity.is_probe_due(18, at(4)));
    capacity.on_success(sample(19), at(4));
    assert!(capacity.is_probe_due(19, at(4)) && capacity.limit(at(4)).is_none());
    capacity.on_success(sample(20), at(5));
    let limit = capacity.limit(at(5)).unwrap();
    assert!((5..=7).contains(&limit), "{limit}");

    // The server gets more slots. The edge that set the limit raises it without a call of its own.
    let prompt = TimingSample::new(limit, None, Duration::from_secs(1), Tokens(6), Tokens(5));
    for second in 6..18 {
        capacity.tick(limit, at(second));
        capacity.on_remote_success(prompt, at(second));
    }
    assert_eq!(capacity.limit(at(18)), Some(4 * limit));
}

#[test]
fn a_server_that_refuses_everything_is_soon_not_busy() {
    let mut capacity = CapacityEstimator::default();
    assert!(!capacity.clone().on_refusal(Refusal::default(), Mono::ZERO));
    assert!((0..4).all(|ahead| {
        capacity.on_refusal(Refusal { ahead, others: 3 - ahead, ..Refusal::default() }, Mono::ZERO)
    }));
    assert_eq!(capacity.limit(Mono::ZERO), Some(1));
    assert!(!capacity.on_refusal(Refusal::default(), Mono::ZERO + Duration::from_secs(1)));
}

#[test]
fn edges_adopt_the_newest_limit_until_it_expires() {
    let at = |seconds| Mono::ZERO + Duration::from_secs(seconds);
    let [mut older, mut newer] = [(4, 0), (8, 5)].map(|(running, start)| {
        let mut edge = CapacityEstimator::default();
        let load = ServerLoad { calls: Some(20), waiting: Some(20 - running), ..ServerLoad::default() };
        (0..2).for_each(|second| edge.on_report(load, 20, at(start + second)));
        edge
    });
    assert_eq!((older.slots(at(6)), newer.slots(at(6))), (Some(4), Some(8)));
    newer.adopt(LearnedLimit { ttl_ms: 1_000, ..older.announcement(at(6)).unwrap() }, at(6));
    // Release 0.4 announces the end of its limit for ten minutes.
    newer.adopt(LearnedLimit { calls: UNLIMITED, ttl_ms: 600_000, source: LimitSource::Refusals }, at(6));
    older.adopt(newer.announcement(at(6)).unwrap(), at(6));
    assert_eq!((older.limit(at(10)), newer.limit(at(10))), (Some(10), Some(10)));
    assert_eq!((older.announcement(at(7)), older.limit(at(11)), older.limit(at(12))), (None, Some(20), None));
}
