//! The bytes of files. On disk each is one file. In the bucket it is a series of parts of equal size, so that no request
//! buffers much and a batch's results can grow.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base::TenantId;
use bytes::Bytes;
use egress::ChunkStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use runtime::{DiskFile, Host, Lock, OpenMode};

use super::batch::ResultFile;
use super::files::RESULT_PURPOSE;
use super::store::{ObjectStore, StoredEntry, StoredObject, ignore_not_found};
use crate::pipeline::store::bucket::{Bucket, tenants};
use crate::pipeline::upload::temp_file::{CHUNK_BYTES, StoredBytes};
use crate::rejection::BUCKET_UNAVAILABLE;

/// The sizes of parts belong to the stored format. Each commit of a batch rewrites up to one part of its results.
const UPLOAD_PART_BYTES: usize = 1 << 20;
pub(super) const RESULT_PART_BYTES: usize = 128 << 10;

/// The bytes that one upload or download has in flight.
const WINDOW_BYTES: usize = 2 << 20;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The name and size of a file's bytes.
#[derive(Clone, Debug)]
pub(super) struct Content {
    tenant: TenantId,
    pub(super) id: String,
    pub(super) bytes: u64,
    part_bytes: usize,
}

/// Random access to a file, for a batch.
pub(super) enum ContentReader {
    Local(StoredBytes),
    /// Holds the last bytes that were fetched, and their offset.
    Bucket(Host, Arc<Bucket>, Box<Content>, Lock<(u64, Bytes)>),
}

impl Content {
    /// That of a file, or the results so far of an unfinished batch.
    pub(super) fn all_of(entry: &StoredEntry) -> Vec<Self> {
        let results = entry.running().into_iter().flat_map(|batch| &batch.progress.results);
        results.map(|file| Self::of_results(&entry.owner.tenant, file)).chain(Self::of_file(entry)).collect()
    }

    pub(super) fn of_file(entry: &StoredEntry) -> Option<Self> {
        let StoredObject::File(file) = &entry.object else { return None };
        let part_bytes = if file.purpose == RESULT_PURPOSE { RESULT_PART_BYTES } else { UPLOAD_PART_BYTES };
        Some(Self { tenant: entry.owner.tenant.clone(), id: entry.id.clone(), bytes: file.bytes, part_bytes })
    }

    pub(super) fn of_results(tenant: &TenantId, file: &ResultFile) -> Self {
        Self { tenant: tenant.clone(), id: file.id.clone(), bytes: file.bytes, part_bytes: RESULT_PART_BYTES }
    }

    /// Writes `data` at the offset of a part.
    pub(super) async fn put(&self, bucket: &Bucket, at: u64, data: &Bytes) -> io::Result<()> {
        let parts = (at..).step_by(self.part_bytes).zip(data.chunks(self.part_bytes));
        let parts: Vec<_> = parts.map(|(at, part)| (self.key(at), data.slice_ref(part))).collect();
        bucket.register(&self.tenant).await?;
        bucket.put_all(&parts).await
    }

    /// Reads the parts that overlap `range`, which starts at the offset of one.
    async fn get(&self, bucket: &Bucket, range: Range<u64>) -> io::Result<Bytes> {
        let end = range.end.next_multiple_of(self.part_bytes as u64).min(self.bytes);
        let keys: Vec<_> = (range.start..end).step_by(self.part_bytes).map(|at| self.key(at)).collect();
        let mut data = Vec::new();
        for part in bucket.get_all(&keys).await? {
            data.extend_from_slice(&part.ok_or(io::ErrorKind::NotFound)?.body);
        }
        if range.start + data.len() as u64 == end {
            Ok(data.into())
        } else {
            Err(io::ErrorKind::UnexpectedEof.into())
        }
    }

    fn key(&self, at: u64) -> String {
        tenants::key(tenants::DATA, &self.tenant, &format!("{}@{}", self.id, at / self.part_bytes as u64))
    }
}

