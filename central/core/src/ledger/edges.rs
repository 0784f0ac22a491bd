//! The incarnations of an edge: the current one, those that still owe receipts or a final report, and superseded
//! processes.

use std::collections::BTreeMap;

use base::Incarnation;
use serde::{Deserialize, Serialize};
use wire::ledger::FinalReport;

use super::RegisterOutcome;
use crate::LogMs;

/// Superseded processes are remembered, so that one that missed the message cannot take its identity back.
const MAX_SUPERSEDED: usize = 32;

/// The ledger's record of one edge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EdgeIncarnations {
    boot: u64,
    current: Incarnation,
    superseded_boots: Vec<u64>,
    /// Incarnations that are not closed. Any other was closed or never existed.
    open: BTreeMap<Incarnation, OpenIncarnation>,
    /// The edge has expired. Its current incarnation gets no grants until it registers again.
    #[serde(with = "base::Since::<3>")]
    pub(super) expired: bool,
    /// The log clock since which none of its incarnations may spend.
    #[serde(default, with = "base::Since::<3>")]
    inactive_since: Option<LogMs>,
}

/// Ledger state of an incarnation that may still send receipts or a final report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct OpenIncarnation {
    /// Number of applied receipts, which is also the position of the next.
    next: u64,
    final_report: Option<FinalReport>,
    /// An operator declared the incarnation lost.
    lost: bool,
    /// The highest sequence number at which the edge evicted an end user. Earlier rows of unknown users are stale and
    /// ignored.
    last_eviction: u64,
    /// The log clock since which it may not spend.
    #[serde(default, with = "base::Since::<3>")]
    inactive_since: Option<LogMs>,
    /// Number of applied transfers.
    #[serde(with = "base::Since::<4>")]
    transfers: u64,
}

impl EdgeIncarnations {
    pub(super) fn register(
        &mut self,
        boot: u64,
        resume: Option<Incarnation>,
        last: Option<Incarnation>,
    ) -> RegisterOutcome {
        if self.superseded_boots.contains(&boot) {
            return RegisterOutcome::Superseded;
        }
        let known = self.current != Incarnation::default();
        let same = known && boot == self.boot;
        let resumes = known && resume == Some(self.current);
        let superseded = (known && !same).then_some(self.boot);
        if let Some(old) = superseded {
            self.superseded_boots.push(old);
            let over = self.superseded_boots.len().saturating_sub(MAX_SUPERSEDED);
            self.superseded_boots.drain(..over);
        }
        self.boot = boot;
        (self.expired, self.inactive_since) = (false, None);
        if let Some(spool) = self.open.get_mut(&self.current) {
            spool.inactive_since = None;
        }
        if !(self.may_spend(self.current) && (same || resumes)) {
            self.begin_above(resume.max(last).unwrap_or_default());
        }
        RegisterOutcome::Welcome { incarnation: self.current, superseded }
    }

    fn begin_above(&mut self, known_to_edge: Incarnation) {
        self.current = Incarnation(self.current.max(known_to_edge).0.saturating_add(1));
        self.open.insert(self.current, OpenIncarnation::default());
    }

    /// Whether grants may go to this incarnation.
    pub(super) fn may_spend(&self, incarnation: Incarnation) -> bool {
        let spool = self.open.get(&incarnation);
        !self.expired
            && incarnation == self.current
            && spool.is_some_and(|spool| spool.final_report.is_none() && !spool.lost)
    }

    pub(super) fn last_eviction(&self, incarnation: Incarnation) -> u64 {
        self.open.get(&incarnation).map_or(0, |spool| spool.last_eviction)
    }

    pub(super) fn record_eviction(&mut self, incarnation: Incarnation, sequence: u64) {
        if let Some(spool) = self.open.get_mut(&incarnation) {
            spool.last_eviction = spool.last_eviction.max(sequence);
        }
    }

    /// Marks one open incarnation as lost, or all of them. Returns those marked.
    pub(super) fn mark_lost(&mut self, only: Option<Incarnation>) -> Vec<Incarnation> {
        let chosen = self
            .open
            .iter_mut()
            .filter(|(incarnation, _spool)| only.is_none_or(|only| only == **incarnation));
        chosen
            .map(|(incarnation, spool)| {
                spool.lost = true;
                *incarnation
            })
            .collect()
    }

    /// Makes the edge's process take a new incarnation when it registers again. Returns its boot ID, if it has one now.
    pub(super) fn fence(&mut self) -> Option<u64> {
        self.open.get_mut(&self.current).filter(|spool| spool.final_report.is_none())?.lost = true;
        Some(self.boot)
    }

    /// Boot ID of the process whose incarnation is lost and which has no new one yet.
    pub(super) fn lost_process(&self) -> Option<u64> {
        self.open.get(&self.current).filter(|spool| spool.lost).map(|_spool| self.boot)
    }

    /// Whether every incarnation is closed or lost, or the edge has expired.
    pub(super) fn is_settled(&self) -> bool {
        self.expired || self.open.values().all(|spool| spool.lost)
    }

    /// Marks as lost the open incarnations after `last`, the newest one on the edge's disk, except the current one.
    pub(super) fn abandon_after(&mut self, last: Option<Incarnation>) {
        for (incarnation, spool) in &mut self.open {
            spool.lost |= Some(*incarnation) > last && *incarnation != self.current;
        }
    }

