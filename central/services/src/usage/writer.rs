//! The single task that writes the usage store.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use central_consensus::receipt_feed::{FeedError, FeedQueue, MAX_BATCH, PENDING_FILE, WriterCommand};
use runtime::{Host, OpenMode};
use tokio::sync::mpsc;
use usage_store::{StoreLocation, UsageStore, UsageStoreError};

use super::space::SpaceMonitor;
use super::{DAMAGED_FILE, FILE, SQLITE_SUFFIXES, StoreHandle};

/// Interval between writes and retries. Each transaction rewrites its pages of every index, and no acknowledgement or
/// query waits for this.
const WRITE_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two repairs. Readers may still report damage of the old file.
const REPAIR_PAUSE: Duration = Duration::from_secs(60);

/// How a write shares a core with requests.
#[derive(Clone, Copy, Debug)]
enum Priority {
    Normal,
    /// For the regular write, which would otherwise delay requests. A report may have to wait longer for its end.
    Background,
}

/// Writes queued receipts to the usage store in batches.
#[derive(Debug)]
pub(super) struct UsageWriter {
    host: Host,
    handle: StoreHandle,
    queue: Arc<FeedQueue>,
    space: SpaceMonitor,
    next_repair: Mono,
}

impl UsageWriter {
    pub(super) fn new(
        host: Host,
        handle: StoreHandle,
        queue: Arc<FeedQueue>,
        max_bytes: Option<u64>,
    ) -> Self {
        Self { host, handle, queue, space: SpaceMonitor::new(max_bytes), next_repair: Mono::ZERO }
    }

    /// Runs until it is aborted.
    pub(super) async fn run(mut self, mut items: mpsc::UnboundedReceiver<WriterCommand>) {
        self.create_file().await;
        loop {
            let due = self.host.now() + WRITE_INTERVAL;
            self.flush(Priority::Background).await;
            loop {
                let is_working = self.failure().is_none();
                let item = tokio::select! {
                    biased;
                    item = items.recv() => item,
                    () = self.queue.write_due.notified(), if is_working => None,
                    () = self.host.sleep_until(due) => None,
                };
                let Some(item) = item else { break };
                self.handle(item).await;
                if self.host.now() >= due + WRITE_INTERVAL {
                    break;
                }
            }
        }
    }

    async fn handle(&mut self, item: WriterCommand) {
        match item {
            WriterCommand::Flush { done } => {
                if self.failure().is_none() {
                    self.flush(Priority::Normal).await;
                }
                drop(done.send(self.failure().map_or(Ok(()), |why| Err(FeedError::Failing(why)))));
            }
            WriterCommand::Import { page, done } => {
                let imported = match self.space.measure(&self.host, &self.queue).await {
                    true => self.work(move |store| store.import(&page)).await,
                    false => Err(UsageStoreError::Full.into()),
                };
                drop(done.send(imported));
            }
            WriterCommand::Prune { policy, done } => {
                drop(done.send(self.work(move |store| store.prune(&policy)).await));
            }
            WriterCommand::MarkLost { gap, done } => {
                let now = self.host.wall();
                drop(done.send(self.work(move |store| store.mark_lost(gap, now)).await));
            }
            WriterCommand::Repair(error) => {
                if self.host.now() >= self.next_repair {
                    self.on_failure(&error).await;
                }
            }
        }
    }

    fn failure(&self) -> Option<String> {
        self.queue.status.borrow().failing.clone()
    }

    /// Writes the queued receipts, and publishes whether the store works.
    async fn flush(&mut self, priority: Priority) {
        if let Err(error) = self.queue.load_saved().await {
            return self
                .on_failure(&UsageStoreError::Failed(format!("cannot read {PENDING_FILE}: {error}")))
                .await;
        }
        if self.write_queued(priority).await.is_ok() {
            if self.failure().is_some() {
                tracing::info!("the usage store works again");
                self.queue.status.send_modify(|status| status.failing = None);
            }
            self.queue.remove_saved().await;
        }
    }

