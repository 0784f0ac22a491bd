//! The bytes of files. A file is read in whole parts, which are compared with the checksums in its entry.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base::TenantId;
use bytes::Bytes;
use edge_front::rejection::BUCKET_UNAVAILABLE;
use edge_route::upload::temp_file::{CHUNK_BYTES, StoredBytes};
use edge_stages::store::storage::{FileAccess, StorageFile};
use egress::ChunkStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use runtime::{Host, Lock};
use serde::{Deserialize, Serialize};

use super::batch::ResultFile;
use super::files::RESULT_PURPOSE;
use super::store::{ObjectStore, StoredEntry, StoredObject};

/// The sizes of parts belong to the stored format. Each commit of a batch rewrites up to one part of its results.
const UPLOAD_PART_BYTES: usize = 1 << 20;
pub(super) const RESULT_PART_BYTES: usize = 128 << 10;

/// The bytes that one upload or download has in flight.
pub(super) const WINDOW_BYTES: usize = 2 << 20;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The name and size of a file's bytes.
#[derive(Clone, Debug)]
pub(super) struct Content {
    tenant: TenantId,
    pub(super) id: String,
    pub(super) bytes: u64,
    part_bytes: usize,
    checksums: Checksums,
}

/// The CRC-32C of each part of a file. It is empty if an earlier release has written some of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checksums(Vec<u32>);

/// Verified access to a file.
pub(super) struct ContentReader {
    host: Host,
    content: Content,
    /// `None` for empty content, such as the results of a batch that has not started.
    file: Option<StorageFile>,
    /// The last bytes that were read for a batch, and their offset.
    cache: Lock<(u64, Bytes)>,
}

impl Checksums {
    pub(super) async fn of_upload(source: &StoredBytes, range: Range<u64>) -> io::Result<Self> {
        source
            .read(range, UPLOAD_PART_BYTES)
            .map_ok(|part| crc32c::crc32c(&part))
            .try_collect()
            .await
            .map(Self)
    }

    /// Covers `data`, which is appended to a result file of `size` bytes.
    pub(super) fn append(&mut self, size: u64, data: &[u8]) {
        if size == 0 {
            self.0.clear();
        } else if self.0.is_empty() {
            return;
        }
        let room =
            usize::try_from(size.next_multiple_of(RESULT_PART_BYTES as u64) - size).unwrap_or_default();
        let (start, rest) = data.split_at(room.min(data.len()));
        if let Some(last) = self.0.last_mut() {
            *last = crc32c::crc32c_append(*last, start);
        }
        self.0.extend(rest.chunks(RESULT_PART_BYTES).map(crc32c::crc32c));
    }
}

impl Content {
    /// That of a file, or the results so far of an unfinished batch.
    pub(super) fn all_of(entry: &StoredEntry) -> Vec<Self> {
        let results = entry.running().into_iter().flat_map(|batch| &batch.progress.results);
        results.map(|file| Self::of_results(&entry.owner.tenant, file)).chain(Self::of_file(entry)).collect()
    }

    /// As [`Self::all_of`], but [unchecked](Self::unchecked), and with the last bytes apart if they are in no part yet.
    pub(super) fn with_tails(entry: &StoredEntry) -> Vec<(Self, Bytes)> {
        let results = entry.running().into_iter().flat_map(|batch| &batch.progress.results);
        let tails = results.map(|file| file.tail.clone()).chain([Bytes::new()]);
        let split = |(whole, tail): (Self, Bytes)| {
            (Self { bytes: whole.bytes.saturating_sub(tail.len() as u64), ..whole.unchecked() }, tail)
        };
        Self::all_of(entry).into_iter().zip(tails).map(split).collect()
    }

    pub(super) fn of_file(entry: &StoredEntry) -> Option<Self> {
        let StoredObject::File(file) = &entry.object else { return None };
        let part_bytes = if file.purpose == RESULT_PURPOSE { RESULT_PART_BYTES } else { UPLOAD_PART_BYTES };
        Some(Self {
            tenant: entry.owner.tenant.clone(),
            id: entry.id.clone(),
            bytes: file.bytes,
            part_bytes,
            checksums: file.checksums.clone(),
        })
    }

    pub(super) fn of_results(tenant: &TenantId, file: &ResultFile) -> Self {
        Self {
            tenant: tenant.clone(),
            id: file.id.clone(),
            bytes: file.bytes,
            part_bytes: RESULT_PART_BYTES,
            checksums: file.checksums.clone(),
        }
    }

    /// Skips verification, so that a damaged file can still be moved. The checksums move with its entry.
    pub(super) fn unchecked(&self) -> Self {
        Self { checksums: Checksums::default(), ..self.clone() }
    }

