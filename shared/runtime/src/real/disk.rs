//! The operating system's file system. Every call except [`DiskFile::write_now`] runs on the blocking pool.
//!
//! On macOS, `fsync` leaves data in the drive's cache. Sync only through the standard library, which uses `F_FULLFSYNC` there.

use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use base::disk::DiskSpace;
use bytes::Bytes;

use crate::{BoxFuture, Disk, DiskFile, DiskLock, OpenMode};

/// Modes of new files and directories: they hold tenants' content and billing data.
const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;
/// Permission bits of the group and of everyone else.
const SHARED_BITS: u32 = 0o077;

#[derive(Debug)]
pub(super) struct SystemDisk;

impl Disk for SystemDisk {
    fn open<'a>(&'a self, path: &'a Path, how: OpenMode) -> BoxFuture<'a, io::Result<Box<dyn DiskFile>>> {
        on_path(path, move |path| {
            let file = match how {
                OpenMode::Read => fs::File::open(path)?,
                OpenMode::Write => fs::OpenOptions::new().read(true).write(true).open(path)?,
                OpenMode::Create => fs::OpenOptions::new()
                    .read(true)
                    .write(true)
                    .create_new(true)
                    .mode(FILE_MODE)
                    .open(path)?,
            };
            Ok(Box::new(SystemFile(Arc::new(file))) as Box<dyn DiskFile>)
        })
    }

    fn read<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Bytes>> {
        on_path(path, |path| fs::read(path).map(Bytes::from))
    }

    fn list<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<Vec<String>>> {
        on_path(dir, |dir| {
            let mut names = Vec::new();
            for entry in fs::read_dir(dir)? {
                names.push(entry?.file_name().to_string_lossy().into_owned());
            }
            names.sort_unstable();
            Ok(names)
        })
    }

    fn create_dir_all<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        on_path(dir, |dir| {
            fs::DirBuilder::new().recursive(true).mode(DIR_MODE).create(&dir)?;
            match dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                Some(parent) => fs::File::open(parent)?.sync_all(),
                None => Ok(()),
            }
        })
    }

    fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        let to = to.to_owned();
        on_path(from, move |from| fs::rename(from, to))
    }

    fn remove<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        on_path(path, fs::remove_file)
    }

    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        on_path(dir, |dir| fs::File::open(dir)?.sync_all())
    }

    fn lock<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Box<dyn DiskLock>>> {
        on_path(path, |path| {
            let file =
                fs::OpenOptions::new().write(true).create(true).truncate(false).mode(FILE_MODE).open(path)?;
            file.try_lock().map_err(io::Error::from)?;
            Ok(Box::new(SystemLock { _file: file }) as Box<dyn DiskLock>)
        })
    }

    fn native(&self, path: &Path) -> Option<PathBuf> {
        Some(path.to_owned())
    }

    fn restrict<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, ()> {
        Box::pin(async move { drop(on_path(path, |path| restrict(&path)).await) })
    }

    fn space<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, Option<DiskSpace>> {
        Box::pin(async move {
            let found = on_path(dir, |dir| rustix::fs::statvfs(dir).map_err(io::Error::from)).await.ok()?;
            let [size, free] =
                [found.f_blocks, found.f_bavail].map(|blocks| blocks.saturating_mul(found.f_frsize));
            // A file system without a limit reports no blocks.
            (size > 0).then_some(DiskSpace { size, free })
        })
    }

    fn boot_id(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async {
            let id = blocking(read_boot_id).await.ok()?;
            Some(id.trim().to_owned()).filter(|id| !id.is_empty())
        })
    }
}

/// Reads the identifier that the kernel generates at each boot.
fn read_boot_id() -> io::Result<String> {
    if cfg!(target_os = "macos") {
        crate::sysctl::read("kern.bootsessionuuid")
    } else {
        fs::read_to_string("/proc/sys/kernel/random/boot_id")
    }
}

fn restrict(path: &Path) -> io::Result<()> {
    let make_private = |path: &Path, found: &fs::Metadata| {
        let mode = found.permissions().mode();
        if mode & SHARED_BITS != 0 {
            // Fails where another user owns the path, as on a volume that is shared through its group.
            drop(fs::set_permissions(path, fs::Permissions::from_mode(mode & !SHARED_BITS)));
        }
    };
    let found = fs::metadata(path)?;
    make_private(path, &found);
    if found.is_dir() {
        for entry in fs::read_dir(path)?.flatten() {
            if let Some(file) = entry.metadata().ok().filter(fs::Metadata::is_file) {
                make_private(&entry.path(), &file);
            }
        }
    }
    Ok(())
}

/// A file lock that is held for as long as the file stays open.
#[derive(Debug)]
struct SystemLock {
    _file: fs::File,
}

impl DiskLock for SystemLock {}

#[derive(Debug)]
struct SystemFile(Arc<fs::File>);

impl DiskFile for SystemFile {
    fn write_at(&self, offset: u64, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        let file = Arc::clone(&self.0);
        blocking(move || file.write_all_at(&bytes, offset))
    }

    fn write_now(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn read_at(&self, offset: u64, len: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        let file = Arc::clone(&self.0);
        blocking(move || read_up_to(&file, offset, len))
    }

    fn sync_data(&self) -> BoxFuture<'_, io::Result<()>> {
        let file = Arc::clone(&self.0);
        blocking(move || file.sync_data())
    }

