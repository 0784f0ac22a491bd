//! Reads a file within a bound, and tells cheaply whether it changed.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use geo::GeoDatabaseError;
use runtime::{Host, OpenMode};
use settings::SettingError;

/// Bytes of a database at most, and of its end, where it says when it was built.
pub(crate) const DATABASE: FileLimits = FileLimits { max_bytes: 1 << 30, tail_bytes: 128 << 10 };

/// Bytes of a file of round trips at most; a change may be anywhere.
pub(crate) const ROUND_TRIPS: FileLimits = FileLimits { max_bytes: 4 << 20, tail_bytes: 4 << 20 };

/// A database or the file of round trips cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum GeoFileError {
    /// The disk does not give it.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// It is broken.
    #[error("the database {} is refused; put a whole copy in its place", .0.display())]
    Database(PathBuf, #[source] GeoDatabaseError),
    /// It has mistakes.
    #[error("{}", settings::list_faults(.0))]
    RoundTrips(Vec<SettingError>),
    /// Working through it ended early.
    #[error("reading places was broken off")]
    Aborted,
}

#[derive(Clone, Copy)]
pub(crate) struct FileLimits {
    max_bytes: usize,
    tail_bytes: usize,
}

/// A file's length and the checksum of its end; `None` when it cannot be read.
pub(crate) type Fingerprint = Option<(u64, u32)>;

pub(crate) async fn fingerprint(host: &Host, path: &Path, limits: FileLimits) -> Fingerprint {
    let file = host.disk().open(path, OpenMode::Read).await.ok()?;
    let size = file.size().await.ok()?;
    let len = usize::try_from(size).ok()?.min(limits.tail_bytes);
    Some((size, crc32c::crc32c(&file.read_at(size - len as u64, len).await.ok()?)))
}

pub(crate) async fn read(host: &Host, path: &Path, limits: FileLimits) -> Result<Bytes, GeoFileError> {
    let read = async {
        let file = host.disk().open(path, OpenMode::Read).await?;
        match usize::try_from(file.size().await?) {
            Ok(len) if len <= limits.max_bytes => file.read_at(0, len).await,
            Ok(_) | Err(_) => {
                Err(io::Error::other(format!("it is longer than {} MiB", limits.max_bytes >> 20)))
            }
        }
    };
    read.await.map_err(|source| GeoFileError::Read(path.to_owned(), source))
}
