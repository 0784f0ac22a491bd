//! The failure log: a size-limited history, on an edge's disk, of the requests that a receipt does not fully explain.
//!
//! Records are buffered in memory and appended in batches, without a sync. Each [`FailureClass`] has its own files, so
//! that a flood of one class evicts no record of another.

mod details;
mod erase;
mod record;
mod search;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::{RequestId, WallMs};
use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use runtime::{Host, Lock, StopToken};
use tokio::sync::{Mutex, Notify};

use crate::recent::RequestRow;
use crate::rotating::{PartialWrite, RotatingLog, Segment};
use details::{LoggedLine, RowDetails};
pub use record::{FailureAttempt, FailureRecord};
pub use search::TenantCheck;

/// Longest time that a record stays in memory only.
const FLUSH_DELAY: Duration = Duration::from_millis(200);
/// Files per class. The oldest is deleted when another begins.
const FILES_PER_CLASS: usize = 8;
/// Bytes buffered per eighth of the log that a class has. This also limits the rate of writes.
const BUFFER_BYTES_PER_SHARE: usize = 256 * 1024;
/// A file that was closed this long before a request arrived is not searched for it. The margin covers clock steps.
const CLOCK_MARGIN_MS: u64 = 3_600_000;
/// The end of every file: files rotate by size alone.
const NO_END: WallMs = WallMs::from_millis(u64::MAX);

/// The stage that a recorded request reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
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
    const ALL: [Self; 3] = base::variants();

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
    tenants: Lock<erase::LoggedTenants>,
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
    pub fn start(host: &Host, dir: PathBuf, max_bytes: usize, dropped: Counter, stop: StopToken) -> Self {
        if max_bytes == 0 {
            return Self(None);
        }
        let classes = FailureClass::ALL.map(|class| {
            let file_bytes = max_bytes / 8 * class.share() / FILES_PER_CLASS;
            let buffer_bytes = file_bytes.min(BUFFER_BYTES_PER_SHARE * class.share());
            ClassBuffer { class, file_bytes, buffer_bytes, lines: Lock::default() }
        });
        let filled = Notify::new();
        let failing = Mutex::new(false);
        let tenants = Lock::default();
        let state =
            Arc::new(LogState { host: host.clone(), dir, classes, filled, failing, dropped, tenants });
        drop(host.spawn("failures", Arc::clone(&state).flush_periodically(stop)));
        Self(Some(state))
    }

    /// Buffers a record without blocking. `build` is not called if the log is off.
    pub fn record(&self, class: FailureClass, build: impl FnOnce() -> FailureRecord) {
        if self.0.is_some() {
            self.buffer(class, &LoggedLine { record: &build(), details: None });
        }
    }

    /// The same for a request that has a row in the request search.
    pub fn record_with_row(&self, class: FailureClass, build: impl FnOnce() -> (FailureRecord, RequestRow)) {
        if self.0.is_some() {
            let (record, row) = build();
            self.buffer(class, &LoggedLine { record: &record, details: Some(RowDetails::of(row)) });
        }
    }

    fn buffer(&self, class: FailureClass, logged: &LoggedLine<'_>) {
        let Some(state) = &self.0 else { return };
        let Some(buffer) = state.classes.iter().find(|buffer| buffer.class == class) else { return };
        // A record has only strings, numbers and lists, so serialization cannot fail.
        let Ok(line) = serde_json::to_vec(logged) else { return };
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
        state.tenants.lock().ids.extend(logged.record.tenant_id());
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
            let segments = state.segments(class).await.unwrap_or_default();
            let closed_earlier =
                |next: &&Segment| next.start.as_millis().saturating_add(CLOCK_MARGIN_MS) < arrived_ms;
            let skipped = segments.iter().skip(1).take_while(closed_earlier).count();
            for segment in segments.into_iter().skip(skipped) {
                let Ok(text) = state.host.disk().read(&segment.path).await else { continue };
                if let Ok(Some(found)) = state.host.compute(move || find_in(&text, request)).await {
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
        let disk = &**self.host.disk();
        let mut log = RotatingLog::default();
        let mut segments = self.segments(buffer.class).await?;
        let mut fits = false;
        if let Some(newest) = segments.last_mut() {
            newest.bytes = newest.measure(disk).await?;
            fits = newest.bytes.saturating_add(lines.len() as u64) <= buffer.file_bytes as u64;
        }
        segments.into_iter().for_each(|segment| log.push(segment));
        if fits {
            return log.append(disk, None, lines, PartialWrite::Keep).await;
        }
        while log.segments().len() >= FILES_PER_CLASS {
            log.remove_oldest(disk).await?;
        }
        let start = log.next_start(self.host.wall());
        let path = self.dir.join(format!("{}{}.jsonl", buffer.class.file_prefix(), start.as_millis()));
        log.append(disk, Some(Segment { path, start, end: NO_END, bytes: 0 }), lines, PartialWrite::Keep)
            .await
    }

    /// A class's files, oldest first. They are listed each time, because an operator may delete them.
    async fn segments(&self, class: FailureClass) -> io::Result<Vec<Segment>> {
        let parse = |name: &str| {
            let start = name.strip_circumfix(class.file_prefix(), ".jsonl")?.parse().ok()?;
            Some(((), WallMs::from_millis(start), NO_END))
        };
        let segments = Segment::list(&**self.host.disk(), &self.dir, parse).await?;
        Ok(segments.into_iter().map(|((), segment)| segment).collect())
    }
}

/// Finds a request's record in a file. It may follow a torn write on the same line.
fn find_in(file: &[u8], request: RequestId) -> Option<FailureRecord> {
    let text = String::from_utf8_lossy(file);
    let opening = format!("{{\"request\":\"{request}\"");
    let mut found = text.match_indices(opening.as_str());
    found.find_map(|(at, _opening)| serde_json::from_str(text.get(at..)?.lines().next()?).ok())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use runtime::{OpenMode, StopHandle};

    use super::*;

    const MAX_BYTES: usize = 64 * 1024;

    fn open(host: &Host, dir: &Path, dropped: &Counter) -> (FailureLog, StopHandle) {
        let (stopper, stop) = StopHandle::new();
        (FailureLog::start(host, dir.join("failures"), MAX_BYTES, dropped.clone(), stop), stopper)
    }

    fn record(number: u128) -> FailureRecord {
        let edge = "edge-eu".parse().unwrap();
        let region = "eu".parse().unwrap();
        FailureRecord::new(RequestId(number), WallMs::default(), edge, region)
    }

    #[tokio::test]
    async fn a_flood_stays_within_the_limit_and_evicts_only_its_own_class() {
        let host = Host::real();
        let dir = tempfile::tempdir().unwrap();
        let dropped = Counter::default();
        let (log, _stopper) = open(&host, dir.path(), &dropped);
        log.record(FailureClass::Admitted, || record(0));
        for number in 1..=200 {
            log.record(FailureClass::Anonymous, || record(number));
            log.flush().await;
        }
        assert_eq!(log.find(RequestId(0)).await, Some(record(0)));
        assert_eq!(log.find(RequestId(1)).await, None);
        assert_eq!(log.find(RequestId(200)).await, Some(record(200)));
        let files = dir.path().join("failures");
        let mut bytes = 0;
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
        let host = Host::real();
        let dir = tempfile::tempdir().unwrap();
        let dropped = Counter::default();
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
