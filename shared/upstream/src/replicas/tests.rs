use base::Priority;
use wire::prompt::PromptChain;

use super::*;
use crate::{PrefixIndex, TripReason};

const NOW: Mono = Mono::ZERO;

/// REQ RTE-7
#[test]
fn tokens_in_flight_count_rather_than_calls() {
    let mut replicas = replicas(2);
    assert_eq!([900, 100, 100, 100].map(|input| take(&mut replicas, input, None).replica()), [0, 1, 1, 1]);
    set_remote_load(&mut replicas, [(0, Duration::ZERO), (1, Duration::from_secs(1))]);
    assert_eq!(take(&mut replicas, 100, None).replica(), 0);
}

#[test]
fn a_replica_that_is_always_full_shows_its_speed_and_the_slots_of_a_new_one() {
    let mut replicas = ReplicaBalancer::new(None, Duration::ZERO);
    let full = replicas.push(BreakerOptions::default(), NOW);
    replicas.push(BreakerOptions::default(), NOW);
    (0..3).for_each(|_| replicas.members[full].estimate.observe_running(2, true, NOW));
    let usage = base::Usage::of_text(Tokens(10), Tokens(400));
    // Each call takes 4 s after 2 s behind the two others.
    let _running = [(); 2].map(|()| replicas.acquire_at(full, Tokens(10), NOW).unwrap());
    for _ in 0..10 {
        let mut ticket = replicas.acquire_at(full, Tokens(10), NOW).unwrap();
        replicas.learn(&mut ticket, Some(&usage), NOW + Duration::from_secs(6));
        replicas.end(ticket, NOW);
    }
    let speed = ModelSpeed::from_measured(replicas.occupancy(NOW).speed);
    assert!(speed.slots == 2 && speed.call_ms.abs_diff(4_000) < 400, "{speed:?}");
}

#[test]
fn a_count_just_above_the_learned_limit_is_reported_as_the_limit() {
    let mut replicas = replicas(1);
    let source = wire::regions::LimitSource::Queue { paces: [0; 2] };
    replicas.adopt_limit(0, wire::regions::LearnedLimit { calls: 8, ttl_ms: 6_000, source }, NOW);
    let loads = [3, 7, 9, 10].map(|remote| {
        replicas.set_remote_load(0, (remote, Duration::ZERO), NOW);
        let mut ticket = replicas.acquire_at(0, Tokens(10), NOW).unwrap();
        let timing = replicas.learn(&mut ticket, None, NOW + Duration::from_secs(1)).unwrap();
        replicas.end(ticket, NOW);
        timing.calls
    });
    assert_eq!(loads, [4, 8, 8, 11]);
}

#[test]
fn a_session_stays_until_its_replica_is_saturated() {
    let mut replicas = replicas(2);
    let mut sessions = PrefixIndex::default();
    let [first, second] = [500, 510].map(|input| take(&mut replicas, input, Some(&mut sessions)).replica());
    assert_eq!(first, second);
    replicas.set_remote_load(first, (1, Duration::from_secs(2)), NOW);
    assert_ne!(take(&mut replicas, 520, Some(&mut sessions)).replica(), first);
}

#[test]
fn an_idle_newcomer_starts_with_a_tenth_and_nothing_stays_counted() {
    let mut replicas = replicas(2);
    replicas.breaker(1).unwrap().reset(NOW);
    set_remote_load(&mut replicas, [(1, Duration::from_secs(9))]);
    let seats: Vec<_> = (0..1_000)
        .map(|random| replicas.acquire(Tokens(1), &PrefixMatches::default(), |_| true, NOW, random).unwrap())
        .collect();
    assert_eq!(seats.iter().filter(|seat| seat.replica() == 1).count(), 100);
    seats.into_iter().for_each(|seat| replicas.end(seat, NOW));
    assert!(replicas.in_flight(NOW).all(|left| left == (0, Duration::ZERO)));
}

