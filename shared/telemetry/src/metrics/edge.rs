//! An edge's metrics.

use std::sync::OnceLock;
use std::time::Duration;

use base::{Amount, Code, ModelName, Name, NanoUsd, Priority, TenantName, Tokens};
use wire::catalog::Operation;
use wire::ledger::{Outcome, Usage};

use super::queue::BATCH_SIZES;
use super::{
    AcmeMetrics, CacheMetrics, CertificateMetrics, ContinuationMetrics, Counter, DiskMetrics, EPOCH,
    FloatGauge, Gauge, GeoMetrics, GuardrailMetrics, Histogram, KeyMetrics, LINK_RTT_SECONDS, LinkMetrics,
    McpMetrics, MetricsExporter, NODE_CERTIFICATE_EXPIRY, PromptCacheMetrics, ProviderFamilies,
    QualityFamilies, QueueMetrics, RecallMetrics, ReuseMetrics, RolloutMetrics, RuleMetrics, SECONDS,
    ShadowMetrics, SharedLimitMetrics, SteeringMetrics, StoreMetrics, TraceMetrics, UnknownUsageMetrics,
    metrics, signed,
};

/// Buckets around 1. A mean outside 0.85 to 1.15 is reported as deviating.
const RATIOS: fn() -> Histogram =
    || Histogram::new([0.5, 0.7, 0.85, 0.9, 0.95, 0.98, 1.02, 1.05, 1.1, 1.15, 1.3, 1.5, 2.0]);

/// The model label for calls without a model. It is not a valid model name.
const NO_MODEL: &str = "(none)";

const OUTCOMES: [(Outcome, &str); 5] = [
    (Outcome::Complete, "complete"),
    (Outcome::CallerGone, "caller_gone"),
    (Outcome::Cut, "cut"),
    (Outcome::Failed, "failed"),
    (Outcome::Lost, "lost"),
];

/// How an attempt reaches its upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum AttemptPath {
    /// A replica of the edge's own region.
    Local,
    /// A peer region's edge.
    Peer,
    /// Central, which holds the provider's credential.
    Relay,
    /// A provider that the edge calls itself.
    Direct,
}