impl ObjectStore {
    /// Stores `range` of `source` as the start of a file, durably.
    pub(super) async fn write(
        &self,
        content: &Content,
        source: &StoredBytes,
        range: Range<u64>,
    ) -> io::Result<()> {
        let mut at = 0;
        if let Some(bucket) = &self.bucket {
            let mut windows = source.read(range, WINDOW_BYTES);
            while let Some(window) = windows.try_next().await? {
                content.put(bucket, at, &window).await?;
                at += WINDOW_BYTES as u64;
            }
            return Ok(());
        }
        let file = self.create_file(content).await?;
        let mut chunks = source.read(range, CHUNK_BYTES);
        while let Some(chunk) = chunks.try_next().await? {
            file.write_at(at, chunk).await?;
            at += CHUNK_BYTES as u64;
        }
        file.sync_data().await
    }

    pub(super) async fn read(&self, content: Content) -> io::Result<ChunkStream> {
        let Some(bucket) = self.bucket.clone() else {
            return Ok(self.open_file(&content).await?.read(0..content.bytes, CHUNK_BYTES));
        };
        // A failure before the response starts can still be reported.
        let first = content.get(&bucket, 0..WINDOW_BYTES as u64).await?;
        let offsets = (WINDOW_BYTES as u64..content.bytes).step_by(WINDOW_BYTES);
        let rest = stream::iter(offsets).then(move |at| {
            let bucket = Arc::clone(&bucket);
            let content = content.clone();
            async move { content.get(&bucket, at..at + WINDOW_BYTES as u64).await }
        });
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }

    pub(super) async fn reader(&self, content: Content) -> io::Result<ContentReader> {
        Ok(match self.bucket.clone() {
            Some(bucket) => {
                ContentReader::Bucket(self.host.clone(), bucket, Box::new(content), Lock::default())
            }
            None => ContentReader::Local(self.open_file(&content).await?),
        })
    }

    /// Opens a file on disk. A batch that has not started has no result files yet.
    pub(super) async fn open_file(&self, content: &Content) -> io::Result<StoredBytes> {
        if content.bytes == 0 {
            return Ok(StoredBytes::Memory(Bytes::new()));
        }
        Ok(StoredBytes::of(self.host.disk().open(&self.data_path(&content.id), OpenMode::Read).await?))
    }

    /// Creates an empty file on disk.
    pub(super) async fn create_file(&self, content: &Content) -> io::Result<Box<dyn DiskFile>> {
        let disk = self.host.disk();
        let path = self.data_path(&content.id);
        disk.create_dir_all(&self.dir).await?;
        ignore_not_found(disk.remove(&path).await)?;
        disk.open(&path, OpenMode::Create).await
    }
}

impl ContentReader {
    /// Up to `limit` bytes from the start of a range. Waits while the bucket is down.
    pub(super) async fn read_prefix(&self, range: Range<u64>, limit: usize) -> io::Result<Bytes> {
        let (host, bucket, content, cache) = match self {
            Self::Local(data) => return data.read_prefix(range, limit).await,
            Self::Bucket(..) if range.is_empty() => return Ok(Bytes::new()),
            Self::Bucket(host, bucket, content, cache) => (host, bucket, content, cache),
        };
        let start = range.start;
        let end = range.end.min(range.start + limit as u64);
        let (mut at, mut data) = cache.lock().clone();
        if start < at || end > at + data.len() as u64 {
            at = start - start % content.part_bytes as u64;
            data = Box::pin(until_available(host, move || content.get(bucket, at..end))).await?;
            *cache.lock() = (at, data.clone());
        }
        let [from, to] = [start, end].map(|offset| usize::try_from(offset - at).unwrap_or(usize::MAX));
        Ok(data.slice_ref(data.get(from..to).ok_or(io::ErrorKind::UnexpectedEof)?))
    }
}

/// Repeats an operation for as long as the bucket is unavailable.
pub(super) async fn until_available<T, F: Future<Output = io::Result<T>>>(
    host: &Host,
    mut operation: impl FnMut() -> F,
) -> io::Result<T> {
    loop {
        match operation().await {
            Err(error) if error.kind() == BUCKET_UNAVAILABLE => {}
            result => return result,
        }
        host.sleep(RETRY_DELAY).await;
    }
}
