//! The failure log: a size-limited history, on an edge's disk, of the requests that a receipt does not fully explain.
//!
//! Records are buffered in memory and appended in batches, without a sync. Each [`FailureClass`] has its own files, so
//! that a flood of one class evicts no record of another.

mod record;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::RequestId;
use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use runtime::{Host, Lock, OpenMode, StopToken};
use tokio::sync::{Mutex, Notify};

pub use record::{FailureAttempt, FailureRecord};

/// Longest time that a record stays in memory only.
const FLUSH_DELAY: Duration = Duration::from_millis(200);
/// Files per class. The oldest is deleted when another begins.
const FILES_PER_CLASS: usize = 8;
/// Bytes buffered per eighth of the log that a class has. This also limits the rate of writes.
const BUFFER_BYTES_PER_SHARE: usize = 256 * 1024;
/// A file that was closed this long before a request arrived is not searched for it. The margin covers clock steps.
const CLOCK_MARGIN_MS: u64 = 3_600_000;

/// The stage that a recorded request reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureClass {
    /// Admitted, and then failed or needed several attempts.
    Admitted,
    /// Authenticated, and then refused, or answered with a replay.
    Refused,
    /// Rejected without a known caller.
    Anonymous,
}

impl FailureClass {
    /// In the order of a search: the more detailed record of a request wins.
    const ALL: [Self; 3] = [Self::Admitted, Self::Refused, Self::Anonymous];

    const fn file_prefix(self) -> &'static str {
        match self {
            Self::Admitted => "admitted-",
            Self::Refused => "refused-",
            Self::Anonymous => "anonymous-",
        }
    }

    /// The class's share of the log, in eighths.
    const fn share(self) -> usize {
        match self {
            Self::Admitted => 4,
            Self::Refused => 3,
            Self::Anonymous => 1,
        }
    }
}

/// An edge's failure log. Cheap to clone.
#[derive(Clone, Debug)]
pub struct FailureLog(Option<Arc<LogState>>);

/// The buffers and the directory of an enabled log.
#[derive(Debug)]
struct LogState {
    host: Host,
    dir: PathBuf,
    classes: [ClassBuffer; 3],
    /// Notified when a buffer gets its first record.
    filled: Notify,
    /// Held while files change. True while writes fail, so that one warning is logged.
    failing: Mutex<bool>,
    dropped: Counter,
}

/// The unwritten lines of one class.
#[derive(Debug)]
struct ClassBuffer {
    class: FailureClass,
    file_bytes: usize,
    buffer_bytes: usize,
    lines: Lock<Vec<u8>>,
}

impl FailureLog {
    /// Starts a log of at most `max_bytes` in `dir`; 0 disables it. `dropped` counts the records that are lost.
    #[must_use]
    pub fn start(host: &Host, dir: PathBuf, max_bytes: usize, dropped: Counter, stop: StopToken) -> Self {
        if max_bytes == 0 {
            return Self(None);
        }
        let classes = FailureClass::ALL.map(|class| {
            let file_bytes = max_bytes / 8 * class.share() / FILES_PER_CLASS;
            let buffer_bytes = file_bytes.min(BUFFER_BYTES_PER_SHARE * class.share());
            ClassBuffer { class, file_bytes, buffer_bytes, lines: Lock::default() }
        });
        let (filled, failing) = (Notify::new(), Mutex::new(false));
        let state = Arc::new(LogState { host: host.clone(), dir, classes, filled, failing, dropped });
        drop(host.spawn("failures", Arc::clone(&state).flush_periodically(stop)));
        Self(Some(state))
    }

    /// Buffers a record without blocking. `build` is not called if the log is off.
    pub fn record(&self, class: FailureClass, build: impl FnOnce() -> FailureRecord) {
        let Some(state) = &self.0 else { return };
        let Some(buffer) = state.classes.iter().find(|buffer| buffer.class == class) else { return };
        // A record has only strings, numbers and lists, so serialization cannot fail.
        let Ok(line) = serde_json::to_vec(&build()) else { return };
        let mut lines = buffer.lines.lock();
        if lines.len() + line.len() >= buffer.buffer_bytes {
            state.dropped.inc();
            return;
        }
        if lines.is_empty() {
            state.filled.notify_one();
        }
        lines.extend_from_slice(&line);
        lines.push(b'\n');
    }

    /// Writes the buffered records.
    pub async fn flush(&self) {
        if let Some(state) = &self.0 {
            state.flush().await;
        }
    }

    /// The record of a request, if it is still kept. Unreadable files are skipped.
    pub async fn find(&self, request: RequestId) -> Option<FailureRecord> {
        let state = self.0.as_ref()?;
        state.flush().await;
        let arrived_ms = u64::try_from(request.0 >> 80).unwrap_or_default();
        for class in FailureClass::ALL {
            let starts = state.file_starts(class).await.unwrap_or_default();
            let closed_earlier = |next: &&u64| next.saturating_add(CLOCK_MARGIN_MS) < arrived_ms;
            let skipped = starts.iter().skip(1).take_while(closed_earlier).count();
            for start in starts.into_iter().skip(skipped) {
                let Ok(text) = state.host.disk().read(&state.path(class, start)).await else { continue };
                if let Ok(Some(found)) = state.host.compute(move || search(&text, request)).await {
                    return Some(found);
                }
            }
        }
        None
    }
}

