//! Consensus's part of backup and restore: copies the state at one log index, reads the state that a restore replaces,
//! writes the log and snapshot of a restored member, and keeps out the members of the former cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use base::{NodeId, Revision, Stamp};
use bytes::Bytes;
use central_core::ReplicatedState;
use openraft::{EntryPayload, Membership};
use runtime::Host;

use super::protocol::RaftRequest;
use super::state_machine::{raft_members, revision};
use super::types::{LogEntry, LogId, MemberAddr, SnapshotMeta, StoredMembership, Vote};
use super::{Consensus, snapshot, store};

/// The directory of the Raft log, in a member's data directory.
pub const LOG_DIR: &str = "log";
/// The snapshot file, in a member's data directory.
pub const SNAPSHOT_FILE: &str = "state.snapshot";

impl Consensus {
    /// A copy of this node's state and its log index. The receipts up to that index are in the usage store's queue.
    /// `None` if the node is stopping.
    pub async fn copy_state(&self) -> Option<(Revision, ReplicatedState)> {
        let (stamp, state) = self.read_stamped(ReplicatedState::clone);
        // An entry changes the state before its receipts are queued.
        self.applied().wait_for(|applied| *applied >= stamp.revision).await.ok()?;
        Some((stamp.revision, state))
    }

    /// Whether a vote is of the cluster that a restore replaced. Its members must get no Raft response: with this
    /// cluster's term they could elect a leader and overwrite the restored log.
    pub(super) fn predates_restore(&self, vote: &Vote) -> bool {
        vote.leader_id.term < self.read(ReplicatedState::first_term)
    }
}

impl RaftRequest {
    /// The sender's vote; `None` for a stream of appends, each of which has its own.
    pub(super) fn vote(&self) -> Option<&Vote> {
        match self {
            Self::PreVote(request) | Self::Vote(request) => Some(&request.vote),
            Self::Snapshot { vote, .. } => Some(vote),
            Self::Transfer(request) => Some(request.from_leader()),
            Self::Appends => None,
        }
    }
}

/// The state of the stopped member whose data is in `dir`, with its position in the log.
pub async fn read_stopped(host: &Host, dir: &Path) -> io::Result<(Stamp, ReplicatedState)> {
    let entries = store::committed_entries(host, &dir.join(LOG_DIR)).await.map_err(io::Error::other)?;
    let saved = match host.disk().read(&dir.join(SNAPSHOT_FILE)).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        read => Some(read?),
    };
    let replayed = host.compute(move || replay(saved.as_ref(), entries)).await;
    replayed.map_err(|_gone| io::Error::other("applying the log was interrupted"))?
}

fn replay(saved: Option<&Bytes>, entries: Vec<LogEntry>) -> io::Result<(Stamp, ReplicatedState)> {
    let decoded = saved.map(snapshot::decode).transpose().map_err(io::Error::other)?;
    let (SnapshotMeta { mut last_log_id, mut last_membership }, mut state) = decoded.unwrap_or_default();
    let snapshot_end = last_log_id;
    for LogEntry { log_id, payload } in entries.into_iter().filter(|entry| Some(entry.log_id) > snapshot_end)
    {
        last_log_id = Some(log_id);
        match payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                let old = raft_members(&last_membership);
                last_membership = StoredMembership::new(last_log_id, membership);
                state.apply_membership(revision(last_log_id), &old, &raft_members(&last_membership));
            }
            EntryPayload::Normal(proposal) => {
                state.apply(revision(last_log_id), &proposal.entry().map_err(io::Error::other)?);
            }
        }
    }
    Ok((Stamp { era: state.era(), revision: revision(last_log_id) }, state))
}

/// Writes the snapshot and the log of member `id` into `dir`, which has neither. `state` is restored at `revision`.
pub async fn write_restored(
    host: &Host,
    dir: &Path,
    id: NodeId,
    (revision, state): (Revision, &ReplicatedState),
) -> io::Result<()> {
    let last = LogId::new_term_index(state.first_term(), revision.0);
    let members = state.registry().members.iter().map(|(id, node)| (id.0, MemberAddr(node.clone())));
    let members: BTreeMap<u64, MemberAddr> = members.collect();
    let membership = Membership::new(vec![BTreeSet::from([id.0])], members).map_err(io::Error::other)?;
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), membership),
    };
    let bytes = snapshot::encode(&meta, state).map_err(io::Error::other)?;
    runtime::write_atomic(host.disk().as_ref(), &dir.join(SNAPSHOT_FILE), bytes).await?;
    store::create(host, &dir.join(LOG_DIR), id, Vote::new(state.first_term(), id.0), last).await
}
