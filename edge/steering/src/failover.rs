//! The health of one pool at one site: the evidence for its circuit breaker, and its share of traffic while that is closed.
//!
//! Slowness and missing reports only make a site suspect. It goes down through failures, its own report, or central's
//! verdict. Every state except the latch ends by time or by periodic probes, so a lost probe blocks nothing.

use std::time::Duration;

use base::Mono;
use upstream::{BreakerOutcome, CircuitBreaker, OutcomeWindow, TripReason};
use wire::regions::SiteStatus;

/// A site that trips three times within this time stays down for the same time.
const FLAP_WINDOW: Duration = Duration::from_secs(600);

/// A link that returns within this time of its loss says nothing about the site's servers or caches, so the site returns with
/// it. That needs a link that had worked for [`MIN_STABLE`].
const MAX_GAP: Duration = Duration::from_secs(3);
const MIN_STABLE: Duration = Duration::from_secs(10);
/// With the second that it takes to notice a loss, this is the 3 s for which central waits anyway.
const UNREPORTED_GAP: Duration = Duration::from_secs(2);

/// Consecutive successes needed for recovery.
const RECOVERY_SUCCESSES: u32 = 5;

/// A suspect site's share of its traffic, how long it stays suspect, and how long it takes to regain the rest.
const SUSPECT_SHARE: f64 = 0.25;
const SUSPECT_HOLD: Duration = Duration::from_secs(3);
const REGAIN: Duration = Duration::from_secs(5);

/// Duration of the ramp-up after recovery, while caches are cold.
const RAMP: Duration = Duration::from_secs(60);

/// Evidence on a site, or an operator's order.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SiteEvent {
    /// The outcome of a call or probe, and its start time.
    Outcome(BreakerOutcome, Mono),
    /// The site is slow or its reports are missing.
    Suspected,
    /// Central or the site itself reports it as down.
    ReportedDown,
    /// The site reports replicas in service.
    ReportedUp,
    /// No link to the site works.
    LinkLost,
    Tick,
    Latch,
    Release,
}

/// The health of one pool at one site.
#[derive(Clone, Debug)]
pub(crate) struct SiteHealth {
    breaker: CircuitBreaker,
    /// Why the site gets less than its traffic although the breaker is closed, and until when at least.
    reduction: Option<(Reduction, Mono)>,
    window: OutcomeWindow,
    /// The successes since the last failure, trip or suspicion.
    successes: u32,
    /// The times of the last trips, oldest first.
    trips: [Option<Mono>; 3],
    next_suspect_probe: Mono,
    /// Whether the open breaker has had a probe.
    is_probed: bool,
    is_reachable: bool,
    /// Since when the site is down only until its link returns.
    gap: Option<Mono>,
    gap_ended: Option<Mono>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reduction {
    Suspect,
    /// After suspicion or a gap.
    Regaining,
    /// After a trip.
    Ramping,
}

impl SiteHealth {
    pub(crate) fn new(slow: Duration) -> Self {
        Self {
            breaker: CircuitBreaker::default(),
            reduction: None,
            window: OutcomeWindow::new(slow),
            successes: 0,
            trips: [None; 3],
            next_suspect_probe: Mono::ZERO,
            is_probed: false,
            is_reachable: true,
            gap: None,
            gap_ended: None,
        }
    }

    pub(crate) const fn status(&self) -> SiteStatus {
        match self.reduction {
            _ if self.breaker.is_latched() => SiteStatus::Latched,
            _ if self.is_down() && self.is_probed => SiteStatus::Probing,
            _ if self.is_down() => SiteStatus::Down,
            Some((Reduction::Suspect, _)) => SiteStatus::Suspect,
            Some((Reduction::Ramping, _)) => SiteStatus::Ramping,
            Some((Reduction::Regaining, _)) | None => SiteStatus::Up,
        }
    }

    pub(crate) const fn is_down(&self) -> bool {
        self.breaker.tripped().is_some()
    }

    /// Whether the site is down, and not only for a gap that is too short to tell central of.
    pub(crate) fn is_reportable(&self, now: Mono) -> bool {
        self.is_down() && self.gap.is_none_or(|since| now >= since + UNREPORTED_GAP)
    }

