//! Files that follow state in memory, so that a node can restart without its peers. They are written in the background,
//! and a graceful shutdown waits for their last changes.

use std::io;
use std::time::Duration;

use tokio::sync::watch;

use crate::Host;

/// Delay before a failed write is retried, unless the state changes earlier.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The longest that a slow disk may delay a shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The writers of a node's state files. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StateFiles {
    host: Host,
    /// Each writer holds a receiver until it ends.
    is_closing: watch::Sender<bool>,
}

impl StateFiles {
    /// Creates an empty set of writers.
    #[must_use]
    pub fn new(host: &Host) -> Self {
        Self { host: host.clone(), is_closing: watch::Sender::new(false) }
    }

    /// A writer, for the caller to spawn. It calls `write` whenever `changed` resolves, and ends when nothing is left to
    /// write after [`StateFiles::close`] or the drop of the last clone.
    ///
    /// `changed` must be cancel safe, and must resolve at once for a change during the last write. `contents` names the
    /// file in the log.
    pub fn writer<C, W>(
        &self,
        contents: &'static str,
        mut changed: C,
        mut write: W,
    ) -> impl Future<Output = ()> + use<C, W>
    where
        C: AsyncFnMut(),
        W: AsyncFnMut() -> io::Result<()>,
    {
        let host = self.host.clone();
        let mut is_closing = self.is_closing.subscribe();
        async move {
            let mut is_failing = false;
            let mut is_last = false;
            while !is_last {
                is_last = tokio::select! {
                    biased;
                    () = changed() => false,
                    _closing = is_closing.wait_for(|is_closing| *is_closing) => true,
                    () = host.sleep(RETRY_DELAY), if is_failing => false,
                };
                if is_last && !is_failing {
                    return;
                }
                let error = write().await.err();
                if let Some(error) = error.as_ref().filter(|_error| !is_failing) {
                    tracing::warn!(%error, "cannot save {contents}; retrying");
                }
                is_failing = error.is_some();
            }
        }
    }

    /// Waits until every change so far is written or has failed, or until a timeout.
    pub async fn close(&self) {
        self.is_closing.send_replace(true);
        if self.host.timeout(CLOSE_TIMEOUT, self.is_closing.closed()).await.is_err() {
            tracing::warn!(
                "the disk is too slow to save the last changes; the next start needs central for them"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Lock;

    const SECOND: Duration = Duration::from_secs(1);

    /// A file of one number, whose first `failures` writes fail. Returns the number in memory and the one on disk.
    fn file(
        files: &StateFiles,
        write_time: Duration,
        mut failures: u8,
    ) -> (watch::Sender<u8>, Arc<Lock<u8>>) {
        let (state, mut changes) = watch::channel(0);
        let saved = Arc::<Lock<u8>>::default();
        let handles = (state.clone(), Arc::clone(&saved));
        let host = files.host.clone();
        let write = async move || {
            let number = *state.borrow();
            host.sleep(write_time).await;
            if failures > 0 {
                failures -= 1;
                return Err(io::ErrorKind::StorageFull.into());
            }
            *saved.lock() = number;
            Ok(())
        };
        let writer = files.writer("a number", async move || changes.changed().await.unwrap(), write);
        drop(files.host.spawn("writer", writer));
        handles
    }

    #[tokio::test(start_paused = true)]
    async fn closing_waits_for_a_change_that_came_during_a_write() {
        let files = StateFiles::new(&Host::real());
        let (state, saved) = file(&files, 2 * SECOND, 0);
        state.send_replace(1);
        files.host.sleep(SECOND).await;
        state.send_replace(2);
        files.close().await;
        assert_eq!(*saved.lock(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_write_is_retried_after_a_delay_and_once_at_closing() {
        for (failures, uptime, expected) in
            [(2, 3 * RETRY_DELAY, [1, 1]), (1, SECOND, [0, 1]), (2, SECOND, [0, 0])]
        {
            let files = StateFiles::new(&Host::real());
            let (state, saved) = file(&files, Duration::ZERO, failures);
            state.send_replace(1);
            files.host.sleep(uptime).await;
            let before = *saved.lock();
            files.close().await;
            assert_eq!([before, *saved.lock()], expected, "{failures} failures in {uptime:?}");
            assert!(files.is_closing.is_closed(), "the writer has not ended");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn closing_gives_up_on_a_disk_that_hangs() {
        let files = StateFiles::new(&Host::real());
        let (state, saved) = file(&files, 100 * CLOSE_TIMEOUT, 0);
        state.send_replace(1);
        files.close().await;
        assert_eq!(*saved.lock(), 0);
    }
}
