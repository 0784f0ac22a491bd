//! Distributed tracing across client, edge, peer, central and upstream, with W3C Trace Context (level 1, `traceparent`)
//! and OTLP export. Each span is built once, when its work ends, from timestamps that the node keeps anyway.
//!
//! A propagated `traceparent` always names a span that exists. A node that traces a call sends its own span. A node
//! that does not (no collector, or not sampled) passes on the header that it received.

mod encode;
mod export;
mod sampling;

use std::borrow::Cow;
use std::fmt;

use base::{Mono, Tokens, Usage};
use opentelemetry::Value;
use opentelemetry::trace::SpanKind;
use opentelemetry_sdk::Resource;
use runtime::{Host, StopToken};
use tokio::sync::mpsc;

use crate::metrics::TraceMetrics;
pub use encode::node_resource;
pub use export::{ExportError, SpanTransport};
pub use sampling::TraceSampler;

/// Maximum spans queued for the exporter. Further spans are dropped and counted.
const QUEUE_CAPACITY: usize = 16_384;

/// The trace id, span id and sampling flag of a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// The trace id; never zero.
    pub trace: u128,
    /// The span id; never zero.
    pub span: u64,
    /// Whether the trace is exported.
    pub sampled: bool,
}

impl TraceContext {
    /// Parses a `traceparent` header (W3C Trace Context §3.2). Returns `None` if it is malformed, which starts a new
    /// trace.
    pub fn parse(header: &str) -> Option<Self> {
        let mut parts = header.trim().splitn(5, '-');
        let version = parts.next()?;
        let trace = parts.next()?;
        let span = parts.next()?;
        let flags = parts.next()?;
        let lower = |text: &str| text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
        let sizes = version.len() == 2 && trace.len() == 32 && span.len() == 16 && flags.len() == 2;
        if !sizes || ![version, trace, span, flags].into_iter().all(lower) || version == "ff" {
            return None;
        }
        if version == "00" && parts.next().is_some() {
            return None;
        }
        let trace = u128::from_str_radix(trace, 16).ok().filter(|id| *id != 0)?;
        let span = u64::from_str_radix(span, 16).ok().filter(|id| *id != 0)?;
        let sampled = u8::from_str_radix(flags, 16).ok()? & 1 == 1;
        Some(Self { trace, span, sampled })
    }

    /// Starts a new trace. `random` supplies both ids.
    pub fn root(random: (u128, u64), sampled: bool) -> Self {
        Self { trace: random.0.max(1), span: random.1.max(1), sampled }
    }

    /// Creates a child span.
    pub fn child(self, random: u64) -> Self {
        Self { span: random.max(1), ..self }
    }

    /// The `n`th child span. Its id is derived from this span's id (splitmix64), so it is known before the work starts
    /// and need not be stored.
    pub fn nth(self, n: u16) -> Self {
        let mixed = self.span.wrapping_add(0x9E37_79B9_7F4A_7C15_u64.wrapping_mul(u64::from(n) + 1));
        let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        self.child(mixed ^ (mixed >> 31))
    }
}

impl fmt::Display for TraceContext {
    /// Formats the `traceparent` header.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = *b"00-00000000000000000000000000000000-0000000000000000-00";
        text[3..35].copy_from_slice(&base::Hex128(self.trace).digits());
        text[36..52].copy_from_slice(&base::Hex128(self.span.into()).digits()[16..]);
        text[54] += u8::from(self.sampled);
        f.write_str(str::from_utf8(&text).map_err(|_ascii| fmt::Error)?)
    }
}

/// Whether a span handles a request, sends one, or is work within a node.
pub type SpanRole = SpanKind;

/// The names of the usage that an upstream reported. Backends add these up, so only the inference span has them.
pub const REPORTED_USAGE: [&str; 5] = [
    "gen_ai.usage.input_tokens",
    "gen_ai.usage.output_tokens",
    "gen_ai.usage.cache_read.input_tokens",
    "gen_ai.usage.cache_creation.input_tokens",
    "gen_ai.usage.reasoning.output_tokens",
];
/// The names of the usage that a request was billed.
pub const BILLED_USAGE: [&str; 5] = [
    "portolan.usage.input_tokens",
    "portolan.usage.output_tokens",
    "portolan.usage.cache_read.input_tokens",
    "portolan.usage.cache_creation.input_tokens",
    "portolan.usage.reasoning.output_tokens",
];