    fn commit(&self, offset: u64, bytes: Bytes, marker: Bytes) -> BoxFuture<'_, io::Result<()>> {
        let file = Arc::clone(&self.0);
        blocking(move || {
            file.write_all_at(&bytes, offset)?;
            file.sync_data()?;
            file.write_all_at(&marker, offset.saturating_add(bytes.len() as u64))
        })
    }

    fn set_len(&self, len: u64) -> BoxFuture<'_, io::Result<()>> {
        let file = Arc::clone(&self.0);
        blocking(move || file.set_len(len))
    }

    fn allocate(&self, len: u64) -> BoxFuture<'_, io::Result<()>> {
        let file = Arc::clone(&self.0);
        blocking(move || preallocate(&file, len))
    }

    fn size(&self) -> BoxFuture<'_, io::Result<u64>> {
        let file = Arc::clone(&self.0);
        blocking(move || Ok(file.metadata()?.len()))
    }
}

/// Allocates blocks with `fallocate`, or appends zeros if the file system does not support that.
fn preallocate(file: &fs::File, len: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    use rustix::io::Errno;

    // For macOS, rustix imitates the call in a way that truncates a longer file.
    if cfg!(target_os = "macos") {
        return append_zeros(file, len);
    }
    match fallocate(file, FallocateFlags::empty(), 0, len) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => append_zeros(file, len),
        result => result.map_err(io::Error::from),
    }
}

fn append_zeros(file: &fs::File, len: u64) -> io::Result<()> {
    let zeros = vec![0; 64 * 1024];
    let mut end = file.metadata()?.len();
    while end < len {
        let more = usize::try_from(len - end).map_or(zeros.len(), |left| left.min(zeros.len()));
        file.write_all_at(zeros.get(..more).unwrap_or_default(), end)?;
        end += more as u64;
    }
    Ok(())
}

fn read_up_to(file: &fs::File, offset: u64, len: usize) -> io::Result<Bytes> {
    let mut buffer = vec![0; len];
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset.saturating_add(filled as u64)) {
            Ok(0) => break,
            Ok(more) => filled += more,
            Err(again) if again.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer.truncate(filled);
    Ok(buffer.into())
}

fn on_path<'a, T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(PathBuf) -> io::Result<T> + Send + 'static,
) -> BoxFuture<'a, io::Result<T>> {
    let path = path.to_owned();
    blocking(move || work(path))
}

fn blocking<'a, T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> BoxFuture<'a, io::Result<T>> {
    Box::pin(async move {
        match tokio::task::spawn_blocking(work).await {
            Ok(result) => result,
            // Only the runtime's shutdown cancels the work, and it drops this task next. An error would be logged as the disk's.
            Err(error) if error.is_cancelled() => std::future::pending().await,
            Err(_panicked) => Err(io::Error::other("the disk operation panicked")),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write_atomic;

    #[tokio::test]
    async fn allocated_space_reads_as_zeros() {
        let dir = tempfile::tempdir().unwrap();
        let file = SystemDisk.open(&dir.path().join("log"), OpenMode::Create).await.unwrap();
        file.allocate(10_000).await.unwrap();
        file.allocate(5_000).await.unwrap();
        assert_eq!(file.size().await.unwrap(), 10_000);
        assert_eq!(file.read_at(9_998, 8).await.unwrap(), [0u8, 0].as_slice());
    }

    #[test]
    fn allocation_by_zeros_keeps_the_contents_and_never_shortens_a_file() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"kept", 0).unwrap();
        append_zeros(&file, 100_000).unwrap();
        append_zeros(&file, 2).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 100_000);
        assert_eq!(read_up_to(&file, 0, 5).unwrap(), "kept\0");
    }

    #[tokio::test]
    async fn new_files_are_private_and_older_ones_are_made_so() {
        let root = tempfile::tempdir().unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let dir = root.path().join("data");
        let outside = root.path().join("outside");
        let file = dir.join("file");
        let lock = dir.join("lock");
        SystemDisk.create_dir_all(&dir).await.unwrap();
        SystemDisk.open(&file, OpenMode::Create).await.unwrap();
        SystemDisk.lock(&lock).await.unwrap();
        assert_eq!([mode(&dir), mode(&file), mode(&lock)], [0o700, 0o600, 0o600]);

        fs::write(&outside, "").unwrap();
        std::os::unix::fs::symlink(&outside, dir.join("link")).unwrap();
        for (path, mode) in [(&dir, 0o755), (&file, 0o644), (&outside, 0o644)] {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
        SystemDisk.restrict(&dir).await;
        assert_eq!([mode(&dir), mode(&file), mode(&outside)], [0o700, 0o600, 0o644]);
    }

    #[tokio::test]
    async fn an_atomic_write_replaces_and_a_lock_excludes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        write_atomic(&SystemDisk, &path, Bytes::from_static(b"old")).await.unwrap();
        write_atomic(&SystemDisk, &path, Bytes::from_static(b"new")).await.unwrap();
        assert_eq!(SystemDisk.read(&path).await.unwrap(), "new");
        assert_eq!(SystemDisk.list(dir.path()).await.unwrap(), ["state"]);

        let lock = dir.path().join("lock");
        let held = SystemDisk.lock(&lock).await.unwrap();
        let refused = SystemDisk.lock(&lock).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::WouldBlock);
        drop(held);
        SystemDisk.lock(&lock).await.unwrap();
    }
}
