//! Streams a backup from a running node.
//!
//! The state is copied under its lock, as for a snapshot. All encoding and hashing runs on the compute pool, so heartbeats
//! are not delayed. The usage store is read one page at a time through a connection of its own. Memory holds the encoded
//! state, then a few pages.

use std::io;
use std::path::Path;
use std::time::Duration;

use base::Revision;
use bytes::Bytes;
use central_consensus::audit_store::AuditStore;
use central_consensus::{Consensus, ReadError};
use central_core::ReplicatedState;
use mesh::NodeIdentity;
use runtime::Host;
use tokio::sync::mpsc;
use usage_store::{BackfillPage, RevisionRange, UsageStoreError};
use wire::codec;

use super::format::{APPLIED, AUDIT, END, MANIFEST, RecordWriter, STATE, USAGE};
use super::{APPLIED_FILE, BackupManifest};
use crate::usage::{UsageError, UsageService};

/// Bytes handed to the connection at once.
const CHUNK_BYTES: usize = 256 * 1024;
/// A client that takes no chunk for this long loses its backup.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A node cannot write a backup.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error("{0}; to back up this node's state without a majority, use --local")]
    Read(#[from] ReadError),
    #[error("{0}; use another central node, or back up the receipts that this one has with --local")]
    Incomplete(UsageError),
    #[error(transparent)]
    Usage(#[from] UsageError),
    #[error("this node has no state yet")]
    Empty,
    #[error("cannot encode the backup: {0}")]
    Encode(String),
    #[error("cannot read {APPLIED_FILE}: {0}")]
    Applied(io::Error),
    #[error(
        "this node is still fetching audit records; use another central node, or back up those that it has with --local"
    )]
    AuditIncomplete,
    #[error("cannot read the audit records: {0}")]
    Audit(io::Error),
    #[error("the client stopped reading")]
    ClientGone,
    #[error("the node is stopping")]
    Stopping,
}

/// A backup whose log index is fixed.
pub struct BackupExport {
    host: Host,
    usage: UsageService,
    audit: AuditStore,
    pub manifest: BackupManifest,
    state: ReplicatedState,
    applied: Bytes,
}

impl BackupExport {
    /// Fixes the backup's log index. Unless `local`, it covers every acknowledged change and every receipt that a member has.
    pub async fn begin(
        host: &Host,
        (identity, data): (NodeIdentity, &Path),
        (consensus, usage): (&Consensus, &UsageService),
        local: bool,
    ) -> Result<Self, ExportError> {
        if !local {
            consensus.read_index().await?;
        }
        // The list belongs to the state only if no reload changed it meanwhile.
        let (revision, state, applied) = loop {
            let applied = read_applied(host, data).await?;
            let (revision, state) = consensus.copy_state().await.ok_or(ExportError::Stopping)?;
            if applied == read_applied(host, data).await? {
                break (revision, state, applied);
            }
        };
        if state.registry().members.is_empty() {
            return Err(ExportError::Empty);
        }
        let flushed = usage.flush(Some(revision)).await;
        match (flushed, usage.awaited().iter().map(RevisionRange::entries).sum::<u64>()) {
            (Ok(()), 0) => {}
            _incomplete if local => {}
            (Ok(()), entries) => return Err(ExportError::Incomplete(UsageError::Incomplete(entries))),
            (Err(error), _entries) => return Err(ExportError::Incomplete(error)),
        }
        if !local && Box::pin(consensus.is_audit_store_behind(state.audit().size())).await {
            return Err(ExportError::AuditIncomplete);
        }
        let manifest = BackupManifest {
            mesh: identity.mesh,
            node: identity.node,
            build: env!("CARGO_PKG_VERSION").to_owned(),
            created: consensus.wall(),
            level: state.level(),
            era: state.era(),
            revision,
            epoch: state.epoch(),
            confirmed: !local,
            operator: None,
        };
        Ok(Self {
            host: host.clone(),
            usage: usage.clone(),
            audit: consensus.audit_store().clone(),
            manifest,
            state,
            applied,
        })
    }

    /// Sends the whole file to `out`.
    pub async fn send(self, out: mpsc::Sender<Bytes>) -> Result<(), ExportError> {
        let Self { host, usage, audit, manifest, state, applied } = self;
        let audit_size = state.audit().size();
        let (writer, header) = RecordWriter::new();
        let sink = ChunkSink { host, out };
        let upto = manifest.revision;
        sink.send(header).await?;
        let manifest = move || serde_json::to_vec(&manifest).map_err(|error| error.to_string());
        let writer = sink.record(writer, MANIFEST, manifest).await?;
        let writer = sink.record(writer, STATE, move || encode(&state)).await?;
        let mut writer = sink.record(writer, APPLIED, move || Ok(applied.into())).await?;
        for number in audit.kept_chunks(audit_size) {
            let entries = audit.read(number, audit_size).await.map_err(ExportError::Audit)?;
            writer = sink.record(writer, AUDIT, move || encode(&entries)).await?;
        }
        let mut after = Revision(0);
        let mut cursor = None;
        while after < upto {
            let span = RevisionRange::new(after, upto);
            let page = match usage.copy_page(span, cursor).await {
                Err(UsageError::Store(UsageStoreError::Missing(_))) => {
                    let gap = usage.status().missing.into_iter().find(|gap| gap.upto > after);
                    after = gap.map_or(upto, |gap| gap.upto);
                    continue;
                }
                page => page?,
            };
            (after, cursor) = match &page {
                BackfillPage::Receipts { span, .. } => (span.upto, None),
                BackfillPage::Hours { pruned, next: None, .. } => (*pruned, None),
                BackfillPage::Hours { next, .. } => (after, *next),
            };
            writer = sink.record(writer, USAGE, move || encode(&page)).await?;
        }
        sink.record(writer, END, || Ok(Vec::new())).await.map(drop)
    }
}

async fn read_applied(host: &Host, data: &Path) -> Result<Bytes, ExportError> {
    match host.disk().read(&data.join(APPLIED_FILE)).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Bytes::new()),
        read => read.map_err(ExportError::Applied),
    }
}

fn encode(value: &impl serde::Serialize) -> Result<Vec<u8>, String> {
    codec::encode_state(value).map_err(|error| error.to_string())
}

/// The bounded queue to the client's connection.
struct ChunkSink {
    host: Host,
    out: mpsc::Sender<Bytes>,
}

impl ChunkSink {
    /// Encodes and frames a record on the compute pool, then sends it.
    async fn record(
        &self,
        mut writer: RecordWriter,
        kind: u8,
        payload: impl FnOnce() -> Result<Vec<u8>, String> + Send + 'static,
    ) -> Result<RecordWriter, ExportError> {
        let framed = self.host.compute(move || (payload().map(|bytes| writer.record(kind, bytes)), writer));
        let (pieces, writer) = framed.await.map_err(|_gone| ExportError::Stopping)?;
        for piece in pieces.map_err(ExportError::Encode)? {
            self.send(piece).await?;
        }
        Ok(writer)
    }

    async fn send(&self, mut bytes: Bytes) -> Result<(), ExportError> {
        while !bytes.is_empty() {
            let chunk = bytes.split_to(bytes.len().min(CHUNK_BYTES));
            let Ok(Ok(())) = self.host.timeout(STALL_TIMEOUT, self.out.send(chunk)).await else {
                return Err(ExportError::ClientGone);
            };
        }
        Ok(())
    }
}
