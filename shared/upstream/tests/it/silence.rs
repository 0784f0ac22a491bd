//! The silence detector under simulated traffic: how soon it finds a hang, and how rarely it errs (REQ RES-11).

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, TenantName, Tokens};
use upstream::{CallWork, SilenceDetector, SilenceTicket, Suspicion, WaitOutcome};

use crate::workloads::Random;

const DAY: f64 = 86_400.0;
const NEVER: f64 = 1e6;

/// Draws an answer's time, in seconds, for a call that is sent at the given second.
type AnswerTime = fn(&mut Random, f64) -> f64;

const HEALTHY: [(&str, AnswerTime); 8] = [
    ("0.1 s", |_, _| 0.1),
    ("log-normal around 5 s", |random, _| 5.0 * random.log_normal(1.5)),
    ("log-uniform", |random, _| 0.1 * 6_000_f64.powf(random.between(0.0, 1.0))),
    ("uniform", |random, _| random.between(0.1, 600.0)),
    ("2 % take 10 minutes", |random, _| if random.next().is_multiple_of(50) { 600.0 } else { 0.1 }),
    ("10 % take 10 minutes", |random, _| if random.next().is_multiple_of(10) { 600.0 } else { 0.1 }),
    ("half take 10 minutes", |random, _| if random.next().is_multiple_of(2) { 600.0 } else { 0.1 }),
    ("1 s, and 20 s from noon", |random, now| {
        random.log_normal(0.3) * if now < DAY / 2.0 { 1.0 } else { 20.0 }
    }),
];

#[test]
#[expect(clippy::print_stdout, reason = "the figures are shown with --nocapture")]
fn a_healthy_day_diverts_at_most_one_call_in_a_thousand() {
    let mut worst = 0.0_f64;
    for (seed, (name, answer_time)) in (1..).zip(HEALTHY) {
        for (per_s, patience) in [(0.02, NEVER), (0.2, NEVER), (0.2, 60.0), (1.0, NEVER)] {
            let mut upstream = Upstream::new(patience);
            let mut random = Random(seed);
            let mut calls = 0.0;
            let mut diverted = 0.0;
            while upstream.now < DAY {
                let takes = answer_time(&mut random, upstream.now).clamp(0.1, 600.0);
                diverted += f64::from(!upstream.call(-random.between(0.0, 1.0).ln() / per_s, takes));
                calls += 1.0;
            }
            println!("{name}, {per_s}/s, clients wait {patience} s: {diverted} of {calls}");
            worst = worst.max(diverted / calls);
        }
    }
    assert!(worst <= 0.001, "{worst}");
}

#[test]
fn at_a_call_a_second_a_hang_is_found_in_ten_seconds_or_three_usual_times() {
    for usual in [0.05, 1.0, 3.0, 10.0, 60.0, 300.0] {
        let mut upstream = Upstream::new(NEVER);
        let mut random = Random(1);
        for _call in 0..2_000 {
            upstream.call(1.0, usual * random.log_normal(0.3));
        }
        upstream.open.clear();
        let lost = upstream.calls_until_avoided(1.0);
        assert!(f64::from(lost) <= (3.0 * usual).max(10.0), "{lost} calls at {usual} s");
    }
}

#[test]
fn a_hang_takes_at_most_ten_calls_at_low_rates_also_if_clients_leave_or_nothing_was_ever_answered() {
    for (answers, patience, gap) in
        [(1, NEVER, 1.0), (99, NEVER, 5.0), (99, 0.5, 1.0), (9, 60.0, 200.0), (0, 2.0, 1.0), (0, NEVER, 20.0)]
    {
        let mut upstream = Upstream::after(answers, patience);
        let lost = upstream.calls_until_avoided(gap);
        assert!((3..=10).contains(&lost), "{lost} calls after {answers} answers, {patience} s, {gap} s");
    }
    assert!(Upstream { work: work(true, 10, false), ..Upstream::new(NEVER) }.calls_until_avoided(1.0) <= 10);
}

