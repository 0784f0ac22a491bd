//! Proposes commands to the log. The leader batches them; other nodes forward them to the leader.

use std::sync::Arc;
use std::time::Duration;

use base::level::MIN_LEVEL;
use central_core::regions::SteerCommand;
use futures_util::future::BoxFuture;
use openraft::error::ClientWriteError;
use openraft::impls::ProgressResponder;
use runtime::{Elapsed, Host, Lock};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};
use wire::regions::OrderKind;

use central_core::{Command, CommandEntry, CommandRejection, CommandReply, ReplicatedState, StagedChange};

use super::clock::LogClock;
use super::cluster_clock::ClusterClock;
use super::protocol::{MemberRequest, MemberResponse};
use super::store::StorageState;
use super::types::{EncodedEntry, Raft};
use super::{Consensus, LEADER_RETRY_DELAY, LeaderLocation};

/// Minimum time between entries. Commands proposed meanwhile share one entry.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of commands in one entry.
const MAX_COMMANDS: usize = 1_024;
/// A batched entry is split when it exceeds this size, in bytes.
const SPLIT_THRESHOLD_BYTES: usize = 1024 * 1024;
/// Maximum size of an entry, in bytes.
const MAX_ENTRY: usize = 12 * 1024 * 1024;
/// Maximum number of proposals queued for the next entry.
pub(super) const MAX_QUEUED_PROPOSALS: usize = 4_096;

/// A proposal failed, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ProposeError {
    /// No leader was found in time, or it could not reach a quorum. The command is not in the log.
    #[error("central has no leader at the moment")]
    NoLeader,
    /// This node is not the leader. The command is not in the log.
    #[error("this node is not the leader")]
    NotLeader,
    /// Contact was lost midway: the command may or may not take effect.
    #[error("it is not known whether the change takes effect: {0}")]
    Unknown(String),
    /// The leader's disk is full. The command is not in the log.
    #[error("the disk under central's log is full")]
    Full,
    /// The leader's proposal queue is full. The command is not in the log.
    #[error("central is overloaded")]
    Overloaded,
    /// The command exceeds the maximum entry size.
    #[error(
        "the change is too large for one log entry ({0} bytes; the limit is {MAX_ENTRY}); apply it in parts"
    )]
    TooLarge(usize),
    /// The node has stopped.
    #[error("this central node has stopped: {0}")]
    Stopped(String),
    /// The command needs a format level that is not in force. Only a build that knows the level can cause this error.
    #[error(
        "this change needs format level {required}, but the mesh uses level {in_force}; upgrade every node, then run \
         `portolan nodes level {required}`"
    )]
    Level {
        /// The lowest level that can encode the command.
        required: u16,
        /// The mesh's level.
        in_force: u16,
    },
}

impl ProposeError {
    /// Whether the command certainly had no effect, so that it is safe to retry.
    pub const fn is_certain(&self) -> bool {
        !matches!(self, Self::Unknown(_))
    }
}

/// A command that is queued for the next entry.
#[derive(Debug)]
pub(super) struct PendingProposal {
    pub(super) command: Command,
    pub(super) done: oneshot::Sender<Result<CommandReply, ProposeError>>,
}

impl Consensus {
    /// Proposes a command and returns its reply once the leader has committed and applied it. Waits a while for a
    /// leader if there is none, and retries an idempotent command whose outcome is unknown. Within an
    /// admin request, the command's audit records name the request's actor.
    ///
    /// # Errors
    /// [`ProposeError`]. The command may still take effect only after [`ProposeError::Unknown`].
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<CommandReply, ProposeError>> {
        Box::pin(async move {
            if matches!(command, Command::Batch(_)) {
                return Ok(CommandReply::Refused(CommandRejection::NestedBatch));
            }
            let command = self.attribute_to_scope(command).await?;
            // Checked before forwarding too: the stream to the leader would omit fields above the level in force.
            self.check_level(&command)?;
            let deadline = self.host().now() + self.request_timeout();
            loop {
                let remaining = deadline.since(self.host().now());
                let tried = match self.leader() {
                    Some(LeaderLocation::Here) => self.propose_here(command.clone(), remaining).await,
                    Some(LeaderLocation::At(id, node)) => {
                        let request = MemberRequest::Propose(Box::new(command.clone()));
                        match self.call_leader(id, &node, request, remaining).await {
                            Ok(MemberResponse::Proposed(response)) => response,
                            Ok(_other) => {
                                Err(ProposeError::Unknown("unexpected response from the leader".into()))
                            }
                            Err(error) => error.into(),
                        }
                    }
                    None => Err(ProposeError::NoLeader),
                };
                let retry = match &tried {
                    Err(ProposeError::NoLeader | ProposeError::NotLeader) => true,
                    Err(ProposeError::Unknown(_)) => is_idempotent(&command),
                    _decided => false,
                };
                match tried {
                    Err(_failed) if retry && self.host().now() < deadline => {
                        self.host().sleep(LEADER_RETRY_DELAY).await;
                    }
                    Err(ProposeError::NotLeader) => return Err(ProposeError::NoLeader),
                    done => return done,
                }
            }
        })
    }

