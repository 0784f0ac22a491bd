//! Forces a new membership on a running member after the majority is lost, like etcd's `--force-new-cluster`.
//!
//! The survivor with the newest log appends two entries to it, as a leader in the first term of a new era would: the
//! command that begins the era, and a membership in which it is the only voter. That log has every entry that any
//! survivor has committed, so the others follow by ordinary replication. No node stops, and relayed calls continue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Era, NodeId, Role};
use central_core::removal::{NodeSet, RemovalCommand, Survivors};
use central_core::{Command, CommandEntry, ReplicatedState};
use futures_util::future::join_all;
use mesh::{ConnectionPurpose, ExpectedPeer, MeshConnection, MeshError, PeerLinks};
use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, Membership};
use runtime::Host;
use serde::{Deserialize, Serialize};
use wire::control::NodeAddr;

use super::protocol::{MemberRequest, MemberResponse};
use super::rejoin::NOBODY;
use super::types::{EncodedEntry, LogEntry, LogId, MemberAddr, Types, Vote};
use super::{AuditScope, Consensus};

/// The time for a member to accept a connection, and then to respond.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The part of it in which the member looks for a leader with a majority.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1_500);
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const REVOCATION_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A member's answer to a survey.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct LogPosition {
    last: Option<LogId>,
    term: u64,
    era: Era,
    has_majority: bool,
}

/// The order to become the only voter.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Takeover {
    /// The member's term at the survey. In any other, an election or another takeover came first.
    surveyed_term: u64,
    term: u64,
    members: BTreeMap<NodeId, NodeAddr>,
    entry: CommandEntry,
}

/// The members of a cluster that has no majority.
#[derive(Debug)]
pub struct MemberSurvey {
    pub survivors: BTreeMap<NodeId, NodeAddr>,
    pub silent: Vec<NodeAddr>,
    /// The survivor with the newest log. Every survivor chooses the same.
    pub newest: (NodeId, NodeAddr),
    newest_term: u64,
    /// The highest era of any survivor's state or term.
    pub era: Era,
}

impl Consensus {
    /// Asks every member for its log's position.
    ///
    /// # Errors
    /// The evidence that central needs no recovery.
    pub async fn survey_members(&self) -> Result<MemberSurvey, String> {
        let members = self.status().members;
        let answers =
            join_all(members.iter().map(|member| self.ask_log_position(member.id, &member.node))).await;
        let mut answered = Vec::new();
        let mut silent = Vec::new();
        for (member, answer) in members.into_iter().zip(answers) {
            match answer? {
                Some(position) => answered.push((member.id, member.node, position)),
                None => silent.push(member.node),
            }
        }
        let survivors: BTreeMap<_, _> = answered.iter().map(|(id, node, _at)| (*id, node.clone())).collect();
        let newest = answered.iter().max_by_key(|(id, _node, at)| (at.last, *id));
        let (id, node, position) = newest.ok_or("this node is not a member of central")?;
        let is_majority = |voters: &BTreeSet<u64>| {
            voters.iter().filter(|id| survivors.contains_key(&NodeId(**id))).count() * 2 > voters.len()
        };
        if self.metrics().membership_config.membership().get_joint_config().iter().all(is_majority) {
            return Err("a majority of central's voters is running".to_owned());
        }
        let eras =
            answered.iter().map(|(_id, _node, at)| at.era.max(central_core::recovery::era_of_term(at.term)));
        let era = eras.max().unwrap_or(position.era);
        Ok(MemberSurvey { survivors, silent, newest: (*id, node.clone()), newest_term: position.term, era })
    }

    /// `None` for a member that does not answer.
    async fn ask_log_position(&self, id: NodeId, node: &NodeAddr) -> Result<Option<LogPosition>, String> {
        let position = if id == self.shared.options.id {
            self.log_position().await
        } else {
            if redial(self.host(), self.calls(), node).await.is_err() {
                return Err(format!("{} knows that this node was removed", node.name));
            }
            match self.call_member(id, node, MemberRequest::LogPosition(()), ANSWER_TIMEOUT).await {
                Ok(MemberResponse::LogPosition(position)) => position,
                Ok(_) | Err(_) => return Ok(None),
            }
        };
        if position.has_majority {
            return Err(format!("{} is in contact with a majority of central", node.name));
        }
        Ok(Some(position))
    }

    pub(super) async fn log_position(&self) -> LogPosition {
        let has_majority = matches!(self.host().timeout(LEADER_TIMEOUT, self.read_index()).await, Ok(Ok(_)));
        let log = &self.shared.log;
        LogPosition { last: log.last(), term: log.term(), era: self.read(ReplicatedState::era), has_majority }
    }

    /// Stops this member once another refuses its certificate as revoked. Lost members that return together could
    /// otherwise keep a cluster of their own.
    pub(super) async fn leave_when_revoked(self) {
        tokio::select! {
            biased;
            _why = self.stopped() => {}
            () = self.wait_for_revocation() => self.leave(),
        }
    }

    async fn wait_for_revocation(&self) {
        let me = (Role::Central, self.calls().endpoint().identity().node);
        loop {
            // If this member has a reused name, a member that lags may mean its former holder.
            let may_be_mistaken = self.shared.log.is_pristine()
                || self.read(|state| {
                    state.identities().revoked.get(&me).is_some_and(|one| one.readmitted.is_some())
                });
            let mut unlinked = self.other_members();
            unlinked
                .retain(|(_id, node)| !may_be_mistaken && self.shared.consensus.live(&node.name).is_none());
            let dials = unlinked
                .iter()
                .map(|(_id, node)| dial(self.host(), self.calls(), node, ConnectionPurpose::Consensus));
            if futures_util::future::try_join_all(dials).await.is_err() {
                return;
            }
            self.host().sleep(REVOCATION_CHECK_INTERVAL).await;
        }
    }