/// REQ RES-1
#[test]
fn one_slow_replica_is_removed_but_overload_removes_none() {
    let trips = |input, times_ms: [u64; 3]| {
        let mut replicas = replicas(3);
        for (index, ms) in times_ms.into_iter().enumerate().cycle().take(60) {
            let mut seat = replicas
                .acquire(Tokens(input), &PrefixMatches::default(), |other| other == index, NOW, 0)
                .unwrap();
            replicas.record(&mut seat, BreakerOutcome::Responded(Duration::from_millis(ms)), NOW, 0);
            replicas.end(seat, NOW);
        }
        replicas.tick(NOW, 0);
        [0, 1, 2].map(|index| replicas.breaker(index).unwrap().tripped())
    };
    assert_eq!(trips(100, [100, 500, 110]), [None, Some(TripReason::Outlier), None]);
    assert_eq!(trips(2_000, [2_000, 2_000, 3_500]), [None, None, Some(TripReason::Slow)]);
    assert_eq!(trips(2_000, [4_000, 5_000, 6_000]), [None; 3]);
}

/// REQ RES-1
#[test]
fn one_of_two_replicas_is_ejected_while_it_is_slow_and_the_other_is_healthy() {
    let respond = |replicas: &mut ReplicaBalancer, index, ms| {
        let mut seat = replicas.acquire_at(index, Tokens(100), NOW).unwrap();
        replicas.record(&mut seat, BreakerOutcome::Responded(Duration::from_millis(ms)), NOW, 0);
        replicas.end(seat, NOW);
    };
    let trips = |replicas: &mut ReplicaBalancer| {
        replicas.tick(NOW, 0);
        [0, 1].map(|index| replicas.breaker(index).unwrap().tripped())
    };
    let after = |times_ms: [u64; 2]| {
        let mut pair = replicas(2);
        times_ms
            .into_iter()
            .enumerate()
            .cycle()
            .take(12)
            .for_each(|(index, ms)| respond(&mut pair, index, ms));
        pair
    };
    assert_eq!(trips(&mut after([3_200, 3_500])), [None, None]);
    assert_eq!(trips(&mut after([100, 2_000])), [None, None]);
    let mut pair = after([100, 3_500]);
    assert_eq!(trips(&mut pair), [None, Some(TripReason::Slow)]);
    respond(&mut pair, 1, 3_500);
    assert_eq!(trips(&mut pair), [None, Some(TripReason::Slow)]);
    pair.breaker(0).unwrap().open(TripReason::Broken, NOW, 0);
    assert_eq!(trips(&mut pair), [Some(TripReason::Broken), None]);
}

/// REQ RTE-7
#[test]
fn each_strategy_prefers_its_own_replica() {
    let chosen = |balance| {
        let mut all = replicas(3);
        all.configure(replicas(0), balance, BreakerOptions::default());
        set_remote_load(
            &mut all,
            [(5, 1), (1, 2), (9, 3)].map(|(calls, seconds)| (calls, Duration::from_secs(seconds))),
        );
        for (index, percent) in [80, 60, 20].into_iter().enumerate() {
            all.report_load(
                index,
                ServerLoad { calls: Some(0), waiting: None, memory_percent: Some(percent) },
                NOW,
            );
        }
        take(&mut all, 100, None).replica()
    };
    assert_eq!(
        [BalancePolicy::Affinity, BalancePolicy::LeastOutstanding, BalancePolicy::Headroom].map(chosen),
        [0, 1, 2]
    );
}

#[test]
fn a_whole_answer_that_takes_long_is_no_queue_and_keeps_its_index_taken() {
    let mut replicas = replicas(1);
    let mut seat = take(&mut replicas, 500, None);
    replicas.mark_non_streaming(&mut seat, NOW);
    assert_eq!(
        [0, 30].map(|seconds| replicas.occupancy(NOW + Duration::from_secs(seconds)).waits[0].as_millis()),
        [500, 0]
    );
    replicas.remove(0);
    assert_eq!(replicas.push(BreakerOptions::default(), NOW), 1);
    replicas.end(seat, NOW);
    assert_eq!(replicas.push(BreakerOptions::default(), NOW), 0);
}

