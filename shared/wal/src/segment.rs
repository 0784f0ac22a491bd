//! Segment files: naming, header format, and creation with preallocated space.
//!
//! Header, 64 bytes, little-endian: `PORTOWAL`, format u32, zero u32, id u64, first sequence number u64, end offset of
//! the previous segment u64, checksum of the previous record u32, file size u64, zeros, CRC32C of the rest u32. A
//! segment is created only after the previous one is fully synced, so a valid header proves that segment durable up to
//! its end offset.

use std::io;
use std::path::{Path, PathBuf};

use bytes::{BufMut, Bytes, BytesMut};
use runtime::{Disk, DiskFile, OpenMode};

use crate::WalError;
use crate::error::is_full;

pub(crate) const HEADER_LEN: usize = 64;

const MAGIC: [u8; 8] = *b"PORTOWAL";
const FORMAT: u32 = 1;
const CHECKSUMMED_LEN: usize = HEADER_LEN - 4;

/// The header of a segment file, which links the segment to its predecessor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    /// Consecutive from 1.
    pub(crate) id: u64,
    /// Sequence number of the segment's first record.
    pub(crate) first_seq: u64,
    /// The offset at which the previous segment's records end.
    pub(crate) prev_end: u64,
    /// Checksum of the previous segment's last record.
    pub(crate) prev_crc: u32,
    /// The file size. Zero in segments created by an earlier version.
    pub(crate) capacity: u64,
}

impl SegmentHeader {
    pub(crate) fn bytes(self) -> Bytes {
        let mut out = BytesMut::with_capacity(HEADER_LEN);
        out.put_slice(&MAGIC);
        out.put_u32_le(FORMAT);
        out.put_u32_le(0);
        out.put_u64_le(self.id);
        out.put_u64_le(self.first_seq);
        out.put_u64_le(self.prev_end);
        out.put_u32_le(self.prev_crc);
        out.put_u64_le(self.capacity);
        out.put_bytes(0, CHECKSUMMED_LEN - out.len());
        let crc = crc32c::crc32c(&out);
        out.put_u32_le(crc);
        out.freeze()
    }

    /// Parses a header. Returns `None` if it is damaged or has another format.
    pub(crate) fn parse(segment: &[u8]) -> Option<Self> {
        let (checked, rest) = segment.split_at_checked(CHECKSUMMED_LEN)?;
        if crc32c::crc32c(checked) != u32::from_le_bytes(*rest.first_chunk()?) {
            return None;
        }
        let field = |at: usize| checked.get(at..)?.first_chunk::<8>().map(|bytes| u64::from_le_bytes(*bytes));
        let word = |at: usize| checked.get(at..)?.first_chunk::<4>().map(|bytes| u32::from_le_bytes(*bytes));
        if checked.first_chunk() != Some(&MAGIC) || word(8) != Some(FORMAT) {
            return None;
        }
        let prev_end = field(32)?;
        let prev_crc = word(40)?;
        let capacity = field(44)?;
        Some(Self { id: field(16)?, first_seq: field(24)?, prev_end, prev_crc, capacity })
    }
}

/// The segment being appended to.
#[derive(Debug)]
pub(crate) struct ActiveSegment {
    pub(crate) file: Box<dyn DiskFile>,
    pub(crate) id: u64,
    pub(crate) first_seq: u64,
    /// The offset of the next record.
    pub(crate) end: u64,
    /// The file size. No record extends beyond it.
    pub(crate) capacity: u64,
}

pub(crate) fn path(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("{id:016x}.wal"))
}

/// Parses the segment id from a file name.
pub(crate) fn parse_name(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal").filter(|digits| digits.len() == 16)?;
    u64::from_str_radix(digits, 16).ok()
}

/// Durably creates a segment in `dir` with the capacity given in `header`.
///
/// # Errors
/// [`WalError::Full`] if the space cannot be allocated, in which case the file is removed. Otherwise
/// [`WalError::Failed`].
pub(crate) async fn create(
    disk: &dyn Disk,
    dir: &Path,
    header: SegmentHeader,
) -> Result<ActiveSegment, WalError> {
    let SegmentHeader { id, first_seq, capacity, .. } = header;
    let path = path(dir, id);
    let file = match preallocate(disk, &path, capacity).await {
        Ok(file) => file,
        Err(error) if is_full(&error) => {
            remove(disk, &path).await.map_err(|error| WalError::failed(&error))?;
            return Err(WalError::Full);
        }
        Err(error) => return Err(WalError::failed(&error)),
    };
    let made = async {
        file.write_at(0, header.bytes()).await?;
        file.sync_data().await?;
        disk.sync_dir(dir).await
    };
    made.await.map_err(|error| WalError::failed(&error))?;
    Ok(ActiveSegment { file, id, first_seq, end: HEADER_LEN as u64, capacity })
}

async fn preallocate(disk: &dyn Disk, path: &Path, capacity: u64) -> io::Result<Box<dyn DiskFile>> {
    let file = disk.open(path, OpenMode::Create).await?;
    file.allocate(capacity).await?;
    Ok(file)
}

/// Removes a file, if it exists.
pub(crate) async fn remove(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove(path).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}