    async fn write_queued(&mut self, priority: Priority) -> Result<(), FeedError> {
        let end = self.queue.pending.lock().end();
        if !self.queue.status.borrow().is_open {
            // The new file of a repair must know its gap before a reader sees it.
            let (first, _entries) = self.queue.pending.lock().front(1);
            let start = usage_store::RevisionRange::new(first.after, first.after);
            self.work(move |store| store.append(start, &[])).await?;
            self.queue.status.send_modify(|status| status.is_open = true);
        }
        loop {
            let has_space = self.space.measure(&self.host, &self.queue).await;
            let (span, entries) = self.queue.pending.lock().front(MAX_BATCH);
            let head = self.queue.status.borrow().head;
            if span.entries() == 0 && span.upto <= head {
                return Ok(());
            }
            let is_refused = !has_space && entries.last().is_some_and(|entry| entry.revision > head);
            if is_refused && base::mutant!(UnwrittenReceiptsDropped) {
                self.queue.pending.lock().remove(span);
            }
            // A backlog would delay reports, and then the edges' receipts.
            let is_behind = self.queue.pending.lock().count() >= MAX_BATCH;
            let appending = self.work_at(if is_behind { Priority::Normal } else { priority }, move |store| {
                if is_refused { Err(UsageStoreError::Full) } else { store.append(span, &entries) }
            });
            let written = appending.await?;
            self.queue.pending.lock().remove(span);
            self.queue.status.send_modify(|status| status.written += written as u64);
            if span.upto >= end {
                return Ok(());
            }
        }
    }

    async fn work<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut UsageStore) -> Result<T, UsageStoreError> + Send + 'static,
    ) -> Result<T, FeedError> {
        self.work_at(Priority::Normal, work).await
    }

    /// Runs `work` on the store and publishes the resulting status.
    async fn work_at<T: Send + 'static>(
        &mut self,
        priority: Priority,
        work: impl FnOnce(&mut UsageStore) -> Result<T, UsageStoreError> + Send + 'static,
    ) -> Result<T, FeedError> {
        let handle = self.handle.clone();
        let job = move || {
            handle.with(|store| {
                let done = work(store);
                if matches!(done, Err(UsageStoreError::Full)) {
                    drop(store.checkpoint());
                }
                Ok((done?, store.head(), store.gaps()?, store.size()?))
            })
        };
        let worked = match priority {
            Priority::Normal => self.host.compute(job).await,
            Priority::Background => self.host.compute_in_background(job).await,
        };
        match worked {
            Ok(Ok((done, head, gaps, size))) => {
                self.queue.status.send_modify(|status| {
                    status.missing = gaps.iter().map(|gap| gap.entries).collect();
                    (status.head, status.gaps, status.size) = (head, gaps, size);
                });
                Ok(done)
            }
            Ok(Err(error)) => {
                self.on_failure(&error).await;
                Err(error.into())
            }
            Err(_gone) => Err(FeedError::Stopping),
        }
    }

    async fn on_failure(&mut self, error: &UsageStoreError) {
        if self.failure().is_none() {
            tracing::error!(%error, "the usage store cannot be written; without a majority of stores, receipts wait at the edges");
        }
        self.queue.status.send_modify(|status| status.failing = Some(error.to_string()));
        let may_repair = self.handle.location != StoreLocation::Memory && self.host.now() >= self.next_repair;
        if may_repair && matches!(error, UsageStoreError::Damaged(_)) {
            self.next_repair = self.host.now() + REPAIR_PAUSE;
            if let Err(error) = self.set_aside().await {
                tracing::error!(%error, "a damaged usage store could not be set aside");
            }
        }
    }

    /// Renames a corrupt store, so that a new one can be created and backfilled.
    async fn set_aside(&self) -> io::Result<()> {
        let closing = self.handle.clone();
        let before = self.queue.status.borrow().clone();
        self.queue.status.send_modify(|status| (status.is_open, status.is_salvaged) = (false, false));
        let _closed = self.host.compute(move || drop(closing.store.lock().take())).await;
        if before.is_open && before.gaps.is_empty() {
            remove_damaged(&self.host, &self.queue).await;
        }
        // After an unfinished repair, the earlier file may have the only copy of some receipts.
        self.rename(DAMAGED_FILE, &format!("{DAMAGED_FILE}.{}", self.host.wall().as_millis())).await?;
        self.rename(FILE, DAMAGED_FILE).await?;
        tracing::error!(file = %self.queue.dir.join(DAMAGED_FILE).display(), "a damaged usage store was set aside");
        self.create_file().await;
        Ok(())
    }

    /// Renames the files of a database, as far as they exist.
    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        for suffix in SQLITE_SUFFIXES {
            let [from, to] = [from, to].map(|name| self.queue.dir.join(format!("{name}{suffix}")));
            match self.host.disk().rename(&from, &to).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// SQLite would create the file world-readable, but keeps the mode of an existing one.
    async fn create_file(&self) {
        if self.handle.location != StoreLocation::Memory {
            drop(self.host.disk().open(&self.queue.dir.join(FILE), OpenMode::Create).await);
        }
    }
}

/// Removes the store that was set aside, if there is one.
pub(super) async fn remove_damaged(host: &Host, queue: &FeedQueue) {
    for suffix in SQLITE_SUFFIXES {
        drop(host.disk().remove(&queue.dir.join(format!("{DAMAGED_FILE}{suffix}"))).await);
    }
}