    /// Whether the last known outcome was anything but a transport failure.
    pub(crate) const fn is_reachable(&self) -> bool {
        self.is_reachable
    }

    /// Whether the site is in service and its last call or probe did not fail, however slow it was.
    pub(crate) const fn is_responding(&self) -> bool {
        self.breaker.is_closed() && self.window.consecutive_failures() == 0
    }

    /// The share of its normal traffic that the site gets, from 0 to 1.
    pub(crate) fn share(&self, now: Mono) -> f64 {
        let rising =
            |until: Mono, span, least: f64| (1.0 - until.since(now).div_duration_f64(span)).max(least);
        match self.reduction {
            _ if !self.breaker.is_closed() => 0.0,
            Some((Reduction::Suspect, _)) => SUSPECT_SHARE,
            Some((Reduction::Regaining, until)) => rising(until, REGAIN, SUSPECT_SHARE),
            Some((Reduction::Ramping, until)) if !base::mutant!(ReturnUnramped) => rising(until, RAMP, 0.1),
            Some((Reduction::Ramping, _)) | None => 1.0,
        }
    }

    pub(crate) fn take_probe(&mut self, now: Mono) -> bool {
        let needs_successes = self.successes < RECOVERY_SUCCESSES;
        if self.status() == SiteStatus::Suspect && needs_successes && now >= self.next_suspect_probe {
            self.next_suspect_probe = now + Duration::from_millis(200);
            return true;
        }
        let is_due = self.breaker.take_probe(Duration::from_secs(if needs_successes { 1 } else { 5 }), now);
        self.is_probed |= is_due;
        is_due
    }

    pub(crate) fn handle(&mut self, event: SiteEvent, now: Mono, random: u64) {
        match event {
            SiteEvent::Latch => {
                self.breaker.latch();
                self.gap = None;
            }
            SiteEvent::Release if !self.breaker.is_closed() => {
                self.breaker.reset(now);
                self.breaker.open_until(TripReason::SiteDown, now, now);
                (self.trips, self.successes, self.gap) = ([None; 3], 0, None);
            }
            SiteEvent::ReportedDown if self.breaker.is_closed() || self.gap.is_some() => {
                self.is_reachable = false;
                self.trip(now, random);
            }
            SiteEvent::LinkLost if self.breaker.is_closed() => self.lose_link(now, random),
            SiteEvent::ReportedUp if self.gap.is_some() => {
                (self.is_reachable, self.gap, self.gap_ended) = (true, None, Some(now));
                self.close(Reduction::Regaining, now + REGAIN, now);
            }
            SiteEvent::Release | SiteEvent::ReportedDown | SiteEvent::ReportedUp | SiteEvent::LinkLost => {}
            SiteEvent::Outcome(outcome, began) => self.record(outcome, began, now, random),
            SiteEvent::Suspected => self.suspect(now),
            SiteEvent::Tick => self.advance(now, random),
        }
    }

    fn lose_link(&mut self, now: Mono, random: u64) {
        self.is_reachable = false;
        if self.status() == SiteStatus::Ramping || self.gap_ended.is_some_and(|at| now < at + MIN_STABLE) {
            return self.trip(now, random);
        }
        self.breaker.open_until(TripReason::SiteDown, now + MAX_GAP, now);
        (self.gap, self.successes) = (Some(now), 0);
    }

    fn record(&mut self, outcome: BreakerOutcome, began: Mono, now: Mono, random: u64) {
        if !self.breaker.is_current(began) {
            return;
        }
        let is_success = matches!(outcome, BreakerOutcome::Responded(_));
        self.is_reachable = outcome != BreakerOutcome::Unreachable;
        if self.breaker.is_closed() {
            self.successes = if is_success { self.successes.saturating_add(1) } else { 0 };
            self.evaluate(outcome, now, random);
        } else if self.is_probed && is_success {
            self.successes = self.successes.saturating_add(1);
        } else if self.is_probed {
            self.reopen(now, random);
        }
    }

