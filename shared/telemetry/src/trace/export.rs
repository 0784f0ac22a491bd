//! The background span exporter. It sends a batch when it is full or a second old, several at once, and retries the
//! failures that OTLP defines as temporary. Every span ends up counted as exported or dropped.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message as _;
use runtime::{Host, StopToken};
use tokio::sync::{Semaphore, mpsc};

use super::FinishedSpan;
use super::encode::SpanEncoder;
use crate::metrics::TraceMetrics;

/// Maximum spans per export, which keeps a request well below the 4 MiB that collectors accept by default.
const MAX_BATCH: usize = 1_024;
/// Maximum time that a span waits for its batch to fill.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// Maximum exports in progress.
const MAX_EXPORTS: usize = 8;
/// Timeout of one request, connecting included.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before each retry of a batch.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(500), Duration::from_secs(2), Duration::from_secs(5)];
/// Limit for the delay that a collector asks for.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);

/// Sends the body of an OTLP request to the collector, and returns the body of a successful response.
pub type SpanTransport = Box<dyn Fn(Bytes) -> BoxFuture<'static, Result<Bytes, ExportError>> + Send + Sync>;

/// An export failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct ExportError {
    /// The cause, for the log.
    pub reason: String,
    /// The least delay before a retry; `None` if the request must not be repeated.
    pub retry_after: Option<Duration>,
}

/// Delivers batches to one collector.
pub(super) struct SpanExporter {
    host: Host,
    transport: SpanTransport,
    /// The collector's URL, for the log.
    url: String,
    metrics: TraceMetrics,
    stop: StopToken,
    /// Whether the last export lost spans. Only the first loss in a row is logged.
    is_failing: AtomicBool,
}

