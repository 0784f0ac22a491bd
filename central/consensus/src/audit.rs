//! Consensus's part of the audit log: attributes proposals to the admin request that makes them, saves this member's
//! records, and fetches from other members the records of entries that it received only as a snapshot.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use central_core::audit::{AttributedCommand, AuditActor, AuditContext, AuditEntry, AuditHead};
use central_core::{Command, ReplicatedState, StagedChange};
use serde::{Deserialize, Serialize};
use wire::control::NodeAddr;

use super::protocol::{MemberRequest, MemberResponse};
use super::{Consensus, ProposeError};
use crate::audit_store::AuditStore;

/// Time for which new records are collected before their files are written.
const SAVE_DELAY: Duration = Duration::from_secs(5);
/// Delay before missing records are requested again.
const BACKFILL_RETRY_DELAY: Duration = Duration::from_secs(5);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(15);
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

tokio::task_local! {
    static SCOPE: Option<AuditScope>;
}

/// The admin request on whose behalf a task proposes commands. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AuditScope(Arc<(AuditActor, String)>);

impl AuditScope {
    /// `request` is the method and path.
    pub fn new(actor: AuditActor, request: String) -> Self {
        Self(Arc::new((actor, request)))
    }

    /// The scope of the running task.
    pub fn current() -> Option<Self> {
        SCOPE.try_with(Clone::clone).ok().flatten()
    }

    /// Runs `work` so that [`Consensus::propose`] attributes its commands to `scope`. Tasks that it spawns have no scope.
    pub fn enter<F: Future>(scope: Option<Self>, work: F) -> impl Future<Output = F::Output> {
        SCOPE.scope(scope, work)
    }

    pub fn actor(&self) -> &AuditActor {
        &self.0.0
    }

    pub fn request(&self) -> &str {
        &self.0.1
    }
}

/// A request about another member's audit records.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum AuditRequest {
    /// Returns the entries of the chunk with this number, or of the first kept chunk if that one was pruned.
    Chunk(u64),
    /// Returns how many of the first records, up to this number, the member lacks.
    Missing(u64),
}

/// The response to an [`AuditRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AuditResponse {
    Chunk(Vec<AuditEntry>),
    Missing(u64),
}

impl Consensus {
    /// This member's audit records.
    pub fn audit_store(&self) -> &AuditStore {
        &self.shared.audit
    }

    /// The audit log's extent on this member. The store has been given every record that applying produced up to there.
    pub async fn audit_head(&self) -> AuditHead {
        let (stamp, head) = self.read_stamped(ReplicatedState::audit_head);
        // An entry changes the state before its records reach the store. The wait fails only when the member stops.
        let _is_applied = self.applied().wait_for(|applied| *applied >= stamp.revision).await.is_ok();
        head
    }

    /// Gives a command its origin and an ID under which it takes effect only once.
    pub fn attributed(&self, scope: &AuditScope, command: Command) -> Command {
        let actor = scope.actor().clone();
        let request = scope.request().to_owned();
        let context = AuditContext { id: self.host().random_u64(), actor, request };
        Command::Attributed(Box::new(AttributedCommand { context, command }))
    }

    /// Attributes a command to the running task's admin request, if there is one.
    pub(super) async fn attribute_to_scope(&self, command: Command) -> Result<Command, ProposeError> {
        let is_exempt =
            matches!(command, Command::Attributed(_) | Command::Staged(StagedChange::Part { .. }));
        let Some(scope) = AuditScope::current().filter(|_scope| !is_exempt) else { return Ok(command) };
        // A new mesh, or a member that is replaying its log, may not have reached the entry that raised the level.
        if !self.read(ReplicatedState::is_ready) {
            self.read_index_for_change().await.map_err(|_unconfirmed| ProposeError::NoLeader)?;
        }
        Ok(self.attributed(&scope, command))
    }

    /// Whether the member `id` has some of the first `size` audit records that no other member has. Members that do not
    /// respond are left out.
    pub async fn has_only_audit_copy(&self, id: NodeId, size: u64) -> bool {
        let mut members: Vec<_> =
            self.other_members().into_iter().map(|(id, node)| (id, Some(node))).collect();
        members.insert(0, (self.shared.options.id, None));
        let (own, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|(member, _node)| *member == id);
        let Some((_id, node)) = own.into_iter().next() else { return false };
        let Some(fewest @ 1..) = self.fewest_missing(others, size).await else { return false };
        self.fewest_missing(vec![(id, node)], size).await.is_some_and(|missing| missing < fewest)
    }

