//! The leader's management of a mesh that machines have joined: it probes the members, and gives the vote to those that
//! [`super::voters`] chooses. A member that loses its vote stays a learner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, NodeId, Revision};
use futures_util::future::{BoxFuture, join, join_all};
use openraft::{ChangeMembers, Precondition};

use super::admission::MemberProfile;
use super::protocol::{MemberRequest, MemberResponse};
use super::types::LogId;
use super::voters::{self, HealthHistory, VoterCandidate};
use super::{Consensus, MemberStatus};

/// Interval between probes of the members.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The time for a node to send its profile.
const PROFILE_TIMEOUT: Duration = Duration::from_secs(2);
/// The voters change only after the membership has been the same for this long, so that an operator's change of several
/// steps can finish.
const QUIET_PERIOD: Duration = Duration::from_secs(3);

/// A leader's observations in one term.
#[derive(Default)]
struct Observations {
    term: u64,
    health: BTreeMap<NodeId, HealthHistory>,
    /// The commit index at the previous probe. A member that has reached it keeps up.
    committed: Revision,
    /// The newest membership entry, and when it was first seen.
    membership: Option<(Option<LogId>, Mono)>,
}

impl Consensus {
    /// Adds joining members and chooses the voters whenever this member leads. Never returns.
    pub fn manage_members(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            join(self.admit_joining(), self.maintain_voters()).await;
        })
    }

    async fn maintain_voters(&self) {
        let mut seen = Observations::default();
        loop {
            self.host().sleep(PROBE_INTERVAL).await;
            let term = self.read_metrics(|metrics| metrics.current_term);
            if seen.term != term {
                seen = Observations { term, ..Observations::default() };
            }
            if self.is_leader() {
                Box::pin(self.review_voters(&mut seen)).await;
            }
        }
    }

    async fn review_voters(&self, seen: &mut Observations) {
        let stored = self.read_metrics(|metrics| Arc::clone(&metrics.membership_config));
        let entry = *stored.log_id();
        let now = self.host().now();
        let since =
            seen.membership.filter(|(known, _since)| *known == entry).map_or(now, |(_known, since)| since);
        seen.membership = Some((entry, since));
        let candidates = self.probe_members(seen).await;
        if now.since(since) < QUIET_PERIOD {
            return;
        }
        // A leader that fails during a change leaves a joint configuration, which needs two majorities.
        if let [_old, new] = stored.membership().get_joint_config().as_slice() {
            return self.set_voters(new.clone(), entry).await;
        }
        let me = self.shared.options.id;
        match voters::choose(&candidates, me) {
            Some(chosen) if chosen.contains(&me) => {
                self.set_voters(chosen.iter().map(|id| id.0).collect(), entry).await;
            }
            Some(_without_me) => self.step_down("this member is to give up its vote").await,
            None => {}
        }
    }

    async fn probe_members(&self, seen: &mut Observations) -> Vec<VoterCandidate> {
        let status = self.status();
        let required = std::mem::replace(&mut seen.committed, status.committed).max(Revision(1));
        let profiles = join_all(status.members.iter().map(|member| self.probe(member))).await;
        let managed = self.read(|state| state.identities().machines.managed.clone());
        let own = self.profile();
        let now = self.host().now();
        seen.health.retain(|id, _history| status.members.iter().any(|member| member.id == *id));
        let candidates = status.members.into_iter().zip(profiles).map(|(member, profile)| {
            // A voter with other keys still counts towards the majority, as it must during their rotation.
            let is_usable = profile.is_some_and(|profile| member.is_voter || own.shares_keys_with(&profile));
            let is_up = is_usable && member.matched >= Some(required);
            VoterCandidate {
                id: member.id,
                is_voter: member.is_voter,
                is_managed: managed.contains(&member.node.name),
                region: member.node.region,
                health: seen.health.entry(member.id).or_default().observe(is_up, now),
            }
        });
        candidates.collect()
    }

    async fn probe(&self, member: &MemberStatus) -> Option<MemberProfile> {
        if member.id == self.shared.options.id {
            return Some(self.profile());
        }
        match self.call_member(member.id, &member.node, MemberRequest::Profile(()), PROFILE_TIMEOUT).await {
            Ok(MemberResponse::Profile(profile)) if profile.id == member.id => Some(profile),
            _failed => None,
        }
    }

    /// Changes the voters unless the membership has changed since `entry`. A failed change is decided anew.
    async fn set_voters(&self, voters: BTreeSet<u64>, entry: Option<LogId>) {
        tracing::info!(?voters, "changing central's voters");
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: entry };
        let change =
            self.raft().change_membership_if(ChangeMembers::ReplaceAllVoters(voters), true, [unchanged]);
        if let Ok(Err(error)) = self.host().timeout(self.request_timeout(), change).await {
            tracing::debug!(%error, "failed to change the voters");
        }
    }
}
