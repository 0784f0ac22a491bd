//! Derives a replica's limit from the running and waiting calls that its server reports.

use std::time::Duration;

use base::Mono;

use super::{UNLIMITED, with_headroom};
use crate::ServerLoad;

/// Gauges in response headers are used no more often than scraped ones.
const MIN_INTERVAL: Duration = Duration::from_millis(750);
const REPORT_TTL: Duration = Duration::from_secs(4);

/// The state of a replica's queue in its earlier reports.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReportTracker {
    /// The last report that covered all of the replica.
    last: Option<Report>,
    coverage: ReportCoverage,
}

/// Tells the reports of a whole replica from those of one server behind a load balancer, which count too few calls.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReportCoverage {
    calls_at_last_report: Option<u32>,
}

impl ReportCoverage {
    /// Whether `reported` accounts for the edges' `calls`. A server counts a call only after its engine's current step, which
    /// can take a second. So the calls since the last report, and one that has just replaced another, may be missing.
    pub fn is_whole(&mut self, reported: u32, calls: u32) -> bool {
        let known = self.calls_at_last_report.replace(calls).map_or(calls, |before| before.min(calls));
        reported >= known.saturating_sub((known / 4).max(1))
    }
}

#[derive(Clone, Copy, Debug)]
struct Report {
    at: Mono,
    running: u32,
    waiting: u32,
    /// Whether more calls waited than a limit's headroom explains.
    has_queue: bool,
}

impl ReportTracker {
    pub(super) fn is_current(&self, now: Mono) -> bool {
        self.last.is_some_and(|last| now < last.at + REPORT_TTL)
    }

    /// Returns the limit, if the report changes or confirms it. The edges have `calls` calls, of `call_s` seconds each.
    pub(super) fn observe(
        &mut self,
        load: ServerLoad,
        calls: u32,
        limit: Option<u32>,
        call_s: f64,
        now: Mono,
    ) -> Option<u32> {
        let (reported, waiting) = load.calls.zip(load.waiting)?;
        if !self.coverage.is_whole(reported, calls)
            || self.last.is_some_and(|last| now < last.at + MIN_INTERVAL)
        {
            return None;
        }
        let limit_for = |running: u32| {
            with_headroom(running.into(), if call_s > 0.0 { f64::from(running) / call_s } else { 0.0 })
        };
        let running = reported.saturating_sub(waiting);
        let has_queue = running > 0 && reported > limit_for(running);
        let last = self.last.filter(|_| self.is_current(now));
        self.last = Some(Report { at: now, running, waiting, has_queue });
        // While a server starts the calls of a burst, it has both free slots and a queue, but one that shrinks.
        let stands = |last: &Report| waiting > last.waiting || running - running / 16 <= last.running;
        if let Some(last) = last.filter(|last| has_queue && last.has_queue && stands(last)) {
            return Some(limit_for(running.max(last.running)));
        }
        let limit = limit?;
        match waiting {
            0 if running >= limit || calls <= limit / 2 => Some(UNLIMITED),
            _ if calls.max(reported) < limit => None,
            0 => Some(limit.saturating_add(limit.div_ceil(8))),
            _ => Some(limit.max(limit_for(running))),
        }
    }
}
