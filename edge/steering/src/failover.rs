//! Whether one edge trusts one pool at one site: up, suspect, down, probing, ramping (PLC-6, RES-1).
//!
//! Slowness and silence only make a site suspect; it takes failures, its own word or central's to put it down. Every
//! state but the latch is left by time and by probes that are due by time, so a lost probe holds nothing up.

use std::time::Duration;

use base::Mono;
use upstream::{Backoff, Outcome, Trip, Window};
use wire::regions::Status;

/// How long a site stays down before it is probed.
const HOLD: Backoff = Backoff { first: Duration::from_secs(5), cap: Duration::from_secs(300) };

/// Failed probes double the hold up to this round only (20 s): they cost no caller anything.
const PROBE_ROUNDS: u32 = 2;

/// Three falls within this time keep a site down for as long.
const FLAPPING: Duration = Duration::from_secs(600);

/// Answers in a row that restore trust.
const PROOF: u32 = 5;

/// The share of calls that a suspect site keeps, how long it stays suspect, and how long it takes to get the rest back.
const SUSPECT_SHARE: f64 = 0.25;
const SUSPECT_HOLD: Duration = Duration::from_secs(3);
const REGAIN: Duration = Duration::from_secs(5);

/// Caches are cold after a return.
const RAMP: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    /// How a call or a probe went, and when it began.
    Outcome(Outcome, Mono),
    /// It is slow or silent.
    Doubt,
    /// Central or the site itself says that it is down, or it is both silent and unreachable.
    Condemned,
    Tick,
    Latch,
    Release,
}

#[derive(Clone, Debug)]
pub(crate) struct Failover {
    status: Status,
    since: Mono,
    /// When time alone may end the status; while up, when all calls are back.
    until: Mono,
    window: Window,
    answers: u32,
    round: u32,
    /// The last falls, oldest first.
    falls: [Option<Mono>; 3],
    next_probe: Mono,
    is_reachable: bool,
}

impl Failover {
    pub(crate) fn new(slow: Duration) -> Self {
        Self {
            status: Status::Up,
            since: Mono::ZERO,
            until: Mono::ZERO,
            window: Window::new(slow),
            answers: 0,
            round: 0,
            falls: [None; 3],
            next_probe: Mono::ZERO,
            is_reachable: true,
        }
    }

    pub(crate) const fn status(&self) -> Status {
        self.status
    }

    pub(crate) const fn is_down(&self) -> bool {
        matches!(self.status, Status::Down | Status::Probing)
    }

    /// Whether the last that is known of it is something other than a failure of transport.
    pub(crate) const fn is_reachable(&self) -> bool {
        self.is_reachable
    }

    /// The share of its calls that it gets, 0 to 1.
    pub(crate) fn share(&self, now: Mono) -> f64 {
        match self.status {
            Status::Up if now >= self.until => 1.0,
            Status::Up => now.since(self.since).div_duration_f64(REGAIN).max(SUSPECT_SHARE),
            Status::Suspect => SUSPECT_SHARE,
            Status::Ramping if base::mutant!(ReturnUnramped) => 1.0,
            Status::Ramping => (1.0 - self.until.since(now).div_duration_f64(RAMP)).max(0.1),
            Status::Down | Status::Probing | Status::Latched => 0.0,
        }
    }

    pub(crate) fn take_probe(&mut self, now: Mono) -> bool {
        let pause = match self.status {
            Status::Suspect if self.answers < PROOF => Duration::from_millis(200),
            Status::Probing if self.answers < PROOF => Duration::from_secs(1),
            Status::Probing => Duration::from_secs(5),
            Status::Up | Status::Suspect | Status::Down | Status::Ramping | Status::Latched => return false,
        };
        let due = now >= self.next_probe;
        if due {
            self.next_probe = now + pause;
        }
        due
    }

