//! Writes a verified backup into the data directory of a stopped node.
//!
//! The audit and usage stores are built under other names first, so a full disk changes nothing. Existing data is then moved into a
//! subdirectory and never deleted. While files are exchanged, a marker file keeps the node from starting.

use std::io;
use std::path::{Path, PathBuf};

use base::{Epoch, Era, Name, NodeId, Revision, Role, Stamp, WallMs};
use bytes::Bytes;
use central_consensus::audit_store::DIR as AUDIT_DIR;
use central_consensus::receipt_feed::PENDING_FILE;
use central_consensus::restore::{LOG_DIR, SNAPSHOT_FILE, read_stopped, write_restored};
use central_core::ReplicatedState;
use central_core::identities::IdentityRejection;
use futures_util::future::BoxFuture;
use runtime::{Disk, Host, OpenMode};
use serde::Serialize;
use usage_store::{RevisionRange, StoreLocation, UsageStore, UsageStoreError};
use wire::control::NodeAddr;

use super::format::{APPLIED, RecordReader, STATE};
use super::verification::{next_audit_chunk, next_page, read_manifest};
use super::{APPLIED_FILE, BackupError, BackupManifest, BackupSummary, Progress, VerifiedBackup, audit};
use crate::usage::{DAMAGED_FILE, FILE as USAGE_FILE, SQLITE_SUFFIXES};

/// Exists while the directory has neither its old data nor all of the new.
const MARKER_FILE: &str = "restoring";
/// The usage store while it is being built.
const STAGED_USAGE_FILE: &str = "restoring.db";
/// The file in the log's directory that a running node locks.
const LOCK_FILE: &str = "lock";

/// The node that a backup is restored to.
#[derive(Clone, Debug)]
pub struct RestoreTarget {
    /// The node's data directory, which is created if needed.
    pub data: PathBuf,
    /// The node's member id.
    pub id: NodeId,
    /// The node's name, region and address.
    pub node: NodeAddr,
    /// Whether the backup's tokens stay valid, although some may have been revoked since.
    pub keeps_tokens: bool,
    /// Whether every key of the API expires, because some may have been revoked since.
    pub expires_keys: bool,
    /// The operators whose certificates need no role binding, even if they were issued after the backup.
    pub admins: Vec<Name>,
    /// The identities whose certificates are revoked before the node starts.
    pub revoked: Vec<(Role, Name)>,
    /// The identities whose revocation in the backup does not cover certificates that are issued after the restore.
    pub readmitted: Vec<(Role, Name)>,
}

