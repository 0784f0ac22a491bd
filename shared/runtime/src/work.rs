//! Hand-written futures that store their inner future once. An `async` block would store it twice, as captured and as
//! awaited, which doubles a task's size with each layer.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use pin_project_lite::pin_project;
use tokio::sync::oneshot;
use tokio::time::Timeout;

use crate::Elapsed;

pin_project! {
    /// Runs a future and sends its output to a channel.
    pub(crate) struct Reporting<F: Future> {
        #[pin]
        work: F,
        done: Option<oneshot::Sender<F::Output>>,
    }
}

impl<F: Future> Reporting<F> {
    pub(crate) const fn new(work: F, done: oneshot::Sender<F::Output>) -> Self {
        Self { work, done: Some(done) }
    }
}

impl<F: Future> Future for Reporting<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        let result = ready!(this.work.poll(cx));
        // The receiver is gone if the task was detached.
        drop(this.done.take().map(|done| done.send(result)));
        Poll::Ready(())
    }
}

pin_project! {
    /// A future with a timeout. Yields [`Elapsed`] if it expires.
    #[must_use = "futures do nothing unless polled"]
    pub struct Timed<F> {
        #[pin]
        work: Timeout<F>,
    }
}

impl<F> Timed<F> {
    pub(crate) const fn new(work: Timeout<F>) -> Self {
        Self { work }
    }
}

impl<F> std::fmt::Debug for Timed<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Timed").finish_non_exhaustive()
    }
}

impl<F: Future> Future for Timed<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.project().work.poll(cx).map_err(|_elapsed| Elapsed)
    }
}
