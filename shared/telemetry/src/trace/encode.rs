//! Turns finished spans into the OpenTelemetry SDK's span data, with wall-clock times, and encodes OTLP requests.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base::{Mono, WallMs};
use bytes::Bytes;
use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};
use prost::Message as _;

use super::FinishedSpan;

const WALL_CLOCK_RESOLUTION: Duration = Duration::from_millis(1);

/// The attributes of a node's resource, in the order in which they are sent.
const RESOURCE_KEYS: [&str; 4] = ["service.name", "service.version", "service.instance.id", "cloud.region"];

/// The resource that identifies a node. `service` is `portolan-edge` or `portolan-central`, and `more` adds or replaces
/// attributes. The SDK's detectors are not run, because they read the environment of the process.
pub fn node_resource(
    service: &str,
    version: &str,
    node: &str,
    region: &str,
    more: Vec<(String, String)>,
) -> Resource {
    let pairs = RESOURCE_KEYS.into_iter().zip([service, version, node, region]);
    let own = pairs.map(|(key, value)| KeyValue::new(key, value.to_owned()));
    Resource::builder_empty()
        .with_attributes(own.chain(more.into_iter().map(|(key, value)| KeyValue::new(key, value))))
        .build()
}

/// Encodes the spans of one node.
#[derive(Debug)]
pub(super) struct SpanEncoder {
    resource: ResourceAttributesWithSchema,
    scope: InstrumentationScope,
    clock: WallClockAnchor,
}

impl SpanEncoder {
    pub(super) fn new(node: &Resource, now: Mono, wall: WallMs) -> Self {
        let mut resource = ResourceAttributesWithSchema::from(node);
        // The SDK keeps the attributes in a hash map, whose order differs from run to run.
        resource.attributes.0.sort_by_cached_key(|pair| {
            (RESOURCE_KEYS.iter().position(|key| *key == pair.key), pair.key.clone())
        });
        Self {
            resource,
            scope: InstrumentationScope::builder("portolan").build(),
            clock: WallClockAnchor::read(now, wall),
        }
    }

    /// The body of an export request. `now` and `wall` are one reading of both clocks.
    pub(super) fn encode(&mut self, spans: Vec<FinishedSpan>, now: Mono, wall: WallMs) -> Bytes {
        self.clock = self.clock.resynced(now, wall);
        let spans = spans.into_iter().map(|span| self.span_data(span)).collect();
        let resource_spans = group_spans_by_resource_and_scope(spans, &self.resource);
        ExportTraceServiceRequest { resource_spans }.encode_to_vec().into()
    }

    fn span_data(&self, span: FinishedSpan) -> SpanData {
        let ids = span.context;
        let error_type = span.error.map(|code| ("error.type", code.into()));
        let flags = TraceFlags::default().with_sampled(ids.sampled);
        let attributes = span.attributes.into_iter().chain(error_type);
        SpanData {
            span_context: SpanContext::new(ids.trace.into(), ids.span.into(), flags, false, TraceState::NONE),
            parent_span_id: span.parent.map_or(SpanId::INVALID, SpanId::from),
            parent_span_is_remote: span.role == SpanKind::Server,
            span_kind: span.role,
            name: span.name,
            start_time: self.clock.system_time(span.started),
            end_time: self.clock.system_time(span.ended),
            attributes: attributes.map(|(key, value)| KeyValue::new(key, value)).collect(),
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status: span.error.map_or(Status::Unset, Status::error),
            instrumentation_scope: self.scope.clone(),
        }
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

    fn system_time(self, instant: Mono) -> SystemTime {
        UNIX_EPOCH.checked_add(self.since_epoch(instant)).unwrap_or(UNIX_EPOCH)
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry::{Array, Value};
    use opentelemetry_proto::tonic::trace::v1::{span, status};
    use opentelemetry_proto::transform::common::tonic::Attributes;

    use super::*;
    use crate::trace::TraceContext;

    #[test]
    fn one_reading_of_the_clock_serves_until_the_wall_clock_steps() {
        let at = |ms: u64| Mono::from_nanos(ms * 1_000_000);
        let clock = WallClockAnchor::read(at(10), WallMs::from_millis(1_000));
        assert_eq!(clock.since_epoch(at(4)), Duration::from_millis(994));
        assert_eq!(clock.resynced(at(500), WallMs::from_millis(1_490)), clock);
        let stepped = clock.resynced(at(500), WallMs::from_millis(9_000));
        assert_eq!(stepped.since_epoch(at(500)), Duration::from_millis(9_000));
    }

    #[test]
    fn a_request_has_the_released_bytes() {
        let node = node_resource("s", "1", "n", "eu", Vec::new());
        let now = Mono::from_nanos(5_000);
        let wall = WallMs::from_millis(1_700_000_000_000);
        let span = |role, parent, error| FinishedSpan {
            context: TraceContext { trace: 0x0102, span: 0x03, sampled: true },
            parent,
            name: "chat m".into(),
            role,
            started: Mono::from_nanos(4_001),
            ended: now,
            attributes: vec![
                ("text", "a".into()),
                ("texts", Value::Array(Array::String(vec!["stop".into()]))),
                ("integer", Value::I64(-2)),
                ("float", Value::F64(0.5)),
                ("flag", Value::Bool(false)),
            ],
            error,
        };
        let spans = vec![
            span(SpanKind::Server, None, None),
            span(SpanKind::Client, Some(4), Some("upstream_cut")),
            span(SpanKind::Internal, Some(5), None),
        ];
        let body = SpanEncoder::new(&node, now, wall).encode(spans, now, wall);
        assert_eq!(body, include_bytes!("../../golden/spans.otlp").as_slice());
    }

    #[test]
    fn a_failed_span_has_its_ids_times_status_and_error_type() {
        let node = node_resource("s", "1", "n", "eu", Vec::new());
        let now = Mono::from_nanos(5_000);
        let wall = WallMs::from_millis(1);
        let span = FinishedSpan {
            context: TraceContext { trace: 0x0102, span: 0x03, sampled: true },
            parent: Some(0x04),
            name: "chat m".into(),
            role: SpanKind::Client,
            started: Mono::from_nanos(4_000),
            ended: now,
            attributes: Vec::new(),
            error: Some("upstream_timeout"),
        };
        let body = SpanEncoder::new(&node, now, wall).encode(vec![span], now, wall);
        let request = ExportTraceServiceRequest::decode(body).unwrap();
        let span = &request.resource_spans[0].scope_spans[0].spans[0];
        assert_eq!(
            (span.trace_id[14], span.trace_id[15], span.span_id[7], span.parent_span_id[7]),
            (1, 2, 3, 4)
        );
        assert_eq!((span.start_time_unix_nano, span.end_time_unix_nano), (999_000, 1_000_000));
        assert_eq!(
            (span.kind(), span.status.as_ref().unwrap().code()),
            (span::SpanKind::Client, status::StatusCode::Error)
        );
        assert_eq!(span.attributes, Attributes::from([KeyValue::new("error.type", "upstream_timeout")]).0);
    }
}
