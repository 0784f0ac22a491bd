//! The contents of stored files. On disk each is one file. In a bucket it is a series of parts of equal size, so that no
//! request buffers much and a batch's results can grow.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use base::TenantId;
use bytes::Bytes;
use runtime::{DiskFile, OpenMode};

use super::{Storage, ignore_not_found};
use crate::pipeline::store::bucket::{Bucket, tenants};

/// An open file. Unless it [can append](Self::can_append), reads and writes cover whole parts.
pub(crate) enum StorageFile {
    Disk(Box<dyn DiskFile>),
    Bucket { bucket: Arc<Bucket>, tenant: TenantId, prefix: String, part_bytes: usize },
}

/// The purpose for which a file is opened.
#[derive(Clone, Copy)]
pub(crate) enum FileAccess {
    Read,
    /// Replaces all bytes from this offset. Fails with `NotFound` or `UnexpectedEof` if a disk has lost earlier ones.
    WriteFrom(u64),
}

impl Storage {
    pub(crate) async fn open_file(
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
    pub(crate) async fn delete_file(&self, tenant: &TenantId, id: &str) -> io::Result<()> {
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
    pub(crate) const fn can_append(&self) -> bool {
        matches!(self, Self::Disk(_))
    }

    /// Returns fewer bytes if the file is truncated.
    pub(crate) async fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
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
    pub(crate) async fn write_at(&self, at: u64, data: Bytes) -> io::Result<()> {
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

    pub(crate) async fn sync(&self) -> io::Result<()> {
        match self {
            Self::Disk(file) => file.sync_data().await,
            Self::Bucket { .. } => Ok(()),
        }
    }
}
