//! A circuit breaker for one instance: closed, open, half-open, or latched for a human (RES-1, RES-5, RES-7).
//!
//! Half-open holds no slot that could be lost: a probe is due every second, whatever became of those before, and the
//! answer to any of them closes the breaker, however long it took. Calls that began before it opened say nothing.

use std::time::Duration;

use base::Mono;

use crate::{Backoff, Outcome, Trip, Window};

/// How long an instance is out. Short at first: a restarted model server is back within seconds.
const OUT: Backoff = Backoff { first: Duration::from_secs(1), cap: Duration::from_secs(30) };
/// After this long without an answer a closed one is probed (RES-5).
const PROBE_CLOSED: Duration = Duration::from_secs(15);

/// Between probes while half-open, and after a failure.
const PROBE_HALF_OPEN: Duration = Duration::from_secs(1);

/// Shares of calls after a return, two seconds each (RES-5: a tenth, doubling).
const WARM_UP: [f64; 4] = [0.1, 0.2, 0.4, 0.8];

/// Closed for this long, a breaker forgets that it was open.
const FORGIVEN: Duration = Duration::from_secs(30);

/// What operators may set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BreakerOptions {
    /// Limit of the 99th percentile of first bytes; 3 s (RES-1).
    pub slow: Duration,
    /// After how long a time of opening again and again it latches (RES-7 names two minutes); never, by default.
    pub latch_after: Option<Duration>,
}

impl Default for BreakerOptions {
    fn default() -> Self {
        Self { slow: Duration::from_secs(3), latch_after: None }
    }
}

/// Ties an outcome to the state in which its call began. Losing it harms nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pass(u64);

/// One instance's breaker.
#[derive(Clone, Debug)]
pub struct Breaker {
    latch_after: Option<Duration>,
    window: Window,
    state: State,
    generation: u64,
    /// Since when and how often it opened without being forgiven.
    trouble: Option<(Mono, u32)>,
    next_probe: Mono,
    /// Since its last answer a call has ended in a way that only a probe can judge.
    is_doubted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Closed {
        returned: Option<Mono>,
    },
    /// Half-open from the first probe on.
    Open(Trip),
    Latched,
}

impl Breaker {
    /// A closed breaker that lets all calls pass.
    #[must_use]
    pub fn new(options: BreakerOptions, now: Mono) -> Self {
        Self {
            latch_after: options.latch_after,
            window: Window::new(options.slow),
            state: State::Closed { returned: None },
            generation: 0,
            trouble: None,
            is_doubted: false,
            next_probe: now + PROBE_CLOSED,
        }
    }

    /// The share of calls that may be offered to the instance, 0 to 1.
    #[must_use]
    pub fn share(&self, now: Mono) -> f64 {
        match self.state {
            State::Closed { returned } => {
                let step = returned.and_then(|at| usize::try_from(now.since(at).as_secs() / 2).ok());
                step.and_then(|step| WARM_UP.get(step)).copied().unwrap_or(1.0)
            }
            State::Open(_) | State::Latched => 0.0,
        }
    }

    /// Why it is open or half-open, if it is.
    #[must_use]
    pub const fn tripped(&self) -> Option<Trip> {
        match self.state {
            State::Open(trip) => Some(trip),
            State::Closed { .. } | State::Latched => None,
        }
    }

    /// Whether it waits for [`Breaker::reset`].
    #[must_use]
    pub fn is_latched(&self) -> bool {
        self.state == State::Latched
    }

    /// The pass of a call that begins now.
    #[must_use]
    pub const fn pass(&self) -> Pass {
        Pass(self.generation)
    }

    /// When the next probe is due.
    #[must_use]
    pub const fn next_probe(&self) -> Mono {
        self.next_probe
    }

    /// A call ended without an outcome. If it was a probe, the next is due at once.
    pub fn abandon(&mut self, pass: Pass, now: Mono) {
        if pass == self.pass() && self.tripped().is_some() {
            self.next_probe = if base::mutant!(BreakerStuck) { Mono::FAR } else { now };
        }
    }

    /// Asks for a probe at once, however busy the instance is. Says whether something has failed since its last answer.
    pub fn doubt(&mut self, now: Mono) -> bool {
        if self.share(now) > 0.0 {
            (self.is_doubted, self.next_probe) = (true, now);
        }
        self.window.in_a_row() > 0
    }

    pub(crate) const fn is_doubted(&self) -> bool {
        self.is_doubted
    }

    pub(crate) fn configure(&mut self, options: BreakerOptions) {
        (self.latch_after, self.window) = (options.latch_after, Window::new(options.slow));
    }

    /// Whether a probe is to be made now: an inference of one token, or a caller's call.
    pub fn take_probe(&mut self, now: Mono) -> bool {
        let due = now >= self.next_probe && !self.is_latched();
        if due {
            self.next_probe = now + self.tripped().map_or(PROBE_CLOSED, |_| PROBE_HALF_OPEN);
        }
        due
    }

    /// Takes the outcome of a call or a probe. `draw` is any random number.
    pub fn record(&mut self, pass: Pass, outcome: Outcome, now: Mono, draw: u64) {
        self.judge(pass, outcome, true, now, draw);
    }

    /// Without a stand-in, an instance that answers most of its calls is better than none.
    pub(crate) fn judge(&mut self, pass: Pass, outcome: Outcome, has_stand_in: bool, now: Mono, draw: u64) {
        if pass != self.pass() {
            return;
        }
        self.is_doubted &= !matches!(outcome, Outcome::Answered(_));
        match self.state {
            State::Closed { .. } => {
                let trip = self.window.record(outcome, now);
                self.next_probe =
                    now + if self.window.in_a_row() == 0 { PROBE_CLOSED } else { PROBE_HALF_OPEN };
                if let Some(trip) =
                    trip.filter(|trip| has_stand_in || !matches!(trip, Trip::Burst | Trip::Timeouts))
                {
                    self.open(trip, now, draw);
                }
            }
            State::Open(_) if matches!(outcome, Outcome::Answered(_)) => self.close(now),
            State::Open(trip) => self.open(trip, now, draw),
            State::Latched => {}
        }
    }

    /// Opens it, for twice as long as the time before. `draw` is any random number.
    pub fn open(&mut self, trip: Trip, now: Mono, draw: u64) {
        match self.state {
            State::Latched => return,
            State::Closed { returned: Some(at) } if now.since(at) >= FORGIVEN => self.trouble = None,
            State::Closed { .. } | State::Open(_) => {}
        }
        let (since, round) = self.trouble.unwrap_or((now, 0));
        self.trouble = Some((since, round.saturating_add(1)));
        let latches = self.latch_after.is_some_and(|after| now.since(since) >= after);
        self.enter(if latches { State::Latched } else { State::Open(trip) });
        self.next_probe = now + OUT.wait(round, draw);
    }

    /// Keeps all calls and probes away until [`Breaker::reset`].
    pub fn latch(&mut self) {
        self.enter(State::Latched);
    }

    /// Closes it whatever its state, with a warm-up: a human released the latch, or the instance is new.
    pub fn reset(&mut self, now: Mono) {
        self.trouble = None;
        self.close(now);
    }

    pub(crate) const fn window(&self) -> &Window {
        &self.window
    }

    fn close(&mut self, now: Mono) {
        self.enter(State::Closed { returned: Some(now) });
        self.next_probe = now + PROBE_CLOSED;
    }

    fn enter(&mut self, state: State) {
        self.state = state;
        self.generation += 1;
        self.window.clear();
    }
}

#[cfg(test)]
mod tests;
