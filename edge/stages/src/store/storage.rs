//! One interface to the places that hold stored objects: get, conditional put, delete and list, and files for large contents.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use base::{TenantId, WallMs};
use bytes::Bytes;
use runtime::{DiskFile, Host, OpenMode, write_atomic};

use super::bucket::{Bucket, tenants};

/// Objects by key. A write or a deletion is atomic, and durable once it returns.
#[derive(Clone, Debug)]
pub enum Storage {
    /// A directory, in which keys are relative paths. It has no versions: only this process writes it, and must not
    /// write one key concurrently.
    Disk(Host, PathBuf),
    /// The region's bucket, which its other edges write too.
    Bucket(Arc<Bucket>),
}

/// An object's content and version.
#[derive(Debug)]
pub struct Object {
    pub body: Bytes,
    pub etag: String,
}

/// An object in a listing.
#[derive(Debug)]
pub struct ListedObject {
    pub key: String,
    pub etag: String,
    pub size: u64,
    pub modified: WallMs,
}

/// The condition of a conditional write.
#[derive(Clone, Copy, Debug)]
pub enum Precondition<'a> {
    None,
    Absent,
    Version(&'a str),
}

/// An open file. In a bucket it is a series of parts of equal size, so that no request buffers much and a batch's
/// results can grow. Reads and writes cover whole parts there.
pub enum StorageFile {
    Disk(Box<dyn DiskFile>),
    Bucket { bucket: Arc<Bucket>, tenant: TenantId, prefix: String, part_bytes: usize },
}

/// The purpose for which a file is opened.
#[derive(Clone, Copy)]
pub enum FileAccess {
    Read,
    /// Replaces all bytes from this offset. Fails with `NotFound` or `UnexpectedEof` if a disk has lost earlier ones.
    WriteFrom(u64),
}

impl Storage {
    pub const fn bucket(&self) -> Option<&Arc<Bucket>> {
        if let Self::Bucket(bucket) = self { Some(bucket) } else { None }
    }

    /// The time by which objects expire.
    pub fn now(&self) -> WallMs {
        match self {
            Self::Disk(host, _dir) => host.retention_wall(),
            Self::Bucket(bucket) => bucket.now(),
        }
    }

    pub async fn get(&self, key: &str) -> io::Result<Option<Object>> {
        match self {
            Self::Disk(host, dir) => {
                let read = host.disk().read(&dir.join(key)).await;
                ignore_not_found(read.map(|body| Some(Object { body, etag: String::new() })))
            }
            Self::Bucket(bucket) => bucket.get(key).await,
        }
    }

    /// Writes an object that the erasure of `tenant` must find.
    pub async fn put(
        &self,
        tenant: &TenantId,
        key: &str,
        body: &Bytes,
        only_if: Precondition<'_>,
    ) -> io::Result<Option<String>> {
        if let Self::Bucket(bucket) = self {
            Box::pin(bucket.register(tenant)).await?;
        }
        self.write(key, body, only_if).await
    }

    /// Returns as [`Bucket::put`] does. Only [`Precondition::Absent`] creates a directory.
    pub async fn write(
        &self,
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
            Self::Bucket(bucket) => bucket.put(key, body, only_if).await,
        }
    }

    /// Deletes keys that differ only after their last slash. After an error, any of them may remain.
    pub async fn delete(&self, keys: &[String]) -> io::Result<()> {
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
    pub async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        Ok(match self {
            Self::Disk(host, dir) => {
                let names = ignore_not_found(host.disk().list(&dir.join(folder)).await)?;
                names.into_iter().map(|name| format!("{folder}{name}")).collect()
            }
            Self::Bucket(bucket) => bucket.list(folder).await?.into_iter().map(|one| one.key).collect(),
        })
    }

    pub async fn open_file(
        &self,
        tenant: &TenantId,
        id: &str,
        part_bytes: usize,
        access: FileAccess,
    ) -> io::Result<StorageFile> {
        let key = self.file_key(tenant, id);
        let (disk, dir) = match self {
            Self::Disk(host, dir) => (host.disk(), dir),
            Self::Bucket(bucket) => {
                let bucket = Arc::clone(bucket);
                return Ok(StorageFile::Bucket { bucket, tenant: tenant.clone(), prefix: key, part_bytes });
            }
        };
        let path = dir.join(key);
        match access {
            FileAccess::Read => disk.open(&path, OpenMode::Read).await.map(StorageFile::Disk),
            FileAccess::WriteFrom(0) => {
                disk.create_dir_all(dir).await?;
                ignore_not_found(disk.remove(&path).await)?;
                disk.open(&path, OpenMode::Create).await.map(StorageFile::Disk)
            }
            FileAccess::WriteFrom(at) => {
                let file = disk.open(&path, OpenMode::Write).await?;
                if file.size().await? < at {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
                file.set_len(at).await?;
                Ok(StorageFile::Disk(file))
            }
        }
    }

    /// Parts that a bucket fails to delete are left to the sweep of orphans.
    pub async fn delete_file(&self, tenant: &TenantId, id: &str) -> io::Result<()> {
        let key = self.file_key(tenant, id);
        match self {
            Self::Disk(..) => self.delete(&[key]).await,
            Self::Bucket(bucket) => Box::pin(bucket.delete_prefix(&key)).await.or(Ok(())),
        }
    }

    /// A file's name on disk, or the prefix of its parts.
    fn file_key(&self, tenant: &TenantId, id: &str) -> String {
        match self {
            Self::Disk(..) => format!("{id}.data"),
            Self::Bucket(_) => tenants::key(tenants::DATA, tenant, &format!("{id}@")),
        }
    }
}

impl StorageFile {
    pub const fn can_append(&self) -> bool {
        matches!(self, Self::Disk(_))
    }

    /// Returns fewer bytes if the file is truncated.
    pub async fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        match self {
            Self::Disk(file) => {
                let length = usize::try_from(range.end.saturating_sub(range.start));
                file.read_at(range.start, length.map_err(io::Error::other)?).await
            }
            Self::Bucket { bucket, prefix, part_bytes, .. } => {
                let numbers = range.start / *part_bytes as u64..range.end.div_ceil(*part_bytes as u64);
                let keys: Vec<_> = numbers.map(|number| format!("{prefix}{number}")).collect();
                let mut data = Vec::new();
                for part in bucket.get_all(&keys).await? {
                    data.extend_from_slice(&part.ok_or(ErrorKind::NotFound)?.body);
                }
                Ok(data.into())
            }
        }
    }

    /// The bytes are durable after [`Self::sync`].
    pub async fn write_at(&self, at: u64, data: Bytes) -> io::Result<()> {
        match self {
            Self::Disk(file) => file.write_at(at, data).await,
            Self::Bucket { bucket, tenant, prefix, part_bytes } => {
                let parts = (at / *part_bytes as u64..).zip(data.chunks(*part_bytes));
                let parts: Vec<_> =
                    parts.map(|(number, part)| (format!("{prefix}{number}"), data.slice_ref(part))).collect();
                Box::pin(bucket.register(tenant)).await?;
                bucket.put_all(&parts).await
            }
        }
    }

    pub async fn sync(&self) -> io::Result<()> {
        match self {
            Self::Disk(file) => file.sync_data().await,
            Self::Bucket { .. } => Ok(()),
        }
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
