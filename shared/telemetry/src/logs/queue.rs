//! The log queue. A dedicated thread writes the lines, so a full pipe or a stalled disk blocks no call.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

/// Further lines are dropped and counted.
const MAX_QUEUED_BYTES: usize = 8 << 20;

/// The log target for operator actions. Its lines may use twice the queue limit, and are written before the operator
/// gets a response.
const AUDIT_TARGET: &str = "audit";

/// How long to wait for an audit line to be written. It stays queued afterwards.
const AUDIT_TIMEOUT: Duration = Duration::from_millis(100);

/// How long an exiting process waits for queued lines.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A bounded queue of log lines. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct LogQueue {
    entries: Sender<LogQueueItem>,
    counters: Arc<QueueCounters>,
}

/// Queues one complete line per write.
#[derive(Debug)]
pub(super) struct LineWriter<'a> {
    queue: &'a LogQueue,
    is_audit: bool,
}

/// A message to the thread that writes the log.
#[derive(Debug)]
enum LogQueueItem {
    Line(Vec<u8>),
    /// Dropped once all earlier lines are written.
    FlushMarker(#[expect(dead_code, reason = "its drop is the message")] Sender<()>),
}

/// The bytes that wait in the log queue, and the number of lines dropped.
#[derive(Debug, Default)]
struct QueueCounters {
    waiting: AtomicUsize,
    dropped: AtomicU64,
}

impl LogQueue {
    /// Starts the thread that writes to `out`. When the queue empties after lines were dropped, it calls
    /// `report_dropped` with their count.
    #[expect(
        clippy::disallowed_methods,
        reason = "logs begin before a host and outlive it, and this thread may block for ever"
    )]
    pub(super) fn start(
        out: impl Write + Send + 'static,
        report_dropped: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let (entries, receiver) = mpsc::channel();
        let counters = Arc::<QueueCounters>::default();
        let shared = Arc::clone(&counters);
        std::thread::Builder::new()
            .name("logs".to_owned())
            .spawn(move || write(&receiver, &shared, out, report_dropped))?;
        Ok(Self { entries, counters })
    }

    /// Queues a final line, even if the queue is full.
    pub(super) fn put_last(&self, text: &str) {
        let line = format!("{text}\n").into_bytes();
        self.counters.waiting.fetch_add(line.len(), Ordering::Relaxed);
        drop(self.entries.send(LogQueueItem::Line(line)));
    }

    /// Waits up to [`DRAIN_TIMEOUT`] for the queued lines to be written.
    pub(super) fn drain(&self) {
        self.wait(DRAIN_TIMEOUT);
    }

    fn wait(&self, timeout: Duration) {
        let (mark, passed) = mpsc::channel();
        drop(self.entries.send(LogQueueItem::FlushMarker(mark)));
        let _flushed = passed.recv_timeout(timeout);
    }
}

impl<'a> MakeWriter<'a> for LogQueue {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> LineWriter<'a> {
        LineWriter { queue: self, is_audit: false }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> LineWriter<'a> {
        LineWriter { queue: self, is_audit: event.target() == AUDIT_TARGET }
    }
}

impl Write for LineWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let LogQueue { entries, counters } = self.queue;
        let limit = if self.is_audit { 2 * MAX_QUEUED_BYTES } else { MAX_QUEUED_BYTES };
        let enter = |waiting: usize| waiting.checked_add(line.len()).filter(|then| *then <= limit);
        let fits = counters.waiting.try_update(Ordering::Relaxed, Ordering::Relaxed, enter).is_ok();
        if !fits || entries.send(LogQueueItem::Line(line.to_vec())).is_err() {
            counters.dropped.fetch_add(1, Ordering::Relaxed);
        } else if self.is_audit {
            self.queue.wait(AUDIT_TIMEOUT);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write(
    entries: &Receiver<LogQueueItem>,
    counters: &QueueCounters,
    mut out: impl Write,
    report_dropped: impl Fn(u64),
) {
    for entry in entries {
        let LogQueueItem::Line(line) = entry else { continue };
        // A failure to write logs cannot be reported anywhere.
        drop(out.write_all(&line));
        if counters.waiting.fetch_sub(line.len(), Ordering::Relaxed) == line.len() {
            match counters.dropped.swap(0, Ordering::Relaxed) {
                0 => {}
                dropped => report_dropped(dropped),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn lines_that_nobody_reads_wait_within_a_bound_and_the_rest_are_counted() {
        let (mut reader, writer) = io::pipe().unwrap();
        let (report_dropped, told) = mpsc::channel();
        let queue = LogQueue::start(writer, move |dropped| report_dropped.send(dropped).unwrap()).unwrap();
        // Each line is larger than a pipe's buffer.
        let line = |letter| vec![letter; MAX_QUEUED_BYTES / 4];
        for letter in *b"abcdefg" {
            queue.make_writer().write_all(&line(letter)).unwrap();
        }
        let logs = tracing_subscriber::fmt().with_ansi(false).with_writer(queue).finish();
        tracing::subscriber::with_default(logs, || {
            tracing::info!("usual");
            tracing::info!(target: "audit", "kept");
        });
        let mut written = Vec::new();
        reader.read_to_end(&mut written).unwrap();
        let rest = written.strip_prefix(&*b"abcd".map(line).concat()).unwrap();
        assert!(rest.ends_with(b"kept\n") && rest.len() < 100);
        assert_eq!(told.iter().collect::<Vec<_>>(), [4]);
    }
}
