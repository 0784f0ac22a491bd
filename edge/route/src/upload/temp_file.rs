//! Temporary storage of an upload during its call: in memory while it is small, else in an unlinked file that
//! disappears with its last reader or with the process. Nothing is synced.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use base::TenantName;
use bytes::Bytes;
use edge_front::ingress::BodyError;
use edge_front::rejection::Rejection;
use egress::{BodyBuffer, ChunkStream, MemoryBudget, Payload};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use runtime::{DiskFile, Host, OpenMode};

/// Bytes that are written or read at once.
pub const CHUNK_BYTES: usize = 64 * 1024;

/// The node's directory and byte quota for uploads.
#[derive(Debug)]
pub struct TempStorage {
    pub host: Host,
    pub dir: PathBuf,
    pub quota: MemoryBudget,
}

/// Writes one incoming upload.
#[derive(Debug)]
pub struct UploadWriter<'a> {
    storage: &'a TempStorage,
    file: Option<Box<dyn DiskFile>>,
    written: usize,
    buffer: Vec<u8>,
    held: BodyBuffer,
}

/// Bytes in memory or on disk that can be read repeatedly. Cheap to clone.
#[derive(Clone, Debug)]
pub enum StoredBytes {
    Memory(Bytes),
    Disk(Arc<(Box<dyn DiskFile>, BodyBuffer)>),
}

impl TempStorage {
    /// An upload within the share of `tenant`.
    pub fn writer(&self, tenant: &TenantName) -> UploadWriter<'_> {
        let held = self.quota.for_tenant(tenant).buffer();
        UploadWriter { storage: self, file: None, written: 0, buffer: Vec::new(), held }
    }

    /// Creates an unlinked file. Runs in its own task, so that cancellation cannot come between creating and unlinking.
    async fn create(&self) -> io::Result<Box<dyn DiskFile>> {
        let disk = Arc::clone(self.host.disk());
        let dir = self.dir.clone();
        let path = dir.join(format!("upload-{:032x}", self.host.random_u128()));
        let creating = self.host.spawn("scratch", async move {
            disk.create_dir_all(&dir).await?;
            let file = disk.open(&path, OpenMode::Create).await?;
            // A leftover file is removed at the next start.
            drop(disk.remove(&path).await);
            Ok(file)
        });
        creating.await.map_err(|_gone| io::ErrorKind::Interrupted)?
    }
}

impl UploadWriter<'_> {
    pub const fn size(&self) -> u64 {
        (self.written + self.buffer.len()) as u64
    }

    pub async fn push(&mut self, data: &[u8]) -> Result<(), Rejection> {
        self.buffer.extend_from_slice(data);
        if self.buffer.len() >= CHUNK_BYTES { self.flush().await } else { Ok(()) }
    }

    pub async fn finish(mut self) -> Result<StoredBytes, Rejection> {
        if self.file.is_some() {
            self.flush().await?;
        }
        Ok(match self.file {
            Some(file) => StoredBytes::Disk(Arc::new((file, self.held))),
            None => StoredBytes::Memory(self.buffer.into()),
        })
    }

    async fn flush(&mut self) -> Result<(), Rejection> {
        let at = self.written as u64;
        self.written += self.buffer.len();
        self.held.reserve(self.written).map_err(BodyError::MemoryExhausted)?;
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(self.storage.create().await?),
        };
        Ok(file.write_at(at, std::mem::take(&mut self.buffer).into()).await?)
    }
}

impl StoredBytes {
    pub fn payload(&self, range: Range<u64>) -> Payload {
        let stored = self.clone();
        Payload::stored(range.end - range.start, move || stored.read(range.clone(), CHUNK_BYTES))
    }

    /// Up to `limit` bytes from the start of a range.
    pub async fn read_prefix(&self, range: Range<u64>, limit: usize) -> io::Result<Bytes> {
        Ok(self.read(range, limit).try_next().await?.unwrap_or_default())
    }

    /// Reads a range in chunks of exactly `step` bytes, except for the last.
    pub fn read(&self, range: Range<u64>, step: usize) -> ChunkStream {
        let stored = self.clone();
        let end = range.end;
        stream::iter(range.step_by(step))
            .then(move |at| {
                stored.clone().read_exact(at, (end - at).try_into().map_or(step, |left| step.min(left)))
            })
            .boxed()
    }

    async fn read_exact(self, at: u64, len: usize) -> io::Result<Bytes> {
        let read = match self {
            Self::Memory(all) => {
                usize::try_from(at).ok().and_then(|at| all.get(at..at + len)).map(|part| all.slice_ref(part))
            }
            Self::Disk(file) => Some(file.0.read_at(at, len).await?),
        };
        Ok(read.filter(|read| read.len() == len).ok_or(io::ErrorKind::UnexpectedEof)?)
    }
}
