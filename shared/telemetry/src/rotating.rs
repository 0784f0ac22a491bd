//! A log of lines in rotating files, which are named by their start time and deleted whole. Nothing is synced.
//!
//! The log's owner names the files, and decides when to begin one and when to delete one.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::WallMs;
use bytes::Bytes;
use runtime::{Disk, OpenMode};

/// One file of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The file.
    pub path: PathBuf,
    /// Orders the segments of a log.
    pub start: WallMs,
    /// No entry is newer.
    pub end: WallMs,
    /// The size; 0 for a file that was not measured.
    pub bytes: u64,
}

impl Segment {
    /// The segments in `dir`, oldest first and not measured. `parse` gives the log, start and end of a file name.
    ///
    /// # Errors
    /// If the directory exists and cannot be listed.
    pub async fn list<L>(
        disk: &dyn Disk,
        dir: &Path,
        parse: impl Fn(&str) -> Option<(L, WallMs, WallMs)>,
    ) -> io::Result<Vec<(L, Self)>> {
        let names = or_absent(disk.list(dir).await)?;
        let segment = |name: &String| {
            parse(name).map(|(log, start, end)| (log, Self { path: dir.join(name), start, end, bytes: 0 }))
        };
        let mut segments: Vec<_> = names.iter().filter_map(segment).collect();
        segments.sort_unstable_by_key(|(_log, segment)| (segment.start, segment.end));
        Ok(segments)
    }

    /// The size of the file on disk.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub async fn measure(&self, disk: &dyn Disk) -> io::Result<u64> {
        disk.open(&self.path, OpenMode::Read).await?.size().await
    }
}

/// What happens to the bytes of a write that failed midway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartialWrite {
    /// Its complete lines stay readable. The next write needs a new segment.
    Keep,
    /// The segment is truncated, so that a full disk does not cause a new file for each entry.
    Undo,
}

/// The segments of one log.
#[derive(Debug, Default)]
pub struct RotatingLog {
    segments: VecDeque<Segment>,
    bytes: u64,
    ends_with_whole_line: bool,
}

impl RotatingLog {
    /// Adds an existing file as the newest segment.
    pub fn push(&mut self, segment: Segment) {
        self.bytes += segment.bytes;
        self.segments.push_back(segment);
    }

    /// The segments, oldest first.
    pub const fn segments(&self) -> &VecDeque<Segment> {
        &self.segments
    }

    /// The size of all segments.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the last [`Self::append`] left the newest segment whole. An earlier process may have torn a line.
    pub const fn ends_with_whole_line(&self) -> bool {
        self.ends_with_whole_line
    }

    /// The start of a new segment. It is after that of every other, even if the clock has stepped back.
    pub fn next_start(&self, now: WallMs) -> WallMs {
        self.segments.back().map_or(now, |newest| newest.start.plus(Duration::from_millis(1)).max(now))
    }

    /// Writes `lines` to the `new` segment, or without one to the end of the newest.
    ///
    /// # Errors
    /// If the file cannot be created or written.
    pub async fn append(
        &mut self,
        disk: &dyn Disk,
        new: Option<Segment>,
        lines: Bytes,
        partial: PartialWrite,
    ) -> io::Result<()> {
        self.ends_with_whole_line = false;
        if let Some(dir) = new.as_ref().and_then(|new| new.path.parent()) {
            disk.create_dir_all(dir).await?;
        }
        let file = match (&new, self.segments.back()) {
            (Some(new), _) => disk.open(&new.path, OpenMode::Create).await?,
            (None, newest) => {
                disk.open(&newest.ok_or(io::ErrorKind::NotFound)?.path, OpenMode::Write).await?
            }
        };
        self.segments.extend(new);
        let newest = self.segments.back_mut().ok_or(io::ErrorKind::NotFound)?;
        let size = lines.len() as u64;
        let written = file.write_at(newest.bytes, lines).await;
        self.ends_with_whole_line =
            written.is_ok() || (partial == PartialWrite::Undo && file.set_len(newest.bytes).await.is_ok());
        if written.is_ok() || !self.ends_with_whole_line {
            newest.bytes += size;
            self.bytes += size;
        }
        written
    }

    /// Deletes the oldest segment, and returns its size.
    ///
    /// # Errors
    /// If the file exists and cannot be deleted. The log then keeps the segment.
    pub async fn remove_oldest(&mut self, disk: &dyn Disk) -> io::Result<u64> {
        let Some(oldest) = self.segments.front() else { return Ok(0) };
        or_absent(disk.remove(&oldest.path).await)?;
        let freed = oldest.bytes;
        self.bytes -= freed;
        self.segments.pop_front();
        Ok(freed)
    }
}

/// Treats a missing file or directory as an empty one.
///
/// # Errors
/// Any other error of `result`.
pub fn or_absent<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use runtime::Host;

    use super::*;

    #[tokio::test]
    async fn segments_are_listed_in_the_order_of_their_creation_although_the_clock_steps_back() {
        let host = Host::real();
        let root = tempfile::tempdir().unwrap();
        let disk = &**host.disk();
        let dir = root.path().join("log");
        let mut log = RotatingLog::default();
        let parse = |name: &str| Some(((), WallMs::from_millis(name.parse().ok()?), WallMs::default()));
        assert_eq!(Segment::list(disk, &dir, parse).await.unwrap(), []);
        for now in [9, 5] {
            log.append(disk, Some(next(&log, &dir, now)), "a\n".into(), PartialWrite::Undo).await.unwrap();
        }
        log.append(disk, None, "b\n".into(), PartialWrite::Undo).await.unwrap();
        disk.open(&dir.join("other"), OpenMode::Create).await.unwrap();
        let mut found = Vec::new();
        for ((), segment) in Segment::list(disk, &dir, parse).await.unwrap() {
            found.push((segment.start.as_millis(), segment.measure(disk).await.unwrap()));
        }
        assert_eq!((found, log.bytes()), (vec![(9, 2), (10, 4)], 6));
        assert_eq!(log.remove_oldest(disk).await.unwrap(), 2);
        assert_eq!(disk.list(&dir).await.unwrap(), ["10", "other"]);
    }

    #[tokio::test]
    async fn a_segment_whose_file_is_gone_takes_no_lines_and_can_be_removed() {
        let host = Host::real();
        let dir = tempfile::tempdir().unwrap();
        let disk = &**host.disk();
        let mut log = RotatingLog::default();
        log.append(disk, Some(next(&log, dir.path(), 1)), "a\n".into(), PartialWrite::Undo).await.unwrap();
        assert!(log.ends_with_whole_line());
        dir.close().unwrap();
        assert!(
            log.append(disk, None, "b\n".into(), PartialWrite::Undo).await.is_err()
                && !log.ends_with_whole_line()
        );
        assert_eq!((log.remove_oldest(disk).await.unwrap(), log.bytes(), log.segments().len()), (2, 0, 0));
    }

    fn next(log: &RotatingLog, dir: &Path, now: u64) -> Segment {
        let start = log.next_start(WallMs::from_millis(now));
        Segment { path: dir.join(start.as_millis().to_string()), start, end: start, bytes: 0 }
    }
}
