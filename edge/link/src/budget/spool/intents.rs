//! The intent log: the requests in flight and the receipts that the spool has not synced yet.
//!
//! Each record is one plain write into the kernel's page cache, with no sync and no other thread. It survives the death
//! of the process but not of the machine, so the log is trusted only under the boot id that wrote it. The next process
//! then spools the receipts that were lost and one estimated crash receipt for each request in flight. Receipts so cover
//! all that the incarnation spent, and its journal ceilings are not charged. Whenever the log is absent, of another boot
//! or at odds with the spool, the ceilings are charged.
//!
//! Invariant: while the log on disk can be trusted, no request that holds credit is dispatched without a record in it.

mod charge;
mod files;
mod recover;
mod table;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{Incarnation, Mono, RequestId, Tokens};
use runtime::{Host, Lock};

use crate::budget::spool::{ReceiptSpool, SpoolEntry};
pub use charge::{AttemptIntent, HeldBudget};
use files::IntentFiles;
pub use table::PreparedReceipt;
use table::{IntentRecord, IntentTable};

/// A stream records its progress at most this often.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// A handle on the intent log. Cheap to clone. The default has no log, as on a system without a boot id.
#[derive(Clone, Debug, Default)]
pub struct IntentLog(Option<Arc<Lock<IntentLogInner>>>);

/// The in-memory table of intents and the files that persist it.
#[derive(Debug)]
struct IntentLogInner {
    table: IntentTable,
    /// `None` once the log is closed.
    files: Option<IntentFiles>,
    /// Whether the files hold all of `table`. After a failed write they do not, until a checkpoint succeeds.
    in_sync: bool,
}

impl IntentLog {
    /// Opens the log in `dir`, adds to `spool` what a crashed process left, and records the spool's entries from here
    /// on. `last` is the highest incarnation in the journal. The caller holds the spool's lock.
    pub async fn open(host: &Host, dir: &Path, spool: &mut ReceiptSpool, last: Option<Incarnation>) -> Self {
        let Some(boot_id) = host.disk().boot_id().await else {
            return Self::without_log(host, dir, "the system has no boot id").await;
        };
        let (files, found) = match IntentFiles::open(host, dir, &boot_id).await {
            Ok(opened) => opened,
            Err(error) => return Self::without_log(host, dir, &error.to_string()).await,
        };
        let table = IntentTable::new(boot_id, last, spool);
        let log = Arc::new(Lock::new(IntentLogInner { table, files: Some(files), in_sync: false }));
        let intents = Self(Some(Arc::clone(&log)));
        spool.mirror_to(intents.clone());
        let found = found.filter(|_table| !base::mutant!(IntentsIgnored));
        let trusted = found.and_then(|found| recover::recover(found, spool, last));
        let mut log = log.lock();
        if let Some(IntentTable { itemized, prepared, .. }) = trusted {
            log.table.itemized.extend(&itemized);
            log.table.recovered = itemized;
            log.table.prepared = prepared;
        }
        log.checkpoint();
        intents
    }

    async fn without_log(host: &Host, dir: &Path, why: &str) -> Self {
        tracing::warn!(why, "no intent log is kept: a crash is charged up to the journal's ceilings");
        files::remove(host, dir).await;
        Self(None)
    }

    /// Whether there is a log.
    pub const fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the last write failed.
    pub fn is_failing(&self) -> bool {
        self.0.as_ref().is_some_and(|log| !log.lock().in_sync)
    }

    /// Records an attempt in place of the request's previous one. Returns whether it may be dispatched.
    pub fn begin(&self, intent: AttemptIntent) -> bool {
        let Some(log) = &self.0 else { return true };
        let request = intent.receipt.request;
        let holds_credit = intent.holds_credit();
        let mut log = log.lock();
        log.record(IntentRecord::Attempt(Box::new(intent)));
        let refused = holds_credit && !log.in_sync;
        if refused {
            log.table.apply(IntentRecord::AttemptEnded(request));
        }
        !refused
    }

