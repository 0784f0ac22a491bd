//! The files of the response store: one per record, with a CRC-32C before the encoded record.
//!
//! Files are not synced, so a power loss can damage recent ones; loading removes those. Removals are synced.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::RegionName;
use bytes::Bytes;
use runtime::{Host, OpenMode};
use wire::codec;
use wire::responses::StoreRecord;

use super::storage::{Precondition, Storage, verify, with_checksum};

const SUFFIX: &str = ".record";

/// The directory of records.
#[derive(Debug)]
pub(crate) struct RecordFiles {
    host: Host,
    dir: PathBuf,
    storage: Storage,
    /// The files that could not be removed.
    removing: Vec<String>,
}

impl RecordFiles {
    /// `data` is the edge's data directory.
    pub(crate) fn new(host: &Host, data: &Path) -> Self {
        let dir = data.join("responses");
        Self {
            host: host.clone(),
            storage: Storage::Disk(host.clone(), dir.clone()),
            dir,
            removing: Vec::new(),
        }
    }

    /// Rewrites the records whose residency names `from`.
    pub(crate) async fn rename_region(&self, from: &RegionName, to: &RegionName) -> io::Result<()> {
        for (_number, key) in self.list().await? {
            let Some(record) = self.read(&key).await? else { continue };
            let residency = record.residency.renamed(from, to);
            if residency != record.residency {
                let renamed = StoreRecord { residency, ..record };
                self.storage.put(&renamed.tenant_id(), &key, &encode(&renamed)?, Precondition::None).await?;
            }
        }
        Ok(())
    }

    /// Gives each record to `restore`, and removes the files that are damaged or that it declines. Continues after an
    /// error, and returns the first.
    pub(super) async fn load(&self, restore: impl Fn(u128, StoreRecord) -> bool) -> io::Result<()> {
        let mut result = Ok(());
        let mut unwanted = Vec::new();
        for (number, key) in self.list().await? {
            match self.read(&key).await.map(|read| read.is_some_and(|record| restore(number, record))) {
                Ok(true) => {}
                Ok(false) => unwanted.push(key),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result.and(self.storage.delete(&unwanted).await)
    }

    /// Removes and writes files, in that order. Continues after an error, and returns the first. The next call repeats
    /// failed removals.
    pub(super) async fn apply(&mut self, changes: Vec<(u128, Option<Arc<StoreRecord>>)>) -> io::Result<()> {
        self.removing
            .extend(changes.iter().filter(|(_, record)| record.is_none()).map(|(number, _)| key(*number)));
        let mut result = self.storage.delete(&self.removing).await;
        if result.is_ok() {
            self.removing.clear();
        } else if let Ok(left) = self.storage.list("").await.map(BTreeSet::from_iter) {
            self.removing.retain(|key| left.contains(key));
        }
        for (number, record) in changes {
            if let Some(record) = record {
                result = result.and(self.write(number, &record).await);
            }
        }
        result
    }

    /// The number and the name of each file.
    async fn list(&self) -> io::Result<Vec<(u128, String)>> {
        let keys = self.storage.list("").await?;
        let number = |key: &str| u128::from_str_radix(key.strip_suffix(SUFFIX)?, 16).ok();
        Ok(keys.into_iter().filter_map(|key| Some((number(&key)?, key))).collect())
    }

    /// `None` if the file is damaged.
    async fn read(&self, key: &str) -> io::Result<Option<StoreRecord>> {
        let object = self.storage.get(key).await?;
        Ok(object.and_then(|object| codec::decode_state(verify(&object.body)?).ok()))
    }

    async fn write(&self, number: u128, record: &StoreRecord) -> io::Result<()> {
        let disk = self.host.disk();
        let path = self.dir.join(key(number));
        let file = match disk.open(&path, OpenMode::Create).await {
            Err(absent) if absent.kind() == ErrorKind::NotFound => {
                disk.create_dir_all(&self.dir).await?;
                disk.open(&path, OpenMode::Create).await?
            }
            opened => opened?,
        };
        file.write_at(0, encode(record)?).await
    }
}

fn key(number: u128) -> String {
    format!("{number:032x}{SUFFIX}")
}

fn encode(record: &StoreRecord) -> io::Result<Bytes> {
    Ok(with_checksum(&codec::encode_state(record).map_err(io::Error::other)?))
}