    /// Whether this member lacks some of the first `size` audit records, and another has more of them.
    pub async fn is_audit_store_behind(&self, size: u64) -> bool {
        let own @ 1.. = self.audit_store().missing(size) else { return false };
        let others = self.other_members().into_iter().map(|(id, node)| (id, Some(node))).collect();
        self.fewest_missing(others, size).await.is_some_and(|missing| missing < own)
    }

    /// The lowest number of missing records among the members that respond. This member has no address.
    async fn fewest_missing(&self, members: Vec<(NodeId, Option<NodeAddr>)>, size: u64) -> Option<u64> {
        let mut fewest = None;
        for (id, node) in members {
            let response = match node {
                Some(node) => self.ask_audit(id, &node, AuditRequest::Missing(size), COUNT_TIMEOUT).await,
                None => Some(AuditResponse::Missing(self.audit_store().missing(size))),
            };
            match response {
                Some(AuditResponse::Missing(0)) => return Some(0),
                Some(AuditResponse::Missing(count)) => fewest = Some(count.min(fewest.unwrap_or(u64::MAX))),
                Some(AuditResponse::Chunk(_)) | None => {}
            }
        }
        fewest
    }

    async fn ask_audit(
        &self,
        id: NodeId,
        node: &NodeAddr,
        request: AuditRequest,
        within: Duration,
    ) -> Option<AuditResponse> {
        match self.call_member(id, node, MemberRequest::Audit(request), within).await {
            Ok(MemberResponse::Audit(response)) => Some(response),
            Ok(_) | Err(_) => None,
        }
    }

    pub(super) async fn serve_audit(&self, request: AuditRequest) -> AuditResponse {
        let store = self.audit_store();
        let own = self.audit_head().await.size;
        match request {
            AuditRequest::Missing(size) => {
                AuditResponse::Missing(store.missing(size.min(own)).saturating_add(size.saturating_sub(own)))
            }
            AuditRequest::Chunk(number) => {
                let number = number.max(store.first_chunk());
                AuditResponse::Chunk(store.read(number, own).await.unwrap_or_else(|error| {
                    tracing::warn!(%error, "failed to read audit records for another member");
                    Vec::new()
                }))
            }
        }
    }

    /// Saves and completes the audit store until this member stops.
    pub(super) async fn maintain_audit_store(self) {
        tokio::select! {
            biased;
            _why = self.stopped() => {}
            () = self.save_audit_records() => {}
            () = self.backfill_audit_records() => {}
        }
    }

    async fn save_audit_records(&self) {
        let store = self.audit_store();
        loop {
            store.wait_for_insert().await;
            let mut is_logged = false;
            loop {
                self.host().sleep(SAVE_DELAY).await;
                let Err(error) = store.flush().await else { break };
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(%error, "cannot write audit records; they stay in the Raft log until this succeeds");
                }
            }
        }
    }

    async fn backfill_audit_records(&self) {
        loop {
            self.shared.snapshot_loaded.notified().await;
            let mut is_logged = false;
            while let missing @ 1.. = self.backfill_once().await {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(
                        missing,
                        "no other central node has sent the audit records that this one lacks; retrying"
                    );
                }
                self.host().sleep(BACKFILL_RETRY_DELAY).await;
            }
        }
    }

    /// Asks each other member once for every gap. Returns the number of records that are still missing.
    async fn backfill_once(&self) -> u64 {
        let store = self.audit_store();
        let size = self.audit_head().await.size;
        for (id, node) in self.other_members() {
            for (number, _count) in store.gaps(size) {
                // An earlier response may have shown that the chunk was pruned.
                if number < store.first_chunk() {
                    continue;
                }
                let response = self.ask_audit(id, &node, AuditRequest::Chunk(number), CHUNK_TIMEOUT).await;
                let Some(AuditResponse::Chunk(mut entries)) = response else { break };
                entries.retain(|entry| entry.seq < size);
                store.fill(entries);
                // No log reproduces these records, and memory holds only one chunk of them.
                if store.flush().await.is_err() {
                    return store.missing(size);
                }
            }
        }
        store.missing(size)
    }
}
