//! The timer of an HTTP/1.1 connection's header timeout.
//!
//! hyper starts and drops a timer for every request, and each takes the lock of the runtime's timers. Moving one timer's
//! deadline ahead takes none.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;
use runtime::{Host, Lock};

/// One timer for all requests of a connection. Each sleep replaces the deadline of the one before.
#[derive(Clone, Debug)]
pub(super) struct HeaderTimer(Arc<Lock<Pin<Box<tokio::time::Sleep>>>>);

impl HeaderTimer {
    pub(super) fn new(host: &Host, timeout: Duration) -> Self {
        Self(Arc::new(Lock::new(Box::pin(host.sleep(timeout)))))
    }
}

impl Timer for HeaderTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.0.lock().as_mut().reset(deadline.into());
        Box::pin(self.clone())
    }

    fn now(&self) -> Instant {
        TokioTimer::new().now()
    }
}

impl Sleep for HeaderTimer {}

impl Future for HeaderTimer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.lock().as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_request_gets_the_whole_timeout_whether_or_not_the_last_deadline_has_passed() {
        let host = Host::real();
        let timeout = Duration::from_secs(10);
        let timer = HeaderTimer::new(&host, timeout);
        for response_time in [Duration::ZERO, timeout * 3, Duration::ZERO] {
            assert!(host.timeout(timeout * 3 / 4, timer.sleep(timeout)).await.is_err());
            host.sleep(response_time).await;
        }
        assert!(host.timeout(timeout * 5 / 4, timer.sleep(timeout)).await.is_ok());
    }
}
