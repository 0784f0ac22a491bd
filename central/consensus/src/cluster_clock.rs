//! Decides the mesh's time from the clocks of its nodes. This module is pure; [`super::wall_clock`] drives it.
//!
//! The time is the median of the voters' clocks. With fewer than three of those, the edges together have one more vote.
//! If two middle clocks disagree, the time goes on by the monotonic clock.
//!
//! All clocks can be wrong together, as on a single machine. The *steady time* therefore follows a jump only once it has
//! lasted [`PROBATION`]. Deletion by age never runs ahead of it, and the ledger is not set back behind it. A jump back
//! must also last as long as it is large: setting the ledger back earlier would forget spending in the real window.
//!
//! A clock is held as its offset from this node's monotonic clock, in milliseconds.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, Name, WallMs};
use wire::clock::{AgreedTime, ClockReport};

/// Clocks that differ by no more than this agree.
pub(super) const TOLERANCE_MS: u64 = 2_000;
/// A larger change of the time is a jump.
const JUMP_MS: u64 = 60_000;
/// The times of a clock that is slower than this are unlikely to be right times that were delivered late.
const VERY_SLOW_MS: i64 = 3_600_000;
const PROBATION: Duration = Duration::from_secs(6 * 3_600);
/// How long an edge's report counts.
const REPORT_TTL: Duration = Duration::from_secs(15);
/// How long edges can overrule a time that a single clock has set.
const TENTATIVE: Duration = Duration::from_secs(30);

/// The clocks that one member knows of, and the time that follows from them.
#[derive(Debug, Default)]
pub(super) struct ClusterClock {
    /// The steady time that an earlier process saved.
    pub(super) saved: Option<i64>,
    /// The number of voters, and whether this member is one.
    pub(super) voters: (usize, bool),
    /// The other voters that answered last.
    pub(super) others: Vec<i64>,
    edges: BTreeMap<Name, EdgeClock>,
    agreed: Option<i64>,
    tentative_until: Mono,
    steady: i64,
    /// The time of the last jump, if this process has seen one.
    jumped_at: Option<Mono>,
    first_agreed_at: Mono,
}

#[derive(Debug)]
struct EdgeClock {
    system: i64,
    mesh: Option<i64>,
    at: Mono,
}

impl ClusterClock {
    /// `None` until a majority of the voters has answered.
    pub(super) fn time(&self, now: Mono) -> Option<AgreedTime> {
        let agreed = self.agreed?;
        Some(AgreedTime { now: wall_at(agreed, now), retention: wall_at(agreed.min(self.steady), now) })
    }

    /// The mesh's time, or `own` while that is unknown.
    pub(super) fn at(&self, now: Mono, own: WallMs) -> WallMs {
        self.agreed.map_or(own, |agreed| wall_at(agreed, now))
    }

    pub(super) fn steady(&self, now: Mono) -> Option<WallMs> {
        self.agreed.map(|_known| wall_at(self.steady, now))
    }

    /// Whether the clocks show a time that has already passed.
    pub(super) fn is_behind(&self) -> bool {
        self.agreed.is_none_or(|agreed| agreed < self.steady)
    }

    /// The size of a jump that the steady time has not followed. The time for which the node was down is none.
    pub(super) fn open_jump_ms(&self) -> Option<i64> {
        let gap = self.agreed?.saturating_sub(self.steady);
        (gap < 0 || (gap > 0 && self.jumped_at.is_some())).then_some(gap)
    }

    /// Ends the probation of the present time.
    pub(super) fn accept(&mut self) {
        self.steady = self.agreed.unwrap_or(self.steady);
    }

    /// Records an edge's clocks. Returns whether they are news.
    pub(super) fn record_edge(&mut self, edge: &Name, report: ClockReport, now: Mono) -> bool {
        let system = offset(report.system, now);
        let mesh = report.mesh.map(|time| offset(time, now));
        let earlier = self.edges.insert(edge.clone(), EdgeClock { system, mesh, at: now });
        earlier.is_none_or(|earlier| earlier.system.abs_diff(system) > TOLERANCE_MS)
    }

    /// The milliseconds by which each edge's clock is ahead.
    pub(super) fn edge_skews(&self) -> Vec<(Name, i64)> {
        let Some(agreed) = self.agreed else { return Vec::new() };
        self.edges.iter().map(|(name, edge)| (name.clone(), edge.system.saturating_sub(agreed))).collect()
    }

