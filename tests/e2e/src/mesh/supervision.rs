//! Bounds on tests with real processes: how many meshes run at once, and for how long.

use std::io::Write as _;
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use runtime::Lock;

/// A mesh that lives longer belongs to a test that hangs.
const LONGEST: Duration = Duration::from_secs(300);
/// Time for a hanging test to fail by itself once its mesh is stopped.
const GRACE: Duration = Duration::from_secs(30);

/// One token per mesh that may run. A mesh is a dozen processes on the real clock, so it gets two cores where there are
/// enough. A smaller machine runs three.
static SLOTS: LazyLock<(mpsc::Sender<()>, Lock<mpsc::Receiver<()>>)> = LazyLock::new(|| {
    let (release, acquire) = mpsc::channel();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (0..(cores / 2).max(3)).for_each(|_slot| release.send(()).unwrap());
    (release, Lock::new(acquire))
});

/// Permission to run one mesh. A test holds one at a time.
#[derive(Debug)]
pub(super) struct MeshPermit {
    watchdog: Option<mpsc::Sender<()>>,
}

impl MeshPermit {
    /// Blocks until a slot is free.
    pub(super) fn acquire() -> Self {
        SLOTS.1.lock().recv().unwrap();
        Self { watchdog: None }
    }

    /// Stops the process `up` if the permit is still held after [`LONGEST`], and aborts the test run if that does not end
    /// the test.
    pub(super) fn watch(&mut self, up: u32) {
        let (held, released) = mpsc::channel();
        let test = std::thread::current().name().unwrap_or_default().to_owned();
        let timed_out = move |after| released.recv_timeout(after) == Err(mpsc::RecvTimeoutError::Timeout);
        std::thread::spawn(move || {
            if timed_out(LONGEST) {
                drop(writeln!(std::io::stderr(), "{test} has run for {LONGEST:?}; stopping its mesh"));
                super::signal(up, "TERM");
                if timed_out(GRACE) {
                    std::process::abort();
                }
            }
        });
        self.watchdog = Some(held);
    }
}

impl Drop for MeshPermit {
    fn drop(&mut self) {
        SLOTS.0.send(()).unwrap();
    }
}
