//! The file system interface for logs, journals and snapshots. Data is durable only after a sync, and a file name only
//! after its directory is synced too.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use base::disk::DiskSpace;
use bytes::Bytes;

use crate::BoxFuture;

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Must exist; reading only.
    Read,
    /// Must exist; reading and writing.
    Write,
    /// Must not exist; reading and writing. Only its owner has access to the new file.
    Create,
}

/// A host's file system.
pub trait Disk: fmt::Debug + Send + Sync {
    /// Opens a file.
    fn open<'a>(&'a self, path: &'a Path, mode: OpenMode) -> BoxFuture<'a, io::Result<Box<dyn DiskFile>>>;

    /// Reads a whole file.
    fn read<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Bytes>>;

    /// Lists the file names in a directory, sorted.
    fn list<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<Vec<String>>>;

    /// Creates and syncs a directory and its parents, accessible only to the owner. An existing directory is not an
    /// error.
    fn create_dir_all<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>>;

    /// Renames a file, replacing any file at `to`.
    fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> BoxFuture<'a, io::Result<()>>;

    /// Removes a file.
    fn remove<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>>;

    /// Makes a directory's entries durable.
    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>>;

    /// Takes an exclusive lock on a file, creating it if needed. Fails with `WouldBlock` if another process holds it.
    /// The lock is released on drop or process exit.
    fn lock<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Box<dyn DiskLock>>>;

    /// The operating system path, for libraries that open files themselves. `None` if there is none, as on a simulated
    /// disk.
    fn native(&self, _path: &Path) -> Option<PathBuf> {
        None
    }

    /// Removes group and world permissions from a file, or from a directory and the files directly in it. Symbolic links
    /// in the directory are not followed. Best effort: a path that is absent or has another owner stays as it is.
    fn restrict<'a>(&'a self, _path: &'a Path) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// The space of the file system that holds `dir`; `None` where it is unknown.
    fn space<'a>(&'a self, _dir: &'a Path) -> BoxFuture<'a, Option<DiskSpace>> {
        Box::pin(async { None })
    }

    /// Identifies the running kernel; `None` where it is unknown. While the value stays the same, writes that were
    /// not synced remain readable, even if the process that made them was killed.
    fn boot_id(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async { None })
    }
}

/// An exclusive file lock, released on drop.
pub trait DiskLock: fmt::Debug + Send + Sync {}

/// An open file.
pub trait DiskFile: fmt::Debug + Send + Sync {
    /// Writes all of `bytes` at `offset`. Not durable before [`DiskFile::sync_data`].
    fn write_at(&self, offset: u64, bytes: Bytes) -> BoxFuture<'_, io::Result<()>>;

    /// Writes all of `bytes` at `offset` on the calling thread, into the kernel's page cache. For short writes that
    /// must survive the process but not a power loss.
    ///
    /// # Errors
    /// The disk's error; `Unsupported` where [`Disk::boot_id`] is always `None`.
    fn write_now(&self, _offset: u64, _bytes: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Reads up to `len` bytes at `offset`; fewer at the end of the file.
    fn read_at(&self, offset: u64, len: usize) -> BoxFuture<'_, io::Result<Bytes>>;

    /// Makes contents and length durable (`fdatasync`).
    fn sync_data(&self) -> BoxFuture<'_, io::Result<()>>;

    /// Writes `bytes` at `offset` and makes them durable. Only then it writes `marker` behind them, without a sync. A
    /// real disk does all three in one job of its blocking pool.
    fn commit(&self, offset: u64, bytes: Bytes, marker: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let end = offset.saturating_add(bytes.len() as u64);
            self.write_at(offset, bytes).await?;
            self.sync_data().await?;
            if marker.is_empty() { Ok(()) } else { self.write_at(end, marker).await }
        })
    }

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> BoxFuture<'_, io::Result<()>>;

    /// Extends the file with zeros to `len` bytes and allocates the space now, so that a full disk fails here instead
    /// of at a later write. A longer file keeps its length.
    fn allocate(&self, len: u64) -> BoxFuture<'_, io::Result<()>>;

    /// The file's length in bytes.
    fn size(&self) -> BoxFuture<'_, io::Result<u64>>;
}

/// Atomically and durably replaces a file's contents. After a crash it has either the old or the new contents.
///
/// # Errors
/// The I/O error. The old contents then remain.
pub async fn write_atomic(disk: &dyn Disk, path: &Path, bytes: Bytes) -> io::Result<()> {
    // Append to the full file name, because `node.pem` and `node.key` may be replaced concurrently.
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(".new");
    let temp_path = PathBuf::from(temp_path);
    match disk.remove(&temp_path).await {
        Ok(()) => {}
        Err(absent) if absent.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let file = disk.open(&temp_path, OpenMode::Create).await?;
    file.write_at(0, bytes).await?;
    file.sync_data().await?;
    disk.rename(&temp_path, path).await?;
    match path.parent() {
        Some(dir) => disk.sync_dir(dir).await,
        None => Ok(()),
    }
}