    /// Corrects past `times` of an edge that cannot be right: those in the future, and those that a very slow clock has
    /// just shown. If the edge's skew is unknown, a future time becomes the present.
    pub(super) fn correct<'a>(&self, edge: &Name, times: impl Iterator<Item = &'a mut WallMs>, now: Mono) {
        let Some(agreed) = self.agreed.filter(|_known| !self.is_behind()) else { return };
        let skew = self.edges.get(edge).map_or(0, |clock| clock.system.saturating_sub(agreed));
        for time in times {
            let lead = offset(*time, now).saturating_sub(agreed);
            let shifted = lead.saturating_sub(skew);
            if lead > JUMP_MS.cast_signed() || (skew < -VERY_SLOW_MS && shifted <= TOLERANCE_MS.cast_signed())
            {
                *time = wall_at(agreed.saturating_add(shifted.min(0)), now);
            }
        }
    }

    /// Decides the time, given this machine's clock. Returns the milliseconds by which it jumped, which are usually 0,
    /// or `None` if too few voters have answered.
    pub(super) fn update(&mut self, own: WallMs, now: Mono) -> Option<i64> {
        self.edges.retain(|_name, edge| now < edge.at + REPORT_TTL);
        let (voters, is_voter) = self.voters;
        let mut clocks = self.others.clone();
        clocks.extend(is_voter.then(|| offset(own, now)));
        // Two of four are a quorum while a member is being replaced.
        if clocks.len() * 2 < voters || clocks.len() < voters.min(2) {
            return None;
        }
        let (of_members, _later) = middle(&mut clocks)?;
        if clocks.len() < 3 {
            let mut edges: Vec<_> = self.edges.values().map(|edge| edge.system).collect();
            clocks.extend(middle(&mut edges).map(|(early, late)| of_members.clamp(early, late)));
        }
        let (early, late) = middle(&mut clocks)?;
        let expected = self.expected((early, late), now).unwrap_or(of_members).clamp(early, late);
        let near =
            [of_members, early, late].into_iter().find(|clock| clock.abs_diff(expected) <= TOLERANCE_MS);
        Some(self.adopt(near.unwrap_or(expected), clocks.len() == 1, now))
    }

    /// Breaks a tie: the time so far, or that which the edges have kept, or the first that is not in the past.
    fn expected(&self, (early, late): (i64, i64), now: Mono) -> Option<i64> {
        if self.agreed.is_some() && now >= self.tentative_until {
            return self.agreed;
        }
        let kept = self.edges.values().filter_map(|edge| edge.mesh).min();
        kept.or_else(|| {
            self.saved.map(|saved| if early.saturating_add_unsigned(JUMP_MS) < saved { late } else { early })
        })
    }

    fn adopt(&mut self, agreed: i64, is_single: bool, now: Mono) -> i64 {
        let before = self.agreed.replace(agreed);
        if before.is_none() {
            (self.steady, self.first_agreed_at) = (self.saved.unwrap_or(agreed), now);
        }
        let jump =
            before.map(|before| agreed.saturating_sub(before)).filter(|by| by.unsigned_abs() > JUMP_MS);
        if jump.is_some() {
            self.jumped_at = Some(now);
        }
        if !is_single {
            self.tentative_until = now;
        } else if before.is_none() || jump.is_some() {
            self.tentative_until = now + TENTATIVE;
        }
        let behind = Duration::from_millis(self.steady.saturating_sub(agreed).max(0).unsigned_abs());
        if agreed.abs_diff(self.steady) <= JUMP_MS
            || now >= self.jumped_at.unwrap_or(self.first_agreed_at) + PROBATION.max(behind)
        {
            self.steady = agreed;
        }
        jump.unwrap_or(0)
    }
}

/// The two middle clocks, which are the same for an odd number.
fn middle(clocks: &mut [i64]) -> Option<(i64, i64)> {
    clocks.sort_unstable();
    Some((*clocks.get(clocks.len().checked_sub(1)? / 2)?, *clocks.get(clocks.len() / 2)?))
}

