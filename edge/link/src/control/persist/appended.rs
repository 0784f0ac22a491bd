//! The saved configuration from level 2 on: a full configuration, followed by the changes since.
//!
//! File: `PSNP`, format version 2, then records. A record is its length and the CRC32C of its payload (big-endian u32, as the
//! version), then the payload. Reading stops at the first damaged record, which a crash during an append leaves behind. The
//! file is replaced atomically at a process's first write, after a failed append, and when the changes outgrow the whole.

use std::io;
use std::path::Path;

use base::{Epoch, Stamp, WallMs};
use bytes::{BufMut as _, Bytes, BytesMut};
use runtime::{DiskFile, Host, OpenMode};
use serde::{Deserialize, Serialize};
use wire::catalog::{Catalog, Change};
use wire::codec::{self, CodecError};
use wire::control::NodeAddr;

use super::SavedSnapshot;

const HEADER: &[u8; 8] = b"PSNP\0\0\0\x02";

/// Bytes that may be appended to any file, however small its whole configuration is.
const SLACK_BYTES: u64 = 256 * 1024;

/// One record of the snapshot file from level 2 on.
#[derive(Debug, Serialize, Deserialize)]
struct SnapshotRecord {
    stamp: Stamp,
    epoch: Epoch,
    confirmed_at: WallMs,
    nodes: Vec<NodeAddr>,
    body: RecordBody,
}

/// A full configuration, or the changes since the previous record.
#[derive(Debug, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "one exists at a time, while it is read or written")]
enum RecordBody {
    Whole(Catalog),
    Changes(Vec<Change>),
}

/// The open snapshot file, to which changes are appended.
#[derive(Debug)]
pub(super) struct SnapshotAppender {
    file: Box<dyn DiskFile>,
    /// The configuration that the file holds.
    catalog: Catalog,
    end: u64,
    /// The length beyond which the file is replaced.
    limit: u64,
}

impl SnapshotAppender {
    /// Replaces the file by one that holds `contents` whole.
    pub(super) async fn create(host: &Host, path: &Path, contents: SavedSnapshot) -> io::Result<Self> {
        let catalog = contents.catalog.clone();
        let bytes = super::encode_on_compute_pool(host, move || {
            encode(HEADER, &contents, RecordBody::Whole(contents.catalog.clone()))
        })
        .await?;
        let end = bytes.len() as u64;
        super::replace(host, path, bytes).await?;
        let file = host.disk().open(path, OpenMode::Write).await?;
        Ok(Self { file, catalog, end, limit: end.saturating_mul(2).saturating_add(SLACK_BYTES) })
    }

    /// Makes the file hold `contents`.
    pub(super) async fn append(self, host: &Host, path: &Path, contents: SavedSnapshot) -> io::Result<Self> {
        let old = self.catalog.clone();
        let new = contents.clone();
        let record = super::encode_on_compute_pool(host, move || {
            encode(&[], &new, RecordBody::Changes(old.changes_to(&new.catalog)))
        })
        .await?;
        let end = self.end.saturating_add(record.len() as u64);
        if end > self.limit {
            return Self::create(host, path, contents).await;
        }
        self.file.write_at(self.end, record).await?;
        self.file.sync_data().await?;
        Ok(Self { catalog: contents.catalog, end, ..self })
    }
}

/// Reads a file up to its first damaged record; `None` when it has another format or no whole configuration.
pub(super) fn parse(bytes: &[u8]) -> Option<SavedSnapshot> {
    let mut rest = bytes.strip_prefix(HEADER)?;
    let mut contents: Option<SavedSnapshot> = None;
    while let Some(SnapshotRecord { stamp, epoch, confirmed_at, nodes, body }) = next_record(&mut rest) {
        let catalog = match body {
            RecordBody::Whole(catalog) => catalog,
            RecordBody::Changes(changes) => {
                let mut catalog = contents?.catalog;
                changes.into_iter().for_each(|change| catalog.apply(change));
                catalog
            }
        };
        contents = Some(SavedSnapshot { stamp, confirmed_at, catalog: Catalog { epoch, ..catalog }, nodes });
    }
    contents
}

fn next_record(bytes: &mut &[u8]) -> Option<SnapshotRecord> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (payload, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    if crc32c::crc32c(payload) != u32::from_be_bytes(*checksum) {
        return None;
    }
    *bytes = rest;
    codec::decode_state(payload).ok()
}

fn encode(header: &[u8], contents: &SavedSnapshot, body: RecordBody) -> Result<Bytes, CodecError> {
    let SavedSnapshot { stamp, confirmed_at, catalog, nodes } = contents;
    let record = SnapshotRecord {
        stamp: *stamp,
        epoch: catalog.epoch,
        confirmed_at: *confirmed_at,
        nodes: nodes.clone(),
        body,
    };
    let payload = codec::encode_state(&record)?;
    let mut bytes = BytesMut::with_capacity(header.len() + 8 + payload.len());
    bytes.put_slice(header);
    // A state has at most 1 GiB.
    bytes.put_u32(u32::try_from(payload.len()).unwrap_or(u32::MAX));
    bytes.put_u32(crc32c::crc32c(&payload));
    bytes.put_slice(&payload);
    Ok(bytes.freeze())
}

#[cfg(test)]
mod tests {
    use test_kit::fixtures;
    use wire::catalog::{CatalogObject, Key};

    use super::*;

    fn with_keys(mut contents: SavedSnapshot, numbers: std::ops::Range<u32>) -> SavedSnapshot {
        let first = contents.catalog.keys.values().next().unwrap().clone();
        for number in numbers {
            let key = Key { name: format!("key-{number}").parse().unwrap(), ..first.clone() };
            contents.catalog.apply(Change::Put(CatalogObject::Key(key)));
        }
        contents.catalog.epoch.0 += 1;
        contents
    }

    #[tokio::test]
    async fn a_change_is_appended_a_torn_one_is_ignored_and_a_large_one_replaces_the_file() {
        let host = Host::real();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot");
        let read = async || host.disk().read(&path).await.unwrap();
        let catalog = fixtures::catalog();
        let small = SavedSnapshot {
            stamp: Stamp::default(),
            confirmed_at: WallMs::default(),
            catalog,
            nodes: Vec::new(),
        };
        let first = with_keys(small, 0..100);
        let appender = SnapshotAppender::create(&host, &path, first.clone()).await.unwrap();
        let whole = read().await;

        let second = with_keys(first.clone(), 100..101);
        let appender = appender.append(&host, &path, second.clone()).await.unwrap();
        let appended = read().await;
        assert!(appended.starts_with(&whole) && appended.len() < whole.len() + 128, "{}", appended.len());
        assert_eq!(parse(&appended), Some(second.clone()));
        for cut in whole.len()..appended.len() {
            assert_eq!(parse(&appended[..cut]).as_ref(), Some(&first), "cut at {cut}");
        }
        assert_eq!(parse(&whole[..whole.len() - 1]), None);

        let third = with_keys(second, 101..6_000);
        appender.append(&host, &path, third.clone()).await.unwrap();
        let replaced = read().await;
        assert!(!replaced.starts_with(&whole));
        assert_eq!(parse(&replaced), Some(third));
    }

    #[test]
    fn a_record_keeps_its_format() {
        test_kit::golden::check::<SnapshotRecord>(3, "snapshot-record");
    }
}