    pub(crate) fn handle(&mut self, event: Event, now: Mono, draw: u64) {
        match event {
            Event::Latch => self.enter(Status::Latched, Duration::ZERO, now),
            Event::Release if self.share(now) <= 0.0 => {
                (self.falls, self.round) = ([None; 3], 0);
                self.enter(Status::Probing, Duration::ZERO, now);
            }
            Event::Condemned if self.share(now) > 0.0 => {
                self.is_reachable = false;
                self.fall(now, draw);
            }
            Event::Release | Event::Condemned => {}
            Event::Outcome(outcome, began) => self.record(outcome, began, now, draw),
            Event::Doubt => self.doubt(now),
            Event::Tick => self.advance(now),
        }
    }

    fn record(&mut self, outcome: Outcome, began: Mono, now: Mono, draw: u64) {
        if began < self.since && !matches!(self.status, Status::Up | Status::Suspect) {
            return;
        }
        let is_answer = matches!(outcome, Outcome::Answered(_));
        self.is_reachable = outcome != Outcome::Unreachable;
        self.answers = if is_answer { self.answers.saturating_add(1) } else { 0 };
        match self.status {
            Status::Probing if !is_answer => {
                self.enter(Status::Down, HOLD.wait(self.round.min(PROBE_ROUNDS), draw), now);
                self.round = self.round.max(PROBE_ROUNDS);
            }
            Status::Down | Status::Probing | Status::Latched => {}
            Status::Up | Status::Suspect | Status::Ramping => self.judge(outcome, now, draw),
        }
    }

    fn judge(&mut self, outcome: Outcome, now: Mono, draw: u64) {
        let trip = self.window.record(outcome, now);
        if self.window.in_a_row() == 0 {
            if self.window.is_slow(now) {
                self.doubt(now);
            }
            return;
        }
        let counts = self.window.counts(Window::SPAN, now);
        let fails_over = |percent| {
            counts.calls >= 20 && counts.failures >= 3 && counts.failures * 100 > counts.calls * percent
        };
        if matches!(trip, Some(Trip::Consecutive | Trip::FailureShare))
            || (self.status == Status::Ramping && fails_over(5))
        {
            self.fall(now, draw);
        } else if trip.is_some() || self.window.in_a_row() >= 2 || fails_over(10) {
            self.doubt(now);
        }
    }

    fn doubt(&mut self, now: Mono) {
        match self.status {
            Status::Suspect => self.until = now + SUSPECT_HOLD,
            Status::Up => self.enter(Status::Suspect, SUSPECT_HOLD, now),
            Status::Ramping => self.until = self.until.max(now + RAMP.mul_f64(1.0 - SUSPECT_SHARE)),
            Status::Down | Status::Probing | Status::Latched => {}
        }
    }

    fn advance(&mut self, now: Mono) {
        if now < self.until {
            return;
        }
        match self.status {
            Status::Suspect if self.answers >= PROOF => self.enter(Status::Up, REGAIN, now),
            Status::Down => self.enter(Status::Probing, self.flap_guard().since(now), now),
            Status::Probing if self.answers >= PROOF => {
                self.window.clear();
                self.enter(Status::Ramping, RAMP, now);
            }
            Status::Ramping => self.enter(Status::Up, Duration::ZERO, now),
            Status::Up => self.round = 0,
            Status::Suspect | Status::Probing | Status::Latched => {}
        }
    }

    fn fall(&mut self, now: Mono, draw: u64) {
        self.falls = [self.falls[1], self.falls[2], Some(now)];
        self.enter(Status::Down, HOLD.wait(self.round, draw), now);
        self.round = self.round.saturating_add(1);
    }

    /// Before when it may not return. It is probed meanwhile, so that it can serve calls that have no other site.
    fn flap_guard(&self) -> Mono {
        match self.falls {
            [Some(first), _, Some(last)] if last < first + FLAPPING => last + FLAPPING,
            [..] => Mono::ZERO,
        }
    }

    fn enter(&mut self, status: Status, span: Duration, now: Mono) {
        (self.status, self.since, self.until) = (status, now, now + span);
        (self.answers, self.next_probe) = (0, now);
    }
}