/// REQ PLC-9
#[test]
fn every_policy_divides_calls_by_weight_whether_idle_or_busy() {
    for (balance, ends_calls) in BalancePolicy::ALL.into_iter().flat_map(|one| [(one, true), (one, false)]) {
        let mut all = weighted(balance, &[1, 3, 6]);
        let mut counts = [0_u32; 3];
        for random in 0..1_000 {
            let ticket = all.acquire(Tokens(10), &PrefixMatches::default(), |_| true, NOW, random).unwrap();
            counts[ticket.replica()] += 1;
            if ends_calls {
                all.end(ticket, NOW);
            }
        }
        let is_near = counts.iter().zip([100, 300, 600]).all(|(count, share)| count.abs_diff(share) <= 45);
        assert!(is_near, "{balance:?}, {ends_calls}: {counts:?}");
    }
}

/// REQ RTE-7
#[test]
fn round_robin_ignores_load_and_makes_up_for_no_missed_turns() {
    let mut all = weighted(BalancePolicy::RoundRobin(()), &[2, 1, 1]);
    set_remote_load(&mut all, [(50, Duration::from_secs(9))]);
    let mut next = |usable: usize| {
        all.acquire(Tokens(1), &PrefixMatches::default(), |index| index < usable, NOW, 0).unwrap().replica()
    };
    assert_eq!([3; 8].map(&mut next), [0, 1, 2, 0, 0, 1, 2, 0]);
    assert!([2; 30].map(&mut next).iter().all(|index| *index < 2));
    assert_eq!([3; 8].map(&mut next).iter().filter(|index| **index == 2).count(), 2);
}

/// REQ PLC-9
#[test]
fn a_standby_serves_only_while_the_others_are_full_or_down() {
    for balance in BalancePolicy::ALL {
        let mut pair = weighted(balance, &[1, 1]);
        let mut sessions = PrefixIndex::default();
        pair.set_role(0, 100, true);
        set_remote_load(&mut pair, [(0, Duration::ZERO), (998, Duration::from_secs(9))]);
        let tickets = [(); 3].map(|()| take(&mut pair, 1, Some(&mut sessions)));
        assert_eq!(tickets.each_ref().map(ReplicaTicket::replica), [1, 1, 0], "{balance:?}");
        assert_eq!(pair.occupancy(NOW).calls, 1_000);
        tickets.into_iter().for_each(|ticket| pair.end(ticket, NOW));
        assert_eq!(
            take(&mut pair, 1, Some(&mut sessions)).replica(),
            1,
            "a session leaves the standby again"
        );
        pair.breaker(1).unwrap().open(TripReason::Broken, NOW, 0);
        assert_eq!(take(&mut pair, 1, None).replica(), 0);
        assert_eq!(pair.occupancy(NOW).calls, 1);
    }
}

#[test]
fn a_standby_is_not_ejected_for_being_slower() {
    let mut all = replicas(3);
    all.set_role(1, 1, true);
    for (index, ms) in [100, 500, 110].into_iter().enumerate().cycle().take(60) {
        let mut ticket =
            all.acquire(Tokens(100), &PrefixMatches::default(), |other| other == index, NOW, 0).unwrap();
        all.record(&mut ticket, BreakerOutcome::Responded(Duration::from_millis(ms)), NOW, 0);
        all.end(ticket, NOW);
    }
    all.tick(NOW, 0);
    assert_eq!(all.breaker(1).unwrap().tripped(), None);
}

#[test]
fn the_others_share_the_turns_of_an_ejected_replica_evenly() {
    let mut all = replicas(3);
    let mut counts = [0_u32; 3];
    all.breaker(1).unwrap().open(TripReason::Broken, NOW, 0);
    for turn in 0..30_u64 {
        let ticket = all.acquire(Tokens(10), &PrefixMatches::default(), |_| true, NOW, turn << 32).unwrap();
        counts[ticket.replica()] += 1;
        all.end(ticket, NOW);
    }
    assert_eq!(counts, [15, 0, 15]);
}