impl RestoreTarget {
    /// A target without any option.
    pub const fn new(data: PathBuf, id: NodeId, node: NodeAddr) -> Self {
        Self {
            data,
            id,
            node,
            keeps_tokens: false,
            expires_keys: false,
            admins: Vec::new(),
            revoked: Vec::new(),
            readmitted: Vec::new(),
        }
    }
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RestoreReport {
    /// The backup that was restored.
    pub backup: BackupSummary,
    /// The new era.
    pub era: Era,
    /// The first epoch of the new era.
    pub epoch: Epoch,
    /// The mesh's format level.
    pub level: u16,
    /// The only member of central.
    pub member: NodeId,
    /// The edges that must report, or be declared lost, before strict budgets grant credit.
    pub awaited_edges: Vec<Name>,
    /// The number of keys that expired because of [`RestoreTarget::expires_keys`].
    pub expired_keys: usize,
    /// The directory that the node's former data was moved to, if it had any.
    pub replaced: Option<PathBuf>,
}

/// Whether a data directory has a log, a snapshot, audit records or a usage store.
pub async fn has_data(host: &Host, data: &Path) -> bool {
    data_files(host.disk().as_ref(), data).await.is_ok_and(|files| !files.is_empty())
}

/// Whether a restore into this data directory began and did not finish.
pub async fn is_interrupted(host: &Host, data: &Path) -> bool {
    host.disk().read(&data.join(MARKER_FILE)).await.is_ok()
}

/// Restores a backup as a new era, with the target as the only member of central.
///
/// # Errors
/// [`BackupError`]. The node's data is then unchanged, or the node refuses to start until a restore succeeds.
pub fn restore<'a>(
    host: &'a Host,
    backup: VerifiedBackup,
    target: &'a RestoreTarget,
    progress: Progress<'a>,
) -> BoxFuture<'a, Result<RestoreReport, BackupError>> {
    Box::pin(async move {
        let disk = host.disk().as_ref();
        let data = target.data.as_path();
        let failed = BackupError::io("write to", data);
        let later = later_state(host, data, &backup).await;
        disk.create_dir_all(&data.join(LOG_DIR)).await.map_err(&failed)?;
        let lock =
            disk.lock(&data.join(LOG_DIR).join(LOCK_FILE)).await.map_err(|error| match error.kind() {
                io::ErrorKind::WouldBlock => BackupError::InUse(data.to_owned()),
                _other => failed(error),
            })?;
        let revision = Revision(backup.summary.manifest.revision.0.saturating_add(1));
        remove_staged(disk, data).await.map_err(&failed)?;
        let staging = async {
            audit::stage(disk, reopen(host, &backup).await?, data).await?;
            stage_usage(host, &backup, (data, revision), progress).await
        };
        let staged = Box::pin(staging).await;
        if staged.is_err() {
            drop(remove_staged(disk, data).await);
        }
        let has_usage = staged?;

        let VerifiedBackup { mut state, applied, summary, .. } = backup;
        let saved = mesh::PeerDirectory::default();
        saved.restore(host, data).await;
        // A saved directory that is older than the backup may lack the join of a node under a revoked name.
        let as_of = if saved.stamp() > state.nodes_stamp() { host.wall() } else { WallMs::default() };
        limit_unbound_certificates(&mut state, &summary.manifest, target, host.wall());
        let mut note =
            format!("restore a backup of epoch {} from {}", summary.manifest.epoch, summary.manifest.node);
        let mut expired_keys = 0;
        if target.expires_keys {
            expired_keys = state.expire_minted_keys(summary.manifest.created.min(host.wall()));
            note = format!("{note}, and expire {expired_keys} keys of the API");
        }
        let note = with_options(note, target);
        let record =
            state.restore(revision, host.wall(), (target.id, target.node.clone()), note, target.keeps_tokens);
        if let Some(later) = later {
            state.adopt_spending(host.wall(), &later);
        }
        state.readmit(host.wall(), &target.readmitted);
        // Only now can former members be revoked, and a revoked edge stays among those whose credit is unknown.
        revoke_listed(&mut state, target, host.wall()).map_err(|why| failed(io::Error::other(why)))?;
        state.repeat_revocations(host.wall(), &saved.current().revoked, as_of);
        let aside = data.join(format!("replaced-{}", host.wall().as_millis()));
        let exchange = async {
            runtime::write_atomic(disk, &data.join(MARKER_FILE), Bytes::new()).await?;
            let moved = set_aside(disk, data, &aside).await?;
            if has_usage {
                disk.rename(&data.join(STAGED_USAGE_FILE), &data.join(USAGE_FILE)).await?;
            }
            if !applied.is_empty() {
                runtime::write_atomic(disk, &data.join(APPLIED_FILE), applied).await?;
            }
            Box::pin(audit::install(host, data, record)).await?;
            // The new log takes this lock itself.
            drop(lock);
            write_restored(host, data, target.id, (revision, &state)).await?;
            disk.remove(&data.join(MARKER_FILE)).await?;
            disk.sync_dir(data).await.map(|()| moved)
        };
        let moved = exchange.await.map_err(&failed)?;
        Ok(RestoreReport {
            backup: summary,
            era: state.era(),
            epoch: state.epoch(),
            level: state.level(),
            member: target.id,
            awaited_edges: state.ledger().awaited_edges().iter().cloned().collect(),
            expired_keys,
            replaced: moved.then_some(aside),
        })
    })
}

/// The state in the directory, if it can be read and is newer than the backup. An edge forgets its spending once central has
/// closed its incarnation, so after a clean stop only this state knows of it.
async fn later_state(host: &Host, data: &Path, backup: &VerifiedBackup) -> Option<ReplicatedState> {
    if !has_data(host, data).await {
        return None;
    }
    let unreadable =
        |error: &io::Error| tracing::warn!(%error, "cannot read the spending in the former data");
    let (stamp, state) = read_stopped(host, data).await.inspect_err(unreadable).ok()?;
    (stamp > Stamp { era: backup.state.era(), revision: backup.summary.manifest.revision }).then_some(state)
}

/// Makes the operators' certificates that were issued since the backup need a role binding.
fn limit_unbound_certificates(
    state: &mut ReplicatedState,
    manifest: &BackupManifest,
    target: &RestoreTarget,
    now: WallMs,
) {
    // A node without a majority may have missed any change after its newest epoch.
    let newest = state.history().records().next_back().map(|record| record.at);
    let since = newest.filter(|_at| !manifest.confirmed).unwrap_or(manifest.created);
    let admins = target.admins.iter().chain(&manifest.operator).cloned().collect();
    state.record_lost_bindings(since, now, admins);
}

fn revoke_listed(
    state: &mut ReplicatedState,
    target: &RestoreTarget,
    now: WallMs,
) -> Result<(), IdentityRejection> {
    target.revoked.iter().try_for_each(|(role, name)| state.revoke_identity(now, *role, name).map(drop))
}

/// Adds the target's decisions about certificates to the note of the restore's epoch and audit record.
fn with_options(note: String, target: &RestoreTarget) -> String {
    let revoked = target.revoked.iter().map(|(role, name)| format!("revoke {role} {name}"));
    let admins = target.admins.iter().map(|name| format!("keep {name} an admin"));
    std::iter::once(note).chain(revoked).chain(admins).collect::<Vec<_>>().join("; ")
}

