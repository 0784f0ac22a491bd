//! Raft's intervals and timeouts, derived from the longest round-trip time between any two members.
//!
//! A heartbeat's timeout is the heartbeat interval. A longer round trip makes an idle leader reject everything, so the
//! interval must exceed the slowest round trip by a margin, and drift must be detected ([`RaftTiming::classify_rtt`]).
//!
//! A silent leader is replaced after the lease, during which its followers refuse to vote. A follower starts an
//! election once the lease has passed. Because of pre-vote, the leader is deposed only if a majority lost contact.
//! Members may use different timing: safety does not depend on it.

use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};

/// Maximum accepted round-trip time between members. Beyond it, elections would take minutes.
pub(crate) const MAX_RTT_MS: u32 = 2_000;
/// The minimum heartbeat interval, because even nearby nodes share CPUs with other work.
const MIN_HEARTBEAT: Duration = Duration::from_millis(100);
/// Maximum number of entries in one message. A byte limit applies as well.
const MAX_ENTRIES: u64 = 512;

/// The Raft timing of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    /// Interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// Timeout of a vote request, and the minimum delay after a failed election.
    pub election_min: Duration,
    /// The lease: for this long after a leader's message, a follower votes for no other member.
    pub election_max: Duration,
    /// Snapshot after this many entries.
    pub snapshot_every: u64,
    /// Entries retained before a snapshot. A new leader bisects them to find a follower's position, at one round trip
    /// per step, so a long log slows failover.
    pub retained_entries: u64,
}

/// How well a measured round-trip time suits the heartbeat interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RttFit {
    /// The margin is sufficient.
    Good,
    /// The margin is too small; late heartbeats will depose leaders.
    Tight,
    /// No heartbeat gets a timely response, so an idle leader rejects everything.
    Unworkable,
}

impl RaftTiming {
    /// The timing for members at most `round_trip` apart: a heartbeat every 1.5 round trips, a lease of four
    /// heartbeats, and a shorter log for longer round trips.
    #[must_use]
    pub fn for_round_trip(round_trip: Duration) -> Self {
        let heartbeat = (round_trip * 3 / 2).max(MIN_HEARTBEAT);
        let (snapshot_every, retained_entries) =
            if round_trip > Duration::from_millis(100) { (512, 256) } else { (1_024, 512) };
        Self {
            heartbeat,
            election_min: heartbeat * 3,
            election_max: heartbeat * 4,
            snapshot_every,
            retained_entries,
        }
    }

    /// Classifies a measured round-trip time under this timing.
    #[must_use]
    pub fn classify_rtt(&self, round_trip: Duration) -> RttFit {
        if round_trip >= self.heartbeat {
            RttFit::Unworkable
        } else if round_trip * 5 / 4 > self.heartbeat {
            RttFit::Tight
        } else {
            RttFit::Good
        }
    }

    /// For this long after a leader's message, no member starts an election.
    pub(crate) const fn lease(&self) -> Duration {
        self.election_max
    }

    /// Extra delay after the lease, for members that received the leader's last message later.
    pub(crate) fn margin(&self) -> Duration {
        self.heartbeat / 6
    }

    /// Delay between two members' elections. The first gets its votes in two round trips and two syncs, and its request
    /// is on its way to the second after one and a half.
    pub(crate) fn election_stagger(&self) -> Duration {
        self.heartbeat * 3 / 2
    }

    /// A leader counts as silent after this long: one heartbeat may be late, but not two.
    pub(crate) fn silence_threshold(&self) -> Duration {
        self.heartbeat * 9 / 4
    }

    /// A quorum that takes longer than this to confirm a read is too far. This allows for one lost heartbeat, and one
    /// interval for the round trip.
    pub(crate) fn quorum_deadline(&self) -> Duration {
        self.heartbeat * 3
    }

    /// A leader without quorum contact for this long is replaced, by itself or by its followers. This must cover at
    /// least a lease and an election.
    pub(crate) fn quorum_loss_timeout(&self) -> Duration {
        self.election_max * 5 / 2
    }

    /// Timeout of an append, which includes the follower's fsync.
    pub(crate) fn append_deadline(&self) -> Duration {
        self.heartbeat * 10
    }

