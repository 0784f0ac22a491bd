//! Idempotency requests to other nodes. Central nodes are tried in turn, nearest first: claims until a timeout,
//! conclusions until they are committed. A cached response is requested once from the edge that has it.

use std::time::Duration;

use base::{Name, Role, TenantName};
use edge_front::snapshot::SnapshotStore;
use edge_link::budget::Budgets;
use egress::MemoryBudget;
use mesh::{MeshError, PeerLinks};
use runtime::{Host, StopHandle};
use tokio::sync::watch;
use wire::exchange;
use wire::frame::FrameKind;
use wire::idempotency::{
    ClaimConclusion, ClaimRequest, ClaimResponse, KeyClaim, ReplayRequest, ReplayedResponse,
};

use super::outbox::ConclusionOutbox;
use super::{ClaimSlot, ClaimSlots};

/// Timeout for a claim or a cached response: longer than an election plus a commit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Time that one central node has for a claim before the next is tried.
const PER_NODE_TIMEOUT: Duration = Duration::from_millis(1_500);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Sends idempotency requests to central and to other edges.
#[derive(Debug)]
pub struct IdempotencyClient {
    host: Host,
    links: PeerLinks,
    pub(super) snapshots: SnapshotStore,
    budgets: Budgets,
    slots: ClaimSlots,
    outbox: watch::Sender<ConclusionOutbox>,
}

impl IdempotencyClient {
    pub fn new(host: &Host, links: &PeerLinks, snapshots: &SnapshotStore, budgets: &Budgets) -> Self {
        Self {
            host: host.clone(),
            links: links.clone(),
            snapshots: snapshots.clone(),
            budgets: budgets.clone(),
            slots: ClaimSlots::new(),
            outbox: watch::Sender::default(),
        }
    }

    /// A slot for one claim; `None` on timeout.
    pub(super) async fn acquire_slot(&self, tenant: &TenantName) -> Option<ClaimSlot<'_>> {
        self.host.timeout(REQUEST_TIMEOUT, self.slots.acquire(tenant)).await.ok()?
    }

    /// Central's verdict; `None` on timeout, or at once if central has already been unavailable that long. Sets
    /// `is_sent` before the claim is first sent.
    pub(super) async fn claim(&self, claim: &KeyClaim, is_sent: &mut bool) -> Option<ClaimResponse> {
        let asking = async {
            let ask = ClaimRequest::Claim(claim.clone());
            let mut turn = 0;
            loop {
                // Central attributes a claim to the process that is currently registered.
                if self.budgets.is_attached() {
                    *is_sent = true;
                    if let Some(verdict) = self.send_to_central(&ask, turn, PER_NODE_TIMEOUT).await {
                        return Some(verdict);
                    }
                    turn += 1;
                } else if self.snapshots.age(self.host.now()) > REQUEST_TIMEOUT {
                    return None;
                }
                self.host.sleep(RETRY_DELAY).await;
            }
        };
        self.host.timeout(REQUEST_TIMEOUT, asking).await.ok()?
    }

    /// Queues a conclusion for central. Returns false if that evicts one. `reported` is dropped once it is committed.
    pub(super) fn conclude(
        &self,
        claim: KeyClaim,
        conclusion: ClaimConclusion,
        reported: Option<StopHandle>,
    ) -> bool {
        let mut has_room = true;
        self.outbox.send_modify(|outbox| has_room = outbox.push(claim, conclusion, reported));
        has_room
    }

    /// Reports conclusions in batches, for ever.
    pub(super) async fn report(&self) {
        let mut changes = self.outbox.subscribe();
        let mut turn = 0_usize;
        while changes.wait_for(|outbox| !outbox.is_empty()).await.is_ok() {
            let batch = self.outbox.borrow().batch();
            let request = ClaimRequest::Conclude(batch.clone());
            if self.send_to_central(&request, turn, REQUEST_TIMEOUT).await.is_some() {
                self.outbox.send_modify(|outbox| outbox.remove(&batch));
                turn = 0;
            } else {
                turn = turn.wrapping_add(1);
                self.host.sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Waits until every conclusion is reported, or until the timeout.
    pub(super) async fn flush(&self) {
        let mut changes = self.outbox.subscribe();
        if self.host.timeout(REQUEST_TIMEOUT, changes.wait_for(ConclusionOutbox::is_empty)).await.is_err() {
            let calls = self.outbox.borrow().len();
            tracing::warn!(calls, "failed to report the outcome of calls with idempotency keys to central");
        }
    }

    /// Fetches the response cached at `edge`; `None` if it has none, or on timeout.
    pub(super) async fn fetch(
        &self,
        edge: &Name,
        replay: ReplayRequest,
        memory: &MemoryBudget,
    ) -> Option<Result<ReplayedResponse, egress::MemoryFullError>> {
        let nodes = self.snapshots.nodes();
        let node = nodes.iter().find(|node| node.role == Role::Edge && node.name == *edge)?;
        let fetching = async {
            let connection = self.links.connect(node).await.ok()?;
            let (head, mut receiver) = connection.send_request(&exchange::REPLAY, &replay).await.ok()?;
            let head = head?;
            let mut body = memory.buffer();
            while let Some(frame) = receiver.recv().await.ok()? {
                if frame.kind == FrameKind::DATA
                    && let Err(full) = body.push(frame.payload)
                {
                    return Some(Err(full));
                }
            }
            Some(Ok(ReplayedResponse { body: body.finish(), ..head }))
        };
        self.host.timeout(REQUEST_TIMEOUT, fetching).await.ok()?
    }

    /// Sends to the central node at position `turn`, in order of round-trip time.
    async fn send_to_central(
        &self,
        ask: &ClaimRequest,
        turn: usize,
        limit: Duration,
    ) -> Option<ClaimResponse> {
        let nodes = self.snapshots.nodes();
        let mut central: Vec<_> = nodes.iter().filter(|node| node.role == Role::Central).collect();
        central
            .sort_by_cached_key(|node| self.links.live(&node.name).map_or(Duration::MAX, |live| live.rtt()));
        let node = central.get(turn.checked_rem(central.len())?)?;
        match self.links.request(node, &exchange::CLAIMS, ask, limit).await {
            Ok(verdict) => verdict,
            Err(MeshError::TimedOut) => None,
            Err(error) => {
                tracing::debug!(central = %node.name, %error, "idempotency request to a central node failed");
                None
            }
        }
    }
}
