//! Raft's intervals and timeouts. They are fixed, and suit round trips of up to 450 ms and pauses of a second. The most
//! distant cloud regions are about 400 ms apart.
//!
//! A silent leader is replaced after the lease, during which its followers refuse to vote. Because of pre-vote, it is
//! deposed only if a majority lost contact. Members of other releases use other timing: safety does not depend on it.

use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};

/// Interval between a leader's heartbeats. A follower has only one in flight, so a distant one gets one per round trip.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(150);
/// Timeout of a heartbeat: the longest round trip and one retransmission.
pub(super) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
/// Requests wait for a leader that has been silent for this long, or for its successor.
pub(super) const SILENCE_THRESHOLD: Duration = Duration::from_millis(450);
/// For this long after a leader's message, a follower votes for no other member. It covers a pause of a second after the
/// longest gap between two heartbeats.
pub(super) const LEASE: Duration = Duration::from_millis(1_500);
/// Extra delay after the lease, for members that received the leader's last message later.
pub(super) const LEASE_MARGIN: Duration = Duration::from_millis(25);
/// Delay between two members' elections. A candidate's next message follows its last within a round trip and a sync.
pub(super) const ELECTION_STAGGER: Duration = Duration::from_millis(500);
/// The time for an election, which takes two round trips, before it is repeated.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of a vote request. openraft needs it between the heartbeat's timeout and the lease.
const VOTE_TIMEOUT: Duration = Duration::from_millis(1_400);
/// Timeout of an append, which includes the follower's sync.
pub(super) const APPEND_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for transferring and installing a snapshot, after which it is retried.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum number of entries in one message. A byte limit applies as well.
const MAX_ENTRIES: u64 = 512;
/// Entries between two snapshots.
const SNAPSHOT_EVERY: u64 = 1_024;
/// Entries retained before a snapshot. A new leader bisects them to find a follower's position, at one round trip per
/// step, so a long log slows failover.
const RETAINED_ENTRIES: u64 = 512;

pub(super) fn raft_config() -> Result<Config, ConfigError> {
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: "central".to_owned(),
        // openraft has one value for the interval and the timeout of heartbeats, so `heartbeat` sends them instead.
        enable_heartbeat: false,
        heartbeat_interval: ms(HEARTBEAT_TIMEOUT),
        election_timeout_min: ms(VOTE_TIMEOUT),
        election_timeout_max: ms(LEASE),
        install_snapshot_timeout: ms(SNAPSHOT_TIMEOUT),
        max_payload_entries: MAX_ENTRIES,
        replication_lag_threshold: (SNAPSHOT_EVERY + RETAINED_ENTRIES) * 2,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
        max_in_snapshot_log_to_keep: RETAINED_ENTRIES,
        // Overlaps the leader's sync with the network.
        broadcast_submitted_on_append: Some(true),
        enable_pre_vote: Some(true),
        // Elections are staggered by `candidacy` instead.
        enable_elect: false,
        // A restarted leader must win an election like any other member.
        enable_leader_restore: Some(false),
        // It would silence a leader whose lease ended during a pause. `fitness` detects a lost quorum instead.
        quorum_loss_probe_interval: None,
        // A member may start from an older copy of its disk; see `rejoin`.
        allow_log_reversion: Some(true),
        backoff: Some("50ms 100ms 200ms ..500ms".to_owned()),
        ..Config::default()
    };
    config.validate()
}
