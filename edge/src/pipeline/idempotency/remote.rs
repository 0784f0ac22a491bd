//! What is asked of other nodes about idempotency keys. Central's nodes are asked in turn, the nearest first: for a claim
//! as long as a caller can wait, for conclusions until one has committed them. A stored answer is asked of its edge, once.

use std::collections::VecDeque;
use std::time::Duration;

use base::{Name, Role, TenantName};
use egress::Room;
use mesh::{Links, MeshError, Receiver};
use runtime::{Host, Stopper};
use serde::Serialize;
use tokio::sync::watch;
use wire::control::{NodeAddr, Opening};
use wire::frame::Kind;
use wire::idempotency::{Ask, Claim, Conclusion, MAX_CONCLUSIONS, Replay, StoredAnswer, Verdict};

use super::slots::{Place, Places};
use crate::budget::Purse;
use crate::snapshot::Snapshots;

/// How long a call waits for central, or for a stored answer: longer than an election and a commit take.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long one central node has for a claim before the next is asked.
const TURN: Duration = Duration::from_millis(1_500);
/// Between two tries.
const PAUSE: Duration = Duration::from_millis(100);
/// Conclusions that may wait for central.
const OUTBOX: usize = 65_536;

/// The way to central and to other edges.
#[derive(Debug)]
pub(crate) struct Remote {
    host: Host,
    links: Links,
    pub(super) snapshots: Snapshots,
    purse: Purse,
    places: Places,
    outbox: watch::Sender<VecDeque<Unreported>>,
}

#[derive(Debug)]
struct Unreported {
    claim: Claim,
    conclusion: Conclusion,
    _reported: Option<Stopper>,
}

impl Remote {
    pub(crate) fn new(host: &Host, links: &Links, snapshots: &Snapshots, purse: &Purse) -> Self {
        Self {
            host: host.clone(),
            links: links.clone(),
            snapshots: snapshots.clone(),
            purse: purse.clone(),
            places: Places::new(),
            outbox: watch::Sender::default(),
        }
    }

    /// A place among the claims under way; `None` when none came free in time.
    pub(super) async fn place(&self, tenant: &TenantName) -> Option<Place<'_>> {
        self.host.timeout(PATIENCE, self.places.take(tenant)).await.ok()?
    }

    /// Central's verdict; `None` when it gave none in time, and at once when it has been away for as long already. Sets
    /// `is_sent` before the claim first leaves.
    pub(super) async fn claim(&self, claim: &Claim, is_sent: &mut bool) -> Option<Verdict> {
        let asking = async {
            let (ask, mut turn) = (Ask::Claim(claim.clone()), 0);
            loop {
                // Central takes a claim for that of the process which is registered.
                if self.purse.is_attached() {
                    *is_sent = true;
                    if let Some(verdict) = self.ask_central(&ask, turn, TURN).await {
                        return Some(verdict);
                    }
                    turn += 1;
                } else if self.snapshots.age(self.host.now()) > PATIENCE {
                    return None;
                }
                self.host.sleep(PAUSE).await;
            }
        };
        self.host.timeout(PATIENCE, asking).await.ok()?
    }

    /// Queues a conclusion for central, and says whether there was room. `reported` is dropped once it is committed.
    pub(super) fn conclude(&self, claim: Claim, conclusion: Conclusion, reported: Option<Stopper>) -> bool {
        self.outbox.send_if_modified(|outbox| {
            let has_room = outbox.len() < OUTBOX;
            if has_room {
                outbox.push_back(Unreported { claim, conclusion, _reported: reported });
            }
            has_room
        })
    }

    /// Reports conclusions in batches, for ever.
    pub(super) async fn report(&self) {
        let (mut changes, mut turn) = (self.outbox.subscribe(), 0_usize);
        while changes.wait_for(|outbox| !outbox.is_empty()).await.is_ok() {
            let told = |one: &Unreported| (one.claim.clone(), one.conclusion);
            let batch: Vec<_> = self.outbox.borrow().iter().take(MAX_CONCLUSIONS).map(told).collect();
            let count = batch.len();
            if self.ask_central(&Ask::Conclude(batch), turn, PATIENCE).await.is_some() {
                self.outbox.send_modify(|outbox| drop(outbox.drain(..count)));
                turn = 0;
            } else {
                turn = turn.wrapping_add(1);
                self.host.sleep(PAUSE).await;
            }
        }
    }

    /// Waits until every conclusion is reported, or the patience is over.
    pub(super) async fn flush(&self) {
        let mut changes = self.outbox.subscribe();
        if self.host.timeout(PATIENCE, changes.wait_for(VecDeque::is_empty)).await.is_err() {
            let calls = self.outbox.borrow().len();
            tracing::warn!(calls, "central was not told how calls with idempotency keys ended");
        }
    }

    /// The answer that `edge` has stored; `None` when it has none, does not send it in time, or `room` is full.
    pub(super) async fn fetch(&self, edge: &Name, replay: Replay, room: &Room) -> Option<StoredAnswer> {
        let nodes = self.snapshots.nodes();
        let node = nodes.iter().find(|node| node.role == Role::Edge && node.name == *edge)?;
        let fetching = async {
            let mut receiver = self.ask(node, Opening::Replay, &replay).await.ok()?;
            let head = receiver.expect::<Option<StoredAnswer>>(Kind::RPC_REPLY).await.ok()??;
            let mut body = room.gather();
            while let Some(frame) = receiver.recv().await.ok()? {
                if frame.kind == Kind::DATA {
                    body.push(frame.payload).ok()?;
                }
            }
            Some(StoredAnswer { body: body.finish(), ..head })
        };
        self.host.timeout(PATIENCE, fetching).await.ok()?
    }

    /// Asks the central node whose `turn` it is.
    async fn ask_central(&self, ask: &Ask, turn: usize, within: Duration) -> Option<Verdict> {
        let nodes = self.snapshots.nodes();
        let mut central: Vec<_> = nodes.iter().filter(|node| node.role == Role::Central).collect();
        central
            .sort_by_cached_key(|node| self.links.live(&node.name).map_or(Duration::MAX, |live| live.rtt()));
        let node = central.get(turn.checked_rem(central.len())?)?;
        let asking = async { self.ask(node, Opening::Claims, ask).await?.expect(Kind::RPC_REPLY).await };
        self.host.timeout(within, asking).await.ok()?.unwrap_or_else(|error| {
            tracing::debug!(central = %node.name, %error, "a central node gave no verdict on idempotency keys");
            None
        })
    }

    async fn ask(
        &self,
        node: &NodeAddr,
        opening: Opening,
        question: &(impl Serialize + Sync),
    ) -> Result<Receiver, MeshError> {
        let (mut sender, receiver) = self.links.connect(node).await?.open(opening).await?;
        sender.send(Kind::RPC_REQUEST, question).await?;
        sender.finish()?;
        Ok(receiver)
    }
}
