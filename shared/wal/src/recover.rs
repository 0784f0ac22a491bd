//! Crash recovery: reads a log's records, truncates a torn tail and detects corruption.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use runtime::{Disk, OpenMode};

use crate::index::RecordIndex;
use crate::segment::{self, ActiveSegment, SegmentHeader};
use crate::{WalError, WalRecord, frame};

/// A log as found on disk.
#[derive(Debug)]
pub(crate) struct RecoveredLog {
    pub(crate) records: Vec<WalRecord>,
    pub(crate) index: RecordIndex,
    pub(crate) tail: WritePosition,
}

/// The state from which writing resumes.
#[derive(Debug)]
pub(crate) struct WritePosition {
    /// Full segments, oldest first.
    pub(crate) sealed: Vec<SealedSegment>,
    /// The segment being appended to. `None` in a new log.
    pub(crate) active: Option<ActiveSegment>,
    /// Checksum of the last record.
    pub(crate) chain: u32,
    pub(crate) next_seq: u64,
    /// Records below this sequence number are purged.
    pub(crate) purged_before: u64,
}

/// A segment that accepts no more records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SealedSegment {
    pub(crate) id: u64,
    pub(crate) first_seq: u64,
}

/// The payload of a purge marker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PurgeMarker {
    /// Records below this sequence number are purged.
    pub(crate) before: u64,
    /// Segments below this id are purged.
    pub(crate) first_segment: u64,
}

impl PurgeMarker {
    pub(crate) fn bytes(self) -> Bytes {
        let [before, kept] = [self.before.to_le_bytes(), self.first_segment.to_le_bytes()];
        Bytes::from([before, kept].concat())
    }

    fn parse(payload: &[u8]) -> Option<Self> {
        let (before, rest) = payload.split_first_chunk()?;
        let kept = rest.first_chunk()?;
        Some(Self { before: u64::from_le_bytes(*before), first_segment: u64::from_le_bytes(*kept) })
    }
}

/// Reads the whole log in `dir`, truncates a torn tail and syncs the remainder.
///
/// # Errors
/// [`WalError::Corrupt`] for damage that a crash cannot explain, [`WalError::Open`] for an I/O error.
pub(crate) async fn recover(disk: &dyn Disk, dir: &Path) -> Result<RecoveredLog, WalError> {
    let failed = WalError::opening(dir);
    let names = disk.list(dir).await.map_err(failed)?;
    let ids: Vec<u64> = names.iter().filter_map(|name| segment::parse_name(name)).collect();
    let mut reader = LogReader::new(dir);
    for (at, id) in ids.iter().enumerate() {
        let path = segment::path(dir, *id);
        let bytes = disk.read(&path).await.map_err(failed)?;
        let header = SegmentHeader::parse(&bytes);
        let is_complete = header.is_some_and(|header| bytes.len() as u64 >= header.capacity);
        match header {
            _ if !is_complete && at + 1 == ids.len() && is_unfinished(&bytes) => {
                segment::remove(disk, &path).await.map_err(failed)?;
                disk.sync_dir(dir).await.map_err(failed)?;
            }
            Some(header) => reader.segment(header, *id, bytes)?,
            None => return Err(reader.corrupt(*id, 0, "the segment's header is damaged")),
        }
    }
    reader.finish(disk).await
}

/// Whether a crash interrupted the segment's creation, before it had any record.
fn is_unfinished(bytes: &[u8]) -> bool {
    used(bytes) <= segment::HEADER_LEN
}

/// Returns the offset of the trailing zeros. Compares whole pages, because most of a segment may be zeros.
fn used(bytes: &[u8]) -> usize {
    const PAGE: usize = 4096;
    const ZEROS: [u8; PAGE] = [0; PAGE];
    let mut end = bytes.len();
    for page in bytes.rchunks(PAGE) {
        if Some(page) != ZEROS.get(..page.len()) {
            let zeros = page.iter().rev().take_while(|byte| **byte == 0).count();
            return end - zeros;
        }
        end -= page.len();
    }
    0
}

/// The most recently read segment.
#[derive(Debug)]
struct LastSegment {
    header: SegmentHeader,
    bytes: Bytes,
    /// The offset at which its records end.
    end: usize,
}

/// Accumulates the records and segments found while a log is recovered.
#[derive(Debug)]
struct LogReader<'a> {
    dir: &'a Path,
    records: Vec<WalRecord>,
    index: RecordIndex,
    sealed: Vec<SealedSegment>,
    last: Option<LastSegment>,
    purged: PurgeMarker,
    chain: u32,
    next_seq: u64,
}

impl<'a> LogReader<'a> {
    fn new(dir: &'a Path) -> Self {
        let purged = PurgeMarker { before: 0, first_segment: 1 };
        Self {
            dir,
            records: Vec::new(),
            index: RecordIndex::default(),
            sealed: Vec::new(),
            last: None,
            purged,
            chain: 0,
            next_seq: 1,
        }
    }

    fn corrupt(&self, id: u64, offset: u64, what: &'static str) -> WalError {
        WalError::Corrupt { file: self.path(id), offset, what }
    }

    fn path(&self, id: u64) -> PathBuf {
        segment::path(self.dir, id)
    }