/// Builds the usage store of a log that continues after `revision`. Returns false on a disk that SQLite cannot use, where
/// a node keeps its store in memory.
async fn stage_usage(
    host: &Host,
    backup: &VerifiedBackup,
    (data, revision): (&Path, Revision),
    progress: Progress<'_>,
) -> Result<bool, BackupError> {
    let path = data.join(STAGED_USAGE_FILE);
    let Some(native) = host.disk().native(&path) else { return Ok(false) };
    let failed = BackupError::io("write", &path);
    let store_failed = |error: UsageStoreError| failed(io::Error::other(error));
    let interrupted = |_gone: runtime::JoinError| failed(io::ErrorKind::Interrupted.into());
    // SQLite would create the file world-readable, but keeps the mode of an existing one.
    drop(host.disk().open(&path, OpenMode::Create).await.map_err(&failed)?);
    let opened = host.compute(move || UsageStore::open(&StoreLocation::File(native))).await;
    let mut store = opened.map_err(interrupted)?.map_err(store_failed)?;

    let mut reader = reopen(host, backup).await?;
    while next_audit_chunk(&mut reader).await?.is_some() {}
    while let Some(page) = next_page(&mut reader).await? {
        let imported = host.compute(move || store.import(&page).map(|_cursor| store)).await;
        store = imported.map_err(interrupted)?.map_err(store_failed)?;
        progress(reader.offset, reader.size);
    }
    // The entry that begins the era has no receipts. Closing the store moves its write-ahead log into the file.
    let span = RevisionRange::new(backup.summary.manifest.revision, revision);
    host.compute(move || store.append(span, &[])).await.map_err(interrupted)?.map_err(store_failed)?;
    // A checkpoint that fails on closing reports no error, but leaves the write-ahead log.
    let names = host.disk().list(data).await.map_err(&failed)?;
    if names.contains(&format!("{STAGED_USAGE_FILE}-wal")) {
        return Err(failed(io::Error::other("the database could not be completed; the disk may be full")));
    }
    Ok(true)
}

/// Opens the backup again, and skips its first three records.
async fn reopen(host: &Host, backup: &VerifiedBackup) -> Result<RecordReader, BackupError> {
    let mut reader = RecordReader::open(host, &backup.path).await?;
    if read_manifest(host, &mut reader).await? != backup.summary.manifest {
        return Err(BackupError::Damaged {
            at: 0,
            why: "the file was replaced during the restore".to_owned(),
        });
    }
    for kind in [STATE, APPLIED] {
        drop(reader.expect(kind).await?);
    }
    Ok(reader)
}

async fn remove_staged(disk: &dyn Disk, data: &Path) -> io::Result<()> {
    for suffix in SQLITE_SUFFIXES {
        match disk.remove(&data.join(format!("{STAGED_USAGE_FILE}{suffix}"))).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    audit::remove_staged(disk, data).await
}

/// The files of the log, the snapshot and the audit and usage stores, relative to `data`.
async fn data_files(disk: &dyn Disk, data: &Path) -> io::Result<Vec<PathBuf>> {
    let is_usage = |name: &str| {
        let suffix = name.strip_prefix(DAMAGED_FILE).or_else(|| name.strip_prefix(USAGE_FILE));
        name == PENDING_FILE || suffix.is_some_and(|rest| SQLITE_SUFFIXES.contains(&rest))
    };
    let names = disk.list(data).await?;
    let log = match names.iter().any(|name| name == LOG_DIR) {
        true => disk.list(&data.join(LOG_DIR)).await?,
        false => Vec::new(),
    };
    let log = log.into_iter().filter(|name| name != LOCK_FILE).map(|name| Path::new(LOG_DIR).join(name));
    let others = names.into_iter().filter(|name| name == SNAPSHOT_FILE || is_usage(name));
    let files: Vec<PathBuf> = log.chain(others.map(PathBuf::from)).collect();
    Ok([files, audit::files(disk, data).await?].concat())
}

/// Moves the node's data to `aside`. Returns whether there was any.
async fn set_aside(disk: &dyn Disk, data: &Path, aside: &Path) -> io::Result<bool> {
    let files = data_files(disk, data).await?;
    if files.is_empty() {
        return Ok(false);
    }
    for dir in [aside.join(LOG_DIR), aside.join(AUDIT_DIR), data.join(AUDIT_DIR)] {
        disk.create_dir_all(&dir).await?;
    }
    for file in files {
        disk.rename(&data.join(&file), &aside.join(&file)).await?;
    }
    for root in [aside, data] {
        for dir in [root.join(LOG_DIR), root.join(AUDIT_DIR), root.to_owned()] {
            disk.sync_dir(&dir).await?;
        }
    }
    Ok(true)
}