    /// Checks `data`, which starts at the offset of a part.
    fn verify(&self, at: u64, data: &[u8]) -> io::Result<()> {
        let first = usize::try_from(at / self.part_bytes as u64).unwrap_or(usize::MAX);
        let mut parts = data.chunks(self.part_bytes).zip(self.checksums.0.iter().skip(first));
        if parts.all(|(part, checksum)| crc32c::crc32c(part) == *checksum) {
            return Ok(());
        }
        tracing::error!(file = self.id, at, "a stored file does not match its checksum");
        Err(io::ErrorKind::InvalidData.into())
    }
}

impl ObjectStore {
    /// Stores a file durably. Each of the `windows` but the last has [`WINDOW_BYTES`].
    pub(super) async fn write(&self, content: &Content, mut windows: ChunkStream) -> io::Result<()> {
        let file = self.open_file(content, FileAccess::WriteFrom(0)).await?;
        let mut at = 0;
        while let Some(window) = windows.try_next().await? {
            file.write_at(at, window).await?;
            at += WINDOW_BYTES as u64;
        }
        file.sync().await
    }

    pub(super) async fn read(&self, content: Content) -> io::Result<ChunkStream> {
        let end = content.bytes;
        let mut windows = self.reader(content).await?.into_windows(end);
        // A failure before the response starts can still be reported.
        let first = windows.try_next().await?;
        // Small pieces show that a slow reader is still reading.
        let split = |window: Bytes| {
            let pieces: Vec<io::Result<_>> =
                window.chunks(CHUNK_BYTES).map(|piece| Ok(window.slice_ref(piece))).collect();
            stream::iter(pieces)
        };
        Ok(stream::iter(first.map(Ok)).chain(windows).map_ok(split).try_flatten().boxed())
    }

    pub(super) async fn reader(&self, content: Content) -> io::Result<ContentReader> {
        let is_empty = content.bytes == 0;
        let file = if is_empty { None } else { Some(self.open_file(&content, FileAccess::Read).await?) };
        Ok(ContentReader { host: self.host.clone(), content, file, cache: Lock::default() })
    }

    pub(super) async fn open_file(&self, content: &Content, access: FileAccess) -> io::Result<StorageFile> {
        self.storage.open_file(&content.tenant, &content.id, content.part_bytes, access).await
    }
}

impl ContentReader {
    /// Reads the parts before the offset `end`, [`WINDOW_BYTES`] at a time.
    pub(super) fn into_windows(self, end: u64) -> ChunkStream {
        let reader = Arc::new(self);
        let read = move |at: u64| {
            let reader = Arc::clone(&reader);
            async move { reader.get(at..end.min(at + WINDOW_BYTES as u64)).await }
        };
        stream::iter((0..end).step_by(WINDOW_BYTES)).then(read).fuse().boxed()
    }

    /// Up to `limit` bytes from the start of a range. Waits while the bucket is down.
    pub(super) async fn read_prefix(&self, range: Range<u64>, limit: usize) -> io::Result<Bytes> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let Self { host, content, cache, .. } = self;
        let start = range.start;
        let end = range.end.min(range.start + limit as u64);
        let (mut at, mut data) = cache.lock().clone();
        if start < at || end > at + data.len() as u64 {
            at = start - start % content.part_bytes as u64;
            data = Box::pin(until_available(host, move || self.get(at..end))).await?;
            *cache.lock() = (at, data.clone());
        }
        let [from, to] = [start, end].map(|offset| usize::try_from(offset - at).unwrap_or(usize::MAX));
        Ok(data.slice_ref(data.get(from..to).ok_or(io::ErrorKind::UnexpectedEof)?))
    }

    /// Reads the parts that overlap `range`, which starts at the offset of one.
    async fn get(&self, range: Range<u64>) -> io::Result<Bytes> {
        let content = &self.content;
        let end = range.end.next_multiple_of(content.part_bytes as u64).min(content.bytes);
        let file = self.file.as_ref().ok_or(io::ErrorKind::UnexpectedEof)?;
        let data = file.read(range.start..end).await?;
        if range.start + data.len() as u64 != end {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        content.verify(range.start, &data).map(|()| data)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_of_appended_lines_are_those_of_the_parts() {
        let file: Vec<u8> = (0..=250).cycle().take(3 * RESULT_PART_BYTES + 5).collect();
        let expected = Checksums(file.chunks(RESULT_PART_BYTES).map(crc32c::crc32c).collect());
        for line_bytes in [1_000, RESULT_PART_BYTES, 2 * RESULT_PART_BYTES + 1] {
            let mut checksums = Checksums::default();
            for (size, line) in (0..).step_by(line_bytes).zip(file.chunks(line_bytes)) {
                checksums.append(size, line);
            }
            assert_eq!(checksums, expected);
        }
    }

    #[test]
    fn results_that_an_earlier_release_began_get_no_checksums() {
        let mut checksums = Checksums::default();
        checksums.append(RESULT_PART_BYTES as u64, b"line");
        assert_eq!(checksums, Checksums::default());
    }
}