#[test]
fn reasoning_a_long_input_and_a_burst_of_long_answers_are_no_hang() {
    for (work, takes) in [(work(false, 10, true), 80.0), (work(false, 200_000, false), 35.0)] {
        let mut upstream = Upstream { work, ..Upstream::after(99, NEVER) };
        assert!((0..300).all(|_| upstream.call(1.0, takes)), "{work:?}");
    }
    let mut upstream = Upstream::after(99, NEVER);
    assert!((0..40).all(|_| upstream.call(0.01, 600.0)) && upstream.call(100.0, 0.1));
}

#[test]
fn one_tenant_diverts_only_itself_and_two_divert_all() {
    let mut upstream = Upstream::after(99, 30.0);
    for (tenant, advice) in [("one", Suspicion::None), ("two", Suspicion::Avoid)] {
        upstream.tenant = tenant.parse().unwrap();
        assert!((0..1_000).filter(|_| upstream.call(1.0, NEVER)).count() < 60);
        assert_eq!(upstream.detector.suspicion(&"other".parse().unwrap(), at(upstream.now)), advice);
    }
}

#[test]
fn trials_are_few_and_bring_traffic_back_even_to_a_slower_upstream() {
    for (takes, within_s) in [(0.1, 21), (20.0, 200)] {
        let mut upstream = Upstream::after(99, NEVER);
        assert!((0..600).filter(|_| upstream.call(1.0, NEVER)).count() < 40);
        let last_diverted = (0..600).filter(|_| !upstream.call(1.0, takes)).max();
        assert!(last_diverted < Some(within_s), "{last_diverted:?}");
    }
}

/// An upstream that has an alternative. Times are in seconds.
struct Upstream {
    detector: SilenceDetector,
    /// By their end and their start.
    open: BTreeMap<(Mono, Mono), (SilenceTicket, WaitOutcome)>,
    now: f64,
    patience: f64,
    tenant: TenantName,
    work: CallWork,
}

impl Upstream {
    fn new(patience: f64) -> Self {
        Self {
            detector: SilenceDetector::default(),
            open: BTreeMap::new(),
            now: 0.0,
            patience,
            tenant: "one".parse().unwrap(),
            work: work(false, 10, false),
        }
    }

    fn after(quick_answers: u32, patience: f64) -> Self {
        let mut upstream = Self::new(patience);
        assert!((0..quick_answers).all(|_| upstream.call(1.0, 0.05)));
        upstream.now += 1.0;
        upstream
    }

    /// Offers a call after `gap`. Returns whether the upstream gets it.
    fn call(&mut self, gap: f64, takes: f64) -> bool {
        self.now += gap;
        let now = at(self.now);
        while let Some(entry) = self.open.first_entry().filter(|entry| entry.key().0 <= now) {
            let ((ended, _began), (ticket, outcome)) = entry.remove_entry();
            self.detector.end(ticket, outcome, ended);
        }
        if self.detector.suspicion(&self.tenant, now) == Suspicion::Avoid {
            self.detector.record_diverted();
            return false;
        }
        let ticket = self.detector.begin(&self.tenant, self.work, now);
        let answered = at(self.now + takes);
        let left = at(self.now + self.patience).min(ticket.trial_deadline().unwrap_or(Mono::FAR));
        let outcome = if answered < left { WaitOutcome::Answered } else { WaitOutcome::Abandoned };
        self.open.insert((answered.min(left), now), (ticket, outcome));
        true
    }

    fn calls_until_avoided(&mut self, gap: f64) -> u32 {
        (0..9_999).find(|_| !self.call(gap, NEVER)).unwrap()
    }
}

fn work(is_stream: bool, input: u64, reasons: bool) -> CallWork {
    CallWork::new(is_stream, Tokens(input), None, reasons)
}

fn at(seconds: f64) -> Mono {
    Mono::ZERO + Duration::from_secs_f64(seconds)
}
