//! Log lines on their way out. A thread of their own writes them, so that a full pipe or a stalled disk holds up no call.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

/// Bytes that may wait; further lines are dropped and counted.
const MAX_QUEUED_BYTES: usize = 8 << 20;

/// The target of lines that tell what operators did. They have as much room again, and are written before the operator is answered.
const AUDIT_TARGET: &str = "audit";

/// How long an audit line is waited for; it stays in the queue after that.
const AUDIT_TIMEOUT: Duration = Duration::from_millis(100);

/// How long a process that ends waits for its last lines.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The lines that wait. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct LogQueue {
    entries: Sender<LogQueueItem>,
    counters: Arc<QueueCounters>,
}

/// Takes one whole line with each write.
#[derive(Debug)]
pub(super) struct LineWriter<'a> {
    queue: &'a LogQueue,
    is_audit: bool,
}

#[derive(Debug)]
enum LogQueueItem {
    Line(Vec<u8>),
    /// Dropped when all before it are written.
    FlushMarker(#[expect(dead_code, reason = "its drop is the message")] Sender<()>),
}

#[derive(Debug, Default)]
struct QueueCounters {
    waiting: AtomicUsize,
    dropped: AtomicU64,
}

impl LogQueue {
    /// A queue before `out`. When it has run empty after lines were dropped, `tell` hears how many.
    #[expect(
        clippy::disallowed_methods,
        reason = "logs begin before a host and outlive it, and this thread may block for ever"
    )]
    pub(super) fn start(
        out: impl Write + Send + 'static,
        report_dropped: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let ((entries, receiver), counters) = (mpsc::channel(), Arc::<QueueCounters>::default());
        let shared = Arc::clone(&counters);
        std::thread::Builder::new()
            .name("logs".to_owned())
            .spawn(move || write(&receiver, &shared, out, report_dropped))?;
        Ok(Self { entries, counters })
    }

    /// Takes the last line, even when there is no room.
    pub(super) fn put_last(&self, text: &str) {
        let line = format!("{text}\n").into_bytes();
        self.counters.waiting.fetch_add(line.len(), Ordering::Relaxed);
        drop(self.entries.send(LogQueueItem::Line(line)));
    }

    /// Waits until what is in the queue was written, for [`DRAIN_TIMEOUT`] at most.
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
        let fits = counters.waiting.fetch_update(Ordering::Relaxed, Ordering::Relaxed, enter).is_ok();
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
        // There is nowhere to say that logs cannot be written.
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
        let ((mut reader, writer), (report_dropped, told)) = (io::pipe().unwrap(), mpsc::channel());
        let queue = LogQueue::start(writer, move |dropped| report_dropped.send(dropped).unwrap()).unwrap();
        // Each is more than a pipe holds.
        let line = |letter| vec![letter; MAX_QUEUED_BYTES / 4];
        for letter in *b"abcdefg" {
            queue.make_writer().write_all(&line(letter)).unwrap();
        }
        let logs = tracing_subscriber::fmt().with_writer(queue).finish();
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
