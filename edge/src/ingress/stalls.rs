//! Answers in progress, so that a caller who takes nothing of its own is told apart from a model that says nothing.
//!
//! A connection that stands still shows at its socket; a stream of a connection that moves (HTTP/2, HTTP/3) does not: a
//! caller may simply grant no more window. Each flow notes at which tick it handed over its last piece; one that is not
//! asked for the next within so many ticks is dropped, with the upstream's work behind it. No clock is read per piece.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use runtime::{Host, Lock, StopToken};

use super::response::BodyEnd;

/// Ticks that a caller's patience is divided into.
const TICKS_PER_TIMEOUT: u32 = 8;

/// Nothing is owed: the flow waits for its source.
const NOT_WAITING: u32 = 0;

type ProducerFuture = Pin<Box<dyn Future<Output = BodyEnd> + Send>>;

/// All answers in progress. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct StallMonitor(Arc<StallMonitorInner>);

#[derive(Debug, Default)]
struct StallMonitorInner {
    /// Never [`NOT_WAITING`] once ticking.
    tick: AtomicU32,
    producers: Lock<Vec<Weak<BodyProducer>>>,
}

/// What produces one answer.
pub(crate) struct BodyProducer {
    work: Lock<Option<ProducerFuture>>,
    /// The tick at which a piece was handed over and no next one asked for since; else [`NOT_WAITING`].
    delivered: AtomicU32,
    monitor: StallMonitor,
}

impl std::fmt::Debug for BodyProducer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Worker").field("owed", &self.delivered).finish_non_exhaustive()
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

    /// Drops what its callers take nothing of for longer than `patience`, until `stop`.
    pub(crate) async fn watch(self, host: Host, timeout: Duration, stop: StopToken) {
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
                tracing::debug!("a caller takes nothing of its answer; the call is cancelled");
                // Dropped outside of the lock: it settles the call.
                let work = producer.work.lock().take();
                drop(work);
            }
        }
    }
}

impl BodyProducer {
    /// Goes on with the work. Work that was taken away is broken off.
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

    /// A piece was handed over.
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
        let (held, of) = (Arc::new(()), host.clone());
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
