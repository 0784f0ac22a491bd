//! The files of the response store, each with a CRC-32C before its encoded content.
//!
//! `N.record` has a whole record. It is synced before a client learns of it, and never changes. `N.head` has the
//! record's [`Entry`], so that a start need not read a large record and knows its last use. It is not synced, because
//! the record can replace it.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::RegionName;
use base::disk::DiskSpace;
use bytes::Bytes;
use futures_util::future::join_all;
use runtime::{DiskFile, Host, OpenMode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::codec;
use wire::responses::StoreRecord;

use super::storage::{Precondition, Storage, verify, with_checksum};
use super::table::{Change, Entry};

const RECORD: &str = ".record";
const HEAD: &str = ".head";

/// A larger record has a head from the start.
const MAX_HEADLESS_BYTES: usize = 32 << 10;

/// The files that are read, or written and synced, at once.
const WINDOW: usize = 32;

/// The directory of records.
#[derive(Debug)]
pub struct RecordFiles {
    host: Host,
    data: PathBuf,
    dir: PathBuf,
    storage: Storage,
}

impl RecordFiles {
    /// `data` is the edge's data directory.
    pub fn new(host: &Host, data: &Path) -> Self {
        let dir = data.join("responses");
        Self {
            host: host.clone(),
            data: data.to_owned(),
            storage: Storage::Disk(host.clone(), dir.clone()),
            dir,
        }
    }

    /// Rewrites the records whose residency names `from`.
    pub async fn rename_region(&self, from: &RegionName, to: &RegionName) -> io::Result<()> {
        for number in numbers(&self.storage.list("").await?, RECORD) {
            let Some(record) = self.record(number).await? else { continue };
            let residency = record.residency.renamed(from, to);
            if residency != record.residency {
                let renamed = StoreRecord { residency, ..record };
                self.storage.delete(&[key(number, HEAD)]).await?;
                let body = encode(&renamed)?;
                self.storage
                    .put(&renamed.tenant_id(), &key(number, RECORD), &body, Precondition::None)
                    .await?;
            }
        }
        Ok(())
    }

    /// Gives the head of each record to `restore`, and removes the files that are damaged or that it declines.
    /// Continues after an error, and returns the first.
    pub(super) async fn load(&self, restore: impl Fn(u128, Entry) -> bool) -> io::Result<()> {
        let keys = self.storage.list("").await?;
        let records = Vec::from_iter(numbers(&keys, RECORD));
        let heads = numbers(&keys, HEAD);
        let mut unwanted: Vec<_> =
            heads.iter().copied().filter(|one| records.binary_search(one).is_err()).collect();
        let mut result = Ok(());
        for window in records.chunks(WINDOW) {
            let reads: Vec<_> =
                window.iter().map(|number| self.entry(*number, heads.contains(number))).collect();
            for (&number, read) in window.iter().zip(join_all(reads).await) {
                match read.map(|entry| entry.is_some_and(|entry| restore(number, entry))) {
                    Ok(true) => {}
                    Ok(false) => unwanted.push(number),
                    Err(error) => result = result.and(Err(error)),
                }
            }
        }
        result.and(self.remove(unwanted).await)
    }

    /// Removes files, and then writes and syncs the others together. After an error, all of it can be repeated.
    pub(super) async fn apply(&self, changes: &[(u128, &Change)]) -> io::Result<()> {
        let removed = changes.iter().filter(|(_number, change)| matches!(change, Change::Remove));
        let mut result = self.remove(removed.map(|(number, _change)| *number).collect()).await;
        for window in changes.chunks(WINDOW) {
            let writes: Vec<_> = window.iter().map(|(number, change)| self.write(*number, change)).collect();
            result = join_all(writes).await.into_iter().fold(result, Result::and);
        }
        if changes.iter().any(|(_number, change)| matches!(change, Change::Write(_))) {
            self.host.disk().sync_dir(&self.dir).await?;
        }
        result
    }

    /// `None` if the file is absent or damaged.
    pub(super) async fn record(&self, number: u128) -> io::Result<Option<StoreRecord>> {
        self.read(&key(number, RECORD)).await
    }

    pub(super) async fn space(&self) -> Option<DiskSpace> {
        self.host.disk().space(&self.data).await
    }

    async fn entry(&self, number: u128, has_head: bool) -> io::Result<Option<Entry>> {
        if has_head && let Some(entry) = self.read(&key(number, HEAD)).await? {
            return Ok(Some(entry));
        }
        let Some(record) = self.record(number).await? else { return Ok(None) };
        let created = record.created;
        let entry = Entry::new(Arc::new(record), created);
        if entry.bytes > MAX_HEADLESS_BYTES {
            self.write_head(number, &entry).await;
        }
        Ok(Some(entry.to_head()))
    }

    async fn read<T: DeserializeOwned + Send + 'static>(&self, key: &str) -> io::Result<Option<T>> {
        let Some(object) = self.storage.get(key).await? else { return Ok(None) };
        let body = object.body;
        let decoding =
            self.host.compute_if_large(body.len(), move || codec::decode_state(verify(&body)?).ok());
        decoding.await.map_err(|_stopped| ErrorKind::Interrupted.into())
    }

    async fn remove(&self, numbers: Vec<u128>) -> io::Result<()> {
        let keys: Vec<_> = numbers.into_iter().flat_map(|one| [key(one, RECORD), key(one, HEAD)]).collect();
        self.storage.delete(&keys).await
    }

    async fn write(&self, number: u128, change: &Change) -> io::Result<()> {
        match change {
            Change::Write(entry) => {
                let record = Arc::clone(&entry.record);
                let encoding = self.host.compute_if_large(entry.bytes, move || encode(&*record));
                let body = encoding.await.map_err(|_stopped| ErrorKind::Interrupted)??;
                self.create(&key(number, RECORD), body).await?.sync_data().await?;
                if entry.bytes > MAX_HEADLESS_BYTES || entry.used > entry.record.created {
                    self.write_head(number, entry).await;
                }
            }
            Change::Use(entry) => self.write_head(number, entry).await,
            Change::Remove => {}
        }
        Ok(())
    }

    async fn write_head(&self, number: u128, entry: &Entry) {
        if let Ok(body) = encode(&entry.to_head()) {
            drop(self.create(&key(number, HEAD), body).await);
        }
    }

    async fn create(&self, key: &str, body: Bytes) -> io::Result<Box<dyn DiskFile>> {
        let disk = self.host.disk();
        let path = self.dir.join(key);
        let file = match disk.open(&path, OpenMode::Create).await {
            Ok(file) => file,
            Err(error) => {
                match error.kind() {
                    ErrorKind::NotFound => disk.create_dir_all(&self.dir).await?,
                    ErrorKind::AlreadyExists => disk.remove(&path).await?,
                    _other => return Err(error),
                }
                disk.open(&path, OpenMode::Create).await?
            }
        };
        file.write_at(0, body).await?;
        Ok(file)
    }
}

fn key(number: u128, suffix: &str) -> String {
    format!("{number:032x}{suffix}")
}

fn numbers(keys: &[String], suffix: &str) -> BTreeSet<u128> {
    keys.iter().filter_map(|key| u128::from_str_radix(key.strip_suffix(suffix)?, 16).ok()).collect()
}

fn encode(value: &impl Serialize) -> io::Result<Bytes> {
    Ok(with_checksum(&codec::encode_state(value).map_err(io::Error::other)?))
}
