//! The one task that changes the store's files. Requests that wait for it at the same time share one commit.

use std::io;
use std::time::Duration;

use edge_front::snapshot::SnapshotStore;
use tokio::sync::{mpsc, oneshot};

use super::storage::Precondition;
use super::table::Entry;
use super::{ResponseStore, SWEEP_INTERVAL, Stage, TICK, pending};

/// The longest wait for a commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Without changes, the disk's space is read this often.
const SPACE_INTERVAL: Duration = Duration::from_secs(10);

/// A request to save all changes so far. The reply tells whether they are durable.
pub(super) type Commit = oneshot::Sender<bool>;

impl ResponseStore {
    /// Waits until all changes so far are durable.
    ///
    /// # Errors
    /// The disk has failed. The changes are tried again each [`TICK`].
    pub async fn commit(&self) -> io::Result<()> {
        let (commit, reply) = oneshot::channel();
        drop(self.commits.send(commit));
        let reply = self.node.host.timeout(COMMIT_TIMEOUT, reply).await;
        if matches!(reply, Ok(Ok(true))) {
            Ok(())
        } else {
            Err(io::Error::other("cannot save stored responses"))
        }
    }

    /// As [`Self::commit`], for changes that no client waits for.
    pub async fn flush(&self) {
        drop(self.commit().await);
    }

    /// Loads the files, and then saves changes and sweeps. Never returns.
    pub(super) async fn maintain(
        &self,
        snapshots: &SnapshotStore,
        mut requests: mpsc::UnboundedReceiver<Commit>,
    ) {
        let host = &self.node.host;
        let memory_bytes = super::capacity::memory_bytes(host).await;
        self.memory_bytes.get_or_init(|| memory_bytes);
        self.load().await;
        let mut next_sweep = host.now();
        let mut next_measurement = host.now();
        let mut waiting = Vec::<Commit>::new();
        loop {
            if host.now() >= next_sweep {
                self.sweep(snapshots);
                next_sweep = host.now() + SWEEP_INTERVAL;
            }
            let saved = self.save_changes().await;
            for commit in waiting.drain(..) {
                let _waits_or_left = commit.send(saved != Some(false));
            }
            if self.config.persist && (saved.is_some() || host.now() >= next_measurement) {
                let space = self.files.space().await;
                self.disk.lock().space = space;
                next_measurement = host.now() + SPACE_INTERVAL;
            }
            let _asked_or_due = host.timeout(TICK, requests.recv_many(&mut waiting, usize::MAX)).await;
        }
    }

    /// Whether the changes are durable; `None` if there are none.
    async fn save_changes(&self) -> Option<bool> {
        let tables = [&self.turns, &self.ids, &self.tombstones];
        let taken = tables.map(|table| table.lock().take_changes());
        let changes: Vec<_> = taken.iter().flatten().map(|(number, change)| (*number, change)).collect();
        self.save_erased_copies().await;
        if changes.is_empty() {
            return None;
        }
        let result = self.files.apply(&changes).await;
        for (table, changes) in tables.into_iter().zip(taken) {
            table.lock().conclude(changes, result.is_ok());
        }
        let had_failed = std::mem::replace(&mut self.disk.lock().has_failed, result.is_err());
        if let Err(error) = &result {
            self.metrics.count("disk_error");
            if !had_failed {
                tracing::error!(%error, "cannot save stored responses; refusing new ones");
            }
        }
        Some(result.is_ok())
    }

    /// Those that cannot be saved wait for the next round. Their records still go, which makes room on a full disk.
    async fn save_erased_copies(&self) {
        let mut taken = std::mem::take(&mut *self.erased_copies.lock());
        while let Some((tenant, mut copies)) = taken.pop_first() {
            while let Some(list) = copies.chunks(pending::MAX_COPIES).next_back()
                && let Ok(body) = pending::encode_copies(list)
            {
                let key = pending::new_key(&self.node.host, &tenant, pending::COPIES);
                if self.storage.write(&key, &body, Precondition::Absent).await.is_err() {
                    self.erased_copies.lock().entry(tenant).or_default().append(&mut copies);
                    break;
                }
                copies.truncate(copies.len() - list.len());
            }
        }
    }

    async fn load(&self) {
        let now = self.node.host.wall();
        let restore = |number, entry: Entry| {
            let is_wanted = self.config.persist && (self.config.store || entry.record.turn.is_none());
            is_wanted && self.table_of(&entry.record).lock().restore(number, entry, now)
        };
        if let Err(error) = self.files.load(restore).await {
            self.metrics.count("disk_error");
            tracing::warn!(%error, "cannot load stored responses");
        }
        self.turns.lock().inherit_uses();
        self.stage.send_replace(Stage::Loaded);
    }
}