    /// Makes the newest survivor the only voter, in an era that awaits `edges` and revokes the `lost` nodes.
    ///
    /// # Errors
    /// The reason. The takeover may still complete, and can be repeated otherwise.
    pub async fn recover(
        &self,
        survey: MemberSurvey,
        edges: BTreeSet<base::Name>,
        lost: NodeSet,
        heir: Option<central_core::access::Principal>,
    ) -> Result<(), String> {
        let at = self.wall();
        let era = central_core::recovery::next_era(survey.era, at);
        let survivors = Survivors { era, members: survey.survivors.clone(), edges, lost, heir };
        let mut command = Command::Removal(Box::new(RemovalCommand::Recover(survivors)));
        if let Some(scope) = AuditScope::current() {
            command = self.attributed(&scope, command);
        }
        let takeover = Box::new(Takeover {
            surveyed_term: survey.newest_term,
            term: central_core::recovery::first_term(era),
            members: survey.survivors,
            entry: CommandEntry { at, clock: self.read(ReplicatedState::clock), command },
        });
        let (id, node) = survey.newest;
        if id == self.shared.options.id {
            return self.take_over(takeover).await;
        }
        match self.call_member(id, &node, MemberRequest::TakeOver(takeover), self.request_timeout()).await {
            Ok(MemberResponse::TookOver(result)) => result,
            Ok(_) | Err(_) => Err(format!("{} stopped answering", node.name)),
        }
    }

    /// Runs in a task of its own, so that a caller who gives up does not interrupt it.
    pub(super) async fn take_over(&self, takeover: Box<Takeover>) -> Result<(), String> {
        let member = self.clone();
        let task =
            self.host().spawn("raft-takeover", async move { member.force_membership(*takeover).await });
        match self.host().timeout(self.request_timeout(), task).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) | Err(_) => {
                Err("the survivor did not write its log in time; check its disk".to_owned())
            }
        }
    }

    async fn force_membership(&self, takeover: Takeover) -> Result<(), String> {
        let Takeover { surveyed_term, term, members, entry } = takeover;
        let turn = self.shared.takeover_turn.try_lock();
        if turn.is_err() || self.shared.log.term() != surveyed_term {
            return Err("an election or another recovery came first".to_owned());
        }
        let nodes: BTreeMap<_, _> = members.into_iter().map(|(id, node)| (id.0, MemberAddr(node))).collect();
        let voters = vec![BTreeSet::from([self.shared.options.id.0])];
        let membership = Membership::new(voters, nodes).map_err(|error| error.to_string())?;
        let command = EncodedEntry::new(&entry).map_err(|error| error.to_string())?;
        // From here on no former leader can extend the log.
        self.append_as_leader(term, None, Vec::new()).await?;
        let last = self.shared.log.last();
        let next = last.map_or(0, |last| last.index + 1);
        // If a crash keeps only the first entry, nothing commits it until the recovery is repeated.
        let entries = vec![
            LogEntry { log_id: LogId::new_term_index(term, next), payload: EntryPayload::Normal(command) },
            LogEntry {
                log_id: LogId::new_term_index(term, next + 1),
                payload: EntryPayload::Membership(membership),
            },
        ];
        self.append_as_leader(term, last, entries).await?;
        tracing::warn!(term, "central has lost its majority; this member is now the only voter");
        self.shared.has_rejoined.send_replace(true);
        self.raft().trigger().elect(false).await.map_err(|error| error.to_string())
    }

    async fn append_as_leader(
        &self,
        term: u64,
        prev_log_id: Option<LogId>,
        entries: Vec<LogEntry>,
    ) -> Result<(), String> {
        let vote = Vote::new_committed(term, NOBODY);
        let request =
            AppendEntriesRequest::<Types> { vote, prev_log_id, entries, leader_commit: prev_log_id };
        let response = self.raft().append_entries(request).await.map_err(|error| error.to_string())?;
        response.map(drop).map_err(|_rejected| "another leader came first".to_owned())
    }
}

/// Restores the link to a node without the pool's backoff, which would make a running node seem lost.
///
/// # Errors
/// Only if the node refuses this one as revoked.
pub async fn redial(host: &Host, links: &PeerLinks, node: &NodeAddr) -> Result<(), MeshError> {
    if links.live(&node.name).is_none()
        && let Some(connection) = dial(host, links, node, ConnectionPurpose::Calls).await?
    {
        links.adopt(&connection);
    }
    Ok(())
}

/// Dials outside the pool. A revocation is the only error, and any other failure is `None`.
async fn dial(
    host: &Host,
    links: &PeerLinks,
    node: &NodeAddr,
    purpose: ConnectionPurpose,
) -> Result<Option<MeshConnection>, MeshError> {
    let expected = ExpectedPeer::node(node);
    match host.timeout(DIAL_TIMEOUT, Box::pin(links.endpoint().connect(node.mesh, &expected, purpose))).await
    {
        Ok(Ok(connection)) => Ok(Some(connection)),
        Ok(Err(error)) if error.is_revocation() => Err(error),
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}
