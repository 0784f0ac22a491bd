//! This node's copy of the audit records: one file of JSON lines per [`CHUNK_RECORDS`] sequence numbers.
//!
//! Records enter in memory and are written later, because the Raft log reproduces them until a snapshot covers it; no
//! snapshot is saved before they are durable. Files are only ever replaced atomically. A file's extension tells whether
//! its chunk is complete, so opening the store reads only the incomplete ones.
//!
//! The oldest chunks are eventually deleted. The first entry of the first remaining chunk then holds their Merkle subtrees.

#[cfg(test)]
mod tests;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use central_core::audit::{AuditContent, AuditEntry, MerkleFrontier};
use runtime::{Host, Lock, OpenMode};
use tokio::sync::{Mutex, Notify};

/// The store's directory, in a member's data directory.
pub const DIR: &str = "audit";
/// Sequence numbers per file. With records of at most about 16 KiB, a chunk fits one mesh message.
pub const CHUNK_RECORDS: u64 = 256;

/// Entries by sequence number.
type Chunk = BTreeMap<u64, AuditEntry>;

/// The content of a file, in the order in which a chunk passes through them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::VariantArray)]
enum FileKind {
    /// Some sequence numbers are absent.
    Partial,
    Complete,
    /// Complete, with only hashes.
    Expired,
    /// Complete, and its first entry stands for all earlier chunks.
    First,
}

impl FileKind {
    const ALL: [Self; 4] = base::variants();

    fn of(chunk: &Chunk) -> Self {
        match (chunk.len() as u64 == CHUNK_RECORDS, chunk.values().all(AuditEntry::is_expired)) {
            (false, _) => Self::Partial,
            (true, _) if chunk.values().next().and_then(AuditEntry::pruned_tree).is_some() => Self::First,
            (true, false) => Self::Complete,
            (true, true) => Self::Expired,
        }
    }

    const fn extension(self) -> &'static str {
        match self {
            Self::Partial => "partial",
            Self::Complete => "jsonl",
            Self::Expired => "hashes",
            Self::First => "first",
        }
    }

    fn file_name(self, number: u64) -> String {
        format!("{number:010}.{}", self.extension())
    }

    fn parse(name: &str) -> Option<(u64, Self)> {
        let (number, extension) = name.split_once('.')?;
        Some((number.parse().ok()?, Self::ALL.into_iter().find(|kind| kind.extension() == extension)?))
    }
}

/// Handle to the store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AuditStore(Arc<StoreInner>);

#[derive(Debug)]
struct StoreInner {
    host: Host,
    dir: PathBuf,
    index: Lock<StoreIndex>,
    /// Held while a file is read or replaced.
    file_turn: Mutex<()>,
    inserted: Notify,
}

/// The state of each chunk, by its number.
#[derive(Debug, Default)]
struct StoreIndex {
    files: BTreeMap<u64, FileKind>,
    /// The highest chunk of the kind [`FileKind::First`], or 0. Earlier chunks are not needed.
    first: u64,
    /// Every entry of the incomplete chunks, and the unsaved entries of the others.
    memory: BTreeMap<u64, Chunk>,
    unsaved: BTreeSet<u64>,
    /// The bytes of each file that was written or measured since the store was opened, and their sum.
    sizes: BTreeMap<u64, u64>,
    stored_bytes: u64,
}

