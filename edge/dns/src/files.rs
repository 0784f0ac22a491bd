//! Reads a file within a bound, and tells cheaply whether it changed.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use geo::AtlasError;
use runtime::{Host, Open};
use settings::Fault;

/// Bytes of a database at most, and of its end, where it says when it was built.
pub(crate) const DATABASE: Bounds = Bounds { whole: 1 << 30, telling: 128 << 10 };

/// Bytes of a file of round trips at most; a change may be anywhere.
pub(crate) const ROUND_TRIPS: Bounds = Bounds { whole: 4 << 20, telling: 4 << 20 };

/// A database or the file of round trips cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The disk does not give it.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// It is broken.
    #[error("the database {} is refused; put a whole copy in its place", .0.display())]
    Database(PathBuf, #[source] AtlasError),
    /// It has mistakes.
    #[error("{}", settings::list_faults(.0))]
    RoundTrips(Vec<Fault>),
    /// Working through it ended early.
    #[error("reading places was broken off")]
    BrokenOff,
}

#[derive(Clone, Copy)]
pub(crate) struct Bounds {
    whole: usize,
    telling: usize,
}

/// A file's length and the checksum of its end; `None` when it cannot be read.
pub(crate) type Mark = Option<(u64, u32)>;

pub(crate) async fn mark(host: &Host, path: &Path, bounds: Bounds) -> Mark {
    let file = host.disk().open(path, Open::Read).await.ok()?;
    let size = file.size().await.ok()?;
    let len = usize::try_from(size).ok()?.min(bounds.telling);
    Some((size, crc32c::crc32c(&file.read_at(size - len as u64, len).await.ok()?)))
}

pub(crate) async fn read(host: &Host, path: &Path, bounds: Bounds) -> Result<Bytes, FileError> {
    let read = async {
        let file = host.disk().open(path, Open::Read).await?;
        match usize::try_from(file.size().await?) {
            Ok(len) if len <= bounds.whole => file.read_at(0, len).await,
            Ok(_) | Err(_) => Err(io::Error::other(format!("it is longer than {} MiB", bounds.whole >> 20))),
        }
    };
    read.await.map_err(|source| FileError::Read(path.to_owned(), source))
}