    /// Reads the next segment and checks the previous one against its header.
    fn segment(&mut self, header: SegmentHeader, id: u64, bytes: Bytes) -> Result<(), WalError> {
        if header.id != id {
            return Err(self.corrupt(id, 0, "the segment's id does not match its file name"));
        }
        if (bytes.len() as u64) < header.capacity {
            return Err(self.corrupt(id, bytes.len() as u64, "the file is truncated"));
        }
        match self.last.take() {
            None => {
                self.chain = header.prev_crc;
                self.next_seq = header.first_seq;
            }
            Some(last) => self.seal(&last, header)?,
        }
        let end = self.records(header, &bytes)?;
        self.last = Some(LastSegment { header, bytes, end });
        Ok(())
    }

    fn seal(&mut self, last: &LastSegment, next: SegmentHeader) -> Result<(), WalError> {
        let id = last.header.id;
        if next.id != id + 1 {
            return Err(self.corrupt(next.id, 0, "the segment before it is missing"));
        }
        if next.prev_end != last.end as u64 {
            return Err(self.corrupt(id, last.end as u64, "a record that was synced is damaged or missing"));
        }
        if (next.prev_crc, next.first_seq) != (self.chain, self.next_seq) {
            return Err(self.corrupt(next.id, 0, "the segment does not follow the one before it"));
        }
        self.sealed.push(SealedSegment { id, first_seq: last.header.first_seq });
        Ok(())
    }

    /// Reads a segment's records up to the first that breaks the chain, and returns that offset.
    fn records(&mut self, header: SegmentHeader, bytes: &[u8]) -> Result<usize, WalError> {
        let mut at = segment::HEADER_LEN;
        while let Some(found) = frame::read(bytes, at) {
            if (found.prev, found.seq) != (self.chain, self.next_seq) || found.kind == frame::KIND_SYNCED {
                break;
            }
            if found.kind == frame::KIND_PURGED {
                self.purged = PurgeMarker::parse(found.payload)
                    .ok_or_else(|| self.corrupt(header.id, at as u64, "a purge marker is malformed"))?;
            } else {
                let payload = Bytes::copy_from_slice(found.payload);
                self.records.push(WalRecord { seq: found.seq, kind: found.kind, payload });
            }
            let len = frame::size(found.payload.len());
            self.index.add(found.seq, header.id, at as u64, len);
            self.chain = found.crc;
            self.next_seq += 1;
            at += len;
        }
        Ok(at)
    }

    async fn finish(mut self, disk: &dyn Disk) -> Result<RecoveredLog, WalError> {
        let active = match self.last.take() {
            Some(last) => Some(self.open_last(disk, &last).await?),
            None => None,
        };
        let first =
            self.sealed.first().map(|sealed| sealed.id).or_else(|| active.as_ref().map(|active| active.id));
        if let Some(first) = first.filter(|first| *first > self.purged.first_segment) {
            return Err(self.corrupt(first, 0, "segments before it are missing"));
        }
        self.resume_purge(disk).await?;
        let Self { mut records, mut index, sealed, purged, chain, next_seq, .. } = self;
        records.retain(|record| record.seq >= purged.before);
        index.purge(purged.before);
        let tail = WritePosition { sealed, active, chain, next_seq, purged_before: purged.before };
        Ok(RecoveredLog { records, index, tail })
    }

    /// Zeroes the torn tail of the last segment and syncs the rest. Recovered records must be durable even if the
    /// process that wrote them died before its sync.
    async fn open_last(&self, disk: &dyn Disk, last: &LastSegment) -> Result<ActiveSegment, WalError> {
        let failed = WalError::opening(self.dir);
        let SegmentHeader { id, first_seq, .. } = last.header;
        self.check_torn(last)?;
        let file = disk.open(&self.path(id), OpenMode::Write).await.map_err(failed)?;
        let dirty = used(&last.bytes).saturating_sub(last.end);
        if dirty > 0 {
            let zeros = Bytes::from(vec![0; dirty]);
            file.write_at(last.end as u64, zeros).await.map_err(failed)?;
        }
        file.sync_data().await.map_err(failed)?;
        disk.sync_dir(self.dir).await.map_err(failed)?;
        let end = last.end as u64;
        let capacity = last.bytes.len() as u64;
        Ok(ActiveSegment { file, id, first_seq, end, capacity })
    }

    /// Damage counts as a torn tail only if no later frame shows that the offset had been synced.
    fn check_torn(&self, last: &LastSegment) -> Result<(), WalError> {
        let damage = last.end as u64;
        let bytes = &last.bytes;
        for at in (last.end..used(bytes)).step_by(frame::ALIGN) {
            if frame::read(bytes, at).is_some_and(|found| found.synced > damage && found.synced <= at as u64)
            {
                return Err(self.corrupt(
                    last.header.id,
                    damage,
                    "a record that was synced is damaged or missing",
                ));
            }
        }
        Ok(())
    }

    /// Completes a purge that a crash interrupted.
    async fn resume_purge(&mut self, disk: &dyn Disk) -> Result<(), WalError> {
        let failed = WalError::opening(self.dir);
        let gone = self.sealed.partition_point(|sealed| sealed.id < self.purged.first_segment);
        for sealed in self.sealed.drain(..gone) {
            segment::remove(disk, &segment::path(self.dir, sealed.id)).await.map_err(failed)?;
            disk.sync_dir(self.dir).await.map_err(failed)?;
        }
        Ok(())
    }
}
