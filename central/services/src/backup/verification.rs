//! Reads a whole backup, checks every digest and decodes every record. Nothing is written.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base::{Name, Revision};
use bytes::Bytes;
use central_core::audit::AuditEntry;
use central_core::{CredentialId, ReplicatedState, SealedSecret};
use futures_util::future::BoxFuture;
use runtime::Host;
use serde::de::DeserializeOwned;
use usage_store::BackfillPage;
use wire::codec::{self, CodecError};
use wire::control::NodeAddr;

use super::format::{APPLIED, AUDIT, MANIFEST, Record, RecordReader, STATE, USAGE};
use super::{BackupError, BackupManifest, BackupSummary, Progress};
use crate::identities::issuer_key_id;
use crate::seal::SealKeys;

/// A backup file that was read completely, with its state.
#[derive(Debug)]
pub struct VerifiedBackup {
    pub(super) path: PathBuf,
    pub(super) state: ReplicatedState,
    /// The content of [`super::APPLIED_FILE`]; empty if the node had none.
    pub(super) applied: Bytes,
    /// The file's contents.
    pub summary: BackupSummary,
}

impl VerifiedBackup {
    /// Whether the backup lists the objects that the files of `portolan serve` defined.
    pub fn lists_applied_objects(&self) -> bool {
        !self.applied.is_empty()
    }

    /// The member of central that had this name when the backup was taken.
    pub fn member(&self, name: &Name) -> Option<&NodeAddr> {
        self.state.registry().members.values().find(|member| member.name == *name)
    }

    /// Checks that the keys in a file open every credential. The file is not read if the backup has none.
    ///
    /// # Errors
    /// [`BackupError::Seal`].
    pub async fn check_seal_keys(&self, host: &Host, file: &Path) -> Result<(), BackupError> {
        if self.summary.seal_keys.is_empty() {
            return Ok(());
        }
        let keys = SealKeys::load(host, file).await?;
        for (of, sealed) in sealed_secrets(&self.state) {
            drop(keys.open(&of, sealed)?);
        }
        Ok(())
    }
}

/// Verifies the backup in the file `path`.
///
/// # Errors
/// [`BackupError`] if the file cannot be read, is incomplete or altered, or needs a newer build.
pub fn verify<'a>(
    host: &'a Host,
    path: &'a Path,
    progress: Progress<'a>,
) -> BoxFuture<'a, Result<VerifiedBackup, BackupError>> {
    Box::pin(async move {
        let mut reader = RecordReader::open(host, path).await?;
        let manifest = read_manifest(host, &mut reader).await?;
        let state: ReplicatedState = decode(&reader.expect(STATE).await?)?;
        let applied = reader.expect(APPLIED).await?.payload;
        let mut audit_records = 0;
        while let Some(entries) = next_audit_chunk(&mut reader).await? {
            progress(reader.offset, reader.size);
            audit_records += entries.len() as u64;
        }
        let mut receipts = 0;
        let mut missing_entries = 0;
        let mut covered = Revision(0);
        while let Some(page) = next_page(&mut reader).await? {
            progress(reader.offset, reader.size);
            match page {
                BackfillPage::Receipts { span, batches } => {
                    receipts += batches.iter().map(|batch| batch.receipts.len() as u64).sum::<u64>();
                    missing_entries += span.after.0.saturating_sub(covered.0);
                    covered = span.upto;
                }
                // The sums replace all earlier pages.
                BackfillPage::Hours { pruned, lost, .. } => {
                    (receipts, covered) = (0, pruned);
                    missing_entries =
                        lost.iter().map(|gap| gap.entries.entries()).fold(0, u64::saturating_add);
                }
            }
        }
        missing_entries += manifest.revision.0.saturating_sub(covered.0);
        let seal_keys: BTreeSet<u32> = sealed_secrets(&state).map(|(_of, sealed)| sealed.key).collect();
        let bytes = reader.size;
        let keys = state.catalog().keys.len();
        let seal_keys = seal_keys.into_iter().collect();
        let summary =
            BackupSummary { manifest, bytes, keys, receipts, missing_entries, audit_records, seal_keys };
        Ok(VerifiedBackup { path: path.to_owned(), state, applied, summary })
    })
}

/// Whether `path` is a file that does not begin like a backup. An empty file is not.
pub async fn is_other_file(host: &Host, path: &Path) -> bool {
    matches!(RecordReader::open(host, path).await, Err(BackupError::NotABackup))
}

/// The credentials of upstreams, and the key of the CA if it was delegated.
fn sealed_secrets(state: &ReplicatedState) -> impl Iterator<Item = (CredentialId, &SealedSecret)> {
    let issuer = state.identities().issuer.iter().map(|(_terms, key)| (issuer_key_id(), key));
    state.credentials().iter().map(|(of, sealed)| (of.clone(), sealed)).chain(issuer)
}

pub(super) async fn read_manifest(
    host: &Host,
    reader: &mut RecordReader,
) -> Result<BackupManifest, BackupError> {
    let record = reader.expect(MANIFEST).await?;
    let manifest: BackupManifest =
        serde_json::from_slice(&record.payload).map_err(|error| record.damaged(error))?;
    if manifest.level > host.formats().supported() {
        return Err(BackupError::Newer(format!("format level {}", manifest.level)));
    }
    Ok(manifest)
}

/// The next chunk of the audit store; `None` after the last.
pub(super) async fn next_audit_chunk(
    reader: &mut RecordReader,
) -> Result<Option<Vec<AuditEntry>>, BackupError> {
    match reader.is_at(AUDIT).await? {
        true => decode(&reader.expect(AUDIT).await?).map(Some),
        false => Ok(None),
    }
}

/// The next page of the usage store; `None` at the end of the file.
pub(super) async fn next_page(reader: &mut RecordReader) -> Result<Option<BackfillPage>, BackupError> {
    match reader.next().await? {
        Some(record) if record.kind == USAGE => decode(&record).map(Some),
        Some(record) => Err(record.damaged("it is out of order")),
        None => Ok(None),
    }
}

fn decode<T: DeserializeOwned>(record: &Record) -> Result<T, BackupError> {
    codec::decode_state(&record.payload).map_err(|error| match error {
        CodecError::Level { required, .. } => BackupError::Newer(format!("format level {required}")),
        other => record.damaged(other),
    })
}