impl AttemptPath {
    /// The path's name in labels and records.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

metrics! {
    /// All metrics of an edge. Cheap to clone.
    pub struct EdgeMetrics {
        rejections: Counter[code] = "portolan_rejections",
            "Calls that got an error response from the gateway, by code";
        calls: Counter[model, operation, outcome] = "portolan_calls",
            "Finished calls, by model, operation and outcome";
        tenant_calls: Counter[tenant, outcome] = "portolan_tenant_calls",
            "Finished calls, by tenant and outcome";
        refusals: Counter[level, what] = "portolan_refusals",
            "Calls rejected by a limit or a budget, by its level (node, tenant, app, key, scenario, \
             user, model, provider) and the exhausted resource (a rate, concurrency, streams, queue, \
             budget, credit)";
        idempotency: Counter[event] = "portolan_idempotency",
            "Calls with an idempotency key, by event (claimed, local, replayed, unreported)";
        jwt_verifications: Counter[result] = "portolan_jwt_verifications",
            "Clients' JWTs that were not in the cache, by result (ok, or the reason for the refusal)";
        call_seconds: Histogram(SECONDS)[model] = "portolan_call_seconds",
            "Time from the first request byte to the last response byte, in seconds, by model";
        first_byte: Histogram(SECONDS)[model] = "portolan_first_byte_seconds",
            "Time to the first response byte (for streams, TTFT), in seconds, by model";
        chunk_gap: Histogram(SECONDS)[model] = "portolan_longest_chunk_gap_seconds",
            "Longest time between two chunks of a stream, in seconds, by model";
        tokens: Counter[model, kind] = "portolan_tokens",
            "Tokens settled, by model and kind (input, cached, output)";
        input_ratio: Histogram(RATIOS)[model] = "portolan_input_ratio",
            "Ratio of a call's counted or estimated input tokens to those that its upstream reported, by \
             model";
        input_deviates: Gauge[model] = "portolan_input_deviates",
            "1 while the token-weighted input ratio over an hour is more than 15 % off, 0 otherwise, by \
             model";
        tenant_tokens: Counter[tenant] = "portolan_tenant_tokens", "Tokens settled, by tenant";
        tenant_input: Counter[tenant, kind] = "portolan_tenant_input_tokens",
            "Input tokens settled, by tenant and kind (input, which includes cached; cached)";
        cost: Counter[model] = "portolan_cost_nanousd", "Money charged in billionths of a dollar, by model";
        tenant_cost: Counter[tenant] = "portolan_tenant_cost_nanousd",
            "Money charged in billionths of a dollar, by tenant";
        attempts: Counter[path, result] = "portolan_attempts",
            "Attempts at targets, by path (local, peer, relay, direct) and result";
        overhead: Counter[path] = "portolan_overhead_attempts",
            "Failed attempts that their upstream may bill, by path";
        lease_waits: Counter[result] = "portolan_lease_waits",
            "Calls that had to wait for credit, by result (granted, refused)";
        lease_granted: Gauge[budget] = "portolan_lease_granted",
            "Credit granted to this edge in the current window, in the budget's unit, by budget";
        lease_spent: Gauge[budget] = "portolan_lease_spent",
            "Credit this edge spent in the current window, in the budget's unit, by budget";
        lease_held: Gauge[budget] = "portolan_lease_held",
            "Credit held by calls in progress, in the budget's unit, by budget";
        replica_memory: FloatGauge[model] = "portolan_replica_memory_ratio",
            "The highest KV cache or GPU memory utilization that a model's replicas in this region \
             report, from 0 to 1, by model";
        pub providers: ProviderFamilies;
        pub quality: QualityFamilies;
        pub certificates: CertificateMetrics;
        pub recalls: RecallMetrics;
        pub geo: GeoMetrics;
        pub steering: SteeringMetrics;
        pub keys: KeyMetrics;
        pub link: LinkMetrics;
        pub shared_limits: SharedLimitMetrics;
        pub store: StoreMetrics;
        pub continuations: ContinuationMetrics;
        pub mcp: McpMetrics;
        pub guardrails: GuardrailMetrics;
        pub reuse: ReuseMetrics;
        pub cache: CacheMetrics;
        pub prompt_cache: PromptCacheMetrics;
        pub unknown_usage: UnknownUsageMetrics;
        pub shadow: ShadowMetrics;
        pub rules: RuleMetrics;
        pub rollouts: RolloutMetrics;
        pub acme: AcmeMetrics;
        link_rtt: FloatGauge[node] = LINK_RTT_SECONDS.name, LINK_RTT_SECONDS.help;
        connections: Gauge[version] = "portolan_connections", "Open client connections, by HTTP version";
        queue_depth: Gauge[queue, priority] = "portolan_queue_depth",
            "Queued calls, by queue (server: waiting for a model server; limit: waiting for a limit) and \
             priority";
        pub withdrawn: Gauge = "portolan_edge_withdrawn",
            "1 while this edge is not ready because another edge of its region can serve what it cannot";
        queue_shed: Counter[queue] = "portolan_queue_shed",
            "Calls that a queue dropped because it was overloaded or full, by queue (server, start, limit; guard: \
             waiting for an external guard; cpu: waiting for the node's processors)";
        queue_wait: Histogram(SECONDS)[queue, priority] = "portolan_queue_wait_seconds",
            "Time that served calls spent queued, in seconds, by queue and priority";
        batch_sizes: Histogram(BATCH_SIZES) = "portolan_micro_batch_calls",
            "Calls in each upstream request that this node joined from two or more";
        pub in_flight: Gauge = "portolan_calls_in_flight", "Calls in progress";
        pub streams: Gauge = "portolan_streams_in_flight", "Streamed calls in progress";
        pub unsettled_drops: Counter = "portolan_unsettled_drops",
            "Holds that were dropped without a settlement and charged in full";
        pub records_dropped: Counter = "portolan_records_dropped",
            "Call records dropped because their sink could not keep up";
        pub traces: TraceMetrics;
        pub instances_ejected: Gauge = "portolan_upstreams_out",
            "Model servers ejected by their circuit breaker";
        pub tokenizers_missing: Gauge = "portolan_tokenizers_missing",
            "Tokenizers that models reference and this node lacks, so that their calls are bounded by \
             byte count; see `portolan status` and the log for the cause and the fix";
        pub disk: DiskMetrics;
        pub spool_pending: Gauge = "portolan_spool_pending", "Receipts not yet applied by central";
        pub epoch: Gauge = EPOCH.name, EPOCH.help;
        pub certificate_expiry: Gauge = NODE_CERTIFICATE_EXPIRY.name, NODE_CERTIFICATE_EXPIRY.help;
        pub config_age: Gauge = "portolan_config_age_seconds",
            "Time since central last confirmed the configuration, in seconds";
    }
    state {
        exporter: OnceLock<MetricsExporter>;
        answered_by_path: [OnceLock<Counter>; 4];
    }
}

impl EdgeMetrics {
    /// Creates all metrics.
    pub fn new() -> Self {
        Self::default()
    }

