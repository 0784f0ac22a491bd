//! The receipts of one session that wait for their commit.
//!
//! Batches arrive on several streams, in any order and possibly twice. One commit is in progress at a time, and the next
//! takes all consecutive receipts that have arrived, so a longer round trip means larger commits and not fewer receipts.
//! Nothing here is acknowledged: the edge resends whatever is dropped.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Incarnation, Name};
use mesh::{FrameReceiver, MeshError};
use runtime::{AbortOnDrop, Lock};
use tokio::sync::Notify;
use wire::frame::FrameKind;
use wire::ledger::ReceiptBatch;

use super::EdgeSessions;

/// Waiting receipts beyond which a batch is dropped: an edge's largest window, and a repetition of its smallest.
const MAX_WAITING: usize = 70_000;
/// A commit takes no further batch once it has this many receipts.
const MAX_COMMIT: usize = 32_768;
/// How long a batch may take to arrive on its stream.
const STREAM_TIMEOUT: Duration = Duration::from_secs(15);

/// The inbox of each edge's newest session.
pub(super) type ReceiptInboxes = Lock<BTreeMap<Name, Weak<ReceiptInbox>>>;

/// The receipts of one session.
#[derive(Debug, Default)]
pub(super) struct ReceiptInbox {
    waiting: Lock<WaitingBatches>,
    arrived: Notify,
}

/// Batches by incarnation and first position.
#[derive(Debug, Default)]
struct WaitingBatches {
    batches: BTreeMap<(Incarnation, u64), ReceiptBatch>,
    receipts: usize,
}

impl ReceiptInbox {
    pub(super) fn add(&self, batch: ReceiptBatch) {
        self.waiting.lock().add(batch);
        self.arrived.notify_one();
    }
}

impl WaitingBatches {
    /// Drops the last batches if there are too many, so that the one which all others wait for always fits.
    fn add(&mut self, batch: ReceiptBatch) {
        let key = (batch.incarnation, batch.first);
        let known = self.batches.get(&key).map_or(0, |known| known.receipts.len());
        if batch.receipts.len() > known {
            self.receipts += batch.receipts.len() - known;
            self.batches.insert(key, batch);
        }
        while self.receipts > MAX_WAITING
            && let Some((_key, last)) = self.batches.pop_last()
        {
            self.receipts -= last.receipts.len();
        }
    }

    /// Removes consecutive receipts that leave no hole after the position that `expected` gives.
    fn take(&mut self, expected: impl Fn(Incarnation) -> u64) -> Option<ReceiptBatch> {
        let start = *self.batches.keys().find(|(incarnation, first)| *first <= expected(*incarnation))?;
        let mut merged = self.remove(start)?;
        while merged.receipts.len() < MAX_COMMIT {
            let following =
                self.batches.range(start..=(start.0, merged.end())).next().map(|(key, _batch)| *key);
            let Some(batch) = following.and_then(|key| self.remove(key)) else { break };
            let repeated = usize::try_from(merged.end() - batch.first).unwrap_or(usize::MAX);
            merged.receipts.extend(batch.receipts.into_iter().skip(repeated));
        }
        Some(merged)
    }

    fn remove(&mut self, key: (Incarnation, u64)) -> Option<ReceiptBatch> {
        let batch = self.batches.remove(&key)?;
        self.receipts -= batch.receipts.len();
        Some(batch)
    }
}

impl EdgeSessions {
    /// Creates the inbox of a new session, and the task that commits its receipts.
    pub(super) fn open_inbox(&self, edge: &Name) -> (Arc<ReceiptInbox>, AbortOnDrop<()>) {
        let inbox = Arc::<ReceiptInbox>::default();
        let mut inboxes = self.shared.inboxes.lock();
        inboxes.retain(|_edge, inbox| inbox.strong_count() > 0);
        inboxes.insert(edge.clone(), Arc::downgrade(&inbox));
        drop(inboxes);
        let committing = self.clone().drain_inbox(edge.clone(), Arc::clone(&inbox));
        (inbox, self.shared.host.spawn("session-receipts", committing).abort_on_drop())
    }

    /// Reads a batch that `edge` sends on a stream of its own.
    pub async fn receive_batch(&self, edge: &Name, mut receiver: FrameReceiver) -> Result<(), MeshError> {
        let host = &self.shared.host;
        let expected = FrameKind::RPC_REQUEST;
        let Ok(received) = host.timeout(STREAM_TIMEOUT, receiver.recv()).await else { return Ok(()) };
        let frame = match received? {
            Some(frame) if frame.kind == expected => frame,
            other => return Err(MeshError::Unexpected { expected, found: other.map(|frame| frame.kind) }),
        };
        let inbox = self.shared.inboxes.lock().get(edge).and_then(Weak::upgrade);
        if let Some(inbox) = inbox {
            inbox.add(wire::codec::decode_receipt_batch(&frame.payload, host.formats().supported())?);
        }
        Ok(())
    }

    /// Commits receipts in order. The acknowledgement is an effect of the entry.
    async fn drain_inbox(self, edge: Name, inbox: Arc<ReceiptInbox>) {
        // A follower learns of a commit from the leader's reply, before it has applied the entry.
        let mut committed = BTreeMap::<Incarnation, u64>::new();
        loop {
            inbox.arrived.notified().await;
            let taken = inbox.waiting.lock().take(|incarnation| {
                let applied =
                    self.shared.consensus.read(|state| state.ledger().next_receipt(&edge, incarnation));
                applied.unwrap_or(u64::MAX).max(committed.get(&incarnation).copied().unwrap_or_default())
            });
            let Some(mut batch) = taken else { continue };
            self.shared.consensus.correct_times(&edge, &mut batch.receipts);
            let incarnation = batch.incarnation;
            let end = batch.end();
            match self.commit_receipts(&edge, batch).await {
                Ok(()) => {
                    committed.insert(incarnation, end);
                }
                Err(error) => {
                    tracing::debug!(%edge, %error, "failed to commit receipts; the edge will resend them");
                    committed.clear();
                }
            }
            inbox.arrived.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn batch(incarnation: u32, positions: Range<u64>) -> ReceiptBatch {
        let first = positions.start;
        let receipts = positions.map(|position| test_kit::fixtures::receipt(position.into())).collect();
        ReceiptBatch { incarnation: Incarnation(incarnation), first, receipts }
    }

    #[test]
    fn reordered_and_repeated_batches_are_merged_up_to_the_first_hole() {
        let mut waiting = WaitingBatches::default();
        for positions in [12..14, 4..9, 5..7, 4..6, 9..10] {
            waiting.add(batch(1, positions));
        }
        waiting.add(batch(2, 0..3));
        assert_eq!(waiting.take(|_incarnation| 0), Some(batch(2, 0..3)));
        assert_eq!(waiting.take(|_incarnation| 0), None);
        waiting.add(batch(1, 0..5));
        assert_eq!(waiting.take(|_incarnation| 0), Some(batch(1, 0..10)));
        assert_eq!((waiting.take(|_incarnation| 10), waiting.receipts), (None, 2));
    }

    #[test]
    fn a_full_inbox_takes_the_batch_that_is_missing() {
        let mut waiting = WaitingBatches::default();
        waiting.add(batch(1, 5..5 + MAX_WAITING as u64));
        waiting.add(batch(1, 0..5));
        assert_eq!((waiting.take(|_incarnation| 0), waiting.receipts), (Some(batch(1, 0..5)), 0));
    }
}
