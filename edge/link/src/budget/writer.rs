//! The background task of the budgets: writes journal records and receipts to disk in order, and drives the wallet's
//! timers.
//!
//! While the disk is full, calls under strict budgets are rejected, an error is logged and the write is retried. Any
//! other disk error stops the node, because it can no longer record spend reliably.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::disk::DiskForecast;
use edge_core::delivery::batch_interval;
use edge_core::wallet::TICK;
use runtime::StopToken;

use super::{Budgets, StorageError};
use crate::budget::journal::Journal;
use crate::budget::spool::{SpoolEntry, SpoolLog};

/// Pause before a full disk is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Interval between measurements of the disk's free space.
const DISK_INTERVAL: Duration = Duration::from_secs(5);
/// For this long after the start, the history is too short to forecast beyond [`EARLY_HORIZON_S`].
const FORECAST_WARM_UP: Duration = Duration::from_secs(600);
const EARLY_HORIZON_S: u64 = 3_600;

/// Writes the journal and the spool, and ticks the wallet.
#[derive(Debug)]
pub struct BudgetWriter {
    budgets: Budgets,
    journal: Journal,
    log: SpoolLog,
    data: PathBuf,
}

impl BudgetWriter {
    pub(super) const fn new(budgets: Budgets, journal: Journal, log: SpoolLog, data: PathBuf) -> Self {
        Self { budgets, journal, log, data }
    }

    /// Runs until `stop`, then flushes pending writes. Stop it only after all calls have settled.
    ///
    /// # Errors
    /// [`StorageError`] when a disk failed; the node must end. The logs then stay open until `stop`.
    pub async fn run(self, stop: StopToken) -> Result<(), StorageError> {
        let Self { budgets, mut journal, mut log, data } = self;
        let result = tokio::select! {
            biased;
            ended = async { tokio::try_join!(biased; write_journal(&budgets, &mut journal, &stop), write_spool(&budgets, &mut log, &stop)) } => {
                ended.map(|((), ())| ())
            }
            () = tick(&budgets) => Ok(()),
            () = measure_disk(&budgets, &data) => Ok(()),
        };
        let Err(error) = &result else {
            close(&budgets, journal, log).await;
            return result;
        };
        tracing::error!(%error, "the edge's storage failed; it cannot account for calls any more");
        // The intent log needs no sync, so it still carries the receipts of the drain to the next process.
        let host = budgets.shared.host.clone();
        drop(host.spawn("budget-drain", async move {
            tokio::select! {
                biased;
                () = stop.requested() => {}
                () = tick(&budgets) => {}
            }
            close(&budgets, journal, log).await;
        }));
        result
    }
}

/// The spool's lock also guards the intent log, so it is released last.
async fn close(budgets: &Budgets, journal: Journal, log: SpoolLog) {
    budgets.intents().close();
    journal.close().await;
    log.close().await;
}

async fn tick(budgets: &Budgets) {
    let host = &budgets.shared.host;
    let mut next = host.now() + TICK;
    loop {
        host.sleep_until(next).await;
        let now = host.now();
        budgets.intents().tick(now);
        budgets.update(|state| state.wallet.tick(now));
        budgets.shared.link.notify_one();
        next = next.max(now) + TICK;
    }
}

async fn measure_disk(budgets: &Budgets, data: &Path) {
    let host = &budgets.shared.host;
    let mut forecast = DiskForecast::default();
    let started = host.now();
    loop {
        let space = host.disk().space(data).await;
        *budgets.shared.disk.lock() = space.map(|space| {
            let mut disk = forecast.observe(host.now(), space, space.free);
            if host.now().since(started) < FORECAST_WARM_UP {
                disk.full_in_s = disk.full_in_s.filter(|seconds| *seconds <= EARLY_HORIZON_S);
            }
            disk
        });
        host.sleep(DISK_INTERVAL).await;
    }
}

