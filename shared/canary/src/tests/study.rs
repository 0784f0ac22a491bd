//! Simulated rollouts with the real assignment, monitors and judge.
//!
//! Each rollout has steps of 10, 25 and 50 %, with 10,000 requests each and a look after every 100. Each user uses both edges of
//! one of two regions. Users differ in latency and cost; 2 % fail twelve times as often as the rest, and 5 % get bad answers sixty
//! times as often. Both models fail five times as often during an incident in one region in each step.
//!
//! The judge's constants were chosen on the first workload, with other seeds. `cargo test -p canary -- --ignored --nocapture`
//! prints the results.

use std::ops::Range;
use std::time::Duration;

use base::NanoUsd;
use wire::catalog::rollout::RolloutCheck;
use wire::rollout::Arm;

use super::{acme, rollout};
use crate::assignment::mix;
use crate::{Answer, ArmMonitor, Assignment, Findings, Gate, Observation, Outcome, Subject};

const REGIONS: usize = 2;
const EDGES_PER_REGION: usize = 2;
/// The shares of the steps, in hundredths of a percent.
const STEPS: [u16; 3] = [1_000, 2_500, 5_000];
const CALLS_PER_STEP: u32 = 10_000;
const CALLS_PER_LOOK: u32 = 100;
/// The seeds with which the judge's constants were chosen, and others. Tune nothing on the latter.
const TUNING_SEEDS: Range<u64> = 0..1_000;
const HELD_OUT_SEEDS: Range<u64> = 7_000_000..7_001_000;

/// The users of a simulated rollout.
struct Workload {
    name: &'static str,
    users: usize,
    /// The inverse distribution function of the calls' users: from a point in `0..1` to a rank below `users`.
    rank: fn(f64) -> f64,
    /// The baseline's mean rate of failures outside incidents.
    failure_rate: f64,
}

/// The workload with which the judge's constants were chosen. The largest user sends 9 % of the calls.
const ZIPF: Workload =
    Workload { name: "Zipf", users: 2_000, rank: |point| 2_001_f64.powf(point) - 1.0, failure_rate: 0.01 };

/// A power law with exponent 1.5: the largest user sends 32 % of the calls, and the ten largest 75 %.
const HEAVY_USERS: Workload = Workload {
    name: "heavy users",
    users: 200,
    rank: |point| (1.0 - point * (1.0 - 201_f64.sqrt().recip())).powi(-2) - 1.0,
    failure_rate: 0.03,
};

const RARE_FAILURES: Workload =
    Workload { name: "rare failures", users: 10_000, rank: |point| point * 10_000.0, failure_rate: 0.002 };

struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(1);
        mix(self.0)
    }

    fn uniform(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1_u64 << 53) as f64
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.uniform() < probability
    }

    /// A log-logistic factor with median 1. A tenth of the values exceed `9^spread`.
    fn factor(&mut self, spread: f64) -> f64 {
        let point = self.uniform().clamp(1e-4, 1.0 - 1e-4);
        (point / (1.0 - point)).powf(spread)
    }
}

/// The properties of one user's calls, which are the same at both models.
struct User {
    region: usize,
    /// Scales the time to the first byte and the cost.
    size: f64,
    /// Scales the rates of failures and cut streams.
    fragility: f64,
    /// The rate of each kind of bad answer.
    bad_answers: f64,
}