    /// Records the output tokens that a response has had until `now`.
    pub fn progress(&self, request: RequestId, output: Tokens, now: Mono) {
        self.with(|log| log.record(IntentRecord::Progress { request, output, at_ms: millis(now) }));
    }

    /// Records that a crash costs the request's client nothing, because a later call would pay for the attempt.
    pub fn waive(&self, request: RequestId) {
        self.with(|log| {
            if let Some(intent) = log.table.in_flight.get(&request) {
                let waived = AttemptIntent { waiting: true, progress: None, ..AttemptIntent::clone(intent) };
                log.record(IntentRecord::Attempt(Box::new(waived)));
            }
        });
    }

    /// Keeps a receipt until its request is billed, or its attempt has ended.
    pub fn prepare(&self, prepared: PreparedReceipt) {
        self.with(|log| log.record(IntentRecord::Prepared(Box::new(prepared))));
    }

    /// The receipts that this process or an earlier one has prepared and not spooled.
    pub fn prepared(&self) -> Vec<PreparedReceipt> {
        self.0.as_ref().map_or_else(Vec::new, |log| log.lock().table.prepared.values().cloned().collect())
    }

    /// Records that the request has no attempt in flight and no receipt yet.
    pub fn attempt_ended(&self, request: RequestId) {
        self.with(|log| log.record(IntentRecord::AttemptEnded(request)));
    }

    /// Records a new incarnation from central. Call it before the journal learns of it.
    pub fn began(&self, incarnation: Incarnation) {
        self.with(|log| {
            if log.table.last < Some(incarnation) {
                log.record(IntentRecord::Began(incarnation));
            }
        });
    }

    /// Records that the spool added entry `number`, after which the entry's incarnation has `next` receipts. Entries
    /// below `durable` are synced.
    pub(crate) fn spooled(&self, (number, entry): (u64, &SpoolEntry), next: u64, durable: u64) {
        self.with(|log| {
            log.table.synced(durable);
            log.record(IntentRecord::Spooled { number, entry: entry.clone(), next });
        });
    }

    /// Records that the process is alive, which bounds the time of a crash, or repairs the log after a failed write.
    pub fn tick(&self, now: Mono) {
        self.with(|log| {
            if !log.in_sync {
                log.checkpoint();
            } else if !log.table.in_flight.is_empty() {
                log.record(IntentRecord::Alive { at_ms: millis(now) });
            }
        });
    }

    /// Whether an earlier process left this incarnation, and receipts cover all that it spent.
    pub(crate) fn is_recovered(&self, incarnation: Incarnation) -> bool {
        self.0.as_ref().is_some_and(|log| log.lock().table.recovered.contains(&incarnation))
    }

    /// Writes nothing more, so that another process may open the log.
    pub fn close(&self) {
        self.with(|log| (log.files, log.in_sync) = (None, false));
    }

    fn with(&self, work: impl FnOnce(&mut IntentLogInner)) {
        if let Some(log) = &self.0 {
            work(&mut log.lock());
        }
    }
}

impl IntentLogInner {
    fn record(&mut self, record: IntentRecord) {
        let appended = self.files.as_mut().filter(|_| self.in_sync).map(|files| files.append(&record));
        self.table.apply(record);
        match appended {
            Some(Ok(files::AppendResult::Written)) | None => {}
            Some(Ok(files::AppendResult::Full)) => self.checkpoint(),
            Some(Err(error)) => self.failed(&error),
        }
    }

    fn checkpoint(&mut self) {
        match self.files.as_mut().map(|files| files.checkpoint(&self.table)) {
            Some(Ok(())) => self.in_sync = true,
            Some(Err(error)) => self.failed(&error),
            None => {}
        }
    }

    fn failed(&mut self, error: &std::io::Error) {
        if std::mem::take(&mut self.in_sync) {
            tracing::error!(%error, "the intent log cannot be written: strict calls are refused until it can");
        }
    }
}

/// Milliseconds since the process started.
pub const fn millis(at: Mono) -> u64 {
    at.as_nanos() / 1_000_000
}

#[cfg(test)]
mod tests;