impl AuditStore {
    /// Opens the store in the data directory `data`. Nothing is created before the first record is saved.
    pub async fn open(host: &Host, data: &Path) -> io::Result<Self> {
        let dir = data.join(DIR);
        let names = match host.disk().list(&dir).await {
            Err(absent) if absent.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        let mut index = StoreIndex::default();
        // A crash may leave a chunk's earlier file beside its later one.
        for (number, kind) in names.iter().filter_map(|name| FileKind::parse(name)) {
            let known = index.files.entry(number).or_insert(kind);
            *known = kind.max(*known);
            if kind == FileKind::First {
                index.first = index.first.max(number);
            }
        }
        for (number, kind) in index.files.iter().filter(|(_number, kind)| **kind == FileKind::Partial) {
            let bytes = host.disk().read(&dir.join(kind.file_name(*number))).await?;
            index.memory.insert(*number, decode(*number, &bytes));
        }
        let host = host.clone();
        let index = Lock::new(index);
        let file_turn = Mutex::new(());
        let inserted = Notify::new();
        Ok(Self(Arc::new(StoreInner { host, dir, index, file_turn, inserted })))
    }

    /// Adds entries, which replace any with the same sequence numbers.
    pub fn insert(&self, entries: Vec<AuditEntry>) {
        if entries.is_empty() {
            return;
        }
        let mut index = self.0.index.lock();
        for entry in entries {
            let number = entry.seq / CHUNK_RECORDS;
            index.unsaved.insert(number);
            index.memory.entry(number).or_default().insert(entry.seq, entry);
        }
        drop(index);
        self.0.inserted.notify_one();
    }

    /// Adds those of the entries that the store lacks, and any that stands for pruned hashes.
    pub(crate) fn fill(&self, mut entries: Vec<AuditEntry>) {
        {
            let index = self.0.index.lock();
            entries.retain(|entry| {
                entry.pruned_tree().is_some()
                    || index.held(entry.seq / CHUNK_RECORDS, entry.seq..entry.seq.saturating_add(1)) == 0
            });
        }
        self.insert(entries);
    }

    /// Waits until entries were added since the last call returned.
    pub(crate) async fn wait_for_insert(&self) {
        self.0.inserted.notified().await;
    }

    /// The number of the oldest chunk that was not pruned.
    pub fn first_chunk(&self) -> u64 {
        self.0.index.lock().first
    }

    /// The numbers of the chunks that hold the first `size` entries, without those that were pruned.
    pub fn kept_chunks(&self, size: u64) -> Range<u64> {
        self.first_chunk()..chunk_numbers(size).end
    }

    /// The chunks that lack some of the first `size` entries, each with the number that it lacks.
    pub fn gaps(&self, size: u64) -> Vec<(u64, u64)> {
        let index = self.0.index.lock();
        let lacking = |number: u64| {
            let wanted = first_seq(number)..first_seq(number + 1).min(size);
            (number, (wanted.end - wanted.start).saturating_sub(index.held(number, wanted)))
        };
        (index.first..chunk_numbers(size).end).map(lacking).filter(|(_number, count)| *count > 0).collect()
    }

    /// How many of the first `size` entries the store lacks.
    pub fn missing(&self, size: u64) -> u64 {
        self.gaps(size).into_iter().map(|(_number, count)| count).sum()
    }

    /// The size of the files, once [`Self::measure`] has run.
    pub fn stored_bytes(&self) -> u64 {
        self.0.index.lock().stored_bytes
    }

    /// Finds the sizes of the files that were there at the start. Opening leaves this out, so that a large store does not
    /// delay the node.
    pub async fn measure(&self) -> io::Result<()> {
        let unmeasured: Vec<u64> = {
            let index = self.0.index.lock();
            index.files.keys().filter(|number| !index.sizes.contains_key(*number)).copied().collect()
        };
        for number in unmeasured {
            let _turn = self.0.file_turn.lock().await;
            let Some(kind) = self.0.index.lock().files.get(&number).copied() else { continue };
            let path = self.0.dir.join(kind.file_name(number));
            let bytes = match self.0.host.disk().open(&path, OpenMode::Read).await {
                Err(absent) if absent.kind() == io::ErrorKind::NotFound => 0,
                opened => opened?.size().await?,
            };
            self.0.index.lock().set_size(number, bytes);
        }
        Ok(())
    }

    /// The lowest sequence number, from `first` on, at which whole files up to the newest take at most `limit` bytes.
    /// The newest file is always kept.
    pub fn first_fitting(&self, limit: u64, first: u64) -> u64 {
        let index = self.0.index.lock();
        let mut total = 0_u64;
        for (newer_files, (number, bytes)) in index.sizes.range(first / CHUNK_RECORDS..).rev().enumerate() {
            total = total.saturating_add(*bytes);
            if total > limit && newer_files > 0 {
                return first_seq(number + 1);
            }
        }
        first
    }

    /// The entries of one chunk that are below `size`, in order. A pruned chunk is an error, so that an export that the
    /// pruning overtakes fails instead of having a gap.
    pub async fn read(&self, number: u64, size: u64) -> io::Result<Vec<AuditEntry>> {
        let _turn = self.0.file_turn.lock().await;
        if number < self.first_chunk() {
            return Err(io::Error::other("the oldest hashes were pruned meanwhile; try again"));
        }
        let (kind, recent) = self.0.index.lock().get(number);
        let mut chunk = self.load(number, kind.filter(|kind| *kind != FileKind::Partial)).await?;
        merge(&mut chunk, recent);
        Ok(chunk.into_values().filter(|entry| entry.seq < size).collect())
    }

    /// Makes durable every entry that was added before the call.
    pub async fn flush(&self) -> io::Result<()> {
        let unsaved = self.0.index.lock().unsaved.clone();
        for number in unsaved {
            self.save(number).await?;
        }
        Ok(())
    }

    /// Replaces the records below `before` by their hashes.
    pub async fn expire(&self, before: u64) -> io::Result<()> {
        for number in self.kept_chunks(before) {
            if self.0.index.lock().files.get(&number) == Some(&FileKind::Expired) {
                continue;
            }
            let records = self.read(number, before).await?.into_iter().filter(|entry| !entry.is_expired());
            let hash =
                |entry: AuditEntry| AuditEntry { seq: entry.seq, content: AuditContent::Hash(entry.hash()) };
            self.insert(records.map(hash).collect());
            self.flush().await?;
        }
        Ok(())
    }

    /// Deletes the chunks before the one with the sequence number `before`, which must have expired.
    pub async fn prune(&self, before: u64) -> io::Result<()> {
        let oldest = self.first_chunk();
        let kept = before / CHUNK_RECORDS;
        if oldest < kept {
            let mut tree = MerkleFrontier::default();
            for number in oldest..=kept {
                for entry in self.read(number, first_seq(kept) + 1).await? {
                    if let Some(earlier) = entry.pruned_tree() {
                        tree.clone_from(earlier);
                    }
                    if entry.seq != tree.size() {
                        let why = format!("record {} is missing, so its hash cannot be pruned", tree.size());
                        return Err(io::Error::other(why));
                    }
                    if number == kept {
                        let content = AuditContent::First(entry.hash(), tree.clone());
                        self.insert(vec![AuditEntry { seq: entry.seq, content }]);
                    }
                    tree.push(entry.hash());
                }
            }
            self.flush().await?;
        }
        self.remove_pruned().await
    }

    /// Deletes the files before the first chunk. A crash, a fetch from another member or a replayed log may leave some.
    async fn remove_pruned(&self) -> io::Result<()> {
        let pruned: Vec<u64> = {
            let index = self.0.index.lock();
            index.files.range(..index.first).map(|(number, _kind)| *number).collect()
        };
        for number in pruned {
            let _turn = self.0.file_turn.lock().await;
            for kind in FileKind::ALL {
                self.remove_file(number, kind).await?;
            }
            self.0.index.lock().forget(number);
        }
        Ok(())
    }

    async fn remove_file(&self, number: u64, kind: FileKind) -> io::Result<()> {
        match self.0.host.disk().remove(&self.0.dir.join(kind.file_name(number))).await {
            Err(absent) if absent.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    async fn load(&self, number: u64, kind: Option<FileKind>) -> io::Result<Chunk> {
        let Some(kind) = kind else { return Ok(Chunk::new()) };
        match self.0.host.disk().read(&self.0.dir.join(kind.file_name(number))).await {
            Err(absent) if absent.kind() == io::ErrorKind::NotFound => Ok(Chunk::new()),
            read => Ok(decode(number, &read?)),
        }
    }

    async fn save(&self, number: u64) -> io::Result<()> {
        let _turn = self.0.file_turn.lock().await;
        let disk = self.0.host.disk().as_ref();
        let dir = self.0.dir.as_path();
        let (old_kind, recent) = self.0.index.lock().get(number);
        let stored = self.load(number, old_kind).await?;
        let mut chunk = stored.clone();
        if merge(&mut chunk, recent.clone()) {
            let aside = dir.join(format!("{number:010}.replaced-{}", self.0.host.wall().as_millis()));
            runtime::write_atomic(disk, &aside, encode(&stored)).await?;
            tracing::error!(file = %aside.display(), "stored audit records differ from those of the Raft log, and were set aside");
        }
        let kind = FileKind::of(&chunk);
        if chunk != stored || old_kind != Some(kind) {
            disk.create_dir_all(dir).await?;
            let bytes = encode(&chunk);
            runtime::write_atomic(disk, &dir.join(kind.file_name(number)), bytes.clone()).await?;
            self.0.index.lock().set_size(number, bytes.len() as u64);
            for other in FileKind::ALL.into_iter().filter(|other| *other != kind && old_kind != Some(kind)) {
                self.remove_file(number, other).await?;
            }
        }
        self.0.index.lock().saved(number, &recent, chunk);
        Ok(())
    }
}

impl StoreIndex {
    fn get(&self, number: u64) -> (Option<FileKind>, Chunk) {
        (self.files.get(&number).copied(), self.memory.get(&number).cloned().unwrap_or_default())
    }

    fn set_size(&mut self, number: u64, bytes: u64) {
        let replaced = self.sizes.insert(number, bytes).unwrap_or_default();
        self.stored_bytes = self.stored_bytes.saturating_sub(replaced).saturating_add(bytes);
    }

    fn forget(&mut self, number: u64) {
        self.files.remove(&number);
        self.memory.remove(&number);
        self.unsaved.remove(&number);
        self.stored_bytes = self.stored_bytes.saturating_sub(self.sizes.remove(&number).unwrap_or_default());
    }

    /// How many of the sequence numbers `wanted`, all of one chunk, are present.
    fn held(&self, number: u64, wanted: Range<u64>) -> u64 {
        match self.files.get(&number) {
            Some(FileKind::Complete | FileKind::Expired | FileKind::First) => wanted.end - wanted.start,
            Some(FileKind::Partial) | None => {
                self.memory.get(&number).map_or(0, |chunk| chunk.range(wanted).count() as u64)
            }
        }
    }

    /// Notes that the file now holds `chunk`, into which the entries `recent` from memory were merged.
    fn saved(&mut self, number: u64, recent: &Chunk, mut chunk: Chunk) {
        let kind = FileKind::of(&chunk);
        self.files.insert(number, kind);
        if kind == FileKind::First {
            self.first = self.first.max(number);
        }
        let newer = self.memory.remove(&number).filter(|memory| memory != recent);
        if newer.is_none() {
            self.unsaved.remove(&number);
        }
        if newer.is_some() || kind == FileKind::Partial {
            chunk.extend(newer.unwrap_or_default());
            self.memory.insert(number, chunk);
        }
    }
}

/// The numbers of the chunks that hold the first `size` entries.
pub const fn chunk_numbers(size: u64) -> Range<u64> {
    0..size.div_ceil(CHUNK_RECORDS)
}

/// The name and content of the file that holds the entries of one chunk; `None` if there are none.
pub fn chunk_file(entries: Vec<AuditEntry>) -> Option<(String, Bytes)> {
    let number = entries.first()?.seq / CHUNK_RECORDS;
    let own = entries.into_iter().filter(|entry| entry.seq / CHUNK_RECORDS == number);
    let chunk: Chunk = own.map(|entry| (entry.seq, entry)).collect();
    Some((FileKind::of(&chunk).file_name(number), encode(&chunk)))
}

const fn first_seq(number: u64) -> u64 {
    number.saturating_mul(CHUNK_RECORDS)
}

/// Merges newer entries into a chunk; an expired record stays expired. Returns whether one replaced a different record.
fn merge(chunk: &mut Chunk, newer: Chunk) -> bool {
    let mut has_conflict = false;
    for (seq, entry) in newer {
        match chunk.entry(seq) {
            Entry::Vacant(slot) => {
                slot.insert(entry);
            }
            Entry::Occupied(slot) if *slot.get() == entry => {}
            Entry::Occupied(mut slot) => {
                let differs = slot.get().hash() != entry.hash();
                has_conflict |= differs;
                if differs || (entry.is_expired() && slot.get().pruned_tree().is_none()) {
                    slot.insert(entry);
                }
            }
        }
    }
    has_conflict
}

fn encode(chunk: &Chunk) -> Bytes {
    let mut text = String::new();
    for entry in chunk.values() {
        text.push_str(&entry.line());
        text.push('\n');
    }
    text.into()
}

/// Leaves out damaged lines, which verification then reports as dropped.
fn decode(number: u64, bytes: &[u8]) -> Chunk {
    let text = String::from_utf8_lossy(bytes);
    let entries =
        text.lines().filter_map(AuditEntry::parse).filter(|entry| entry.seq / CHUNK_RECORDS == number);
    entries.map(|entry| (entry.seq, entry)).collect()
}
