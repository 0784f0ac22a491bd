//! Restores the audit records of a backup. They are written under other names first, so a full disk changes nothing.

use std::io;
use std::path::{Path, PathBuf};

use central_consensus::audit_store::{AuditStore, DIR, chunk_file};
use central_core::audit::AuditEntry;
use runtime::{Disk, Host};

use super::BackupError;
use super::format::RecordReader;
use super::verification::next_audit_chunk;

/// Begins the name of a staged file, which the store ignores.
const STAGED_PREFIX: &str = "restoring-";

/// Writes the audit records at the reader's position as staged files.
pub(super) async fn stage(disk: &dyn Disk, mut reader: RecordReader, data: &Path) -> Result<(), BackupError> {
    let dir = data.join(DIR);
    let failed = BackupError::io("write to", &dir);
    while let Some(entries) = next_audit_chunk(&mut reader).await? {
        let Some((name, bytes)) = chunk_file(entries) else { continue };
        disk.create_dir_all(&dir).await.map_err(&failed)?;
        runtime::write_atomic(disk, &dir.join(format!("{STAGED_PREFIX}{name}")), bytes)
            .await
            .map_err(&failed)?;
    }
    Ok(())
}

/// Makes the staged files the store, whose former files have been moved away, and adds the record of the restore.
pub(super) async fn install(host: &Host, data: &Path, restored: AuditEntry) -> io::Result<()> {
    let disk = host.disk().as_ref();
    let dir = data.join(DIR);
    for staged in names(disk, data).await? {
        if let Some(name) = staged.strip_prefix(STAGED_PREFIX) {
            disk.rename(&dir.join(&staged), &dir.join(name)).await?;
        }
    }
    let store = AuditStore::open(host, data).await?;
    store.insert(vec![restored]);
    // This syncs the directory, and with it the new names.
    store.flush().await
}

pub(super) async fn remove_staged(disk: &dyn Disk, data: &Path) -> io::Result<()> {
    for name in names(disk, data).await?.into_iter().filter(|name| name.starts_with(STAGED_PREFIX)) {
        disk.remove(&data.join(DIR).join(name)).await?;
    }
    Ok(())
}

/// The store's files, relative to `data`.
pub(super) async fn files(disk: &dyn Disk, data: &Path) -> io::Result<Vec<PathBuf>> {
    let own = names(disk, data).await?.into_iter().filter(|name| !name.starts_with(STAGED_PREFIX));
    Ok(own.map(|name| Path::new(DIR).join(name)).collect())
}

async fn names(disk: &dyn Disk, data: &Path) -> io::Result<Vec<String>> {
    match disk.list(&data.join(DIR)).await {
        Err(absent) if absent.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}
