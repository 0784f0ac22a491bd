//! Expiry of registrations. A heartbeat ends at the edge that receives it. Each edge reports the registrations whose
//! heartbeats it has missed, and central's leader removes those that every edge of the region has missed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::Mono;

/// A longer gap between two checks means that the edge was stalled, and could not receive heartbeats.
const MAX_CHECK_GAP: Duration = Duration::from_secs(2);

/// The time after which a registration is removed although some edges of its region cannot be asked.
pub const MAX_UNCONFIRMED: Duration = Duration::from_secs(3_600);

/// An edge's record of the heartbeats of its region's registrations, by ID.
#[derive(Debug, Default)]
pub struct HeartbeatTracker {
    /// The time of the last heartbeat, or else when this edge began to expect them. `None` once the server withdrew.
    last: BTreeMap<u64, Option<Mono>>,
    checked: Mono,
}

impl HeartbeatTracker {
    /// Records a heartbeat.
    pub fn record(&mut self, id: u64, now: Mono) {
        self.last.insert(id, Some(now));
    }

    /// Counts a registration as missed from now on, because its server is stopping.
    pub fn withdraw(&mut self, id: u64) {
        self.last.insert(id, None);
    }

    /// Gives every server a full timeout from `now`, because this edge could not receive heartbeats.
    pub fn restart(&mut self, now: Mono) {
        self.last.values_mut().flatten().for_each(|last| *last = now);
    }

    /// The IDs among `registered`, each given with its timeout, whose heartbeats are overdue. Forgets all other IDs.
    /// Call it every second.
    pub fn missed(&mut self, registered: impl Iterator<Item = (u64, Duration)>, now: Mono) -> BTreeSet<u64> {
        if now.since(std::mem::replace(&mut self.checked, now)) > MAX_CHECK_GAP {
            self.restart(now);
        }
        let before = std::mem::take(&mut self.last);
        let mut missed = BTreeSet::new();
        for (id, timeout) in registered {
            let last = before.get(&id).copied().unwrap_or(Some(now));
            self.last.insert(id, last);
            missed.extend(last.is_none_or(|last| now.since(last) >= timeout).then_some(id));
        }
        missed
    }
}

/// The current reports of a region's edges about one registration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatEvidence {
    /// Edges that do not report it as missed.
    pub confirming: usize,
    /// Edges that report it as missed.
    pub missing: usize,
    /// Edges without a current report.
    pub unreachable: usize,
    /// Whether an edge has ejected the replica because it fails.
    pub is_failing: bool,
}

/// The leader's record of the registrations that no edge confirms.
#[derive(Debug, Default)]
pub struct ExpiryTracker {
    unconfirmed_since: BTreeMap<u64, Mono>,
}

impl ExpiryTracker {
    /// The IDs to remove, given the evidence about every registration.
    ///
    /// An unreachable edge may be receiving the heartbeats. While there is one, a registration is removed only if its
    /// server also fails, or after [`MAX_UNCONFIRMED`].
    pub fn expired(
        &mut self,
        all: impl Iterator<Item = (u64, HeartbeatEvidence)>,
        now: Mono,
    ) -> BTreeSet<u64> {
        let before = std::mem::take(&mut self.unconfirmed_since);
        let mut expired = BTreeSet::new();
        for (id, evidence) in all.filter(|(_id, evidence)| evidence.confirming == 0) {
            let since = before.get(&id).copied().unwrap_or(now);
            self.unconfirmed_since.insert(id, since);
            let is_missed = evidence.missing > 0 && (evidence.unreachable == 0 || evidence.is_failing);
            let is_expired = is_missed
                || now.since(since) >= MAX_UNCONFIRMED
                || (base::mutant!(UnreachableEdgeIgnored) && evidence.unreachable > 0);
            expired.extend((is_expired && !base::mutant!(MissedHeartbeatsIgnored)).then_some(id));
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Mono {
        Mono::from_nanos(seconds * 1_000_000_000)
    }

    fn missed(tracker: &mut HeartbeatTracker, seconds: u64) -> Vec<u64> {
        tracker
            .missed([1, 2].into_iter().map(|id| (id, Duration::from_secs(3))), at(seconds))
            .into_iter()
            .collect()
    }

    #[test]
    fn a_heartbeat_is_missed_a_timeout_after_the_last_one_or_after_the_edge_began_to_listen() {
        let mut tracker = HeartbeatTracker::default();
        assert!(missed(&mut tracker, 100).is_empty());
        tracker.record(1, at(101));
        assert!(missed(&mut tracker, 102).is_empty());
        assert_eq!(missed(&mut tracker, 103), [2]);
        assert_eq!(missed(&mut tracker, 104), [1, 2]);
        tracker.record(2, at(104));
        assert_eq!(missed(&mut tracker, 105), [1]);
    }

    #[test]
    fn a_stalled_edge_blames_only_the_server_that_withdrew() {
        let mut tracker = HeartbeatTracker::default();
        assert!(missed(&mut tracker, 0).is_empty());
        tracker.withdraw(2);
        assert_eq!(missed(&mut tracker, 60), [2]);
        assert_eq!(missed(&mut tracker, 62), [2]);
        assert_eq!(missed(&mut tracker, 63), [1, 2]);
    }

    #[test]
    fn an_unreachable_edge_keeps_a_working_server_registered_for_an_hour() {
        let evidence = |confirming, missing, unreachable, is_failing| HeartbeatEvidence {
            confirming,
            missing,
            unreachable,
            is_failing,
        };
        let all = [
            evidence(1, 1, 0, true),
            evidence(0, 2, 0, false),
            evidence(0, 1, 1, true),
            evidence(0, 1, 1, false),
            evidence(0, 0, 2, false),
            evidence(0, 0, 0, false),
        ];
        let mut tracker = ExpiryTracker::default();
        let mut expired =
            |seconds| tracker.expired((0..).zip(all), at(seconds)).into_iter().collect::<Vec<_>>();
        assert_eq!(expired(10), [1, 2]);
        assert_eq!(expired(3_609), [1, 2]);
        assert_eq!(expired(3_610), [1, 2, 3, 4, 5]);
    }
}
