//! Runs one job of requests per core at a time. The kernel shares the processors among threads, so that more jobs would
//! leave little to the async workers, which serve connections and control traffic.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};

use crate::{AbortOnDrop, BoxFuture, Host, JoinError};

/// A job that has run for this long lets the next one start beside it, so that short jobs do not wait for its end.
const MAX_TURN: Duration = Duration::from_millis(50);

/// The jobs of [`Host::compute_for_request`].
#[derive(Debug)]
pub struct RequestJobs {
    turns: Arc<Semaphore>,
    /// Each waiting or running job holds a reference.
    unfinished: Arc<()>,
}

impl RequestJobs {
    pub(crate) fn new(cores: usize) -> Self {
        Self { turns: Arc::new(Semaphore::new(cores)), unfinished: Arc::new(()) }
    }

    pub(crate) fn unfinished(&self) -> usize {
        Arc::strong_count(&self.unfinished) - 1
    }

    /// Counts a job as unfinished until the result is dropped.
    pub(crate) fn count(&self) -> Arc<()> {
        Arc::clone(&self.unfinished)
    }

    /// Runs `work` in its turn. Dropping the future cancels work that has not started.
    ///
    /// A task holds the turn, because a caller whose client does not read may stop polling.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        host: &Host,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> BoxFuture<'static, Result<T, JoinError>> {
        let (done, result) = oneshot::channel();
        let counted = self.count();
        let task = self.start(
            host,
            Box::new(move || {
                let output = work();
                drop(counted);
                drop(done.send(output));
            }),
        );
        Box::pin(async move {
            let _task = task;
            result.await.map_err(|_dropped| JoinError)
        })
    }

    fn start(&self, host: &Host, work: Box<dyn FnOnce() + Send>) -> AbortOnDrop<()> {
        let turns = Arc::clone(&self.turns);
        let own_host = host.clone();
        let job = async move {
            let _turn = turns.acquire().await;
            let _in_time = own_host.timeout(MAX_TURN, own_host.compute(work)).await;
        };
        host.spawn("request-job", job).abort_on_drop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_job_waits_for_the_turn_of_a_long_one_but_not_for_its_end() {
        let host = Host::real();
        let jobs = RequestJobs::new(1);
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        let long = jobs.run(&host, move || finished.recv().unwrap());

        let (start, started) = oneshot::channel::<()>();
        let abandoned = jobs.run(&host, move || start.send(()).unwrap());
        crate::next_round().await;
        assert_eq!(jobs.unfinished(), 2);
        drop(abandoned);
        assert!(started.await.is_err(), "a job ran out of turn");

        tokio::time::advance(MAX_TURN * 2).await;
        let short = jobs.run(&host, move || finish.send(()).unwrap());
        // Nothing has polled the long job.
        let short = short.await;
        let long = long.await;
        assert_eq!((long.is_ok(), short.is_ok(), jobs.unfinished()), (true, true, 0));
    }
}