/// The attributes of `usage` under `names`. The counts of cached and reasoning tokens are left out if they are zero.
pub fn usage_attributes(
    names: [&'static str; 5],
    usage: &Usage,
) -> impl Iterator<Item = (&'static str, Value)> + use<> {
    let [input, output, cached, written, reasoning] = names;
    let totals = [(input, usage.input), (output, usage.output)];
    let parts = [(cached, usage.cached_input), (written, usage.cache_write), (reasoning, usage.reasoning)];
    let counts = totals.into_iter().chain(parts.into_iter().filter(|(_name, tokens)| *tokens != Tokens(0)));
    counts.map(|(name, tokens)| (name, Value::I64(i64::try_from(tokens.0).unwrap_or(i64::MAX))))
}

/// A completed span on the node's monotonic clock. The exporter turns it into the SDK's span data, off the request path.
#[derive(Clone, Debug)]
pub struct FinishedSpan {
    pub context: TraceContext,
    /// The parent's span id.
    pub parent: Option<u64>,
    /// A low-cardinality name.
    pub name: Cow<'static, str>,
    pub role: SpanRole,
    pub started: Mono,
    pub ended: Mono,
    /// Attributes, named by OpenTelemetry's conventions.
    pub attributes: Vec<(&'static str, Value)>,
    /// The error code, if the work failed. It becomes the status and the attribute `error.type`.
    pub error: Option<&'static str>,
}

/// Queues finished spans for export, or drops them if there is no exporter. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tracer {
    queue: Option<mpsc::Sender<FinishedSpan>>,
    metrics: TraceMetrics,
}

impl Tracer {
    /// Creates a tracer that exports through `transport` until `stop`. `url` names the collector in the log.
    pub fn otlp(
        host: &Host,
        transport: SpanTransport,
        url: String,
        node: &Resource,
        metrics: TraceMetrics,
        stop: &StopToken,
    ) -> Self {
        let (tracer, spans) = Self::queue(metrics.clone());
        let exporter = export::SpanExporter::new(host, transport, url, metrics, stop.clone());
        let encoder = encode::SpanEncoder::new(node, host.now(), host.wall());
        drop(host.spawn("traces", stop.track(exporter.run(encoder, spans))));
        tracer
    }

    /// Creates a tracer that delivers spans to the returned channel.
    pub fn queue(metrics: TraceMetrics) -> (Self, mpsc::Receiver<FinishedSpan>) {
        let (queue, spans) = mpsc::channel(QUEUE_CAPACITY);
        (Self { queue: Some(queue), metrics }, spans)
    }

    /// Whether there is an exporter.
    pub const fn is_enabled(&self) -> bool {
        self.queue.is_some()
    }

    /// Whether the spans of this trace are exported.
    pub const fn is_exported(&self, context: TraceContext) -> bool {
        self.is_enabled() && context.sampled
    }

    /// Parses a `traceparent` header. Returns `None` unless the trace is sampled and there is an exporter.
    pub fn sampled_context(&self, header: Option<&str>) -> Option<TraceContext> {
        let header = header.filter(|_header| self.is_enabled())?;
        TraceContext::parse(header).filter(|context| context.sampled)
    }

    /// Queues a finished span without blocking.
    pub fn finish(&self, span: FinishedSpan) {
        if let Some(queue) = self.queue.as_ref().filter(|_| span.context.sampled)
            && queue.try_send(span).is_err()
        {
            self.metrics.dropped.inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_traceparent_reads_back_and_a_malformed_one_starts_anew() {
        let header = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let context = TraceContext::parse(header).unwrap();
        assert!(context.sampled);
        assert_eq!(context.to_string(), header);
        assert_eq!(context.child(5).trace, context.trace);
        for bad in [
            "",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-more",
        ] {
            assert_eq!(TraceContext::parse(bad), None, "{bad}");
        }
        let children: BTreeSet<_> =
            (0..4).flat_map(|n| [context.nth(n), context.nth(n).nth(0)]).map(|one| one.span).collect();
        assert_eq!((children.len(), context.nth(3)), (8, TraceContext::parse(header).unwrap().nth(3)));
        assert!(
            TraceContext::parse("01-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-more").is_some()
        );
    }

    #[test]
    fn a_mutated_traceparent_is_refused_or_reads_back() {
        fuzzing::check_text(&["01-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-more"], |header| {
            let Some(context) = TraceContext::parse(header) else { return };
            assert!(header.contains(&format!("-{:032x}-{:016x}-", context.trace, context.span)));
            assert_eq!(TraceContext::parse(&context.to_string()), Some(context));
        });
    }
}
