//! The intent log on disk: two files that are used in turn and never synced.
//!
//! A file has a header (generation u64, random salt u64), a checkpoint of the whole table, and then records. Checkpoint
//! and records are frames: length u32, CRC32C u32, payload. All numbers are little-endian. The checksum covers the
//! header too, so the bytes of an earlier generation are never taken for records and nothing needs truncating. A
//! checkpoint goes to the other file, so a crash in the middle of it leaves the previous file whole.

use std::io;
use std::path::Path;

use runtime::{DiskFile, Host, OpenMode};
use wire::codec;

use super::table::{IntentRecord, IntentTable};

const NAMES: [&str; 2] = ["0.log", "1.log"];
const HEADER: usize = 16;
const FRAME_HEADER: usize = 8;
/// Bytes that are allocated for each file. It is used up to here, or to twice its checkpoint if that is more.
const ALLOCATED_BYTES: u64 = 1024 * 1024;

/// The intent log's active and spare files, and the write position in the active one.
#[derive(Debug)]
pub(super) struct IntentFiles {
    host: Host,
    active: Box<dyn DiskFile>,
    spare: Box<dyn DiskFile>,
    generation: u64,
    /// The checksum of the active file's header.
    seed: u32,
    /// Offsets in the active file: of the next record, and of the end of the usable space.
    end: u64,
    limit: u64,
    /// The buffer in which each record is framed.
    frame: Vec<u8>,
}

/// The result of an append.
#[derive(Clone, Copy, Debug)]
pub(super) enum AppendResult {
    Written,
    /// Nothing was written; a checkpoint is due.
    Full,
}

impl IntentFiles {
    /// Opens or creates the files. Returns the table in the newer one if it was written under `boot_id`. Nothing may be
    /// appended before the first checkpoint.
    pub(super) async fn open(
        host: &Host,
        dir: &Path,
        boot_id: &str,
    ) -> io::Result<(Self, Option<IntentTable>)> {
        host.disk().create_dir_all(dir).await?;
        let [first, second] = NAMES;
        let mut newer = open_one(host, &dir.join(first)).await?;
        let mut older = open_one(host, &dir.join(second)).await?;
        if generation(&older.1) > generation(&newer.1) {
            std::mem::swap(&mut newer, &mut older);
        }
        let (active, bytes) = newer;
        let (spare, _older) = older;
        let mut found = read(&bytes).filter(|table| table.boot_id == boot_id);
        // The kernel drops pages that it failed to write back, and reports that to the next sync.
        if found.is_some() && active.sync_data().await.is_err() {
            found = None;
        }
        let generation = generation(&bytes).unwrap_or(0);
        Ok((
            Self {
                host: host.clone(),
                active,
                spare,
                generation,
                seed: 0,
                end: 0,
                limit: 0,
                frame: Vec::new(),
            },
            found,
        ))
    }

    pub(super) fn append(&mut self, record: &IntentRecord) -> io::Result<AppendResult> {
        self.frame.resize(FRAME_HEADER, 0);
        let levels = self.host.formats().in_force()..=wire::LEVEL;
        codec::append(&mut self.frame, record, levels).map_err(io::Error::other)?;
        if let Some((header, payload)) = self.frame.split_first_chunk_mut::<FRAME_HEADER>() {
            *header = frame_header(self.seed, payload)?;
        }
        let end = self.end.saturating_add(self.frame.len() as u64);
        if end > self.limit {
            return Ok(AppendResult::Full);
        }
        self.active.write_now(self.end, &self.frame)?;
        self.end = end;
        Ok(AppendResult::Written)
    }

    /// Writes `table` to the spare file, which becomes the active one.
    pub(super) fn checkpoint(&mut self, table: &IntentTable) -> io::Result<()> {
        let generation = self.generation.saturating_add(1);
        let header = [generation.to_le_bytes(), self.host.random_u64().to_le_bytes()].concat();
        let seed = crc32c::crc32c(&header);
        let payload = codec::encode_state(table).map_err(io::Error::other)?;
        let bytes = [header.as_slice(), &frame_header(seed, &payload)?, &payload].concat();
        self.spare.write_now(0, &bytes)?;
        std::mem::swap(&mut self.active, &mut self.spare);
        let end = bytes.len() as u64;
        (self.generation, self.seed, self.end, self.limit) =
            (generation, seed, end, ALLOCATED_BYTES.max(2 * end));
        Ok(())
    }
}

/// Removes both files, as far as the disk allows.
pub(super) async fn remove(host: &Host, dir: &Path) {
    for name in NAMES {
        drop(host.disk().remove(&dir.join(name)).await);
    }
}

async fn open_one(host: &Host, path: &Path) -> io::Result<(Box<dyn DiskFile>, bytes::Bytes)> {
    let disk = host.disk();
    let file = match disk.open(path, OpenMode::Write).await {
        Err(absent) if absent.kind() == io::ErrorKind::NotFound => disk.open(path, OpenMode::Create).await?,
        opened => opened?,
    };
    let bytes = disk.read(path).await?;
    file.allocate(ALLOCATED_BYTES).await?;
    Ok((file, bytes))
}

fn frame_header(seed: u32, payload: &[u8]) -> io::Result<[u8; FRAME_HEADER]> {
    let len = u32::try_from(payload.len()).map_err(io::Error::other)?;
    Ok(((u64::from(crc32c::crc32c_append(seed, payload)) << 32) | u64::from(len)).to_le_bytes())
}

/// The payloads of a file, up to the first frame that is torn or of another generation.
fn frames(file: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (header, mut rest) = file.split_at_checked(HEADER).unwrap_or_default();
    let seed = crc32c::crc32c(header);
    std::iter::from_fn(move || {
        let (len, after) = rest.split_first_chunk()?;
        let (crc, after) = after.split_first_chunk()?;
        let (payload, after) = after.split_at_checked(usize::try_from(u32::from_le_bytes(*len)).ok()?)?;
        rest = after;
        let whole = !payload.is_empty() && crc32c::crc32c_append(seed, payload) == u32::from_le_bytes(*crc);
        whole.then_some(payload)
    })
}

/// A file's generation, if its checkpoint is whole.
fn generation(file: &[u8]) -> Option<u64> {
    frames(file).next()?;
    file.first_chunk().copied().map(u64::from_le_bytes)
}

fn read(file: &[u8]) -> Option<IntentTable> {
    let mut frames = frames(file);
    let mut table: IntentTable = codec::decode_state(frames.next()?).ok()?;
    for payload in frames {
        table.apply(codec::decode(payload).ok()?);
    }
    Some(table)
}