    /// The exporter that serves scrapes.
    pub fn exporter(&self) -> &MetricsExporter {
        self.exporter.get_or_init(|| {
            // Every code starts at zero, so that a rate includes its first error.
            for code in Code::ALL {
                self.rejections.with_static([code.as_str()]);
            }
            MetricsExporter::new(|registry| self.register(registry))
        })
    }

    /// Handles for one model and operation; resolve them when configuration changes.
    pub fn model(&self, model: &ModelName, operation: Operation) -> ModelMetrics {
        self.model_by_name(model.as_str(), operation)
    }

    /// Handles for calls that resolved to no configured model.
    pub fn no_model(&self, operation: Operation) -> ModelMetrics {
        self.model_by_name(NO_MODEL, operation)
    }

    fn model_by_name(&self, model: &str, operation: Operation) -> ModelMetrics {
        let calls =
            OUTCOMES.map(|(outcome, text)| (outcome, self.calls.with([model, operation.as_str(), text])));
        let tokens = |kind: &str| self.tokens.with([model, kind]);
        ModelMetrics {
            quality: self.quality.model(model),
            calls,
            call_seconds: self.call_seconds.with([model]),
            first_byte: self.first_byte.with([model]),
            chunk_gap: self.chunk_gap.with([model]),
            input: tokens("input"),
            cached: tokens("cached"),
            output: tokens("output"),
            input_ratio: self.input_ratio.with([model]),
            input_deviates: self.input_deviates.with([model]),
            cost: self.cost.with([model]),
        }
    }

    /// Handles for one tenant; resolve them when configuration changes.
    pub fn tenant(&self, tenant: &TenantName) -> TenantMetrics {
        let calls =
            OUTCOMES.map(|(outcome, text)| (outcome, self.tenant_calls.with([tenant.as_str(), text])));
        TenantMetrics {
            calls,
            tokens: self.tenant_tokens.with([tenant.as_str()]),
            input: self.tenant_input.with([tenant.as_str(), "input"]),
            cached: self.tenant_input.with([tenant.as_str(), "cached"]),
            cost: self.tenant_cost.with([tenant.as_str()]),
        }
    }

    /// Gauges of one budget's lease; resolve them when configuration changes.
    pub fn budget(&self, budget: &Name) -> BudgetGauges {
        let one = [budget.as_str()];
        BudgetGauges {
            granted: self.lease_granted.with(one),
            spent: self.lease_spent.with(one),
            held: self.lease_held.with(one),
        }
    }

