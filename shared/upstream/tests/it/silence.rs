//! The silence detector under simulated traffic: how soon it finds a hang, with and without probes (REQ RES-11).

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, TenantName, Tokens};
use upstream::{CallWork, SilenceDetector, SilenceTicket, WaitOutcome};

use crate::workloads::Random;

const NEVER: f64 = 1e6;
const PROBE_S: f64 = 0.5;

#[test]
fn at_a_call_a_second_a_hang_is_left_in_ten_seconds() {
    for usual in [0.05, 1.0, 3.0] {
        let mut upstream = Upstream::default();
        let mut random = Random(1);
        assert!((0..2_000).all(|_| upstream.call(1.0, usual * random.log_normal(0.3))));
        let lost = upstream.calls_until_avoided(1.0);
        assert!(lost <= 10, "{lost} calls at {usual} s");
    }
}

#[test]
fn a_hang_takes_at_most_ten_calls_at_low_rates_also_if_clients_leave_or_nothing_was_ever_answered() {
    for (answers, patience, gap) in
        [(1, NEVER, 1.0), (99, NEVER, 5.0), (9, 60.0, 200.0), (0, 2.0, 1.0), (0, NEVER, 20.0)]
    {
        let lost = Upstream { patience, ..Upstream::after(answers) }.calls_until_avoided(gap);
        assert!((2..=10).contains(&lost), "{lost} calls after {answers} answers, {patience} s, {gap} s");
    }
}

#[test]
fn hard_questions_after_easy_ones_divert_nothing_and_cost_few_probes() {
    for has_probes in [true, false] {
        let mut upstream = Upstream { has_probes, ..Upstream::after(20) };
        assert!((0..200).all(|_| upstream.call(3.0, 70.0)));
        assert!(upstream.probes <= 5, "{}", upstream.probes);
    }
}

#[test]
fn probes_of_a_hang_are_few_and_bring_traffic_back_even_to_a_slower_upstream() {
    let mut upstream = Upstream::after(99);
    upstream.calls_until_avoided(1.0);
    assert!((0..600).all(|_| !upstream.call(1.0, NEVER)) && upstream.probes < 40, "{}", upstream.probes);
    upstream.probe_s = PROBE_S;
    let last_diverted = (0..600).filter(|_| !upstream.call(1.0, 20.0)).max();
    assert!(last_diverted < Some(21), "{last_diverted:?}");
}

#[test]
fn without_probes_one_tenant_diverts_only_itself_and_two_divert_all() {
    let mut upstream = Upstream { has_probes: false, patience: 20.0, ..Upstream::after(99) };
    for (tenant, is_for_all) in [("one", false), ("two", true)] {
        upstream.tenant = tenant.parse().unwrap();
        assert!((0..1_000).filter(|_| upstream.call(1.0, NEVER)).count() < 40);
        assert_eq!(upstream.detector.is_avoided_by(&"other".parse().unwrap(), at(upstream.now)), is_for_all);
    }
    assert!((0..600).filter(|_| !upstream.call(1.0, 0.1)).max() < Some(300));
}

/// An edge's view of an upstream that has an alternative. Times are in seconds.
pub(crate) struct Upstream {
    detector: SilenceDetector,
    /// By their time and their number.
    events: BTreeMap<(Mono, u32), Event>,
    scheduled: u32,
    pub(crate) now: f64,
    patience: f64,
    pub(crate) tenant: TenantName,
    has_probes: bool,
    pub(crate) probe_s: f64,
    pub(crate) probes: u32,
}

enum Event {
    CallEnds(SilenceTicket, WaitOutcome),
    /// With the time at which a call asked for it.
    ProbeIsDue(Mono),
    ProbeIsAnswered,
}

impl Default for Upstream {
    fn default() -> Self {
        Self {
            detector: SilenceDetector::default(),
            events: BTreeMap::new(),
            scheduled: 0,
            now: 0.0,
            patience: NEVER,
            tenant: "one".parse().unwrap(),
            has_probes: true,
            probe_s: PROBE_S,
            probes: 0,
        }
    }
}

impl Upstream {
    fn after(quick_answers: u32) -> Self {
        let mut upstream = Self::default();
        assert!((0..quick_answers).all(|_| upstream.call(1.0, 0.05)));
        upstream
    }

    /// Offers a call after `gap`. Returns whether the upstream gets it.
    pub(crate) fn call(&mut self, gap: f64, takes: f64) -> bool {
        self.now += gap;
        let now = at(self.now);
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= now) {
            match entry.remove_entry() {
                ((ended, _), Event::CallEnds(ticket, outcome)) => self.detector.end(ticket, outcome, ended),
                ((due, _), Event::ProbeIsDue(asked)) => {
                    if self.detector.begin_probe(asked, Duration::from_secs(5), due) {
                        self.probes += 1;
                        self.schedule(due + Duration::from_secs_f64(self.probe_s), Event::ProbeIsAnswered);
                    }
                }
                ((ended, _), Event::ProbeIsAnswered) => self.detector.end_probe(WaitOutcome::Answered, ended),
            }
        }
        let is_sent = !self.detector.is_avoided_by(&self.tenant, now);
        if let Some(due) =
            self.has_probes.then(|| self.detector.take_probe(Duration::from_secs(2), now)).flatten()
        {
            self.schedule(due, Event::ProbeIsDue(now));
        }
        if is_sent {
            let ticket = self.detector.begin(&self.tenant, CallWork::new(false, Tokens(10), false), now);
            let outcome = if takes < self.patience { WaitOutcome::Answered } else { WaitOutcome::Abandoned };
            self.schedule(at(self.now + takes.min(self.patience)), Event::CallEnds(ticket, outcome));
        }
        is_sent
    }

    /// Lets the upstream hang, with the calls that it has.
    fn calls_until_avoided(&mut self, gap: f64) -> u32 {
        self.events.retain(|(ends, _), _event| *ends <= at(self.now + 0.1));
        self.probe_s = NEVER;
        (0..9_999).find(|_| !self.call(gap, NEVER)).unwrap()
    }

    fn schedule(&mut self, at: Mono, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }
}

pub(crate) fn at(seconds: f64) -> Mono {
    Mono::ZERO + Duration::from_secs_f64(seconds)
}
