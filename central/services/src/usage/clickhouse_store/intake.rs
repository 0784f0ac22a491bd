//! Stages the receipts that this node's sessions deliver, with one insert for all sessions.
//!
//! While inserts fail, receipts go through the log at once, and only a probe waits for the server.

use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Mono, Name};
use central_consensus::{Consensus, ProposeError};
use central_core::Command;
use central_core::usage_store::{SpoolRange, StagedBatch, UsageStoreCommand};
use runtime::Lock;
use tokio::sync::{Notify, oneshot};
use usage_store::DAY_MS;
use wire::ledger::ReceiptBatch;

use super::ClickHouseStore;
use super::row_binary::{put_bytes, put_date, put_number};
use super::rows::put_encoded;
use super::schema::Table;
use crate::usage::UsageError;

/// Sessions stage at the multiples of this interval, so that the log grows with keys and time, not with requests.
const STAGE_INTERVAL_NS: u64 = 500_000_000;
/// After a batch of this many receipts, the next does not wait for the interval.
const LARGE_BATCH: usize = 12_000;
/// How long an insert waits for the rows of other sessions. It also bounds the rate of inserts.
const LINGER: Duration = Duration::from_millis(40);
/// An insert that takes longer counts as failed, because edges wait for their acknowledgements.
const INSERT_TIMEOUT: Duration = Duration::from_secs(3);
/// The error of an old server while another node's insert into a replicated table waits for its quorum.
const QUORUM_BUSY: &str = "Code: 286";
const QUORUM_BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(200), cap: Duration::from_millis(200) };
/// Interval between probes of a failing server.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// While more staged receipts than this are unpublished, sessions wait for up to [`MAX_THROTTLE`] per batch.
const MAX_BACKLOG: u64 = 100_000;
const MAX_THROTTLE: Duration = Duration::from_secs(3);

/// Encoded rows, and the sender that is notified if they were inserted.
type WaitingRows = (Vec<u8>, oneshot::Sender<()>);

/// Rows that wait for the next insert: at most one batch per session.
#[derive(Debug, Default)]
pub(super) struct InboxQueue {
    waiting: Lock<Vec<WaitingRows>>,
    non_empty: Notify,
    failure: Lock<Option<String>>,
}

impl InboxQueue {
    pub(super) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }
}

impl ClickHouseStore {
    /// Commits a batch by its totals, and returns when the next is due. A batch that cannot be staged is given back.
    pub async fn commit(
        &self,
        consensus: &Consensus,
        edge: &Name,
        batch: ReceiptBatch,
    ) -> Result<Option<ReceiptBatch>, ProposeError> {
        let began = self.host.now();
        let is_large = batch.receipts.len() >= LARGE_BATCH;
        let command = self.stage(consensus, edge, batch).await?;
        if let Command::Receipts { batch, .. } = command {
            return Ok(Some(batch));
        }
        consensus.propose(command).await?;
        if !is_large {
            let due = (began.as_nanos() / STAGE_INTERVAL_NS + 1).saturating_mul(STAGE_INTERVAL_NS);
            self.host.sleep_until(Mono::from_nanos(due)).await;
        }
        while self.host.now().since(began) < MAX_THROTTLE
            && consensus.read(|state| state.usage_store().progress.staged_count > MAX_BACKLOG)
        {
            self.host.sleep(LINGER).await;
        }
        Ok(None)
    }