impl LogState {
    async fn flush_periodically(self: Arc<Self>, stop: StopToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.requested() => return self.flush().await,
                () = self.filled.notified() => {}
            }
            self.host.sleep(FLUSH_DELAY).await;
            self.flush().await;
        }
    }

    async fn flush(&self) {
        let mut failing = self.failing.lock().await;
        for buffer in &self.classes {
            let lines = Bytes::from(std::mem::take(&mut *buffer.lines.lock()));
            if lines.is_empty() {
                continue;
            }
            let written = self.append(buffer, lines.clone()).await;
            if let Err(error) = &written {
                self.dropped.inc_by(lines.split_inclusive(|byte| *byte == b'\n').count() as u64);
                if !*failing {
                    tracing::warn!(%error, "failed to write the failure log; dropping its records until writing succeeds");
                }
            }
            *failing = written.is_err();
        }
    }

    /// Appends to the class's newest file, or begins another if `lines` do not fit.
    async fn append(&self, buffer: &ClassBuffer, lines: Bytes) -> io::Result<()> {
        let (disk, class) = (self.host.disk(), buffer.class);
        let starts = self.file_starts(class).await?;
        match starts.last() {
            Some(newest) => {
                let file = disk.open(&self.path(class, *newest), OpenMode::Write).await?;
                let size = file.size().await?;
                if size.saturating_add(lines.len() as u64) <= buffer.file_bytes as u64 {
                    return file.write_at(size, lines).await;
                }
            }
            None => disk.create_dir_all(&self.dir).await?,
        }
        for old in starts.iter().rev().skip(FILES_PER_CLASS - 1) {
            disk.remove(&self.path(class, *old)).await?;
        }
        let after_newest = starts.last().map_or(0, |newest| newest.saturating_add(1));
        let path = self.path(class, self.host.wall().as_millis().max(after_newest));
        disk.open(&path, OpenMode::Create).await?.write_at(0, lines).await
    }

    /// The creation times of a class's files, in Unix milliseconds, oldest first.
    async fn file_starts(&self, class: FailureClass) -> io::Result<Vec<u64>> {
        let names = match self.host.disk().list(&self.dir).await {
            Err(absent) if absent.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        let start =
            |name: &String| name.strip_prefix(class.file_prefix())?.strip_suffix(".jsonl")?.parse().ok();
        let mut starts: Vec<u64> = names.iter().filter_map(start).collect();
        starts.sort_unstable();
        Ok(starts)
    }

    fn path(&self, class: FailureClass, start: u64) -> PathBuf {
        self.dir.join(format!("{}{start}.jsonl", class.file_prefix()))
    }
}

/// Finds a request's record in a file. It may follow a torn write on the same line.
fn search(file: &[u8], request: RequestId) -> Option<FailureRecord> {
    let (text, opening) = (String::from_utf8_lossy(file), format!("{{\"request\":\"{request}\""));
    let mut found = text.match_indices(opening.as_str());
    found.find_map(|(at, _opening)| serde_json::from_str(text.get(at..)?.lines().next()?).ok())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use base::WallMs;
    use runtime::StopHandle;

    use super::*;

    const MAX_BYTES: usize = 64 * 1024;

    fn open(host: &Host, dir: &Path, dropped: &Counter) -> (FailureLog, StopHandle) {
        let (stopper, stop) = StopHandle::new();
        (FailureLog::start(host, dir.join("failures"), MAX_BYTES, dropped.clone(), stop), stopper)
    }

    fn record(number: u128) -> FailureRecord {
        let (edge, region) = ("edge-eu".parse().unwrap(), "eu".parse().unwrap());
        FailureRecord::new(RequestId(number), WallMs::default(), edge, region)
    }

    #[tokio::test]
    async fn a_flood_stays_within_the_limit_and_evicts_only_its_own_class() {
        let (host, dir, dropped) = (Host::real(), tempfile::tempdir().unwrap(), Counter::default());
        let (log, _stopper) = open(&host, dir.path(), &dropped);
        log.record(FailureClass::Admitted, || record(0));
        for number in 1..=200 {
            log.record(FailureClass::Anonymous, || record(number));
            log.flush().await;
        }
        assert_eq!(log.find(RequestId(0)).await, Some(record(0)));
        assert_eq!(log.find(RequestId(1)).await, None);
        assert_eq!(log.find(RequestId(200)).await, Some(record(200)));
        let (files, mut bytes) = (dir.path().join("failures"), 0);
        for name in host.disk().list(&files).await.unwrap().iter().filter(|name| name.starts_with("anon")) {
            bytes += host.disk().read(&files.join(name)).await.unwrap().len();
        }
        assert!((MAX_BYTES / 16..=MAX_BYTES / 8).contains(&bytes), "{bytes}");

        assert_eq!(dropped.get(), 0);
        (0..100).for_each(|number| log.record(FailureClass::Anonymous, || record(number)));
        assert!(dropped.get() > 50, "a full buffer drops records");
    }

    #[tokio::test]
    async fn records_are_found_after_a_restart_and_behind_a_torn_write() {
        let (host, dir, dropped) = (Host::real(), tempfile::tempdir().unwrap(), Counter::default());
        let (first, _stopper) = open(&host, dir.path(), &dropped);
        first.record(FailureClass::Refused, || record(1));
        first.record(FailureClass::Refused, || record(2));
        first.flush().await;
        let files = dir.path().join("failures");
        let path = files.join(&host.disk().list(&files).await.unwrap()[0]);
        let file = host.disk().open(&path, OpenMode::Write).await.unwrap();
        file.set_len(file.size().await.unwrap() - 20).await.unwrap();

        let (second, _stopper) = open(&host, dir.path(), &dropped);
        second.record(FailureClass::Refused, || record(3));
        for (number, expected) in [(1, Some(record(1))), (2, None), (3, Some(record(3)))] {
            assert_eq!(second.find(RequestId(number)).await, expected);
        }
        assert_eq!(host.disk().list(&files).await.unwrap().len(), 1, "a restart begins no new file");
    }
}
