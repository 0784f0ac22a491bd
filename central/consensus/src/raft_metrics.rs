//! The only access to openraft's metrics.
//!
//! They are behind a read-write lock, which Raft's core task writes. A thread that takes the read lock twice deadlocks
//! with a writer that arrives in between, so the lock is held only while a plain function copies values out.

#![expect(clippy::disallowed_methods, reason = "the one module that borrows the metrics")]

use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::{RaftMetrics, RaftServerMetrics};

use super::Consensus;
use super::types::{Types, Vote};

impl Consensus {
    /// Reads values from the metrics. `read` is no closure, so that it cannot reach this member and lock again.
    pub(super) fn read_metrics<T>(&self, read: fn(&RaftMetrics<Types>) -> T) -> T {
        read(&self.raft().metrics().borrow_watched())
    }

    /// The vote that Raft acts on; `None` once it has stopped. The metrics have it only when it is durable.
    pub(super) async fn current_vote(&self) -> Option<Vote> {
        self.raft().with_raft_state(|state| *state.vote_ref()).await.ok()
    }

    /// A copy of the metrics.
    pub(super) fn metrics(&self) -> RaftMetrics<Types> {
        self.read_metrics(Clone::clone)
    }

    /// A copy of the metrics that change only with the vote, the leader and the membership.
    pub(super) fn server_metrics(&self) -> RaftServerMetrics<Types> {
        self.raft().server_metrics().borrow_watched().clone()
    }
}
