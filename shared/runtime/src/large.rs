//! Turns work on a large body into jobs of [`Host::compute_for_request`], so that it delays no other request.

use std::future::{Ready, ready};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::Either;
use tokio::sync::Notify;

use crate::{BoxFuture, Host, JoinError, RequestJobs};

/// The most bytes that an async worker parses, converts or hashes at once, which takes about a millisecond.
pub const MAX_INLINE_BYTES: usize = 256 << 10;

type InlineOrJob<'a, T> = Either<Ready<T>, BoxFuture<'a, T>>;

/// The waker of a future that is polled on the compute pool.
#[derive(Default)]
struct StepWaker(Notify);

impl Wake for StepWaker {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl Host {
    /// Runs `work` on `len` bytes: as a job above [`MAX_INLINE_BYTES`], and otherwise at once, without an allocation.
    ///
    /// # Errors
    /// [`JoinError`] if the job panicked or the process is shutting down.
    pub fn compute_if_large<T: Send + 'static>(
        &self,
        len: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> InlineOrJob<'_, Result<T, JoinError>> {
        if len <= MAX_INLINE_BYTES {
            Either::Left(ready(Ok(work())))
        } else {
            Either::Right(Box::pin(self.compute_for_request(work)))
        }
    }

    /// Polls `work` on the compute pool, for work that alternates with I/O. It takes no thread while it waits, and once
    /// started it is cancelled only at one of its own awaits.
    ///
    /// Only the first step waits for a turn. Later, the work may hold a turn itself, and its timeouts are running.
    ///
    /// # Errors
    /// [`JoinError`] if the work panicked or the process is shutting down.
    pub fn compute_in_steps<T: Send + 'static>(
        &self,
        work: BoxFuture<'static, T>,
    ) -> BoxFuture<'_, Result<T, JoinError>> {
        let work: BoxFuture<'static, T> = Box::pin(self.scope(work));
        let step = Step { work, woken: Arc::default() };
        Box::pin(async move {
            let mut result = self.compute_for_request(move || step.run()).await?;
            loop {
                let step = match result {
                    ControlFlow::Break(output) => return Ok(output),
                    ControlFlow::Continue(step) => step,
                };
                let woken = Arc::clone(&step.woken);
                woken.0.notified().await;
                let _counted = self.parts().tasks.request_jobs().map(RequestJobs::count);
                result = self.compute(move || step.run()).await?;
            }
        })
    }
}

/// The next poll of a future.
struct Step<T> {
    work: BoxFuture<'static, T>,
    woken: Arc<StepWaker>,
}

impl<T> Step<T> {
    fn run(mut self) -> ControlFlow<T, Self> {
        let waker = Waker::from(Arc::clone(&self.woken));
        match self.work.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => ControlFlow::Break(output),
            Poll::Pending => ControlFlow::Continue(self),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn only_large_work_leaves_the_worker() {
        let host = Host::real();
        let worker = thread::current().id();
        for (len, stays) in [(MAX_INLINE_BYTES, true), (MAX_INLINE_BYTES + 1, false)] {
            assert_eq!(host.compute_if_large(len, move || thread::current().id() == worker).await, Ok(stays));
        }
    }

    #[tokio::test]
    async fn all_steps_leave_the_worker_and_may_wait_for_jobs_of_their_own() {
        let host = Host::real();
        let worker = thread::current().id();
        let start = |_number| {
            host.compute_in_steps(Box::pin(async move {
                let host = crate::current().unwrap();
                let first = thread::current().id();
                host.compute_for_request(|| ()).await.unwrap();
                [first, thread::current().id()].contains(&worker)
            }))
        };
        assert_eq!(futures_util::future::join_all((0..64).map(start)).await, [Ok(false); 64]);
    }

    #[tokio::test]
    async fn cancelled_steps_release_what_they_hold() {
        let host = Host::real();
        let (start, started) = oneshot::channel();
        let (held, released) = oneshot::channel::<()>();
        let running = host.compute_in_steps(Box::pin(async move {
            let _held = held;
            start.send(()).unwrap();
            std::future::pending::<()>().await;
        }));
        drop(futures_util::future::select(running, started).await);
        assert!(released.await.is_err());
    }
}
