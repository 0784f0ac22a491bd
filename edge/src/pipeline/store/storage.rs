//! One interface to the places that hold stored objects: get, conditional put, delete and list, and files for large contents.

pub(crate) mod file;

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use base::{TenantId, WallMs};
use bytes::Bytes;
use runtime::{Host, write_atomic};

use super::bucket::Bucket;

/// Objects by key. A write or a deletion is atomic, and durable once it returns.
#[derive(Clone, Debug)]
pub(crate) enum Storage {
    /// A directory, in which keys are relative paths. It has no versions: only this process writes it, and must not
    /// write one key concurrently.
    Disk(Host, PathBuf),
    /// The region's bucket, which its other edges write too.
    Bucket(Arc<Bucket>),
}

/// An object's content and version.
#[derive(Debug)]
pub(crate) struct Object {
    pub(crate) body: Bytes,
    pub(crate) etag: String,
}

/// An object in a listing.
#[derive(Debug)]
pub(crate) struct ListedObject {
    pub(crate) key: String,
    pub(crate) etag: String,
    pub(crate) size: u64,
    pub(crate) modified: WallMs,
}

/// The condition of a conditional write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Precondition<'a> {
    None,
    Absent,
    Version(&'a str),
}

impl Storage {
    pub(crate) const fn bucket(&self) -> Option<&Arc<Bucket>> {
        if let Self::Bucket(bucket) = self { Some(bucket) } else { None }
    }

    /// The time by which objects expire.
    pub(crate) fn now(&self) -> WallMs {
        match self {
            Self::Disk(host, _dir) => host.retention_wall(),
            Self::Bucket(bucket) => bucket.now(),
        }
    }

    pub(crate) async fn get(&self, key: &str) -> io::Result<Option<Object>> {
        match self {
            Self::Disk(host, dir) => {
                let read = host.disk().read(&dir.join(key)).await;
                ignore_not_found(read.map(|body| Some(Object { body, etag: String::new() })))
            }
            Self::Bucket(bucket) => bucket.get(key).await,
        }
    }

    /// Writes an object of `tenant`, and returns as [`Bucket::put`] does.
    pub(crate) async fn put(
        &self,
        tenant: &TenantId,
        key: &str,
        body: &Bytes,
        only_if: Precondition<'_>,
    ) -> io::Result<Option<String>> {
        match self {
            Self::Disk(host, dir) => {
                let path = dir.join(key);
                if matches!(only_if, Precondition::Absent) {
                    if self.get(key).await?.is_some() {
                        return Ok(None);
                    }
                    host.disk().create_dir_all(path.parent().unwrap_or(dir)).await?;
                }
                write_atomic(host.disk().as_ref(), &path, body.clone()).await.map(|()| Some(String::new()))
            }
            Self::Bucket(bucket) => {
                Box::pin(bucket.register(tenant)).await?;
                bucket.put(key, body, only_if).await
            }
        }
    }

    /// Deletes keys that differ only after their last slash. After an error, any of them may remain.
    pub(crate) async fn delete(&self, keys: &[String]) -> io::Result<()> {
        match self {
            Self::Disk(host, dir) => {
                let Some(first) = keys.first().map(|key| dir.join(key)) else { return Ok(()) };
                let mut result = Ok(());
                for key in keys {
                    result = result.and(ignore_not_found(host.disk().remove(&dir.join(key)).await));
                }
                result.and(ignore_not_found(host.disk().sync_dir(first.parent().unwrap_or(dir)).await))
            }
            Self::Bucket(bucket) => bucket.delete_all(keys).await,
        }
    }

    /// The keys in a `folder`, which is empty or ends in a slash.
    pub(crate) async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        Ok(match self {
            Self::Disk(host, dir) => {
                let names = ignore_not_found(host.disk().list(&dir.join(folder)).await)?;
                names.into_iter().map(|name| format!("{folder}{name}")).collect()
            }
            Self::Bucket(bucket) => bucket.list(folder).await?.into_iter().map(|one| one.key).collect(),
        })
    }
}

/// `payload` after its CRC-32C.
pub(super) fn with_checksum(payload: &[u8]) -> Bytes {
    [crc32c::crc32c(payload).to_le_bytes().as_slice(), payload].concat().into()
}

/// The payload of [`with_checksum`], unless it is damaged.
pub(super) fn verify(bytes: &[u8]) -> Option<&[u8]> {
    let (checksum, payload) = bytes.split_first_chunk()?;
    (u32::from_le_bytes(*checksum) == crc32c::crc32c(payload)).then_some(payload)
}

fn ignore_not_found<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}
