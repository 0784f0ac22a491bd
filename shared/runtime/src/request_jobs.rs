//! Runs one job of requests per core at a time. The kernel shares the processors among threads, so that more jobs would
//! leave little to the async workers, which serve connections and control traffic.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::{BoxFuture, Host, JoinError};

/// A job that has run for this long lets the next one start beside it, so that short jobs do not wait for its end.
const MAX_TURN: Duration = Duration::from_millis(50);

/// The jobs of [`Host::compute_for_request`].
#[derive(Debug)]
pub struct RequestJobs {
    turns: Semaphore,
    /// Each waiting or running job holds a reference.
    unfinished: Arc<()>,
}

impl RequestJobs {
    pub(crate) fn new(cores: usize) -> Self {
        Self { turns: Semaphore::new(cores), unfinished: Arc::new(()) }
    }

    pub(crate) fn unfinished(&self) -> usize {
        Arc::strong_count(&self.unfinished) - 1
    }

    /// Counts a job as unfinished until the result is dropped.
    pub(crate) fn count(&self) -> Arc<()> {
        Arc::clone(&self.unfinished)
    }

    /// Runs `work` in its turn. If the future is dropped before that, the work never runs.
    pub(crate) fn run<'a, T: Send + 'static>(
        &'a self,
        host: &'a Host,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> BoxFuture<'a, Result<T, JoinError>> {
        let counted = self.count();
        Box::pin(async move {
            let turn = self.turns.acquire().await;
            let mut running = pin!(host.compute(move || {
                let _counted = counted;
                work()
            }));
            if let Ok(result) = host.timeout(MAX_TURN, running.as_mut()).await {
                return result;
            }
            drop(turn);
            running.await
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_job_waits_for_the_turn_of_a_long_one_but_not_for_its_end() {
        let (host, jobs) = (Host::real(), RequestJobs::new(1));
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        let mut long = jobs.run(&host, move || finished.recv().unwrap());
        assert!(long.as_mut().now_or_never().is_none());

        let (start, started) = std::sync::mpsc::channel::<()>();
        let mut abandoned = jobs.run(&host, move || start.send(()).unwrap());
        assert!(abandoned.as_mut().now_or_never().is_none());
        assert_eq!(jobs.unfinished(), 2);
        drop(abandoned);
        assert!(started.recv().is_err(), "a job ran out of turn");

        tokio::time::advance(MAX_TURN * 2).await;
        let short = jobs.run(&host, move || finish.send(()).unwrap());
        let (long, short) = tokio::join!(long, short);
        assert_eq!((long.is_ok(), short.is_ok(), jobs.unfinished()), (true, true, 0));
    }
}