    /// Removes the gauges of a deleted budget.
    pub fn remove_budget(&self, budget: &Name) {
        for gauge in [&self.lease_granted, &self.lease_spent, &self.lease_held] {
            gauge.remove([budget.as_str()]);
        }
    }

    /// Counts a JWT that was not known. `result` is from a closed list.
    pub fn record_token(&self, result: &'static str) {
        self.jwt_verifications.with_static([result]).inc();
    }

    /// Counts an idempotency event. `event` is from a closed list.
    pub fn idempotency(&self, event: &'static str) {
        self.idempotency.with_static([event]).inc();
    }

    /// Counts an error response that the gateway generated.
    pub fn record_rejection(&self, code: Code) {
        self.rejections.with_static([code.as_str()]).inc();
    }

    /// Counts a call rejected by a limit or budget at `level` for lack of `what`. Both are from closed lists.
    pub fn record_refusal(&self, level: &'static str, what: &'static str) {
        self.refusals.with_static([level, what]).inc();
    }

    /// Counts a finished attempt under `ok` or its error code.
    pub fn record_attempt(&self, path: AttemptPath, result: Result<(), Code>) {
        let series = || self.attempts.with_static([path.as_str(), result.err().map_or("ok", Code::as_str)]);
        match self.answered_by_path.get(path as usize).filter(|_| result.is_ok()) {
            Some(answered) => answered.get_or_init(series).inc(),
            None => series().inc(),
        };
    }

    /// Counts a failed attempt that its upstream may bill.
    pub fn overhead(&self, path: AttemptPath) {
        self.overhead.with_static([path.as_str()]).inc();
    }

    /// Counts a call that waited for credit.
    pub fn record_credit_wait(&self, granted: bool) {
        let result = if granted { "granted" } else { "refused" };
        self.lease_waits.with_static([result]).inc();
    }

    /// The gauge of open connections for one HTTP version (`1.1`, `2`, `3`).
    pub fn connections(&self, version: &'static str) -> Gauge {
        self.connections.with([version])
    }

    /// The metrics of the queue named `what`: `server`, `start`, `limit`, `guard` or `cpu`.
    pub fn queue(&self, what: &'static str) -> QueueMetrics {
        let labels = |priority: Priority| [what, priority.as_str()];
        QueueMetrics {
            depth: Priority::ALL.map(|priority| self.queue_depth.with(labels(priority))),
            wait: Priority::ALL.map(|priority| self.queue_wait.with(labels(priority))),
            batch_sizes: self.batch_sizes.clone(),
            shed: self.queue_shed.with([what]),
        }
    }

    /// Replaces the memory utilization of each model's replicas, given in percent.
    pub fn set_replica_memory(&self, models: impl IntoIterator<Item = (ModelName, u8)>) {
        self.replica_memory.clear();
        for (model, percent) in models {
            self.replica_memory.with([model.as_str()]).set(f64::from(percent) / 100.0);
        }
    }

    /// Replaces the round-trip times to other nodes, so that a departed node leaves no series.
    pub fn set_link_rtts(&self, rtts: &[(Name, Duration)]) {
        self.link_rtt.clear();
        for (node, rtt) in rtts {
            self.link_rtt.with([node.as_str()]).set(rtt.as_secs_f64());
        }
    }
}

/// Metric handles of one model and operation.
#[derive(Clone, Debug)]
pub struct ModelMetrics {
    /// Errors, retries, cache hits and estimated charges.
    pub quality: super::QualityMetrics,
    calls: [(Outcome, Counter); 5],
    call_seconds: Histogram,
    first_byte: Histogram,
    chunk_gap: Histogram,
    input: Counter,
    cached: Counter,
    output: Counter,
    input_ratio: Histogram,
    input_deviates: Gauge,
    cost: Counter,
}

impl ModelMetrics {
    /// Records the ratio of `estimated` to `billed` input tokens; `billed` must be positive. `deviates` is whether the
    /// model's mean ratio is out of range.
    #[expect(clippy::cast_precision_loss, reason = "no call has 2^53 tokens")]
    pub fn record_input_estimate(&self, estimated: Tokens, billed: Tokens, deviates: bool) {
        self.input_ratio.observe(estimated.0 as f64 / billed.0 as f64);
        self.input_deviates.set(deviates.into());
    }

