//! The balancer without a configured speed in a simulated region, beside a baseline that knows the servers' caches.

use upstream::ModelSpeed;

use crate::region::{DEFAULT, Hardware, Setup, USUAL, simulate};
use crate::workloads::{Random, Workload, agents, chats, documents, manuals};

/// A p95 below this is that of cache hits, with at most one other hit ahead.
const NEGLIGIBLE_S: f64 = 0.09;
const IRREGULAR: Hardware = Hardware { lanes: 2, is_irregular: true, ..USUAL };

#[derive(Debug)]
struct Figures {
    cached: f64,
    p50: f64,
    p95: f64,
    ejections: usize,
}

fn measure(setup: Setup, workloads: &[Workload]) -> Figures {
    let runs: Vec<_> = workloads.iter().map(|workload| simulate(setup, workload)).collect();
    let mut times: Vec<_> = runs.iter().flat_map(|run| run.first_tokens.clone()).collect();
    times.sort_by(f64::total_cmp);
    Figures {
        cached: runs.iter().map(|run| run.cached as f64 / run.input as f64).sum::<f64>() / runs.len() as f64,
        p50: times[times.len() / 2],
        p95: times[times.len() * 95 / 100],
        ejections: runs.iter().filter(|run| run.has_ejected).count(),
    }
}

/// Compares one edge and four with the baseline. Times may be a tenth longer, which is the noise of three runs.
fn compare(setup: Setup, p95_ratio: f64, workload: fn(&mut Random) -> Workload) {
    let workloads = [1, 2, 3].map(|seed| workload(&mut Random(seed)));
    let baseline = measure(Setup { is_baseline: true, ..setup }, &workloads);
    for edges in [1, 4] {
        let ours = measure(Setup { edges, ..setup }, &workloads);
        let is_as_fast =
            ours.p50 <= baseline.p50 * 1.1 && ours.p95 <= (baseline.p95 * p95_ratio * 1.1).max(NEGLIGIBLE_S);
        assert!(
            is_as_fast && ours.cached >= baseline.cached * 0.95 && ours.ejections == 0,
            "{edges} edges: {ours:.3?}, baseline {baseline:.3?}"
        );
    }
}

fn unequal() -> Setup {
    Setup { hardware: [2.0, 2.0, 1.0, 1.0, 0.5, 0.5].map(|speed| Hardware { speed, ..USUAL }), ..DEFAULT }
}

/// REQ RTE-7
#[test]
fn agents_find_their_history() {
    compare(DEFAULT, 1.0, |random| agents(random, 12));
}

#[test]
fn agents_that_begin_alike_spread_over_the_replicas() {
    compare(DEFAULT, 0.5, |random| agents(random, 36));
}

#[test]
fn questions_find_their_document() {
    compare(DEFAULT, 1.0, documents);
}

#[test]
fn popular_prefixes_spread_no_further_than_their_load_needs() {
    compare(DEFAULT, 1.0, manuals);
}

#[test]
fn short_prompts_avoid_long_ones() {
    compare(DEFAULT, 0.8, chats);
}

#[test]
fn slower_replicas_get_less_work_and_stay_in_service() {
    compare(unequal(), 1.0, |random| agents(random, 12));
}

#[test]
fn a_replica_need_not_follow_the_latency_model() {
    compare(Setup { hardware: [IRREGULAR, USUAL, USUAL, USUAL, USUAL, USUAL], ..DEFAULT }, 1.0, |random| {
        agents(random, 12)
    });
}

#[test]
fn noisy_measurements_move_few_conversations() {
    let workloads = [1, 2, 3].map(|seed| agents(&mut Random(seed), 12));
    let [exact, noisy] = [0.0, 0.79].map(|jitter| measure(Setup { edges: 4, jitter, ..DEFAULT }, &workloads));
    assert!(noisy.cached >= exact.cached * 0.99, "{noisy:.3?}, {exact:.3?}");
}

#[test]
fn overload_does_not_scatter_conversations() {
    compare(Setup { hardware: [Hardware { speed: 0.1, slots: 4, ..USUAL }; 6], ..DEFAULT }, 1.0, |random| {
        agents(random, 12)
    });
}

/// Edges see neither first tokens nor cache misses here, so the tail may be somewhat longer than the baseline's.
#[test]
fn neither_streams_nor_reports_are_needed() {
    compare(Setup { streams: false, has_reports: false, ..unequal() }, 1.2, |random| agents(random, 12));
}

#[test]
fn rates_and_slots_are_learned_with_or_without_reports() {
    let workload = agents(&mut Random(1), 12);
    for (speed, slots, has_reports) in [(1.0, 2, true), (1.0, 2, false), (0.1, 4, true), (10.0, 32, false)] {
        let setup = Setup { hardware: [Hardware { speed, slots, ..USUAL }; 6], has_reports, ..DEFAULT };
        let learned = simulate(setup, &workload).speed.unwrap();
        let is_near = |rate: u32, real: f64| (0.75..1.33).contains(&(f64::from(rate) / real / speed));
        assert!(
            is_near(learned.prefill_tokens_per_s, 1e4) && is_near(learned.decode_tokens_per_s, 50.0),
            "{speed}: {learned:?}"
        );
        assert!(
            learned.slots == slots && learned.output_tokens == 40 && learned.input_tokens < 2_000,
            "{speed}: {learned:?}"
        );
    }
}

#[test]
fn a_server_that_prefills_in_parallel_has_more_capacity() {
    let [serial, parallel] = [1, 64].map(|lanes| {
        let setup = Setup { hardware: [Hardware { lanes, slots: 64, speed: 0.5, ..USUAL }; 6], ..DEFAULT };
        ModelSpeed::peak(simulate(setup, &chats(&mut Random(1))).speed.unwrap())
    });
    assert!(parallel > 3 * serial, "{parallel}, {serial}");
}