    pub(crate) fn config(&self, group: &str) -> Result<Config, ConfigError> {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: group.to_owned(),
            heartbeat_interval: ms(self.heartbeat),
            election_timeout_min: ms(self.election_min),
            election_timeout_max: ms(self.election_max),
            install_snapshot_timeout: ms(SNAPSHOT_TIMEOUT),
            max_payload_entries: MAX_ENTRIES,
            replication_lag_threshold: (self.snapshot_every + self.retained_entries) * 2,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            max_in_snapshot_log_to_keep: self.retained_entries,
            // Overlaps the leader's sync with the network.
            broadcast_submitted_on_append: Some(true),
            enable_pre_vote: Some(true),
            // Elections are staggered by `candidacy` instead.
            enable_elect: false,
            // A restarted leader must win an election like any other member.
            enable_leader_restore: Some(false),
            // Without this, a leader that reaches one voter but no quorum prevents the others from electing a new one.
            quorum_loss_probe_interval: Some(ms(self.quorum_loss_timeout())),
            // A member may start from an older copy of its disk; see `rejoin`.
            allow_log_reversion: Some(true),
            backoff: "50ms 100ms 200ms ..500ms".to_owned(),
            ..Config::default()
        };
        config.validate()
    }
}

/// Timeout for transferring and installing a snapshot, after which it is retried.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn all() -> impl Iterator<Item = (Duration, RaftTiming)> {
        (0..=2_000).map(|ms| (MS * ms, RaftTiming::for_round_trip(MS * ms)))
    }

    #[test]
    fn every_round_trip_gives_a_clockwork_that_openraft_takes_and_that_fits_it() {
        for (round_trip, timing) in all() {
            assert_eq!(timing.classify_rtt(round_trip), RttFit::Good, "{round_trip:?}");
            timing.config("portolan").unwrap();
        }
    }

    #[test]
    fn a_longer_round_trip_never_makes_anything_faster() {
        for ((_, near), (round_trip, far)) in all().zip(all().skip(1)) {
            let times = |of: RaftTiming| {
                [
                    of.heartbeat,
                    of.election_min,
                    of.lease(),
                    of.margin(),
                    of.election_stagger(),
                    of.silence_threshold(),
                ]
            };
            assert!(times(near).iter().zip(times(far)).all(|(near, far)| *near <= far), "{round_trip:?}");
        }
    }

    /// A follower hears from the leader every heartbeat interval plus a tick of 13/64 of one. A lost heartbeat doubles
    /// that gap.
    #[test]
    fn one_lost_heartbeat_never_makes_a_follower_stand() {
        for (round_trip, timing) in all() {
            let gap = timing.heartbeat * 77 / 64;
            let late = gap * 2 + round_trip / 2;
            assert!(timing.silence_threshold() > gap, "{round_trip:?}");
            assert!(timing.lease() > late, "{round_trip:?}");
        }
    }

    /// A candidate needs two round trips to collect its votes. The next member must not start before the first one's
    /// request has reached it.
    #[test]
    fn the_next_in_line_waits_for_the_votes_of_the_one_before() {
        for (round_trip, timing) in all() {
            assert!(timing.election_stagger() >= round_trip * 3 / 2 + 2 * MS, "{round_trip:?}");
            assert!(timing.election_min > round_trip * 4, "{round_trip:?}");
        }
    }

    #[test]
    fn at_70_ms_a_leader_is_missed_within_half_a_second() {
        let timing = RaftTiming::for_round_trip(MS * 70);
        assert_eq!((timing.heartbeat, timing.lease()), (MS * 105, MS * 420));
        assert!(timing.lease() + timing.margin() < MS * 500);
    }

    #[test]
    fn a_round_trip_as_long_as_the_heartbeat_is_unworkable() {
        let timing = RaftTiming::for_round_trip(MS * 80);
        assert_eq!(timing.heartbeat, MS * 120);
        assert_eq!(timing.classify_rtt(MS * 100), RttFit::Tight);
        assert_eq!(timing.classify_rtt(MS * 120), RttFit::Unworkable);
    }
}
