//! Drives elections: feeds leader and candidate messages into [`Candidacy`], and starts an election when one is due.

use base::Mono;

use super::candidacy::Candidacy;
use super::timing::ELECTION_STAGGER;
use super::types::{LogId, Vote};
use super::{Consensus, StorageState};

impl Consensus {
    /// Starts an election whenever one is due, until this member stops.
    pub(super) async fn run_election_timer(self) {
        loop {
            if self.is_leader() {
                self.candidacy(Candidacy::on_leader_message);
            }
            let now = self.host().now();
            let due = self.next_election();
            if due > now {
                tokio::select! {
                    biased;
                    _why = self.stopped() => return,
                    () = self.shared.election_wakeup.notified() => {}
                    () = self.host().sleep_until(due) => {}
                }
                continue;
            }
            let term = self.read_metrics(|metrics| metrics.current_term);
            tracing::debug!(term, "standing for election");
            self.candidacy(|candidacy, now| candidacy.on_election_started(now, term));
            if self.raft().trigger().elect(true).await.is_err() {
                return;
            }
        }
    }

    /// Records a leader's message, unless it is from an earlier term.
    pub(super) fn on_leader_message(&self, vote: &Vote) {
        let is_current = *vote >= self.read_metrics(|metrics| metrics.vote);
        if is_current {
            let mut heard = self.shared.heard_leader.lock();
            *heard = (*heard).max(Some((vote.leader_id.term, vote.leader_id.voted_for)));
            drop(heard);
            self.candidacy(Candidacy::on_leader_message);
        }
    }

    /// Records a vote request from a member whose log ends at `theirs`, while the local log ends at `ours`.
    pub(super) fn on_vote_request(&self, granted: bool, theirs: Option<LogId>, ours: Option<LogId>) {
        if granted {
            self.candidacy(Candidacy::on_vote_granted);
        } else if ours > theirs && self.candidacy(Candidacy::on_stale_candidate) {
            self.shared.election_wakeup.notify_one();
        }
    }

    /// Whether the known leader has been silent for longer than expected.
    pub(super) fn is_leader_silent(&self) -> bool {
        self.candidacy(|candidacy, now| candidacy.is_leader_silent(now))
    }

    /// When to start an election or, if this member may not start one, when to check again.
    fn next_election(&self) -> Mono {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let voters = || membership.voter_ids().filter(|id| Some(*id) != metrics.current_leader);
        let votes = membership.voter_ids().any(|id| id == metrics.id);
        let alone = membership.voter_ids().count() == 1;
        let before = voters().filter(|id| *id < metrics.id).count();
        let before = u32::try_from(before).unwrap_or(u32::MAX);
        let again = self.host().now() + ELECTION_STAGGER;
        let leads = metrics.current_leader == Some(metrics.id);
        // A member that cannot persist its own vote would only delay the others.
        let can_write = *self.shared.storage.borrow() == StorageState::Good && !self.host().is_disk_stalled();
        let is_current = *self.shared.has_rejoined.borrow() && !self.withholds_vote(self.shared.log.last());
        if votes && !leads && can_write && is_current {
            self.shared.candidacy.lock().due(before, alone)
        } else {
            again
        }
    }

    fn candidacy<T>(&self, change: impl FnOnce(&mut Candidacy, Mono) -> T) -> T {
        let now = self.host().now();
        change(&mut self.shared.candidacy.lock(), now)
    }
}