fn weighted(balance: BalancePolicy, weights: &[u32]) -> ReplicaBalancer {
    let mut all = replicas(weights.len());
    all.configure(replicas(0), balance, BreakerOptions::default());
    weights.iter().enumerate().for_each(|(index, weight)| all.set_role(index, *weight, false));
    all
}

fn set_remote_load(replicas: &mut ReplicaBalancer, loads: impl IntoIterator<Item = (u32, Duration)>) {
    loads.into_iter().enumerate().for_each(|(index, load)| replicas.set_remote_load(index, load, NOW));
}

/// With `sessions`, the call belongs to one session.
fn take(replicas: &mut ReplicaBalancer, input: u64, sessions: Option<&mut PrefixIndex>) -> ReplicaTicket {
    let chain = PromptChain::of_session(sessions.is_some().then_some(7));
    let mut unused = PrefixIndex::default();
    let index = sessions.unwrap_or(&mut unused);
    let ticket =
        replicas.acquire(Tokens(input), &index.lookup(AffinityId(0), &chain, NOW), |_| true, NOW, 0).unwrap();
    index.record(AffinityId(0), ticket.id(), &chain, NOW);
    ticket
}

/// A token takes a millisecond.
fn replicas(count: usize) -> ReplicaBalancer {
    let speed = ModelSpeed {
        prefill_us: 0,
        token_ns: 1_000_000,
        square_ps: 0,
        decode_us: 0,
        slots: 1_000,
        call_ms: 1_000,
    };
    let mut replicas = ReplicaBalancer::new(Some(speed), Duration::from_millis(750));
    for _ in 0..count {
        replicas.push(BreakerOptions::default(), NOW);
    }
    replicas
}

/// REQ LIM-4
#[test]
fn a_flood_leaves_others_their_share_and_its_backlog_is_recalled_for_them() {
    let flow = |tenant: &str, priority| CallFlow { priority, tenant: tenant.parse().unwrap(), weight: 1 };
    let bulk = flow("bulk", Priority::Interactive);
    let small = flow("small", Priority::Interactive);
    let mut all = ReplicaBalancer::new(None, Duration::ZERO);
    all.push(BreakerOptions::default(), NOW);
    let send = |all: &mut ReplicaBalancer, flow: &CallFlow| {
        let mut ticket = all.acquire_at(0, Tokens(1), NOW).unwrap();
        let (place, _needs_probe) = all.add_to_flow(&mut ticket, flow.clone(), NOW).unwrap();
        (ticket, place)
    };
    let flood: Vec<_> = (0..60).map(|_call| send(&mut all, &bulk)).collect();
    let now = NOW + Duration::from_secs(1);
    for at in [NOW, now] {
        all.report_load(0, ServerLoad { calls: Some(60), waiting: Some(52), ..ServerLoad::default() }, at);
    }
    assert_eq!((all.learned_limit(0, now), all.has_backlog(0, now)), (Some(10), true));
    assert_eq!(all.recall(&flood[59].1, now), None, "nobody else would gain");
    assert!(
        !all.is_below_share(0, &bulk, now) && !all.is_below_share(0, &flow("small", Priority::Batch), now)
    );
    let mut own = Vec::new();
    while all.is_below_share(0, &small, now) {
        own.push(send(&mut all, &small));
    }
    assert!(own.len() == 5 && own.iter().all(|(_ticket, place)| all.recall(place, now) == Some(false)));
    let kept = flood.into_iter().rev().filter_map(|(ticket, place)| match all.recall(&place, now) {
        Some(true) => {
            all.end(ticket, now);
            None
        }
        Some(false) | None => Some(ticket.calls_ahead),
    });
    assert_eq!(kept.collect::<Vec<_>>(), [9, 8, 7, 6, 5, 4, 3, 2, 1, 0]);
}
