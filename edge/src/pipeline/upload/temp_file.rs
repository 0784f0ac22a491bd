//! Where an upload lies while its call lasts: in memory while it is small, else in a file without a name, which is gone with its
//! last reader or with the process. Nothing is synced.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use base::TenantName;
use bytes::Bytes;
use egress::{Gathering, Payload, Pieces, Room};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use runtime::{File, Host, Open};

use crate::ingress::BodyError;
use crate::rejection::Rejection;

/// Bytes that are written or read at once.
pub(crate) const PIECE: usize = 64 * 1024;

/// The node's room for uploads.
#[derive(Debug)]
pub(crate) struct Scratch {
    pub(crate) host: Host,
    pub(crate) dir: PathBuf,
    pub(crate) room: Room,
}

/// An upload as it arrives.
#[derive(Debug)]
pub(crate) struct Writer<'a> {
    scratch: &'a Scratch,
    file: Option<Box<dyn File>>,
    written: usize,
    buffer: Vec<u8>,
    held: Gathering,
}

/// Bytes that can be read again and again. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) enum Stored {
    Memory(Bytes),
    Disk(Arc<(Box<dyn File>, Option<Gathering>)>),
}

impl Scratch {
    /// An upload within the share of `tenant`.
    pub(crate) fn writer(&self, tenant: &TenantName) -> Writer<'_> {
        let held = self.room.share(tenant).gather();
        Writer { scratch: self, file: None, written: 0, buffer: Vec::new(), held }
    }

    /// In a task of its own, so that a caller who leaves does not come between making a name and removing it.
    async fn create(&self) -> io::Result<Box<dyn File>> {
        let (disk, dir) = (Arc::clone(self.host.disk()), self.dir.clone());
        let path = dir.join(format!("upload-{:032x}", self.host.random_u128()));
        let creating = self.host.spawn("scratch", async move {
            disk.create_dir_all(&dir).await?;
            let file = disk.open(&path, Open::Create).await?;
            // A name that stays is swept at the next start.
            drop(disk.remove(&path).await);
            Ok(file)
        });
        creating.await.map_err(|_gone| io::ErrorKind::Interrupted)?
    }
}

impl Writer<'_> {
    pub(crate) const fn size(&self) -> u64 {
        (self.written + self.buffer.len()) as u64
    }

    pub(crate) async fn push(&mut self, data: &[u8]) -> Result<(), Rejection> {
        self.buffer.extend_from_slice(data);
        if self.buffer.len() >= PIECE { self.flush().await } else { Ok(()) }
    }

    pub(crate) async fn finish(mut self) -> Result<Stored, Rejection> {
        if self.file.is_some() {
            self.flush().await?;
        }
        Ok(match self.file {
            Some(file) => Stored::Disk(Arc::new((file, Some(self.held)))),
            None => Stored::Memory(self.buffer.into()),
        })
    }

    async fn flush(&mut self) -> Result<(), Rejection> {
        let at = self.written as u64;
        self.written += self.buffer.len();
        self.held.expect(self.written).map_err(BodyError::NoRoom)?;
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(self.scratch.create().await?),
        };
        Ok(file.write_at(at, std::mem::take(&mut self.buffer).into()).await?)
    }
}

impl Stored {
    pub(crate) fn of(file: Box<dyn File>) -> Self {
        Self::Disk(Arc::new((file, None)))
    }

    pub(crate) fn payload(&self, range: Range<u64>) -> Payload {
        let stored = self.clone();
        Payload::stored(range.end - range.start, move || stored.read(range.clone(), PIECE))
    }

    /// The first bytes of a range, `most` of them.
    pub(crate) async fn start(&self, range: Range<u64>, most: usize) -> io::Result<Bytes> {
        Ok(self.read(range, most).try_next().await?.unwrap_or_default())
    }

    /// A range in pieces of exactly `step` bytes, but for the last.
    pub(crate) fn read(&self, range: Range<u64>, step: usize) -> Pieces {
        let (stored, end) = (self.clone(), range.end);
        stream::iter(range.step_by(step))
            .then(move |at| {
                stored.clone().exactly(at, (end - at).try_into().map_or(step, |left| step.min(left)))
            })
            .boxed()
    }

    async fn exactly(self, at: u64, len: usize) -> io::Result<Bytes> {
        let read = match self {
            Self::Memory(all) => {
                usize::try_from(at).ok().and_then(|at| all.get(at..at + len)).map(|part| all.slice_ref(part))
            }
            Self::Disk(file) => Some(file.0.read_at(at, len).await?),
        };
        Ok(read.filter(|read| read.len() == len).ok_or(io::ErrorKind::UnexpectedEof)?)
    }
}
