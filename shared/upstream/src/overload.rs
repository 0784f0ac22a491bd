//! Tells an overloaded queue from one that absorbs a burst.
//!
//! As in controlled delay (RFC 8289), only a delay that stays above a target counts. In addition the backlog must keep growing,
//! or clients must give up: a burst, or a fixed pool of patient workers, can wait long at a slow model and lose nothing.
//! The first sign of overload reverses the order of service (adaptive LIFO), which refuses nobody. Shedding starts when the
//! signs have lasted for three more seconds.

use std::time::Duration;

use base::Mono;

/// A queue whose oldest call is younger is healthy. Also the least time between two signs of overload.
pub const TARGET_DELAY: Duration = Duration::from_secs(1);
/// The growth, or the number of abandoned calls, that makes a sign.
const CALLS_PER_SIGN: usize = 3;
const SIGNS_TO_SHED: u32 = 4;
/// While no clients give up, shedding needs a sign for each such part of the time that calls may wait.
const PATIENCE_PER_SIGN: Duration = Duration::from_secs(5);
/// Overload ends after this time and this many served calls without a sign. The count adapts the time to a slow model.
const CALM: (Duration, usize) = (Duration::from_secs(3), 8);
/// A lower rate of service counts as this many calls a second.
const MIN_RATE: usize = 16;

/// The state of one queue since it was last empty.
#[derive(Clone, Copy, Debug, Default)]
pub struct OverloadDetector {
    signs: u32,
    /// Whether clients that gave up were among the signs.
    has_lost_clients: bool,
    /// The time of the last sign, or of the end of the last calm period.
    since: Mono,
    /// The calls that were served, and that were abandoned, after `since`.
    served: usize,
    abandoned: usize,
    /// Calls that left without a response. With the waiting ones they are the backlog.
    lost: usize,
    /// The backlog from which growth is measured.
    mark: usize,
    /// The most calls that were in a server's own queue while it moved to the edges' queues.
    transferable: usize,
    /// Served calls a second, as of the last sign.
    rate: usize,
}

impl OverloadDetector {
    /// Records an arrival behind `waiting` calls, the oldest of which has waited for `delay`. Returns whether to shed the calls
    /// that are late. Only arrivals shed, so whatever waits when the load ends is served. While clients are patient, a backlog
    /// that may only have moved here from a server is not shed.
    pub fn on_arrival(&mut self, waiting: usize, delay: Duration, now: Mono) -> bool {
        let backlog = waiting + 1 + self.lost;
        if self.signs == 0 && delay < TARGET_DELAY {
            self.mark = self.mark.max(backlog);
        }
        let is_growing = backlog > self.mark;
        let is_deserted = self.abandoned >= CALLS_PER_SIGN && self.abandoned * 4 > self.served;
        if (backlog >= self.mark + CALLS_PER_SIGN || is_deserted)
            && (self.signs == 0 || now.since(self.since) >= TARGET_DELAY)
            && !base::mutant!(OverloadIgnored)
        {
            let signs = self.signs.saturating_add(1);
            let has_lost_clients = self.has_lost_clients || is_deserted;
            *self = Self {
                signs,
                has_lost_clients,
                since: now,
                mark: backlog,
                lost: self.lost,
                transferable: self.transferable,
                rate: self.rate_at(now),
                ..Self::default()
            };
        }
        is_growing && self.is_shedding() && (self.has_lost_clients || backlog > self.transferable)
    }

    /// The rate falls slowly, so that one pause of the process changes it little.
    fn rate_at(&self, now: Mono) -> usize {
        let millis =
            usize::try_from(now.since(self.since).max(TARGET_DELAY).as_millis()).unwrap_or(usize::MAX);
        (self.served.saturating_mul(1_000) / millis).max(self.rate - self.rate / 4).max(MIN_RATE)
    }

    /// The served calls a second, if the queue cannot catch up: it already loses calls, or its backlog would take a fifth of
    /// `patience` to serve.
    pub(crate) fn rate_if_behind(&self, waiting: usize, patience: Duration) -> Option<usize> {
        let backlog_s = ((waiting + self.lost) / self.rate.max(1)) as u64;
        let is_behind = (self.lost > 0 && self.outlasts(patience))
            || backlog_s * PATIENCE_PER_SIGN.as_secs() >= patience.as_secs();
        (self.is_shedding() && is_behind).then_some(self.rate)
    }

    pub fn on_served(&mut self, now: Mono) {
        self.served += 1;
        if now.since(self.since) >= CALM.0 && self.served >= CALM.1 {
            let mark = self.mark.saturating_sub(if self.signs > 0 { self.lost } else { 0 });
            *self = Self { since: now, mark, ..Self::default() };
        }
    }

    /// Records that a place in the server's own queue has moved to this one, which is no growth of the backlog. That queue held
    /// `excess` calls of all edges, and their clients may all come to this edge next.
    pub(crate) fn on_transfer(&mut self, excess: usize) {
        self.mark += 1;
        self.transferable = self.transferable.max(excess);
    }

    /// Records a call that the queue refused or shed.
    pub const fn on_shed(&mut self) {
        self.lost += 1;
    }

    /// Records a call whose client left, or whose deadline passed.
    pub const fn on_abandoned(&mut self) {
        self.lost += 1;
        self.abandoned += 1;
    }

    /// Whether the newest call goes first, since its client is the most likely to wait for the response.
    pub const fn is_overloaded(&self) -> bool {
        self.signs > 0
    }

    /// Whether the overload has lasted long enough to shed calls that may wait for `patience`.
    pub fn outlasts(&self, patience: Duration) -> bool {
        self.has_lost_clients || PATIENCE_PER_SIGN.saturating_mul(self.signs) >= patience
    }

    pub const fn is_shedding(&self) -> bool {
        self.signs >= SIGNS_TO_SHED
    }
}
