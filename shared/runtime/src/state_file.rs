//! Keeps a file equal to state in memory, so that a node can restart without its peers. The file is written in the
//! background, and a graceful shutdown waits for the last change.

use std::io;
use std::path::Path;
use std::time::Duration;

use base::Backoff;

use crate::{Host, StopToken};

/// Delay before a failed write is retried, unless the state changes earlier.
const RETRY_BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), cap: Duration::from_secs(60) };

/// A task that calls `write` whenever `changed` resolves. It is [tracked](StopToken::track), and ends after `stop` when
/// nothing is left to write.
///
/// `changed` must be cancel safe, and must resolve at once for a change during the last write. `path` is for the log.
pub fn keep_saved<C, W>(
    host: &Host,
    path: &Path,
    stop: &StopToken,
    mut changed: C,
    mut write: W,
) -> impl Future<Output = ()> + use<C, W>
where
    C: AsyncFnMut(),
    W: AsyncFnMut() -> io::Result<()>,
{
    let (host, path, until) = (host.clone(), path.to_owned(), stop.clone());
    stop.track(async move {
        let mut retry = None;
        let mut is_last = false;
        while !is_last {
            is_last = tokio::select! {
                biased;
                () = changed() => false,
                () = until.requested() => true,
                () = host.sleep(retry.unwrap_or_default()), if retry.is_some() => false,
            };
            if is_last && retry.is_none() {
                return;
            }
            let written = write().await;
            if let Err(error) = &written {
                let path = path.display();
                if is_last {
                    tracing::warn!(%error, %path, "cannot save a file; it is outdated until central is reached after a restart");
                } else if retry.is_none() {
                    tracing::warn!(%error, %path, "cannot save a file; retrying");
                }
            }
            retry = written.is_err().then(|| retry.map_or(RETRY_BACKOFF.first, |last| RETRY_BACKOFF.after(last)));
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::watch;

    use super::*;
    use crate::{Lock, StopHandle};

    const SECOND: Duration = Duration::from_secs(1);

    /// A file of one number.
    struct NumberFile {
        host: Host,
        stopper: StopHandle,
        state: watch::Sender<u8>,
        saved: Arc<Lock<u8>>,
    }

    impl NumberFile {
        /// The first `failures` writes fail.
        fn start(write_time: Duration, mut failures: u8) -> Self {
            let host = Host::real();
            let (stopper, stop) = StopHandle::new();
            let (state, mut changes) = watch::channel(0);
            let saved = Arc::<Lock<u8>>::default();
            let (timer, source, file) = (host.clone(), state.clone(), Arc::clone(&saved));
            let changed = async move || changes.changed().await.unwrap();
            let write = async move || {
                let number = *source.borrow();
                timer.sleep(write_time).await;
                if failures > 0 {
                    failures -= 1;
                    return Err(io::ErrorKind::StorageFull.into());
                }
                *file.lock() = number;
                Ok(())
            };
            drop(host.spawn("file", keep_saved(&host, Path::new("number"), &stop, changed, write)));
            Self { host, stopper, state, saved }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_waits_for_a_change_that_came_during_a_write() {
        let file = NumberFile::start(2 * SECOND, 0);
        file.state.send_replace(1);
        file.host.sleep(SECOND).await;
        file.state.send_replace(2);
        file.stopper.finish(&file.host).await;
        assert_eq!(*file.saved.lock(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_write_is_retried_with_backoff_and_once_at_a_shutdown() {
        for (failures, expected) in [(2, [1, 1]), (3, [0, 1]), (4, [0, 0])] {
            let file = NumberFile::start(Duration::ZERO, failures);
            file.state.send_replace(1);
            file.host.sleep(5 * SECOND).await;
            let (before, stopped) = (*file.saved.lock(), file.host.now());
            file.stopper.finish(&file.host).await;
            assert_eq!([before, *file.saved.lock()], expected, "{failures} failures");
            assert!(file.host.now().since(stopped) < SECOND, "the writer did not end");
        }
    }
}
