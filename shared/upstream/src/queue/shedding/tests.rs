//! Drives the queue in front of a modelled server, and counts what its clients get.

use std::time::Duration;

use super::*;
use crate::QueueLimits;

const LIMITS: QueueLimits = QueueLimits { total: 256, per_tenant: 128, batch_aging: Duration::from_secs(10) };
const IMPATIENT: Setup = Setup { slots: 8, service_ms: 1_000, timeout_ms: 5_000, repeat_until_ms: 0 };

#[test]
fn goodput_stays_near_capacity_and_a_quiet_tenant_loses_nothing() {
    for (slots, per_s, tenants) in [(8, 10, 1), (8, 16, 1), (8, 80, 1), (8, 80, 3), (1, 2, 1), (1, 10, 1)] {
        let mut calls = steady(per_s, tenants);
        calls.extend((1..8).map(|nth| (nth * 5_000, QUIET)));
        let answered = Setup { slots, ..IMPATIENT }.run(calls);
        let good = answered.iter().filter(|(at, _tenant)| *at <= 40_500).count();
        assert!(
            good >= slots * 36,
            "{good} answers from {slots} slots in 40 s, at {per_s}/s of {tenants} tenants"
        );
        assert_eq!(
            answered.iter().filter(|(_at, tenant)| *tenant == QUIET).count(),
            7,
            "{slots} {per_s} {tenants}"
        );
    }
}

#[test]
fn goodput_stays_near_capacity_when_no_single_tenant_sends_much() {
    for per_s in [16, 80] {
        let good = IMPATIENT.run(steady(per_s, 100)).iter().filter(|(at, _tenant)| *at <= 40_500).count();
        assert!(good >= 8 * 36, "{good} answers in 40 s at {per_s}/s");
    }
}

#[test]
fn a_burst_at_a_slow_model_is_served_whole() {
    for gap_ms in [0, 20, 100] {
        let burst = (0..32).map(|nth| (nth * gap_ms, 0)).chain([(8_000, 0), (12_000, 0)]).collect();
        let setup = Setup { service_ms: 4_000, timeout_ms: 60_000, ..IMPATIENT };
        assert_eq!(setup.run(burst).len(), 34, "{gap_ms} ms apart");
    }
}

#[test]
fn a_pool_of_patient_workers_is_never_shed() {
    let setup = Setup { timeout_ms: 60_000, repeat_until_ms: 40_000, ..IMPATIENT };
    let answered = setup.run((0..64).map(|nth| (nth * 30, 0)).collect());
    assert_eq!(answered.iter().filter(|(at, _tenant)| *at >= 40_000).count(), 64);
}

/// A server had 36 calls too many. A quarter of them end at this edge, but all their workers come here next.
#[test]
fn a_backlog_that_moves_here_from_other_edges_is_not_shed_but_further_growth_is() {
    let mut queue = WeightedFairQueue::new(LIMITS);
    let first_shed = (0..80).find(|nth| {
        let ms = nth * 250;
        let arrival = request(0, ms);
        if *nth < 36 && nth % 4 == 1 {
            queue.record_transfer(&arrival.tenant, arrival.priority, arrival.resource, 36);
        }
        let shed = queue.shed(&arrival, at(ms));
        queue.enqueue(arrival, ms, at(ms)).unwrap();
        !shed.is_empty()
    });
    assert_eq!(first_shed, Some(36));
}

#[test]
fn lasting_overload_is_refused_after_the_target_delay() {
    let mut queue = WeightedFairQueue::new(LIMITS);
    let mut last = Vec::new();
    for ms in (0..=6_000).step_by(100) {
        last = queue.shed(&request(0, ms), at(ms));
        assert!(ms > 4_000 || last.is_empty(), "shed at {ms} ms");
        queue.enqueue(request(0, ms), ms, at(ms)).unwrap();
    }
    assert_eq!(last, [5_000]);
}

#[test]
fn calls_that_may_wait_longer_are_shed_later_unless_clients_give_up() {
    for (clients_give_up, expected) in [(false, 12_000..13_000), (true, 5_000..7_000)] {
        let mut queue = WeightedFairQueue::new(LIMITS);
        let mut ids = Vec::new();
        let first_shed = (0..20_000).step_by(200).find(|ms| {
            if clients_give_up && *ms >= 5_000 {
                queue.remove(ids.remove(0));
            }
            let waiter = QueueRequest { until: at(*ms + 60_000), ..request(0, *ms) };
            let shed = queue.shed(&waiter, at(*ms));
            ids.push(queue.enqueue(waiter, *ms, at(*ms)).unwrap());
            !shed.is_empty()
        });
        assert!(expected.contains(&first_shed.unwrap()), "{first_shed:?}");
    }
}

#[test]
fn a_full_queue_drops_batch_work_and_then_the_longest_tenants_calls() {
    let mut queue = WeightedFairQueue::new(QueueLimits { total: 4, ..LIMITS });
    let mut arrive = |tenant, priority, name| {
        let waiter = QueueRequest { priority, ..request(tenant, 0) };
        (queue.shed(&waiter, at(0)), queue.enqueue(waiter, name, at(0)).is_ok())
    };
    for name in ["first", "second", "third"] {
        arrive(0, Priority::Interactive, name);
    }
    arrive(1, Priority::Batch, "batch");
    assert_eq!(arrive(2, Priority::Batch, "more batch"), (vec![], false));
    assert_eq!(arrive(2, Priority::Interactive, "quiet"), (vec!["batch"], true));
    assert_eq!(arrive(3, Priority::Interactive, "quiet"), (vec!["third"], true));
    assert_eq!(arrive(0, Priority::Interactive, "fourth"), (vec![], false));
}

