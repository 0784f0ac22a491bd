//! The file that holds unwritten receipts once a snapshot has replaced their log entries: a CRC-32C, and the encoded
//! receipts. It exists only while the usage store is behind.

use std::io;

use base::Revision;
use wire::codec;

use super::FeedQueue;
use super::pending::SavedReceipts;

/// The file's name in the data directory.
pub const PENDING_FILE: &str = "usage.pending";

/// The state of the file of unwritten receipts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SavedFile {
    Unread,
    Absent,
    /// It has no receipts after this entry.
    Upto(Revision),
}

impl FeedQueue {
    /// Queues the receipts that an earlier process saved. Only the first successful call does anything.
    pub async fn load_saved(&self) -> io::Result<()> {
        let mut file = self.saved.lock().await;
        if *file != SavedFile::Unread {
            return Ok(());
        }
        match self.host.disk().read(&self.dir.join(PENDING_FILE)).await {
            Ok(bytes) => {
                match self.host.compute(move || decode(&bytes)).await.map_err(interrupted)? {
                    Some(saved) => self.pending.lock().restore(saved),
                    None => tracing::error!(
                        "{PENDING_FILE} is damaged; its receipts are fetched from other nodes"
                    ),
                }
                *file = SavedFile::Upto(self.pending.lock().end());
            }
            Err(absent) if absent.kind() == io::ErrorKind::NotFound => *file = SavedFile::Absent,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Makes all unwritten receipts durable.
    pub(super) async fn save(&self) -> io::Result<()> {
        self.load_saved().await?;
        let mut file = self.saved.lock().await;
        let saved = self.pending.lock().saved();
        *file = SavedFile::Upto(self.pending.lock().end());
        let encoded = self.host.compute(move || codec::encode_state(&saved)).await;
        let body = encoded.map_err(interrupted)?.map_err(io::Error::other)?;
        let bytes = [crc32c::crc32c(&body).to_le_bytes().as_slice(), body.as_slice()].concat();
        runtime::write_atomic(self.host.disk().as_ref(), &self.dir.join(PENDING_FILE), bytes.into()).await
    }

    /// Removes the file once the store has its receipts. One that stays is harmless.
    pub async fn remove_saved(&self) {
        let mut file = self.saved.lock().await;
        let start = self.pending.lock().start();
        if matches!(*file, SavedFile::Upto(end) if start.is_none_or(|start| start >= end)) {
            drop(self.host.disk().remove(&self.dir.join(PENDING_FILE)).await);
            *file = SavedFile::Absent;
        }
    }
}

fn decode(bytes: &[u8]) -> Option<SavedReceipts> {
    let (checksum, body) = bytes.split_first_chunk::<4>()?;
    if crc32c::crc32c(body) == u32::from_le_bytes(*checksum) { codec::decode_state(body).ok() } else { None }
}

fn interrupted(_gone: runtime::JoinError) -> io::Error {
    io::ErrorKind::Interrupted.into()
}