impl SpanExporter {
    pub(super) fn new(
        host: &Host,
        transport: SpanTransport,
        url: String,
        metrics: TraceMetrics,
        stop: StopToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            host: host.clone(),
            transport,
            url,
            metrics,
            stop,
            is_failing: AtomicBool::new(false),
        })
    }

    /// Exports until the stop, and then the rest of the queue without retries.
    pub(super) async fn run(
        self: Arc<Self>,
        mut encoder: SpanEncoder,
        mut spans: mpsc::Receiver<FinishedSpan>,
    ) {
        let slots = Arc::new(Semaphore::new(MAX_EXPORTS));
        let mut batch = Vec::new();
        while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
            self.fill(&mut batch, &mut spans).await;
            if batch.is_empty() {
                return;
            }
            let count = batch.len() as u64;
            let body = encoder.encode(mem::take(&mut batch), self.host.now(), self.host.wall());
            let exporter = Arc::clone(&self);
            let export = async move {
                exporter.export(body, count).await;
                drop(slot);
            };
            drop(self.host.spawn("trace-export", self.stop.track(export)));
        }
    }

    /// Collects the next batch. It stays empty only if the queue is empty after a stop, or has no senders.
    async fn fill(&self, batch: &mut Vec<FinishedSpan>, spans: &mut mpsc::Receiver<FinishedSpan>) {
        let mut due: Option<Mono> = None;
        while batch.len() < MAX_BATCH {
            let room = MAX_BATCH - batch.len();
            let until = due.unwrap_or_else(|| self.host.now());
            tokio::select! {
                biased;
                count = spans.recv_many(batch, room) => {
                    if count == 0 {
                        return;
                    }
                    due = due.or_else(|| Some(self.host.now() + BATCH_DELAY));
                }
                () = self.stop.requested() => return,
                () = self.host.sleep_until(until), if due.is_some() => return,
            }
        }
    }

    async fn export(&self, body: Bytes, count: u64) {
        let (lost, reason) = match self.send_with_retries(body).await {
            Ok(response) => {
                let partial =
                    ExportTraceServiceResponse::decode(response).ok().and_then(|it| it.partial_success);
                let rejected =
                    partial.map_or(0, |partial| u64::try_from(partial.rejected_spans).unwrap_or(0));
                (rejected.min(count), "the collector rejected some spans".to_owned())
            }
            Err(error) => (count, error.reason),
        };
        self.metrics.exported.inc_by(count - lost);
        self.metrics.dropped.inc_by(lost);
        if !self.is_failing.swap(lost > 0, Ordering::Relaxed) && lost > 0 {
            tracing::warn!(url = %self.url, error = %reason, "failed to export traces; dropping spans until the collector accepts them");
        }
    }

    async fn send_with_retries(&self, body: Bytes) -> Result<Bytes, ExportError> {
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let error = match self.host.timeout(REQUEST_TIMEOUT, (self.transport)(body.clone())).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(error)) => error,
                Err(_elapsed) => ExportError {
                    reason: "the collector did not respond in time".to_owned(),
                    retry_after: Some(Duration::ZERO),
                },
            };
            let Some((asked, delay)) = error.retry_after.zip(delays.next()) else { return Err(error) };
            if self.host.timeout(asked.clamp(delay, MAX_RETRY_AFTER), self.stop.requested()).await.is_ok() {
                return Err(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use opentelemetry_proto::tonic::collector::trace::v1::{
        ExportTracePartialSuccess, ExportTraceServiceRequest,
    };
    use runtime::StopHandle;

    use super::*;
    use crate::trace::{SpanRole, TraceContext, Tracer, node_resource};

    #[tokio::test(start_paused = true)]
    async fn five_thousand_spans_a_second_reach_a_collector_that_takes_a_second_to_respond() {
        let setup = ExportSetup::start(Duration::from_secs(1), |_number| Ok(Bytes::new()));
        for _tenth in 0..80 {
            setup.finish(500);
            setup.host.sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(setup.outcome(40_000).await, (40_000, 0));
        assert_eq!(setup.received.load(Ordering::SeqCst), 40_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_temporary_failure_is_retried_after_the_delay_that_the_collector_asks_for() {
        let busy = ExportError { reason: "503".to_owned(), retry_after: Some(Duration::from_secs(20)) };
        let setup = ExportSetup::start(Duration::ZERO, move |number| {
            if number == 0 { Err(busy.clone()) } else { Ok(Bytes::new()) }
        });
        let began = setup.host.now();
        setup.finish(3);
        assert_eq!(setup.outcome(3).await, (3, 0));
        assert!(setup.host.now().since(began) >= Duration::from_secs(20));
    }

    #[tokio::test(start_paused = true)]
    async fn spans_that_cannot_be_delivered_are_counted_after_a_bounded_number_of_requests() {
        for (latency, retry_after, requests) in [
            (Duration::ZERO, None, 1),
            (Duration::ZERO, Some(Duration::ZERO), 4),
            (REQUEST_TIMEOUT * 2, None, 4),
        ] {
            let error = ExportError { reason: "no".to_owned(), retry_after };
            let setup = ExportSetup::start(latency, move |_number| Err(error.clone()));
            setup.finish(1);
            assert_eq!(setup.outcome(1).await, (0, 1));
            assert_eq!(setup.received.load(Ordering::SeqCst), requests);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn spans_that_a_partial_success_rejects_count_as_dropped() {
        let partial = ExportTracePartialSuccess { rejected_spans: 2, error_message: String::new() };
        let response =
            Bytes::from(ExportTraceServiceResponse { partial_success: Some(partial) }.encode_to_vec());
        let setup = ExportSetup::start(Duration::ZERO, move |_number| Ok(response.clone()));
        setup.finish(5);
        assert_eq!(setup.outcome(5).await, (3, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_sends_the_queue_at_once() {
        let setup = ExportSetup::start(Duration::ZERO, |_number| Ok(Bytes::new()));
        let began = setup.host.now();
        setup.finish(2_500);
        setup.stopper.stop();
        assert_eq!(setup.outcome(2_500).await, (2_500, 0));
        assert!(setup.host.now().since(began) < BATCH_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_waits_for_a_slow_collector_and_retries_nothing() {
        let busy = ExportError { reason: "503".to_owned(), retry_after: Some(Duration::ZERO) };
        for (response, expected) in [(Ok(Bytes::new()), (3, 0)), (Err(busy), (0, 3))] {
            let setup = ExportSetup::start(Duration::from_secs(1), move |_number| response.clone());
            setup.finish(3);
            setup.stopper.finish(&setup.host).await;
            let TraceMetrics { exported, dropped, .. } = &setup.tracer.metrics;
            assert_eq!((exported.get(), dropped.get()), expected);
            assert_eq!(setup.received.load(Ordering::SeqCst), 3);
        }
    }

    struct ExportSetup {
        host: Host,
        tracer: Tracer,
        stopper: StopHandle,
        /// The spans in all requests, repeated ones included.
        received: Arc<AtomicUsize>,
    }

    impl ExportSetup {
        /// `respond` gets the number of the request, from 0.
        fn start(
            latency: Duration,
            respond: impl Fn(usize) -> Result<Bytes, ExportError> + Send + Sync + 'static,
        ) -> Self {
            let host = Host::real();
            let received = Arc::new(AtomicUsize::new(0));
            let requests = AtomicUsize::new(0);
            let clock = host.clone();
            let counted = Arc::clone(&received);
            let transport: SpanTransport = Box::new(move |body| {
                let request = ExportTraceServiceRequest::decode(body).unwrap();
                counted.fetch_add(request.resource_spans[0].scope_spans[0].spans.len(), Ordering::SeqCst);
                let response = respond(requests.fetch_add(1, Ordering::SeqCst));
                let clock = clock.clone();
                Box::pin(async move {
                    clock.sleep(latency).await;
                    response
                })
            });
            let node = node_resource("s", "1", "n", "eu", Vec::new());
            let (stopper, stop) = StopHandle::new();
            let tracer = Tracer::otlp(&host, transport, String::new(), &node, TraceMetrics::default(), &stop);
            Self { host, tracer, stopper, received }
        }

        fn finish(&self, spans: u64) {
            for span in 0..spans {
                self.tracer.finish(FinishedSpan {
                    context: TraceContext::root((1, span), true),
                    parent: None,
                    name: "chat".into(),
                    role: SpanRole::Server,
                    started: self.host.now(),
                    ended: self.host.now(),
                    attributes: Vec::new(),
                    error: None,
                });
            }
        }

        /// Waits until `spans` are accounted for, and returns how many were exported and dropped.
        async fn outcome(&self, spans: u64) -> (u64, u64) {
            let TraceMetrics { exported, dropped, .. } = &self.tracer.metrics;
            let waiting = async {
                while exported.get() + dropped.get() < spans {
                    self.host.sleep(Duration::from_millis(100)).await;
                }
            };
            self.host.timeout(Duration::from_secs(120), waiting).await.unwrap();
            (exported.get(), dropped.get())
        }
    }
}
