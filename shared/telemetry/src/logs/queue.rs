//! Log lines on their way out. A thread of their own writes them, so that a full pipe or a stalled disk holds up no call.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

/// Bytes that may wait; further lines are dropped and counted.
const ROOM: usize = 8 << 20;

/// The target of lines that tell what operators did. They have as much room again, and are written before the operator is answered.
const AUDIT: &str = "audit";

/// How long an audit line is waited for; it stays in the queue after that.
const AUDIT_WRITTEN: Duration = Duration::from_millis(100);

/// How long a process that ends waits for its last lines.
const LAST_LINES: Duration = Duration::from_secs(2);

/// The lines that wait. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    entries: Sender<Entry>,
    tally: Arc<Tally>,
}

/// Takes one whole line with each write.
#[derive(Debug)]
pub(super) struct Writer<'a> {
    queue: &'a Queue,
    is_audit: bool,
}

#[derive(Debug)]
enum Entry {
    Line(Vec<u8>),
    /// Dropped when all before it are written.
    Mark(#[expect(dead_code, reason = "its drop is the message")] Sender<()>),
}

#[derive(Debug, Default)]
struct Tally {
    waiting: AtomicUsize,
    dropped: AtomicU64,
}

impl Queue {
    /// A queue before `out`. When it has run empty after lines were dropped, `tell` hears how many.
    #[expect(
        clippy::disallowed_methods,
        reason = "logs begin before a host and outlive it, and this thread may block for ever"
    )]
    pub(super) fn start(
        out: impl Write + Send + 'static,
        tell: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let ((entries, taken), tally) = (mpsc::channel(), Arc::<Tally>::default());
        let shared = Arc::clone(&tally);
        std::thread::Builder::new()
            .name("logs".to_owned())
            .spawn(move || write(&taken, &shared, out, tell))?;
        Ok(Self { entries, tally })
    }

    /// Takes the last line, even when there is no room.
    pub(super) fn put_last(&self, text: &str) {
        let line = format!("{text}\n").into_bytes();
        self.tally.waiting.fetch_add(line.len(), Ordering::Relaxed);
        drop(self.entries.send(Entry::Line(line)));
    }

    /// Waits until what is in the queue was written, for [`LAST_LINES`] at most.
    pub(super) fn drain(&self) {
        self.wait(LAST_LINES);
    }

    fn wait(&self, longest: Duration) {
        let (mark, passed) = mpsc::channel();
        drop(self.entries.send(Entry::Mark(mark)));
        let _passed_or_late = passed.recv_timeout(longest);
    }
}

impl<'a> MakeWriter<'a> for Queue {
    type Writer = Writer<'a>;

    fn make_writer(&'a self) -> Writer<'a> {
        Writer { queue: self, is_audit: false }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Writer<'a> {
        Writer { queue: self, is_audit: event.target() == AUDIT }
    }
}

impl Write for Writer<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let Queue { entries, tally } = self.queue;
        let room = if self.is_audit { 2 * ROOM } else { ROOM };
        let enter = |waiting: usize| waiting.checked_add(line.len()).filter(|then| *then <= room);
        let has_room = tally.waiting.fetch_update(Ordering::Relaxed, Ordering::Relaxed, enter).is_ok();
        if !has_room || entries.send(Entry::Line(line.to_vec())).is_err() {
            tally.dropped.fetch_add(1, Ordering::Relaxed);
        } else if self.is_audit {
            self.queue.wait(AUDIT_WRITTEN);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write(entries: &Receiver<Entry>, tally: &Tally, mut out: impl Write, tell: impl Fn(u64)) {
    for entry in entries {
        let Entry::Line(line) = entry else { continue };
        // There is nowhere to say that logs cannot be written.
        drop(out.write_all(&line));
        if tally.waiting.fetch_sub(line.len(), Ordering::Relaxed) == line.len() {
            match tally.dropped.swap(0, Ordering::Relaxed) {
                0 => {}
                dropped => tell(dropped),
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
        let ((mut reader, writer), (tell, told)) = (io::pipe().unwrap(), mpsc::channel());
        let queue = Queue::start(writer, move |dropped| tell.send(dropped).unwrap()).unwrap();
        // Each is more than a pipe holds.
        let line = |letter| vec![letter; ROOM / 4];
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