#[test]
fn a_lasting_excess_is_refused_at_once_and_the_rest_waits_little() {
    for (per_s, from_ms) in [(200, 16_000), (1_000, 5_000)] {
        let mut calls = steady(per_s, 1);
        calls.extend((0..40).map(|_nth| (20_000, QUIET)));
        let (served, refused) = run_refusing(calls);
        let late: Vec<_> = served.iter().filter(|(ms, _waited)| (from_ms..40_000).contains(ms)).collect();
        assert_eq!(late.len() as u64, (40_000 - from_ms) / 10, "the server was idle at {per_s}/s");
        assert_eq!(late.iter().find(|(_ms, waited)| *waited > 1_500), None, "at {per_s}/s");
        assert!(refused.len() as u64 >= (per_s - 100) * (39_000 - from_ms) / 1_000, "{}", refused.len());
        assert!(!refused.contains(&QUIET));
    }
}

#[test]
fn the_limit_outlives_a_gap_in_a_flood_but_not_its_end() {
    let mut calls = steady(1_000, 1);
    calls.retain(|(ms, _tenant)| *ms < 6_000 || (8_000..10_000).contains(ms));
    calls.extend([(16_000, 0); 500]);
    let (served, _refused) = run_refusing(calls);
    assert_eq!(served.iter().find(|(ms, _waited)| (11_000..16_000).contains(ms)), None);
    assert_eq!(served.iter().filter(|(ms, _waited)| *ms >= 16_000).count(), 500);
}

#[test]
fn a_short_or_small_excess_is_not_refused() {
    for (per_s, until_ms) in [(1_000, 3_900), (200, 10_000)] {
        let mut calls = steady(per_s, 1);
        calls.retain(|(ms, _tenant)| *ms < until_ms);
        let sent = calls.len();
        assert_eq!(run_refusing(calls).0.len(), sent, "at {per_s}/s");
    }
}

/// Serves 100 calls a second, which may wait for a minute and whose disconnects go unseen. Returns the time and wait of
/// each served call, and the tenant of each that was refused at once.
fn run_refusing(mut calls: Vec<(u64, u64)>) -> (Vec<(u64, u64)>, Vec<u64>) {
    calls.sort_unstable_by(|one, other| other.cmp(one));
    let mut queue =
        WeightedFairQueue::<u64>::new(QueueLimits { total: 10_000, per_tenant: 10_000, ..LIMITS });
    let mut served = Vec::new();
    let mut refused = Vec::new();
    for ms in (0..60_000).step_by(10) {
        while let Some((_sent, tenant)) = calls.pop_if(|call| call.0 <= ms) {
            let arrival = QueueRequest { until: at(ms + 60_000), ..request(tenant, ms) };
            if queue.refuse_excess(&arrival, at(ms)).is_some() {
                refused.push(tenant);
            } else {
                queue.shed(&arrival, at(ms));
                queue.enqueue(arrival, ms, at(ms)).unwrap();
            }
        }
        served.extend(queue.next(at(ms), |_sent| Ok(())).map(|next| (ms, ms - next.item)));
    }
    (served, refused)
}

const QUIET: u64 = 999;

/// A server, and the behaviour of its clients.
struct Setup {
    slots: usize,
    service_ms: u64,
    timeout_ms: u64,
    /// Until then, a client sends another call when it has its answer.
    repeat_until_ms: u64,
}

impl Setup {
    /// Takes the time and tenant of each call, and returns those of each answer.
    fn run(&self, mut calls: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
        calls.sort_unstable_by(|one, other| other.cmp(one));
        let mut queue = WeightedFairQueue::new(LIMITS);
        let mut answered = Vec::new();
        let mut running: Vec<(u64, (u64, u64))> = Vec::new();
        let mut deadlines = std::collections::VecDeque::new();
        for ms in (0..60_000).step_by(10) {
            running.retain(|(end, (sent, tenant))| {
                if *end <= ms {
                    answered.push((ms, *tenant));
                    calls.extend((ms < self.repeat_until_ms).then_some((ms, *tenant)));
                }
                *end > ms && sent + self.timeout_ms > ms
            });
            while let Some((_sent, tenant)) = calls.pop_if(|call| call.0 <= ms) {
                queue.shed(&request(tenant, ms), at(ms));
                let id = queue.enqueue(request(tenant, ms), (ms, tenant), at(ms));
                deadlines.extend(id.ok().map(|id| (ms + self.timeout_ms.min(20_000), id)));
            }
            while deadlines.front().is_some_and(|first: &(u64, QueueEntryId)| first.0 <= ms) {
                queue.remove(deadlines.pop_front().unwrap().1);
            }
            while running.len() < self.slots
                && let Some(next) = queue.next(at(ms), |_call| Ok(()))
            {
                running.push((ms + self.service_ms, next.item));
            }
        }
        answered
    }
}

/// Calls for 40 s, of tenants in turn.
fn steady(per_s: u64, tenants: u64) -> Vec<(u64, u64)> {
    (0..per_s * 40).map(|nth| (nth * 1_000 / per_s, nth % tenants)).collect()
}

fn request(tenant: u64, ms: u64) -> QueueRequest {
    let tenant = format!("t{tenant}").parse().unwrap();
    QueueRequest {
        tenant,
        weight: 1,
        priority: Priority::Interactive,
        until: at(ms + 20_000),
        resource: ResourceId(0),
    }
}

fn at(ms: u64) -> Mono {
    Mono::ZERO + Duration::from_millis(ms)
}