    /// Rejects a command that members of an older release could not read.
    fn check_level(&self, command: &Command) -> Result<(), ProposeError> {
        let formats = self.host().formats();
        if formats.in_force() == wire::LEVEL {
            return Ok(());
        }
        formats.raise(self.read(ReplicatedState::level));
        let in_force = formats.in_force();
        // A command that cannot be encoded is rejected later, when its entry is built.
        match wire::codec::required_level(command) {
            Ok(required) if required > in_force => Err(ProposeError::Level { required, in_force }),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Proposes a command if this node leads, and waits up to `timeout` for the reply. A leader without a quorum, or
    /// without disk space for the vote that replaces it, never replies.
    pub(super) async fn propose_here(
        &self,
        command: Command,
        timeout: Duration,
    ) -> Result<CommandReply, ProposeError> {
        // The raise comes before anything else. The proposer retries, as it does during an election.
        if self.read(ReplicatedState::level) < MIN_LEVEL && !matches!(command, Command::RaiseLevel { .. }) {
            return Err(ProposeError::NoLeader);
        }
        self.check_level(&command)?;
        let turn = self.receipt_turn(&command).await?;
        match &*self.storage().borrow() {
            StorageState::Good => {}
            StorageState::Full => return Err(ProposeError::Full),
            StorageState::Failed(why) => return Err(ProposeError::Stopped(why.clone())),
        }
        // An entry is never dated by this node's clock alone.
        self.host().timeout(timeout, self.wait_for_time()).await.map_err(|Elapsed| ProposeError::NoLeader)?;
        let (done, response) = oneshot::channel();
        self.proposals().try_send(PendingProposal { command, done }).map_err(|refused| match refused {
            mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ProposeError::Stopped("it is shutting down".to_owned()),
        })?;
        if let Some(turn) = &turn {
            turn.pass_on();
        }
        match self.host().timeout(timeout, response).await {
            Ok(Ok(result)) => result,
            Ok(Err(_dropped)) => Err(ProposeError::Unknown("the node is shutting down".to_owned())),
            Err(Elapsed) => Err(ProposeError::Unknown("it was not committed in time".to_owned())),
        }
    }
}

/// Batches queued proposals into log entries.
#[derive(Debug)]
pub(super) struct ProposalBatcher {
    pub(super) host: Host,
    pub(super) raft: Raft,
    pub(super) clock: LogClock,
    pub(super) cluster_clock: Arc<Lock<ClusterClock>>,
    pub(super) storage: watch::Receiver<StorageState>,
}

impl ProposalBatcher {
    pub(super) async fn run(self, mut queue: mpsc::Receiver<PendingProposal>) {
        let mut last = self.host.now();
        let mut pending = Vec::new();
        while queue.recv_many(&mut pending, MAX_COMMANDS).await > 0 {
            if self.host.now() < last + BATCH_INTERVAL {
                self.host.sleep_until(last + BATCH_INTERVAL).await;
            }
            while pending.len() < MAX_COMMANDS
                && let Ok(more) = queue.try_recv()
            {
                pending.push(more);
            }
            last = self.host.now();
            self.submit(std::mem::take(&mut pending)).await;
        }
    }

    /// Submits the proposals as one entry, or as several if one would be too large.
    async fn submit(&self, pending: Vec<PendingProposal>) {
        let mut parts = vec![pending];
        while let Some(mut part) = parts.pop() {
            match self.encode(&mut part) {
                Ok(proposal) if proposal.len() > SPLIT_THRESHOLD_BYTES && part.len() > 1 => {
                    let later = part.split_off(part.len() / 2);
                    parts.push(later);
                    parts.push(part);
                }
                Ok(proposal) if proposal.len() <= MAX_ENTRY => self.write(part, proposal).await,
                Ok(proposal) => fail_all(part, &ProposeError::TooLarge(proposal.len())),
                Err(error) => fail_all(part, &error),
            }
        }
    }

    /// Encodes the commands as one entry, stamped with the cluster clock and the log's clock.
    fn encode(&self, part: &mut [PendingProposal]) -> Result<EncodedEntry, ProposeError> {
        let mut commands: Vec<Command> = part.iter_mut().map(|pending| take(&mut pending.command)).collect();
        let single = commands.len() == 1;
        let command = match commands.pop() {
            Some(only) if single => only,
            Some(last) => {
                commands.push(last);
                Command::Batch(commands)
            }
            None => Command::Batch(commands),
        };
        let entry = self.entry(command);
        let encoded = EncodedEntry::new(&entry);
        restore_commands(part, entry.command);
        encoded.map_err(|error| {
            tracing::warn!(%error, "failed to encode a command");
            ProposeError::TooLarge(usize::MAX)
        })
    }

    fn entry(&self, command: Command) -> CommandEntry {
        let now = self.host.now();
        let at = self.cluster_clock.lock().at(now, self.host.wall());
        CommandEntry { at, clock: self.clock.now(now), command }
    }

    /// Submits an entry, preserving call order, and spawns a task that delivers its replies.
    async fn write(&self, part: Vec<PendingProposal>, proposal: EncodedEntry) {
        if *self.storage.borrow() == StorageState::Full {
            fail_all(part, &ProposeError::Full);
            return;
        }
        let (responder, response) = ProgressResponder::complete_only();
        if let Err(fatal) = self.raft.client_write_ff(proposal, Some(responder)).await {
            fail_all(part, &ProposeError::Stopped(fatal.to_string()));
            return;
        }
        drop(self.host.spawn("raft-proposal", async move {
            match response.await {
                Ok(Ok(written)) => deliver_replies(part, written.data),
                Ok(Err(error)) => fail_all(part, &to_propose_error(&error)),
                Err(_stopped) => fail_all(part, &ProposeError::Unknown("the node stopped".to_owned())),
            }
        }));
    }
}

/// Whether applying the command a second time changes nothing.
fn is_idempotent(command: &Command) -> bool {
    match command {
        Command::Attributed(attributed) => is_idempotent(&attributed.command),
        // Records are always attributed, and the ID of their context makes a repetition harmless.
        Command::Audit(_) => true,
        // A repeated addition would revive a link that was redeemed meanwhile.
        Command::Console(command) => !matches!(command, central_core::access::ConsoleCommand::Add(..)),
        Command::Register(_)
        | Command::AdminToken(_)
        | Command::Reports(_)
        | Command::Transfers(_)
        | Command::Receipts { .. }
        | Command::UsageStore(_)
        | Command::FinalReport { .. }
        | Command::Leave { .. }
        | Command::RaiseLevel { .. }
        | Command::ShareLimits(_)
        | Command::Impose(_)
        | Command::RenameRegion(_)
        | Command::SetMembers(_)
        | Command::Joined(_)
        | Command::RewindLedger(())
        | Command::Claims { .. }
        | Command::Decide(_)
        | Command::Recover(_)
        | Command::Removal(_)
        | Command::Identity(_)
        | Command::SetPlacedReplicas(..)
        | Command::ServerRegistration(_)
        | Command::RefreshCredential(_)
        | Command::Rollout(_)
        | Command::Erase(_)
        | Command::FeedRead(_)
        | Command::KeySetFetched(_)
        | Command::Events(_)
        | Command::Ship(_) => true,
        // A repeated purge begins another epoch, and a repeated approval may undo a revocation.
        Command::PurgeCache(_) | Command::ApproveTools(_) => false,
        // A repeated drain becomes a shift, and a repeated rollout conflicts.
        Command::Steer(steer) => matches!(
            steer,
            SteerCommand::Order { kind: OrderKind::Shift, .. }
                | SteerCommand::Return(_, None)
                | SteerCommand::Latch(..)
                | SteerCommand::Auto(_)
        ),
        // A repeated change conflicts, and a repeated rollback creates another epoch.
        Command::Batch(_) | Command::ChangeCatalog(_) | Command::Rollback { .. } | Command::Revert(_) => {
            false
        }
        // The ACME client reads the state again after an unknown outcome.
        Command::Acme(_) => false,
        // A repeated failure would count twice toward a suspension.
        Command::Verified(_) => false,
        // A repeated change conflicts, and its proposer plans again.
        Command::ChangeKeys(_) => false,
        Command::Staged(staged) => matches!(staged, StagedChange::Part { .. }),
    }
}

fn take(command: &mut Command) -> Command {
    std::mem::replace(command, Command::Batch(Vec::new()))
}

fn restore_commands(part: &mut [PendingProposal], command: Command) {
    match command {
        Command::Batch(commands) => {
            for (pending, command) in part.iter_mut().zip(commands) {
                pending.command = command;
            }
        }
        single => {
            if let [only] = part {
                only.command = single;
            }
        }
    }
}

fn to_propose_error(error: &ClientWriteError<super::types::Types>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(_) => ProposeError::NotLeader,
        ClientWriteError::LogEntryDiscarded(_) => {
            ProposeError::Unknown("leadership changed before the entry was committed".to_owned())
        }
        other => ProposeError::Unknown(other.to_string()),
    }
}

/// Fails the proposals. Their senders may have stopped waiting.
fn fail_all(part: Vec<PendingProposal>, why: &ProposeError) {
    for pending in part {
        drop(pending.done.send(Err(why.clone())));
    }
}

fn deliver_replies(part: Vec<PendingProposal>, reply: Option<CommandReply>) {
    let replies = match reply {
        Some(CommandReply::Batch(replies)) => replies,
        Some(single) => vec![single],
        None => Vec::new(),
    };
    if replies.len() != part.len() {
        tracing::error!(
            asked = part.len(),
            answered = replies.len(),
            "the number of replies does not match the entry's commands"
        );
    }
    let mut replies = replies.into_iter();
    for pending in part {
        let missing = || ProposeError::Unknown("the entry produced no reply".to_owned());
        drop(pending.done.send(replies.next().ok_or_else(missing)));
    }
}