    fn evaluate(&mut self, outcome: BreakerOutcome, now: Mono, random: u64) {
        let trip = self.window.record(outcome, now);
        if self.window.consecutive_failures() == 0 {
            if self.window.is_slow(now) {
                self.suspect(now);
            }
            return;
        }
        let counts = self.window.counts(OutcomeWindow::SPAN, now);
        let fails_over = |percent| {
            counts.calls >= 20 && counts.failures >= 3 && counts.failures * 100 > counts.calls * percent
        };
        if matches!(trip, Some(TripReason::Consecutive | TripReason::FailureShare))
            || (self.status() == SiteStatus::Ramping && fails_over(5))
        {
            self.trip(now, random);
        } else if trip.is_some() || self.window.consecutive_failures() >= 2 || fails_over(10) {
            self.suspect(now);
        }
    }

    fn suspect(&mut self, now: Mono) {
        match &mut self.reduction {
            _ if !self.breaker.is_closed() => {}
            Some((Reduction::Suspect, until)) => *until = now + SUSPECT_HOLD,
            Some((Reduction::Ramping, until)) => {
                *until = (*until).max(now + RAMP.mul_f64(1.0 - SUSPECT_SHARE));
            }
            Some((Reduction::Regaining, _)) | None => {
                (self.reduction, self.successes) = (Some((Reduction::Suspect, now + SUSPECT_HOLD)), 0);
            }
        }
    }

    fn advance(&mut self, now: Mono, random: u64) {
        let has_recovered = self.successes >= RECOVERY_SUCCESSES;
        if let Some(since) = self.gap.filter(|since| now >= *since + MAX_GAP) {
            self.trip(since, random);
        } else if self.is_down() && has_recovered && now >= self.flap_guard() {
            self.close(Reduction::Ramping, now + RAMP, now);
        }
        self.reduction = match self.reduction.filter(|_| self.breaker.is_closed()) {
            Some((Reduction::Suspect, until)) if now >= until && has_recovered => {
                Some((Reduction::Regaining, now + REGAIN))
            }
            Some((Reduction::Regaining | Reduction::Ramping, until)) if now >= until => None,
            unchanged => unchanged,
        };
    }

    fn trip(&mut self, now: Mono, random: u64) {
        self.trips = [self.trips[1], self.trips[2], Some(now)];
        self.reopen(now, random);
    }

    fn reopen(&mut self, now: Mono, random: u64) {
        self.breaker.open(TripReason::SiteDown, now, random);
        (self.successes, self.is_probed, self.gap) = (0, false, None);
    }

    fn close(&mut self, reduction: Reduction, until: Mono, now: Mono) {
        self.breaker.close(now);
        self.window.clear();
        (self.reduction, self.is_probed) = (Some((reduction, until)), false);
    }

    /// The earliest time at which a flapping site may recover. It is probed meanwhile, so that it can serve calls that
    /// have no other site.
    fn flap_guard(&self) -> Mono {
        match self.trips {
            [Some(first), _, Some(last)] if last < first + FLAP_WINDOW => last + FLAP_WINDOW,
            [..] => Mono::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_returns_with_its_link_after_short_and_rare_gaps() {
        let at = |seconds| Mono::ZERO + Duration::from_secs(seconds);
        let is_down_after = |cause, gaps: &[(u64, u64)]| {
            let mut breaker = SiteHealth::new(Duration::from_secs(3));
            for (start, end) in gaps {
                breaker.handle(cause, at(*start), 0);
                assert!(breaker.is_down());
                breaker.handle(SiteEvent::Tick, at(*end), 0);
                breaker.handle(SiteEvent::ReportedUp, at(*end), 0);
            }
            breaker.is_down()
        };
        assert!(!is_down_after(SiteEvent::LinkLost, &[(0, 2), (15, 17), (30, 32), (45, 46)]));
        assert!(is_down_after(SiteEvent::LinkLost, &[(0, 4)]));
        assert!(is_down_after(SiteEvent::LinkLost, &[(0, 1), (2, 3)]));
        assert!(is_down_after(SiteEvent::ReportedDown, &[(0, 2)]));
    }
}
