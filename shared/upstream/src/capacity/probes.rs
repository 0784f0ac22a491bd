//! Finds out with probes of one token whether a server without gauges has a queue, long before calls' times would tell.
//!
//! A server starts its requests in order. While a probe waits, so do all later calls. And a probe that is answered before
//! any call has ended found a free slot.

use std::time::Duration;

use base::Mono;

/// The least load at which a burst is probed. Further probes follow at each doubling.
const FIRST_LOAD: u32 = 8;
/// How long a load that was probed needs no other probe.
const LOAD_TTL: Duration = Duration::from_secs(600);
/// The least wait of two probes that shows a queue in a burst.
const MIN_BURST_WAIT: Duration = Duration::from_secs(2);
/// The wait of a probe that stops a limit from growing.
const MIN_WAIT: Duration = Duration::from_millis(400);
/// Probes at a limit take at most one part in this many of the server's time.
const COST_RATIO: u32 = 12;
/// Another edge's call may have ended unnoticed, so one probe that finds a free slot is not enough.
const MIN_FREE: u32 = 2;
/// The time that a probe has to refute a queue which calls' times suggest, and the time after which it is asked again.
const REFUTATION_TIME: Duration = Duration::from_secs(1);
const SUSPICION_TTL: Duration = Duration::from_secs(120);

/// The probes of one replica's queue.
#[derive(Clone, Debug, Default)]
pub(super) struct QueueProbes {
    /// The unanswered probes that no later call has overtaken, oldest first.
    waiting: Vec<WaitingProbe>,
    /// The load at which a burst gets its next probe, and until when that holds.
    next_load: (u32, Mono),
    next_at_limit: Mono,
    fastest: Option<Duration>,
    /// The probes that found a free slot since one had to wait.
    free: u32,
    /// The running calls that the last probe measured, if the limit comes from a burst. A burst gives only an upper bound, and
    /// no times of calls that did not wait.
    pub(super) running: Option<u32>,
    /// When calls' times first suggested a queue.
    suspected: Option<Mono>,
}

#[derive(Clone, Copy, Debug)]
struct WaitingProbe {
    sent: Mono,
    calls_ahead: u32,
    /// Whether a call has ended since.
    follows_an_end: bool,
    /// The calls that have succeeded since.
    successes: u32,
    /// The fewest running calls that it can show. Within a burst, `calls_ahead` lacks those of other edges.
    least_running: u32,
}

impl QueueProbes {
    /// Returns whether a call that makes `calls` at a replica without a limit should be followed by a probe.
    pub(super) fn take_in_burst(&mut self, calls: u32, now: Mono) -> bool {
        let (load, until) = self.next_load;
        let is_due = calls >= if now < until { load } else { FIRST_LOAD };
        if is_due {
            (self.next_load, self.running) = ((calls.saturating_mul(2), now + LOAD_TTL), None);
        }
        is_due
    }

    /// Returns whether a replica at its limit should get a probe.
    pub(super) fn is_due_at_limit(&self, now: Mono) -> bool {
        self.waiting.is_empty() && now >= self.next_at_limit
    }

    /// Records that calls' times suggest a queue. Returns whether no probe has refuted that in time.
    pub(super) fn confirm_queue(&mut self, now: Mono) -> bool {
        self.suspected.take_if(|since| now >= *since + SUSPICION_TTL);
        self.suspected.get_or_insert(now);
        self.suspected.take_if(|since| now >= *since + REFUTATION_TIME).is_some()
    }

    /// Returns whether a probe could still refute a queue.
    pub(super) fn is_due_to_refute(&self, now: Mono) -> bool {
        self.waiting.is_empty() && self.suspected.is_some_and(|since| now < since + REFUTATION_TIME)
    }

    /// Returns whether a probe that `took` this long refutes the suspected queue, which would be a large part of a `usual` call.
    pub(super) fn refute_queue(&mut self, took: Duration, usual: Duration) -> bool {
        self.suspected.take_if(|_| took * 8 < usual).is_some()
    }

    pub(super) fn begin(&mut self, calls_ahead: u32, now: Mono) {
        let least_running = if self.running.is_some() { 1 } else { FIRST_LOAD / 2 };
        self.waiting.push(WaitingProbe {
            sent: now,
            calls_ahead,
            follows_an_end: false,
            successes: 0,
            least_running,
        });
        self.next_at_limit = Mono::FAR;
    }

    /// Records the end of the probe that was `sent` then. Returns whether the server has been seen to have room.
    pub(super) fn end(&mut self, sent: Mono, is_answered: bool, now: Mono) -> bool {
        let own = self.waiting.iter().position(|probe| probe.sent == sent).map(|at| self.waiting.remove(at));
        let took = now.since(sent);
        self.next_at_limit = now + took * COST_RATIO / own.map_or(1, |probe| probe.calls_ahead.max(1));
        if is_answered {
            self.fastest = Some(self.fastest.map_or(took, |fastest| fastest.min(took)));
            self.on_response(sent);
        }
        let is_free = is_answered && own.is_some_and(|probe| !probe.follows_an_end);
        // A quick probe during which a call ended shows neither room nor a queue.
        let has_waited = !is_answered || self.fastest.is_some_and(|fastest| took > fastest * 2);
        self.free = if has_waited && !is_free { 0 } else { self.free.saturating_add(is_free.into()) };
        is_free && self.free >= MIN_FREE
    }

    /// Records the response to a call that `began` then, which shows that earlier probes wait in no queue of the replica.
    pub(super) fn on_response(&mut self, began: Mono) {
        self.waiting.retain(|probe| probe.sent >= began);
    }

    pub(super) fn on_end(&mut self) {
        self.waiting.iter_mut().for_each(|probe| probe.follows_an_end = true);
    }

    pub(super) fn on_success(&mut self) {
        self.waiting.iter_mut().for_each(|probe| probe.successes = probe.successes.saturating_add(1));
    }

    /// The calls that the server runs at once, if the probe that was `sent` then is answered now: it has waited for the others.
    /// It is the higher of two measurements, because one may have met a cluster's busiest worker.
    pub(super) fn measure_running(&mut self, sent: Mono) -> Option<u32> {
        let probe = self.waiting.iter().find(|probe| probe.sent == sent)?;
        let running =
            probe.calls_ahead.saturating_sub(probe.successes).saturating_add(1).max(probe.least_running);
        Some(std::mem::replace(self.running.as_mut()?, running).max(running))
    }

    /// Whether a probe has been waiting for a while.
    pub(super) fn is_waiting(&self, now: Mono) -> bool {
        self.waiting.first().is_some_and(|probe| now >= probe.sent + MIN_WAIT)
    }

    /// The most calls that run, if two probes wait for longer than a probe or else a `usual` call should take.
    pub(super) fn running_in_burst(&mut self, usual: Duration, now: Mono) -> Option<u32> {
        let [first, second, ..] = self.waiting.as_slice() else { return None };
        let longest = MIN_BURST_WAIT.max(self.fastest.map_or(usual, |fastest| fastest.min(usual)) * 2);
        let running = (now >= second.sent + longest).then_some(first.calls_ahead)?;
        // The next burst is probed again.
        (self.next_load, self.running) = ((0, now), Some(0));
        Some(running)
    }
}
