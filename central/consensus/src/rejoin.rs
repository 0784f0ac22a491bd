//! Protects the cluster from a member that starts from an older copy of its disk.
//!
//! Such a member has forgotten votes and acknowledged entries, and cannot know it. Every restarted member therefore asks
//! the other voters for their terms and logs before it takes part:
//!
//! - It gives its vote in the highest term to nobody, because it may have voted there already. It then also rejects the
//!   leaders of earlier terms.
//! - It supports no candidate, itself included, that lacks an entry which a leader has called committed.
//! - For a few election timeouts it supports none whose log is shorter than a voter's, so that this voter can win.
//!
//! The question is a pre-vote, which changes nothing and which every release answers. What only unreachable members know
//! is not protected.

use std::time::Duration;

use base::Mono;
use futures_util::future::join_all;
use openraft::raft::{VoteRequest, VoteResponse};

use super::network::MeshRaftNetwork;
use super::types::{LogId, Types, Vote};
use super::{Consensus, LEADER_RETRY_DELAY};

/// The candidate of a vote that no member gets.
pub(super) const NOBODY: u64 = u64::MAX;
/// A member takes part after this long without answers, because the voters in its log may all have been replaced.
const MAX_SURVEY: Duration = Duration::from_secs(30);
/// How long the voter with the longest log has to win: a lease and several elections.
const LONGEST_LOG_PRECEDENCE: Duration = Duration::from_secs(6);
/// The first and the longest wait for one answer.
const MIN_ANSWER_TIME: Duration = Duration::from_millis(500);
const MAX_ANSWER_TIME: Duration = Duration::from_secs(3);

/// Other members' reports of entries that this member may have acknowledged.
#[derive(Debug, Default)]
pub(super) struct KnownLogs {
    committed: Option<LogId>,
    /// The end of the longest log at this member's start, and until when it counts.
    longest: Option<(LogId, Mono)>,
}

impl Consensus {
    /// Asks the other voters, then lets this member take part.
    pub(super) async fn rejoin(self, network: MeshRaftNetwork) {
        tokio::select! {
            biased;
            _why = self.stopped() => return,
            answers = self.survey(&network) => self.adopt(&answers).await,
        }
        self.shared.has_rejoined.send_replace(true);
        self.shared.election_wakeup.notify_one();
    }

    pub(super) async fn wait_until_rejoined(&self) {
        // The sender lives as long as `self`.
        let _has_rejoined = self.shared.has_rejoined.subscribe().wait_for(|done| *done).await.is_ok();
    }

    /// Records the commit index in a leader's message.
    pub(super) fn observe_commit(&self, committed: Option<LogId>) {
        let mut known = self.shared.known_logs.lock();
        known.committed = known.committed.max(committed);
    }

    /// Whether this member withholds its support from a candidate whose log ends at `last`. Raft itself refuses one
    /// whose log is shorter than this member's.
    pub(super) fn withholds_vote(&self, last: Option<LogId>) -> bool {
        let own = self.shared.log.last();
        let now = self.host().now();
        let known = self.shared.known_logs.lock();
        let longest = known.longest.filter(|(_last, until)| now < *until).map(|(last, _until)| last);
        own <= last && last < known.committed.max(longest)
    }

    /// The answers of the first round in which a majority answers, or a leader is heard.
    async fn survey(&self, network: &MeshRaftNetwork) -> Vec<VoteResponse<Types>> {
        let me = self.shared.options.id.0;
        let read =
            self.raft().with_raft_state(|state| state.membership_state.effective().membership().clone());
        let Ok(membership) = read.await else { return Vec::new() };
        let others: Vec<_> = membership
            .voter_ids()
            .filter(|id| *id != me)
            .filter_map(|id| Some((id, membership.get_node(&id)?.clone())))
            .collect();
        let question = Vote::new(self.shared.log.term(), me);
        let end = self.host().now() + MAX_SURVEY;
        let mut within = MIN_ANSWER_TIME;
        loop {
            let mut requests = Vec::new();
            let began = self.host().now();
            for (id, node) in &others {
                requests.push(network.ask_position(*id, node, question, within));
            }
            let answers: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
            let has_leader = self.shared.known_logs.lock().committed.is_some();
            if answers.len() * 2 >= others.len() || has_leader || self.host().now() >= end {
                return answers;
            }
            if self.host().now() >= began + within {
                within = MAX_ANSWER_TIME.min(within + MIN_ANSWER_TIME / 4);
            }
            self.host().sleep(LEADER_RETRY_DELAY).await;
        }
    }

    async fn adopt(&self, answers: &[VoteResponse<Types>]) {
        let until = self.host().now() + LONGEST_LOG_PRECEDENCE;
        let longest = answers.iter().filter_map(|answer| answer.last_log_id).max();
        self.shared.known_logs.lock().longest = longest.map(|last| (last, until));
        let term = answers.iter().map(|answer| answer.vote.leader_id.term).max().unwrap_or(0);
        if term > self.shared.log.term() {
            // A restarted member renews its last leader's lease, which only a transfer overrides. No read relies on it.
            let request = VoteRequest {
                vote: Vote::new(term, NOBODY),
                last_log_id: self.shared.log.last(),
                leadership_transfer_from: self.current_vote().await,
            };
            // This fails only if the member stops.
            let _is_saved = self.raft().vote(request).await.is_ok();
        }
    }
}