async fn write_journal(
    budgets: &Budgets,
    journal: &mut Journal,
    stop: &StopToken,
) -> Result<(), StorageError> {
    let full = &budgets.shared.journal_full;
    loop {
        let leaving = stop.is_requested();
        let records = budgets.update(|state| {
            if leaving {
                state.wallet.prepare_shutdown();
            }
            state.wallet.take_records()
        });
        if records.is_empty() {
            if leaving {
                return Ok(());
            }
            wait(&budgets.shared.journal, stop).await;
            continue;
        }
        let last = loop {
            match journal.write(&records).await {
                Ok(last) => break last,
                Err(error) if error.is_full() && !stop.is_requested() => {
                    wait_for_space(budgets, full, "journal").await;
                }
                Err(error) => return Err(error),
            }
        };
        clear_full_flag(full, "journal");
        budgets.update(|state| {
            for record in &records {
                state.wallet.written(record);
            }
        });
        budgets.shared.journal_written.notify_waiters();
        if journal.needs_rewrite() {
            let image = budgets.shared.state.lock().wallet.journal_snapshot();
            match journal.rewrite(last, &image).await {
                Ok(()) => {}
                // The operation is retried after the next write.
                Err(error) if error.is_full() => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Syncs receipts in batches, each of which the control session then sends. No call waits for the spool, and the intent
/// log and the journal's ceilings cover the receipts that are not synced yet.
async fn write_spool(budgets: &Budgets, log: &mut SpoolLog, stop: &StopToken) -> Result<(), StorageError> {
    let full = &budgets.shared.spool_full;
    loop {
        let entries = budgets.shared.state.lock().spool.take_pending(SpoolLog::max_batch());
        if entries.is_empty() {
            if stop.is_requested() {
                return Ok(());
            }
            wait(&budgets.shared.spool, stop).await;
            continue;
        }
        let receipts = entries.iter().filter(|entry| matches!(entry, SpoolEntry::Receipt { .. })).count();
        let next_sync = budgets.shared.host.now() + batch_interval(receipts);
        let floor = loop {
            match log.write(&entries).await {
                Ok(floor) => break floor,
                Err(error) if error.is_full() && !stop.is_requested() => {
                    wait_for_space(budgets, full, "spool").await;
                    // A backlog may have filled the disk, and central may have taken it since.
                    purge(budgets, log).await?;
                }
                Err(error) => return Err(error),
            }
        };
        clear_full_flag(full, "spool");
        budgets.update(|state| state.spool.written(entries.len(), floor));
        budgets.shared.link.notify_one();
        if log.needs_purge() {
            purge(budgets, log).await?;
        }
        if entries.len() < SpoolLog::max_batch() && !stop.is_requested() {
            budgets.shared.host.sleep_until(next_sync).await;
        }
    }
}

async fn purge(budgets: &Budgets, log: &mut SpoolLog) -> Result<(), StorageError> {
    let (floor, image) = {
        let state = budgets.shared.state.lock();
        (state.spool.floor(), state.spool.image())
    };
    let Some(floor) = floor else { return Ok(()) };
    match log.purge(floor, &image).await {
        Ok(()) => budgets.update(|state| state.spool.purged(floor)),
        Err(error) if error.is_full() => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

async fn wait(work: &tokio::sync::Notify, stop: &StopToken) {
    tokio::select! {
        biased;
        () = work.notified() => {}
        () = stop.requested() => {}
    }
}

async fn wait_for_space(budgets: &Budgets, full: &AtomicBool, log: &'static str) {
    if !full.swap(true, Ordering::Relaxed) {
        tracing::error!(log, "disk full; rejecting requests under strict budgets until space is freed");
    }
    budgets.shared.host.sleep(RETRY_DELAY).await;
}

fn clear_full_flag(full: &AtomicBool, log: &'static str) {
    if full.swap(false, Ordering::Relaxed) {
        tracing::info!(log, "disk space is available again; serving requests under strict budgets");
    }
}
