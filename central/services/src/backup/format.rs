//! The backup file: a header, then records, each followed by the SHA-256 of the file so far.
//!
//! Little-endian: the magic `portolan backup\n` and the format as u32; then per record its kind u8, its length u32, the
//! payload and the digest. Digests are not hashed themselves. No payload is decoded before its digest is checked, and a
//! record cannot be dropped or moved unnoticed.

use std::path::{Path, PathBuf};

use bytes::{Buf as _, BufMut as _, Bytes};
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use runtime::{DiskFile, Host, OpenMode};
use wire::codec::MAX_STATE;

use super::BackupError;

const MAGIC: &[u8; 16] = b"portolan backup\n";
const FORMAT: u32 = 1;
const HEADER_LEN: usize = 20;
const RECORD_HEADER_LEN: usize = 5;

/// The first record: a [`super::BackupManifest`] as JSON.
pub(super) const MANIFEST: u8 = 1;
/// The second record: the replicated state.
pub(super) const STATE: u8 = 2;
/// A page of the usage store. Pages are in log order.
pub(super) const USAGE: u8 = 3;
/// The last record, which is empty.
pub(super) const END: u8 = 4;
/// The third record: the content of [`super::APPLIED_FILE`]; empty if the node has none.
pub(super) const APPLIED: u8 = 5;
/// A chunk of the audit store. Chunks follow the third record, in order; a backup of format level 1 has none.
pub(super) const AUDIT: u8 = 6;

/// Frames the records of one file.
pub(super) struct RecordWriter(Context);

impl RecordWriter {
    /// Begins a file, and returns its header.
    pub(super) fn new() -> (Self, Bytes) {
        let header = [MAGIC.as_slice(), &FORMAT.to_le_bytes()].concat();
        let mut digest = Context::new(&SHA256);
        digest.update(&header);
        (Self(digest), header.into())
    }

    /// The bytes of the next record. The payload has at most [`MAX_STATE`] bytes.
    pub(super) fn record(&mut self, kind: u8, payload: Vec<u8>) -> [Bytes; 3] {
        let mut header = vec![kind];
        header.put_u32_le(u32::try_from(payload.len()).unwrap_or(u32::MAX));
        self.0.update(&header);
        self.0.update(&payload);
        [header.into(), payload.into(), Bytes::copy_from_slice(self.0.clone().finish().as_ref())]
    }
}

/// A record whose digest is correct.
pub(super) struct Record {
    /// Offset in the file.
    pub(super) at: u64,
    pub(super) kind: u8,
    pub(super) payload: Bytes,
}

impl Record {
    pub(super) fn damaged(&self, why: impl std::fmt::Display) -> BackupError {
        BackupError::Damaged { at: self.at, why: why.to_string() }
    }
}

/// Reads the records of a file, one at a time.
pub(super) struct RecordReader {
    path: PathBuf,
    file: Box<dyn DiskFile>,
    pub(super) size: u64,
    pub(super) offset: u64,
    digest: Context,
}

impl RecordReader {
    /// Opens a file and checks its header.
    pub(super) async fn open(host: &Host, path: &Path) -> Result<Self, BackupError> {
        let failed = BackupError::io("read", path);
        let file = host.disk().open(path, OpenMode::Read).await.map_err(&failed)?;
        let size = file.size().await.map_err(&failed)?;
        let header = file.read_at(0, HEADER_LEN).await.map_err(&failed)?;
        if header.iter().zip(MAGIC).any(|(found, expected)| found != expected) {
            return Err(BackupError::NotABackup);
        }
        let format =
            header.get(MAGIC.len()..).and_then(<[u8]>::first_chunk).ok_or(BackupError::Truncated(0))?;
        match u32::from_le_bytes(*format) {
            FORMAT => {}
            0 => return Err(BackupError::NotABackup),
            newer => return Err(BackupError::Newer(format!("backup format {newer}"))),
        }
        let mut digest = Context::new(&SHA256);
        digest.update(&header);
        Ok(Self { path: path.to_owned(), file, size, offset: HEADER_LEN as u64, digest })
    }

    /// The next record; `None` after the end record, which must end the file.
    pub(super) async fn next(&mut self) -> Result<Option<Record>, BackupError> {
        let at = self.offset;
        let mut header = self.read(at, RECORD_HEADER_LEN).await?;
        self.digest.update(&header);
        let kind = header.get_u8();
        let length = usize::try_from(header.get_u32_le()).unwrap_or(usize::MAX);
        if length > MAX_STATE {
            return Err(BackupError::Damaged { at, why: format!("its length exceeds {MAX_STATE} bytes") });
        }
        let record = Record { at, kind, payload: self.read(at, length).await? };
        self.digest.update(&record.payload);
        let digest = self.read(at, SHA256_OUTPUT_LEN).await?;
        if digest != self.digest.clone().finish().as_ref() {
            return Err(record.damaged("its checksum is wrong"));
        }
        match kind {
            MANIFEST | STATE | APPLIED | AUDIT | USAGE => Ok(Some(record)),
            END if self.offset == self.size => Ok(None),
            END => Err(record.damaged("other data follows the end of the backup")),
            unknown => Err(BackupError::Newer(format!("a record of kind {unknown}"))),
        }
    }

    /// Whether the next record claims to be of this kind.
    pub(super) async fn is_at(&self, kind: u8) -> Result<bool, BackupError> {
        let first = self.file.read_at(self.offset, 1).await.map_err(BackupError::io("read", &self.path))?;
        Ok(first.first() == Some(&kind))
    }

    /// The next record, which must be of this kind.
    pub(super) async fn expect(&mut self, kind: u8) -> Result<Record, BackupError> {
        let at = self.offset;
        let record = self.next().await?.filter(|record| record.kind == kind);
        record.ok_or_else(|| BackupError::Damaged { at, why: "it is out of order".to_owned() })
    }

    /// Reads the next `length` bytes of the record at `record`. Nothing is allocated beyond the file's size.
    async fn read(&mut self, record: u64, length: usize) -> Result<Bytes, BackupError> {
        let end = self.offset.saturating_add(length as u64);
        if end > self.size {
            return Err(BackupError::Truncated(record));
        }
        let bytes =
            self.file.read_at(self.offset, length).await.map_err(BackupError::io("read", &self.path))?;
        self.offset = end;
        if bytes.len() == length { Ok(bytes) } else { Err(BackupError::Truncated(record)) }
    }
}
