//! Distributed tracing across client, edge, peer, central and upstream, with W3C Trace Context (level 1, `traceparent`)
//! and OTLP export. Each span is built once, when its work ends, from timestamps that the node keeps anyway.
//!
//! A propagated `traceparent` always names a span that exists. A node that traces a call sends its own span. A node
//! that does not (no collector, or not sampled) passes on the header that it received.

mod encode;
mod export;

use std::borrow::Cow;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{Mono, Tokens, Usage};
use opentelemetry::Value;
use opentelemetry::trace::SpanKind;
use opentelemetry_sdk::Resource;
use runtime::{Host, StopToken};
use tokio::sync::mpsc;

use crate::metrics::TraceMetrics;

pub use encode::node_resource;
pub use export::{ExportError, SpanTransport};

/// Maximum spans queued for the exporter. Further spans are dropped and counted.
const QUEUE_CAPACITY: usize = 16_384;
/// Shares are in millionths.
const ALL: u64 = 1_000_000;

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

/// Decides which new traces are exported. It takes no lock, so its rate is approximate at the turn of a second. Under load
/// it skips whole traces, so that the exporter need not drop single spans.
#[derive(Debug, Default)]
pub struct TraceSampler {
    per_mille: u16,
    max_per_s: Option<u32>,
    /// The second of the monotonic clock that `current` counts.
    second: AtomicU64,
    /// Requests that `per_mille` selected in that second.
    current: AtomicU64,
    /// The same for the second before it.
    previous: AtomicU64,
}

impl TraceSampler {
    /// A sampler that selects `per_mille` of all requests, and of those about `max_per_s` a second at most.
    pub fn new(per_mille: u16, max_per_s: Option<u32>) -> Self {
        Self { per_mille, max_per_s, ..Self::default() }
    }

    /// Whether to export a new trace. `random` is uniformly distributed.
    pub fn sample(&self, tracer: &Tracer, random: u64, now: Mono) -> bool {
        let Some(queue) = &tracer.queue else { return false };
        if random % 1_000 >= u64::from(self.per_mille) {
            return false;
        }
        let share = self.rate_share(now).min(queue_share(queue.capacity()));
        let is_sampled = random / 1_000 % ALL < share;
        if !is_sampled {
            tracer.metrics.skipped.inc();
        }
        is_sampled
    }

    /// Counts a request, and returns the share that keeps the recent rate at the limit.
    fn rate_share(&self, now: Mono) -> u64 {
        let Some(limit) = self.max_per_s else { return ALL };
        let second = now.since(Mono::ZERO).as_secs();
        let last = self.second.fetch_max(second, Ordering::Relaxed);
        if last < second {
            let counted = self.current.swap(0, Ordering::Relaxed);
            self.previous.store(if last + 1 == second { counted } else { 0 }, Ordering::Relaxed);
        }
        let rate =
            (self.current.fetch_add(1, Ordering::Relaxed) + 1).max(self.previous.load(Ordering::Relaxed));
        u64::from(limit) * ALL / rate
    }
}

/// The share for a queue with room for `free` spans. It falls from all at a quarter full to none at three quarters,
/// which leaves the rest to traces that have begun.
fn queue_share(free: usize) -> u64 {
    let quarter = QUEUE_CAPACITY as u64 / 4;
    (free as u64).saturating_sub(quarter) * ALL / (2 * quarter)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::metrics::TraceMetrics;
    use crate::trace::{FinishedSpan, SpanRole, TraceContext};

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

    #[test]
    fn the_configured_share_applies_while_the_load_is_low() {
        let (tracer, _spans) = Tracer::queue(TraceMetrics::default());
        assert_eq!(sampled(&TraceSampler::new(1_000, Some(2_000)), &tracer, 0, 2_000), 2_000);
        assert_eq!(sampled(&TraceSampler::new(0, None), &tracer, 0, 2_000), 0);
        assert!((900..1_100).contains(&sampled(&TraceSampler::new(100, None), &tracer, 0, 10_000)));
        assert_eq!(tracer.metrics.skipped.get(), 0);
        assert_eq!(sampled(&TraceSampler::new(1_000, None), &Tracer::default(), 0, 10), 0);
    }

    #[test]
    fn the_share_follows_the_request_rate_down_and_up() {
        let (tracer, _spans) = Tracer::queue(TraceMetrics::default());
        let sampler = TraceSampler::new(1_000, Some(500));
        assert!(sampled(&sampler, &tracer, 0, 10_000) < 2_500);
        assert!((400..600).contains(&sampled(&sampler, &tracer, 1, 10_000)));
        assert_eq!(sampled(&sampler, &tracer, 3, 400), 400);
    }

    #[test]
    fn a_stalled_exporter_makes_the_sampler_skip_traces_before_any_span_is_dropped() {
        let (tracer, spans) = Tracer::queue(TraceMetrics::default());
        let sampler = TraceSampler::new(1_000, None);
        for random in randoms(40_000).filter(|random| sampler.sample(&tracer, *random, Mono::ZERO)) {
            for child in 0..3 {
                tracer.finish(FinishedSpan {
                    context: TraceContext::root((1, random), true).nth(child),
                    parent: None,
                    name: "chat".into(),
                    role: SpanRole::Server,
                    started: Mono::ZERO,
                    ended: Mono::ZERO,
                    attributes: Vec::new(),
                    error: None,
                });
            }
        }
        assert_eq!(tracer.metrics.dropped.get(), 0);
        assert_eq!(tracer.metrics.skipped.get() + spans.len() as u64 / 3, 40_000);
        assert!(spans.len() > QUEUE_CAPACITY / 2);
    }

    fn sampled(sampler: &TraceSampler, tracer: &Tracer, second: u64, requests: u16) -> usize {
        let now = Mono::from_nanos(second * 1_000_000_000);
        randoms(requests).filter(|random| sampler.sample(tracer, *random, now)).count()
    }

    fn randoms(count: u16) -> impl Iterator<Item = u64> {
        (0..count).map(|n| TraceContext::root((1, 1), true).nth(n).span)
    }
}
