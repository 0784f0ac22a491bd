//! The background span exporter: converts spans to wall-clock time and sends them in batches, off the request path.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base::{Mono, WallMs};
use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanExporter as _, SpanLinks};
use prometheus_client::metrics::counter::Counter;
use runtime::{Host, StopToken};
use tokio::sync::mpsc;

use super::{FinishedSpan, SpanRole};

/// Maximum spans per export.
const MAX_BATCH: usize = 512;
/// How long spans accumulate before an export.
const BATCH_DELAY: Duration = Duration::from_secs(1);
const WALL_CLOCK_RESOLUTION: Duration = Duration::from_millis(1);

pub(super) async fn run(
    host: Host,
    exporter: SpanExporter,
    mut spans: mpsc::Receiver<FinishedSpan>,
    stop: StopToken,
    dropped: Counter,
) {
    let scope = InstrumentationScope::builder("portolan").build();
    let mut clock = WallClockAnchor::read(host.now(), host.wall());
    let mut failing = false;
    while let Some(first) = next(&mut spans, &stop).await {
        clock = clock.resynced(host.now(), host.wall());
        let mut batch = vec![data(first, &scope, clock)];
        host.sleep(BATCH_DELAY).await;
        while let Some(more) = (batch.len() < MAX_BATCH).then(|| spans.try_recv().ok()).flatten() {
            batch.push(data(more, &scope, clock));
        }
        let lost = batch.len();
        match exporter.export(batch).await {
            Ok(()) => failing = false,
            Err(error) => {
                dropped.inc_by(lost as u64);
                if !failing {
                    tracing::warn!(%error, "failed to export traces; dropping spans until the collector responds");
                }
                failing = true;
            }
        }
    }
}

async fn next(spans: &mut mpsc::Receiver<FinishedSpan>, stop: &StopToken) -> Option<FinishedSpan> {
    tokio::select! {
        biased;
        span = spans.recv() => span,
        () = stop.requested() => spans.try_recv().ok(),
    }
}

/// Converts monotonic instants to wall time. One reading is reused while it agrees with the wall clock, so a node's
/// spans keep their order and spacing to the microsecond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct WallClockAnchor {
    at: Mono,
    wall: Duration,
}

impl WallClockAnchor {
    const fn read(now: Mono, wall: WallMs) -> Self {
        Self { at: now, wall: Duration::from_millis(wall.as_millis()) }
    }

    /// Returns this anchor, or a new one if the wall clock has drifted or jumped.
    fn resynced(self, now: Mono, wall: WallMs) -> Self {
        let fresh = Self::read(now, wall);
        if self.since_epoch(now).abs_diff(fresh.wall) <= WALL_CLOCK_RESOLUTION { self } else { fresh }
    }

    const fn since_epoch(self, instant: Mono) -> Duration {
        if instant.as_nanos() < self.at.as_nanos() {
            self.wall.saturating_sub(self.at.since(instant))
        } else {
            self.wall.saturating_add(instant.since(self.at))
        }
    }

    fn time(self, instant: Mono) -> SystemTime {
        UNIX_EPOCH + self.since_epoch(instant)
    }
}

fn data(span: FinishedSpan, scope: &InstrumentationScope, clock: WallClockAnchor) -> SpanData {
    let flags = if span.context.sampled { TraceFlags::SAMPLED } else { TraceFlags::default() };
    SpanData {
        span_context: SpanContext::new(
            TraceId::from(span.context.trace),
            SpanId::from(span.context.span),
            flags,
            false,
            TraceState::default(),
        ),
        parent_span_id: span.parent.map_or(SpanId::INVALID, SpanId::from),
        parent_span_is_remote: span.role == SpanRole::Server,
        span_kind: match span.role {
            SpanRole::Server => SpanKind::Server,
            SpanRole::Client => SpanKind::Client,
            SpanRole::Internal => SpanKind::Internal,
        },
        name: span.name.into(),
        start_time: clock.time(span.started),
        end_time: clock.time(span.ended),
        attributes: span.attributes.into_iter().map(|(key, value)| KeyValue::new(key, value)).collect(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: span.error.map_or(Status::Unset, Status::error),
        instrumentation_scope: scope.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_reading_of_the_clock_serves_until_the_wall_clock_steps() {
        let at = |ms: u64| Mono::from_nanos(ms * 1_000_000);
        let clock = WallClockAnchor::read(at(10), WallMs::from_millis(1_000));
        assert_eq!(clock.since_epoch(at(4)), Duration::from_millis(994));
        assert_eq!(clock.resynced(at(500), WallMs::from_millis(1_490)), clock);
        let stepped = clock.resynced(at(500), WallMs::from_millis(9_000));
        assert_eq!(stepped.since_epoch(at(500)), Duration::from_millis(9_000));
    }
}
