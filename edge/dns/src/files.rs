//! Size-limited file reads, and cheap change detection.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use geo::GeoDatabaseError;
use runtime::{Host, OpenMode};
use settings::SettingError;

/// Limits for a GeoIP database. Its tail holds the build time, so hashing the tail detects changes.
pub(crate) const DATABASE: FileLimits = FileLimits { max_bytes: 1 << 30, tail_bytes: 128 << 10 };

/// Limits for the round-trip file. It is hashed completely, because a change may be anywhere.
pub(crate) const ROUND_TRIPS: FileLimits = FileLimits { max_bytes: 4 << 20, tail_bytes: 4 << 20 };

/// A GeoIP database or the round-trip file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum GeoFileError {
    /// The file cannot be read.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// The database is corrupt.
    #[error("the GeoIP database {} is invalid; replace it with an intact copy", .0.display())]
    Database(PathBuf, #[source] GeoDatabaseError),
    /// The round-trip file has errors.
    #[error("{}", settings::list_faults(.0))]
    RoundTrips(Vec<SettingError>),
    /// The task that parses the files was aborted.
    #[error("loading the GeoIP data was aborted")]
    Aborted,
}

/// The largest accepted size of a file, and how many of its last bytes are checksummed to detect a change.
#[derive(Clone, Copy)]
pub(crate) struct FileLimits {
    max_bytes: usize,
    tail_bytes: usize,
}

/// A file's length and the checksum of its tail; `None` if it cannot be read.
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
                Err(io::Error::other(format!("the file is larger than {} MiB", limits.max_bytes >> 20)))
            }
        }
    };
    read.await.map_err(|source| GeoFileError::Read(path.to_owned(), source))
}