    /// Inserts a batch into the inbox if that is possible, and returns the command that applies it.
    pub(super) async fn stage(
        &self,
        consensus: &Consensus,
        edge: &Name,
        mut batch: ReceiptBatch,
    ) -> Result<Command, ProposeError> {
        let (takes_staged, era, next) = consensus.read(|state| {
            (
                state.usage_store().takes_staged(),
                state.era(),
                state.ledger().next_receipt(edge, batch.incarnation),
            )
        });
        let known =
            usize::try_from(next.unwrap_or_default().saturating_sub(batch.first)).unwrap_or(usize::MAX);
        if !takes_staged || next.is_none() || known >= batch.receipts.len() || self.inbox.failure().is_some()
        {
            return Ok(Command::Receipts { edge: edge.clone(), batch });
        }
        batch.receipts.drain(..known);
        batch.first += known as u64;
        let name = edge.clone();
        let day = consensus.wall().as_millis() / DAY_MS;
        let encoding = self.host.compute(move || {
            let staged = StagedBatch::of(era, &name, &batch);
            let encoded =
                staged.and_then(|staged| Some((inbox_rows(day, &staged.range, &batch).ok()?, staged)));
            (encoded, batch)
        });
        let (encoded, batch) =
            encoding.await.map_err(|_gone| ProposeError::Stopped("the node is stopping".to_owned()))?;
        if let Some((rows, staged)) = encoded {
            let (done, inserted) = oneshot::channel();
            self.inbox.waiting.lock().push((rows, done));
            self.inbox.non_empty.notify_one();
            if inserted.await.is_ok() || base::mutant!(StagedWithoutInsert) {
                return Ok(UsageStoreCommand::Staged(staged).into());
            }
        }
        Ok(Command::Receipts { edge: edge.clone(), batch })
    }

    /// Inserts the waiting rows. Never returns.
    pub(super) async fn run_inbox(self: Arc<Self>, consensus: Consensus) {
        loop {
            let was_failing = self.inbox.failure().is_some();
            if !was_failing {
                self.inbox.non_empty.notified().await;
            }
            self.host.sleep(if was_failing { PROBE_INTERVAL } else { LINGER }).await;
            let waiting = std::mem::take(&mut *self.inbox.waiting.lock());
            let (mut rows, senders): (Vec<_>, Vec<_>) = waiting.into_iter().unzip();
            if was_failing {
                rows.push(probe_row(consensus.wall().as_millis() / DAY_MS));
            }
            let owner = consensus.read(|state| state.usage_store().progress.owner);
            let rows = rows.concat();
            let failure = match self.host.timeout(INSERT_TIMEOUT, self.insert_staged(owner, &rows)).await {
                Ok(inserted) => inserted.err().map(|error| error.to_string()),
                Err(_late) => {
                    Some(format!("ClickHouse took no insert within {} s", INSERT_TIMEOUT.as_secs()))
                }
            };
            log_change(was_failing, failure.as_deref());
            let is_inserted = failure.is_none();
            *self.inbox.failure.lock() = failure;
            if is_inserted {
                for done in senders {
                    let _session_ended = done.send(());
                }
            } else {
                self.inbox.waiting.lock().clear();
            }
        }
    }

    async fn insert_staged(&self, owner: u64, rows: &[u8]) -> Result<(), UsageError> {
        let tables = self.open(owner).await?;
        loop {
            match tables.insert(Table::Inbox, rows).await {
                Err(UsageError::ClickHouse(why)) if why.contains(QUORUM_BUSY) => {
                    self.host.sleep(QUORUM_BACKOFF.delay(0, self.host.random_u64())).await;
                }
                outcome => return outcome,
            }
        }
    }
}

fn log_change(was_failing: bool, failure: Option<&str>) {
    match (was_failing, failure) {
        (false, Some(why)) => {
            tracing::warn!(why, "cannot insert receipts into ClickHouse; they wait in the embedded store");
        }
        (true, None) => tracing::info!("ClickHouse takes receipts again"),
        _unchanged => {}
    }
}

fn inbox_rows(day: u64, range: &SpoolRange, batch: &ReceiptBatch) -> Result<Vec<u8>, UsageError> {
    let mut rows = Vec::new();
    for (offset, receipt) in (0..).zip(&batch.receipts) {
        let numbers = [range.era.0.into(), range.incarnation.0.into(), range.first.saturating_add(offset)];
        put_key(&mut rows, day, numbers, range.edge.as_str());
        put_encoded(&mut rows, receipt)?;
    }
    Ok(rows)
}

/// A row of no edge. A server that answers queries may still refuse inserts.
fn probe_row(day: u64) -> Vec<u8> {
    let mut row = Vec::new();
    put_key(&mut row, day, [0; 3], "");
    put_bytes(&mut row, &[]);
    row
}

fn put_key(out: &mut Vec<u8>, day: u64, numbers: [u64; 3], edge: &str) {
    put_date(out, day);
    numbers.into_iter().for_each(|number| put_number(out, number));
    put_bytes(out, edge.as_bytes());
}