/// The offset of a clock that showed `wall` at `now`.
pub(super) const fn offset(wall: WallMs, now: Mono) -> i64 {
    wall.as_millis().wrapping_sub(now.as_nanos() / 1_000_000).cast_signed()
}

const fn wall_at(offset: i64, now: Mono) -> WallMs {
    WallMs::from_millis((now.as_nanos() / 1_000_000).saturating_add_signed(offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    const RIGHT: i64 = 1_800_000_000_000;
    const FAST: i64 = RIGHT + 40 * 86_400_000;
    const SLOW: i64 = RIGHT - 40 * 86_400_000;

    #[test]
    fn one_member_of_three_decides_nothing_even_if_another_is_down() {
        for wrong in [FAST, SLOW] {
            for (others, expected) in
                [(vec![], None), (vec![RIGHT], Some(RIGHT)), (vec![RIGHT; 2], Some(RIGHT))]
            {
                let mut clock = ClusterClock { voters: (3, true), others, ..single() };
                assert_eq!(decide(&mut clock, 0, wrong, None), expected);
            }
        }
    }

    #[test]
    fn a_single_member_and_an_edge_cannot_move_the_time_alone() {
        for (own, edge) in [(FAST, RIGHT), (SLOW, RIGHT), (RIGHT, FAST), (RIGHT, SLOW)] {
            let mut running = single();
            let mut starting = single();
            decide(&mut running, 0, RIGHT, Some(RIGHT));
            decide(&mut starting, 0, own, None);
            assert_eq!(decide(&mut running, 1, own, Some(edge)), Some(RIGHT));
            assert_eq!(decide(&mut starting, 1, own, Some(edge)), Some(RIGHT));
        }
    }

    #[test]
    fn a_jump_of_all_clocks_is_followed_at_once_and_believed_later() {
        let mut clock = single();
        decide(&mut clock, 0, RIGHT, Some(RIGHT));
        for (second, all) in [(1, FAST), (2, RIGHT), (3, SLOW), (4, FAST)] {
            assert_eq!(decide(&mut clock, second, all, Some(all)), Some(all));
            assert_eq!(clock.time(Mono::ZERO).unwrap().retention, wall_at(all.min(RIGHT), Mono::ZERO));
            assert_eq!((clock.is_behind(), clock.open_jump_ms().is_some()), (all == SLOW, all != RIGHT));
        }
        decide(&mut clock, 4 + PROBATION.as_secs(), FAST, Some(FAST));
        assert_eq!((clock.steady, clock.open_jump_ms()), (FAST, None));
    }

    #[test]
    fn slow_clocks_are_not_believed_until_they_reach_the_time_that_they_left() {
        let mut clock = single();
        for (second, is_behind) in
            [(0, true), (PROBATION.as_secs(), true), (39 * 86_400, true), (40 * 86_400, false)]
        {
            decide(&mut clock, second, SLOW, Some(SLOW));
            assert_eq!(clock.is_behind(), is_behind, "after {second} s");
        }
    }

    #[test]
    fn only_the_times_of_a_wrong_clock_are_corrected() {
        for (edge, dated, expected) in [
            (Some(FAST), FAST - 9, RIGHT - 9),
            (Some(SLOW), SLOW - 9, RIGHT - 9),
            (None, FAST, RIGHT),
            (Some(RIGHT), SLOW, SLOW),
        ] {
            let mut clock = single();
            let at = |ms| wall_at(ms, Mono::ZERO);
            decide(&mut clock, 0, RIGHT, edge);
            let mut times = [dated, RIGHT - 7].map(at);
            clock.correct(&"edge".parse().unwrap(), times.iter_mut(), Mono::ZERO);
            assert_eq!(times, [expected, RIGHT - 7].map(at));
        }
    }

    fn single() -> ClusterClock {
        ClusterClock { voters: (1, true), saved: Some(RIGHT - 5_000), ..ClusterClock::default() }
    }

    fn decide(clock: &mut ClusterClock, second: u64, own: i64, edge: Option<i64>) -> Option<i64> {
        let now = Mono::ZERO + Duration::from_secs(second);
        if let Some(edge) = edge {
            clock.record_edge(
                &"edge".parse().unwrap(),
                ClockReport { system: wall_at(edge, now), mesh: None },
                now,
            );
        }
        clock.update(wall_at(own, now), now).and(clock.agreed)
    }
}