impl User {
    fn draw(random: &mut Random) -> Self {
        Self {
            region: usize::from(random.chance(0.3)),
            size: random.factor(0.5),
            fragility: if random.chance(0.02) { 10.0 } else { 0.82 },
            bad_answers: if random.chance(0.05) { 0.3 } else { 0.005 },
        }
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a small positive cost")]
    fn call(&self, arm: Arm, failure_rate: f64, random: &mut Random) -> Observation {
        let size = self.size * random.factor(0.3);
        let first_byte = Duration::from_secs_f64(0.3 * size * (1 + self.region) as f64);
        let outcome = if random.chance(failure_rate * self.fragility) {
            // Failures are independent, so the baseline nearly always takes over.
            if arm == Arm::Canary { Outcome::Replaced } else { Outcome::Failed }
        } else if random.chance(0.002 * self.fragility) {
            Outcome::Cut(first_byte)
        } else {
            let answer = Answer {
                time_per_token: Some(Duration::from_secs_f64(0.02 * random.factor(0.15))),
                cost: Some(NanoUsd((1e6 * size) as u64)),
                is_empty: Some(random.chance(self.bad_answers)),
                is_truncated: Some(random.chance(self.bad_answers)),
                has_malformed_tool_call: random.chance(0.3).then(|| random.chance(self.bad_answers)),
            };
            Outcome::Complete(first_byte, answer)
        };
        Observation { is_stream: true, has_failed_attempt: false, outcome }
    }
}

/// The end of one simulated rollout.
#[derive(Debug, Default)]
struct Run {
    /// The canary's calls until the abort, and the check that caused it; no check if the canary was unavailable.
    abort: Option<(u32, Option<RolloutCheck>)>,
    /// Whether the gate of the last step opened.
    is_promotable: bool,
}

/// Runs all steps, whether or not their gates open. The canary fails `factor` times as often as the baseline.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a small positive rank")]
fn simulate(workload: &Workload, seed: u64, factor: f64) -> Run {
    let mut random = Random(mix(seed));
    let tenant = acme();
    let users: Vec<_> = (0..workload.users).map(|_| User::draw(&mut random)).collect();
    let mut monitors: Vec<_> = (0..REGIONS * EDGES_PER_REGION).map(|_| ArmMonitor::default()).collect();
    let mut rollout = rollout(random.next(), 0);
    let mut canary_calls = 0;
    let mut run = Run::default();
    for share in STEPS {
        rollout.share = share;
        run.is_promotable = false;
        monitors.iter_mut().for_each(ArmMonitor::begin_period);
        for call in 1..=CALLS_PER_STEP {
            let rank = ((workload.rank)(random.uniform()) as usize).min(workload.users - 1);
            let user = &users[rank];
            let subject = Subject::EndUser(rank as u64);
            let assignment = Assignment::of(&rollout, &tenant, subject);
            let is_canary = assignment.arm == Arm::Canary;
            let is_incident = user.region == 1 && (6_000..6_500).contains(&call);
            let rate = workload.failure_rate
                * if is_canary { factor } else { 1.0 }
                * if is_incident { 5.0 } else { 1.0 };
            let monitor = &mut monitors[user.region * EDGES_PER_REGION + usize::from(random.chance(0.5))];
            let _bad =
                monitor.record(assignment, &user.call(assignment.arm, rate, &mut random), &rollout.checks);
            canary_calls += u32::from(is_canary);
            if monitor.is_canary_unavailable() {
                return Run { abort: Some((canary_calls, None)), ..run };
            }
            if call % CALLS_PER_LOOK == 0 {
                let reports =
                    monitors.iter().enumerate().map(|(at, one)| (at / EDGES_PER_REGION, one.counts()));
                let findings = Findings::of(share, reports);
                if let Some(check) = findings.failed_check(&rollout.checks) {
                    return Run { abort: Some((canary_calls, Some(check))), ..run };
                }
                run.is_promotable |=
                    Gate { min_calls: 200, max_harm: 200 }.check(&findings, &rollout.checks).is_none();
            }
        }
    }
    run
}

/// The canary's calls until each abort, sorted.
#[expect(clippy::print_stdout, reason = "the figures of the documentation")]
fn study(workload: &Workload, seeds: Range<u64>, factor: f64) -> Vec<u32> {
    let name = workload.name;
    let first = seeds.start;
    let runs: Vec<_> = seeds.map(|seed| simulate(workload, seed, factor)).collect();
    let mut calls: Vec<_> = runs.iter().filter_map(|run| Some(run.abort?.0)).collect();
    calls.sort_unstable();
    let by_failures =
        runs.iter().filter(|run| matches!(run.abort, Some((_, Some(RolloutCheck::Failures))))).count();
    println!(
        "{name}, seeds from {first}, {factor} times the failures: {} of {} aborted ({by_failures} by the check of failures), median {:?} and 90th percentile {:?} calls; {} promotable",
        calls.len(),
        runs.len(),
        calls.get(runs.len() / 2),
        calls.get(runs.len() * 9 / 10),
        runs.iter().filter(|run| run.abort.is_none() && run.is_promotable).count(),
    );
    calls
}

/// REQ RTE-13
#[test]
#[ignore = "simulates 4,000 rollouts"]
fn of_a_thousand_rollouts_few_healthy_ones_are_aborted_and_bad_ones_early() {
    assert!(study(&ZIPF, TUNING_SEEDS, 1.0).len() <= 10);
    assert!(study(&ZIPF, TUNING_SEEDS, 5.0)[500] <= 300);
    assert!(study(&ZIPF, TUNING_SEEDS, 50.0)[500] <= 30);
    assert!(study(&ZIPF, TUNING_SEEDS, 2.0).len() > 500);
}

/// The thresholds bound the false aborts of three steps by 3 × (1/400 + 7/3,000), or 14.5 of 1,000.
#[test]
#[ignore = "simulates 9,000 rollouts"]
fn on_held_out_seeds_and_workloads_false_aborts_stay_within_their_bound() {
    let results = [ZIPF, HEAVY_USERS, RARE_FAILURES].map(|workload| {
        (workload.name, [1.0, 5.0, 50.0].map(|factor| study(&workload, HELD_OUT_SEEDS, factor).len()))
    });
    for (name, [healthy, worse, broken]) in results {
        assert!(healthy <= 14 && worse > 500 && broken >= 990, "{name}: {healthy}, {worse}, {broken}");
    }
}

#[test]
fn a_few_healthy_rollouts_pass_and_a_few_bad_ones_are_aborted() {
    assert_eq!(study(&ZIPF, 0..5, 1.0), [0; 0]);
    assert_eq!(study(&ZIPF, 0..10, 5.0).len(), 10);
}