    /// Records a finished call and its latencies.
    pub fn record_end(
        &self,
        outcome: Outcome,
        total: Duration,
        first_byte: Option<Duration>,
        longest_gap: Option<Duration>,
    ) {
        count(&self.calls, outcome);
        self.call_seconds.observe(total.as_secs_f64());
        if let Some(first) = first_byte {
            self.first_byte.observe(first.as_secs_f64());
        }
        if let Some(gap) = longest_gap {
            self.chunk_gap.observe(gap.as_secs_f64());
        }
    }

    /// Counts a call that was rejected or cancelled before its first attempt. No latency is recorded.
    pub fn record_refusal(&self, outcome: Outcome) {
        count(&self.calls, outcome);
    }

    /// Records the tokens and cost of a settled call.
    pub fn record_settlement(&self, usage: Usage, cost: NanoUsd) {
        self.input.inc_by(usage.input.0);
        self.cached.inc_by(usage.cached_input.0);
        self.output.inc_by(usage.output.0);
        self.cost.inc_by(cost.0);
    }
}

/// Metric handles of one tenant.
#[derive(Clone, Debug)]
pub struct TenantMetrics {
    calls: [(Outcome, Counter); 5],
    tokens: Counter,
    input: Counter,
    cached: Counter,
    cost: Counter,
}

impl TenantMetrics {
    /// Counts a call that was rejected or cancelled before admission.
    pub fn record_refusal(&self, outcome: Outcome) {
        count(&self.calls, outcome);
    }

    /// Records a finished and settled call.
    pub fn record_end(&self, outcome: Outcome, usage: Usage, cost: NanoUsd) {
        count(&self.calls, outcome);
        self.tokens.inc_by(usage.input.0.saturating_add(usage.output.0));
        self.input.inc_by(usage.input.0);
        self.cached.inc_by(usage.cached_input.0);
        self.cost.inc_by(cost.0);
    }
}

/// Gauges of one budget's lease at this edge.
#[derive(Clone, Debug)]
pub struct BudgetGauges {
    granted: Gauge,
    spent: Gauge,
    held: Gauge,
}

impl BudgetGauges {
    /// Sets the lease's current amounts.
    pub fn set(&self, granted: Amount, spent: Amount, held: Amount) {
        self.granted.set(signed(granted.0));
        self.spent.set(signed(spent.0));
        self.held.set(signed(held.0));
    }
}

fn count(counters: &[(Outcome, Counter); 5], outcome: Outcome) {
    if let Some((_, counter)) = counters.iter().find(|(known, _)| *known == outcome) {
        counter.inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_shows_in_the_exposition() {
        let metrics = EdgeMetrics::new();
        let model = metrics.model(&"tiny".parse().unwrap(), Operation::Chat);
        model.record_end(Outcome::Complete, Duration::from_millis(3), Some(Duration::from_millis(1)), None);
        metrics.record_rejection(Code::BudgetExceeded);
        let text = metrics.exporter().render(None).unwrap().text;
        assert!(
            text.contains(r#"portolan_calls_total{model="tiny",operation="chat",outcome="complete"} 1"#),
            "{text}"
        );
        assert!(text.contains(r#"portolan_rejections_total{code="budget_exceeded"} 1"#), "{text}");
        assert!(text.contains(r#"portolan_first_byte_seconds_count{model="tiny"} 1"#), "{text}");
    }
}
