//! Cancels streaming responses whose client has stopped reading, without mistaking a slow model for a stalled client.
//!
//! A stalled connection shows at its socket, but a stalled HTTP/2 or HTTP/3 stream does not: the client may just grant
//! no more window. Each body therefore records the tick at which it delivered its last chunk. If it is not polled again
//! within [`TICKS_PER_TIMEOUT`] ticks, it is dropped, which cancels the upstream request. No clock is read per chunk.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use runtime::{Host, Lock, StopToken};

use super::response::BodyEnd;

/// Ticks per stall timeout.
const TICKS_PER_TIMEOUT: u32 = 8;

/// The body is waiting for its source, not for the client.
const NOT_WAITING: u32 = 0;

type ProducerFuture = Pin<Box<dyn Future<Output = BodyEnd> + Send>>;

/// Tracks all streaming responses in progress. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct StallMonitor(Arc<StallMonitorInner>);

/// The monitor's tick counter and the streaming responses that it watches.
#[derive(Debug, Default)]
struct StallMonitorInner {
    /// Never [`NOT_WAITING`] once ticking.
    tick: AtomicU32,
    producers: Lock<Vec<Weak<BodyProducer>>>,
}

/// The future that produces one streaming body.
pub(crate) struct BodyProducer {
    work: Lock<Option<ProducerFuture>>,
    /// The tick at which a chunk was delivered, if the body has not been polled since; else [`NOT_WAITING`].
    delivered: AtomicU32,
    monitor: StallMonitor,
}

impl std::fmt::Debug for BodyProducer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BodyProducer").field("delivered", &self.delivered).finish_non_exhaustive()
    }
}

impl StallMonitor {
    pub(super) fn register(&self, work: ProducerFuture) -> Arc<BodyProducer> {
        let producer = Arc::new(BodyProducer {
            work: Lock::new(Some(work)),
            delivered: AtomicU32::new(NOT_WAITING),
            monitor: self.clone(),
        });
        self.0.producers.lock().push(Arc::downgrade(&producer));
        producer
    }

    /// Cancels responses that are not read for longer than `timeout`, until `stop`.
    pub async fn watch(self, host: Host, timeout: Duration, stop: StopToken) {
        while !stop.is_requested() {
            tokio::select! {
                biased;
                () = stop.requested() => return,
                () = host.sleep(timeout / TICKS_PER_TIMEOUT) => self.tick(),
            }
        }
    }

    fn tick(&self) {
        let now = self.0.tick.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        let mut live = Vec::new();
        self.0.producers.lock().retain(|producer| match producer.upgrade() {
            Some(producer) => {
                live.push(producer);
                true
            }
            None => false,
        });
        for producer in live {
            let delivered = producer.delivered.load(Ordering::Relaxed);
            if delivered != NOT_WAITING && now.wrapping_sub(delivered) > TICKS_PER_TIMEOUT {
                tracing::debug!("client stopped reading the response; cancelling the call");
                // Dropped outside the lock, because dropping settles the call.
                let work = producer.work.lock().take();
                drop(work);
            }
        }
    }
}

impl BodyProducer {
    /// Polls the producer. One that was cancelled aborts the body.
    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<BodyEnd> {
        self.delivered.store(NOT_WAITING, Ordering::Relaxed);
        let mut work = self.work.lock();
        let Some(going) = work.as_mut() else { return Poll::Ready(BodyEnd::Aborted) };
        let polled = going.as_mut().poll(cx);
        if polled.is_ready() {
            *work = None;
        }
        polled
    }

    /// Records that a chunk was delivered.
    pub(super) fn delivered(&self) {
        self.delivered
            .store(self.monitor.0.tick.load(Ordering::Relaxed).max(NOT_WAITING + 1), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::BodyExt as _;

    use super::*;
    use crate::ingress::ResponseBody;

    #[tokio::test(start_paused = true)]
    async fn only_an_answer_whose_caller_takes_nothing_is_dropped() {
        let host = Host::real();
        let flows = StallMonitor::default();
        let (stopper, stop) = runtime::StopHandle::new();
        let watching = host.spawn("flows", flows.clone().watch(host.clone(), Duration::from_secs(60), stop));
        let held = Arc::new(());
        let of = host.clone();
        let inside = Arc::clone(&held);
        let mut slow_source = ResponseBody::streaming(&flows, move |outlet| async move {
            of.sleep(Duration::from_secs(600)).await;
            outlet.send(Bytes::from_static(b"late")).await;
            BodyEnd::Complete
        });
        let mut slow_caller = ResponseBody::streaming(&flows, |outlet| async move {
            let _inside = inside;
            outlet.send(Bytes::from_static(b"one")).await;
            outlet.send(Bytes::from_static(b"two")).await;
            BodyEnd::Complete
        });
        slow_caller.frame().await.unwrap().unwrap();
        assert_eq!(slow_source.frame().await.unwrap().unwrap().into_data().unwrap(), "late");
        assert_eq!(Arc::strong_count(&held), 1, "its work was dropped meanwhile");
        assert!(slow_caller.frame().await.unwrap().is_err());
        drop(stopper);
        watching.await.unwrap();
    }
}
