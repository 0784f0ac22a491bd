//! The single task that writes the usage store.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::{Mono, Revision};
use runtime::Host;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use usage_store::{EntryReceipts, RevisionRange, StoreLocation, UsageStore, UsageStoreError};

use super::StoreHandle;
use crate::receipt_feed::{FeedError, UsageStoreStatus, WriterCommand};

/// Maximum receipts per transaction, exceeded only by a single larger entry.
const MAX_BATCH: usize = 8_192;
/// How long receipts wait to be batched. No acknowledgement depends on this write.
const LINGER: Duration = Duration::from_millis(100);
/// Delay before retrying a failed store.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Buffers the receipts of log entries and writes them to the usage store in batches.
#[derive(Debug)]
pub(super) struct UsageWriter {
    host: Host,
    handle: StoreHandle,
    status: watch::Sender<UsageStoreStatus>,
    /// Receipts of entries up to this one were written or skipped.
    from: Revision,
    pending: Vec<(EntryReceipts, OwnedSemaphorePermit)>,
    count: usize,
    /// When to write the pending receipts, or to retry.
    due: Option<Mono>,
}

impl UsageWriter {
    pub(super) const fn new(
        host: Host,
        handle: StoreHandle,
        status: watch::Sender<UsageStoreStatus>,
    ) -> Self {
        Self { host, handle, status, from: Revision(0), pending: Vec::new(), count: 0, due: None }
    }

    /// Handles commands until all senders are dropped.
    pub(super) async fn run(mut self, mut items: mpsc::UnboundedReceiver<WriterCommand>) {
        self.flush(None).await;
        loop {
            let received = tokio::select! {
                biased;
                item = items.recv() => Some(item),
                () = wait(&self.host, self.due) => None,
            };
            match received {
                Some(Some(item)) => self.handle(item).await,
                Some(None) => return,
                None => self.flush(None).await,
            }
        }
    }

    async fn handle(&mut self, item: WriterCommand) {
        match item {
            WriterCommand::Receipts { batch, capacity: permit } => {
                self.count = self.count.saturating_add(batch.receipts.len());
                self.pending.push((batch, permit));
                if self.due.is_none() {
                    self.due = Some(self.host.now() + LINGER);
                }
                if self.count >= MAX_BATCH && !self.is_failing() {
                    self.flush(None).await;
                }
            }
            WriterCommand::SkippedTo(revision) => {
                if !self.is_failing() {
                    self.flush(None).await;
                }
                // Receipts that could not be written become a gap.
                self.clear_pending();
                self.from = revision;
                if !self.is_failing() {
                    self.flush(None).await;
                }
            }
            WriterCommand::Flush { upto, done } => {
                if !self.is_failing() {
                    self.flush(upto).await;
                }
                let failing = self.status.borrow().failing.clone();
                drop(done.send(failing.map_or(Ok(()), |why| Err(FeedError::Failing(why)))));
            }
            WriterCommand::Import { page, done } => {
                drop(done.send(self.work(move |store| store.import(&page)).await));
            }
            WriterCommand::Prune { policy, done } => {
                drop(done.send(self.work(move |store| store.prune(&policy)).await));
            }
        }
    }

    fn is_failing(&self) -> bool {
        self.status.borrow().failing.is_some()
    }

    fn clear_pending(&mut self) {
        self.pending.clear();
        self.count = 0;
        if !self.is_failing() {
            self.due = None;
        }
    }

    /// Writes the pending receipts. With `upto`, records that there are no others up to that entry.
    async fn flush(&mut self, upto: Option<Revision>) {
        let last = self.pending.last().map_or(self.from, |(batch, _permit)| batch.revision);
        let span = RevisionRange::new(self.from, last.max(upto.unwrap_or(last)));
        let batches: Vec<EntryReceipts> = self.pending.iter().map(|(batch, _permit)| batch.clone()).collect();
        let written = self.work(move |store| store.append(span, &batches)).await;
        if let Ok(written) = written {
            self.from = span.upto;
            self.clear_pending();
            self.status.send_modify(|current| current.written += written as u64);
        }
    }

    /// Runs `work` on the store and publishes the resulting status.
    async fn work<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut UsageStore) -> Result<T, UsageStoreError> + Send + 'static,
    ) -> Result<T, FeedError> {
        let handle = self.handle.clone();
        let worked = self.host.compute(move || {
            handle.with(|store| {
                let done = work(store)?;
                Ok((done, store.head(), store.missing().to_vec()))
            })
        });
        match worked.await {
            Ok(Ok((done, head, missing))) => {
                self.on_success(head, missing);
                Ok(done)
            }
            Ok(Err(error)) => {
                self.on_failure(&error).await;
                Err(error.into())
            }
            Err(_gone) => Err(FeedError::Stopping),
        }
    }

    fn on_success(&mut self, head: Revision, missing: Vec<RevisionRange>) {
        if self.is_failing() {
            tracing::info!("the usage store works again");
            self.due = Some(self.host.now());
        }
        self.status.send_modify(|current| {
            (current.head, current.missing, current.failing) = (head, missing, None);
        });
    }

    async fn on_failure(&mut self, error: &UsageStoreError) {
        if !self.is_failing() {
            tracing::error!(%error, "the usage store cannot be written; receipts are queued, and any overflow is backfilled later");
        }
        if let (UsageStoreError::Damaged(_), StoreLocation::File(file)) =
            (error, self.handle.location.clone())
        {
            set_aside(&self.host, &self.handle, &file).await;
        }
        self.status.send_modify(|current| current.failing = Some(error.to_string()));
        self.due = Some(self.host.now() + RETRY_DELAY);
    }
}

/// Waits until `due`, or forever if it is `None`.
async fn wait(host: &Host, due: Option<Mono>) {
    match due {
        Some(due) => host.sleep_until(due).await,
        None => std::future::pending().await,
    }
}

/// Renames a corrupt store, so that a new one can be created and backfilled from other nodes.
async fn set_aside(host: &Host, handle: &StoreHandle, file: &Path) {
    let closing = handle.clone();
    if host.compute(move || drop(closing.store.lock().take())).await.is_err() {
        return;
    }
    let aside = with_suffix(file, ".damaged");
    let mut moved = host.disk().rename(file, &aside).await;
    for suffix in ["-wal", "-shm"] {
        let beside = with_suffix(file, suffix);
        if let Err(error) = host.disk().remove(&beside).await
            && error.kind() != std::io::ErrorKind::NotFound
        {
            moved = Err(error);
        }
    }
    match moved {
        Ok(()) => tracing::error!(file = %aside.display(), "a damaged usage store was set aside"),
        Err(error) => tracing::error!(%error, "a damaged usage store could not be set aside"),
    }
}

fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(file);
    name.push(suffix);
    name.into()
}
