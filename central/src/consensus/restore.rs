//! Consensus's part of backup and restore: copies the state at one log index, writes the log and snapshot of a restored
//! member, and keeps out the members of the cluster that it replaces.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use base::{NodeId, Revision};
use central_core::ReplicatedState;
use openraft::Membership;
use runtime::Host;

use super::protocol::RaftRequest;
use super::types::{LogId, MemberAddr, SnapshotMeta, StoredMembership, Vote};
use super::{Consensus, snapshot, store};

/// The directory of the Raft log, in a member's data directory.
pub(crate) const LOG_DIR: &str = "log";
/// The snapshot file, in a member's data directory.
pub(crate) const SNAPSHOT_FILE: &str = "state.snapshot";

impl Consensus {
    /// A copy of this node's state and its log index. The receipts up to that index are in the usage store's queue.
    /// `None` if the node is stopping.
    pub(crate) async fn copy_state(&self) -> Option<(Revision, ReplicatedState)> {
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

/// Writes the snapshot and the log of member `id` into `dir`, which has neither. `state` is restored at `revision`.
pub(crate) async fn write_restored(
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