    pub(super) const fn current(&self) -> Incarnation {
        self.current
    }

    /// Notes since when the edge and its incarnations may not spend, and returns that time for the edge.
    pub(super) fn note_inactivity(&mut self, clock: LogMs) -> Option<LogMs> {
        let active = self.may_spend(self.current).then_some(self.current);
        for (_incarnation, spool) in self.open.iter_mut().filter(|(one, _spool)| Some(**one) != active) {
            spool.inactive_since.get_or_insert(clock);
        }
        active.is_none().then(|| *self.inactive_since.get_or_insert(clock))
    }

    /// The open incarnations that may not spend, each after the time since when.
    pub(super) fn inactive(&self) -> impl Iterator<Item = (LogMs, Incarnation)> {
        self.open.iter().filter_map(|(incarnation, spool)| Some((spool.inactive_since?, *incarnation)))
    }

    /// Whether an incarnation that is not lost may still have receipts, and has not been active since `clock`.
    pub(super) fn is_silent_since(&self, clock: LogMs) -> bool {
        self.open
            .values()
            .any(|spool| !spool.lost && spool.inactive_since.is_some_and(|since| since <= clock))
    }

    /// The log clock since which an open incarnation may not spend, once that has been noted.
    pub(super) fn inactive_since(&self, incarnation: Incarnation) -> Option<LogMs> {
        self.open.get(&incarnation)?.inactive_since
    }

    /// Closes an incarnation without its final report.
    pub(super) fn drop_incarnation(&mut self, incarnation: Incarnation) {
        self.open.remove(&incarnation);
    }

    /// Whether the edge has a later incarnation, or more acknowledged receipts, than this record.
    pub(super) fn is_behind(&self, last: Option<Incarnation>, receipts: &[(Incarnation, u64)]) -> bool {
        let lacks =
            |(of, acked): &(Incarnation, u64)| self.open.get(of).is_some_and(|spool| spool.next < *acked);
        last > Some(self.current) || receipts.iter().any(lacks)
    }

    /// Opens and fences the incarnations that the edge reports, each after its acknowledged receipts. Returns the open
    /// ones that the edge no longer has.
    pub(super) fn adopt(
        &mut self,
        last: Option<Incarnation>,
        open: &[(Incarnation, u64)],
        level: u16,
    ) -> Vec<Incarnation> {
        let known = self.current;
        for (incarnation, acked) in open {
            if *incarnation > known || self.is_open(*incarnation) {
                let spool = self.open.entry(*incarnation).or_default();
                spool.next = spool.next.max(*acked);
                // The counters that the edge reports include all its transfers.
                if base::Feature::CreditTransfers.exists_at(level) {
                    spool.transfers = u64::MAX;
                }
                self.current = self.current.max(*incarnation);
            }
        }
        self.current = self.current.max(last.unwrap_or_default());
        let mut fenced = self.mark_lost(None);
        fenced.retain(|incarnation| open.iter().all(|(reported, _acked)| reported != incarnation));
        fenced
    }

    pub(super) fn is_open(&self, incarnation: Incarnation) -> bool {
        self.open.contains_key(&incarnation)
    }

    /// Whether this incarnation was assigned and has been closed.
    pub(super) fn is_closed(&self, incarnation: Incarnation) -> bool {
        incarnation <= self.current && !self.is_open(incarnation)
    }

    pub(super) fn next_receipt(&self, incarnation: Incarnation) -> Option<u64> {
        self.open.get(&incarnation).map(|spool| spool.next)
    }

    /// Accepts `len` receipts from position `first`. Returns the next expected position and the number of duplicates.
    pub(super) fn advance(&mut self, incarnation: Incarnation, first: u64, len: usize) -> (u64, usize) {
        let end = first.saturating_add(len as u64);
        let Some(spool) = self.open.get_mut(&incarnation) else {
            // The incarnation is closed, so all its receipts were applied.
            return (end, len);
        };
        if first > spool.next {
            return (spool.next, len);
        }
        let mut known = usize::try_from(spool.next - first).unwrap_or(usize::MAX).min(len);
        if base::mutant!(ReceiptsTwice) {
            known = 0;
        }
        spool.next = spool.next.max(end);
        (spool.next, known)
    }

    pub(super) fn transfers(&self, incarnation: Incarnation) -> u64 {
        self.open.get(&incarnation).map_or(0, |spool| spool.transfers)
    }

    /// Accepts the transfers before position `end`. Returns the position of the first that is new.
    pub(super) fn advance_transfers(&mut self, incarnation: Incarnation, end: u64) -> u64 {
        let Some(spool) = self.open.get_mut(&incarnation) else { return end };
        let known = spool.transfers;
        spool.transfers = known.max(end);
        known
    }

    pub(super) fn set_final_report(&mut self, report: &FinalReport) {
        if let Some(spool) = self.open.get_mut(&report.incarnation) {
            spool.final_report.get_or_insert_with(|| report.clone());
        }
    }

    /// Removes and returns the final report of an incarnation whose receipts are all applied.
    pub(super) fn take_finished(&mut self, incarnation: Incarnation) -> Option<FinalReport> {
        let spool = self.open.get(&incarnation)?;
        let is_complete = spool.final_report.as_ref().is_some_and(|report| spool.next >= report.receipts);
        if !is_complete {
            return None;
        }
        self.open.remove(&incarnation)?.final_report
    }
}
