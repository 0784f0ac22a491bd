//! Prometheus metrics. Handles are resolved when the configuration changes, so a call only updates atomics.
//!
//! Label values come only from the configuration (models, tenants, budgets, nodes) or from closed enums, never from
//! client input. The configuration therefore bounds cardinality.

mod cache;
mod central;
mod declare;
mod edge;
mod events;
mod expiry;
mod geo;
mod guardrails;
mod keys;
mod mcp;
mod providers;
mod quality;
mod queue;
mod regions;
mod rollouts;
mod runtime;
mod shadow;
mod store;
mod unknown_usage;
mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use base::disk::DiskOutlook;
use base::{Amount, ModelName, Name, Unit, WallMs};
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use wire::ledger::Receipt;

use ::runtime::Lock;
use declare::{Family, MetricRegistry, metrics};

pub use cache::{CacheMetrics, CacheResult};
pub use central::{BudgetLevels, CentralMetrics};
pub use declare::MetricDescriptor;
pub use edge::{AttemptPath, BudgetGauges, EdgeMetrics, ModelMetrics, TenantMetrics};
pub use events::EventMetrics;
pub use expiry::SeriesExpiry;
pub use geo::GeoMetrics;
pub use guardrails::GuardrailMetrics;
pub use keys::{KeyCooldownLabel, KeyLevels, KeyMetrics, KeyResult};
pub use mcp::McpMetrics;
pub use providers::{ProviderFamilies, ProviderMetrics};
pub use quality::{QualityFamilies, QualityMetrics};
pub use queue::{QueueDepthGuard, QueueMetrics};
pub use regions::{PlanMetrics, SteeringMetrics};
pub use rollouts::{RolloutArmMetrics, RolloutMetrics};
pub use shadow::{ShadowMeasures, ShadowMetrics};
pub use store::StoreMetrics;
pub use unknown_usage::UnknownUsageMetrics;
pub use verification::VerificationMetrics;

/// The forecast of a disk that is not filling: ten years, since not every collector accepts infinity.
const MAX_DAYS: f64 = 3_650.0;

type FloatGauge = Gauge<f64, AtomicU64>;

/// A histogram with 22 doubling buckets from 100 µs to 200 s.
const SECONDS: fn() -> Histogram = || Histogram::new(exponential_buckets(0.0001, 2.0, 22));

/// The round-trip time to each linked node.
pub const LINK_RTT_SECONDS: SharedMetric = SharedMetric {
    name: "portolan_link_rtt_seconds",
    help: "Round-trip time to another node, in seconds, by node",
};
const EPOCH: SharedMetric =
    SharedMetric { name: "portolan_config_epoch", help: "Version of the configuration in force" };
const NODE_CERTIFICATE_EXPIRY: SharedMetric = SharedMetric {
    name: "portolan_node_certificate_expiry_timestamp_seconds",
    help: "End of the validity of this node's mesh certificate, in Unix time",
};

/// The texts of a metric that both [`EdgeMetrics`] and [`CentralMetrics`] have as a field.
#[derive(Clone, Copy, Debug)]
pub struct SharedMetric {
    /// The registered name.
    pub name: &'static str,
    help: &'static str,
}

/// Every metric of either kind of node, in the order of their names.
pub fn descriptors() -> BTreeSet<MetricDescriptor> {
    let mut all = BTreeSet::new();
    for exporter in [EdgeMetrics::new().exporter(), CentralMetrics::new().exporter()] {
        all.extend(exporter.0.descriptors.iter().cloned());
    }
    all
}

/// Renders a node's metrics for scraping.
#[derive(Clone, Debug)]
pub struct MetricsExporter(Arc<MetricRegistry>);

/// The response to a scrape.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsPage {
    pub content_type: &'static str,
    pub text: String,
}

impl MetricsExporter {
    fn new(register: impl FnOnce(&mut MetricRegistry)) -> Self {
        let mut registry = MetricRegistry::default();
        register(&mut registry);
        runtime::TaskCountCollector.register(&mut registry);
        Self(Arc::new(registry))
    }

    /// Renders `OpenMetrics` 1.0 if the `accept` header asks for it, as Prometheus does, and otherwise Prometheus text
    /// format 0.0.4.
    ///
    /// # Errors
    /// [`fmt::Error`] if a metric cannot be encoded, which only an encoder bug causes.
    pub fn render(&self, accept: Option<&str>) -> Result<MetricsPage, fmt::Error> {
        let mut text = String::new();
        text::encode(&mut text, &self.0.metrics)?;
        if accept.is_some_and(|accept| accept.contains("application/openmetrics-text")) {
            let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
            return Ok(MetricsPage { content_type, text });
        }
        Ok(MetricsPage { content_type: "text/plain; version=0.0.4; charset=utf-8", text: plain(&text) })
    }
}

/// Converts `OpenMetrics` to Prometheus text format, in which a counter's family name includes `_total`.
fn plain(open: &str) -> String {
    let mut plain = String::with_capacity(open.len());
    // The HELP line precedes the TYPE line that identifies a counter.
    let mut help: Option<(&str, &str)> = None;
    for line in open.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ');
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
        {
            let total = if kind == "counter" { "_total" } else { "" };
            if let Some((_, text)) = help.take() {
                plain.extend(["# HELP ", name, total, " ", text, "\n"]);
            }
            let kind = if kind == "unknown" { "untyped" } else { kind };
            plain.extend(["# TYPE ", name, total, " ", kind, "\n"]);
        } else if !line.starts_with("# EOF") && !line.starts_with("# UNIT") {
            plain.extend([line, "\n"]);
        }
    }
    plain
}

/// A count as the value of a gauge; it saturates.
fn signed(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}

fn unix_seconds(time: WallMs) -> i64 {
    signed(time.as_millis() / 1_000)
}

metrics! {
    /// The outcome of the leader's polls.
    pub struct VaultMetrics {
        pub failing: Gauge = "portolan_vault_failing_credentials",
            "Credentials whose last refresh from Vault failed, at the central leader; 0 elsewhere";
        pub rotations: Counter = "portolan_vault_rotations",
            "New versions of credentials that this node read from Vault and sealed";
    }
}

metrics! {
    /// Metric handles of a node's span exporter. Cheap to clone.
    pub struct TraceMetrics {
        pub exported: Counter = "portolan_spans_exported", "Trace spans that the collector accepted";
        pub dropped: Counter = "portolan_spans_dropped",
            "Trace spans dropped because the collector could not keep up";
        pub skipped: Counter = "portolan_traces_skipped",
            "Requests that sampling left untraced because of the request rate or a slow collector";
    }
}

metrics! {
    /// Metric handles of the audit log. Cheap to clone.
    pub struct AuditMetrics {
        pub records: Gauge = "portolan_audit_records", "Records in the audit log, expired ones included";
        pub stored_bytes: Gauge = "portolan_audit_stored_bytes",
            "Size of this node's files of audit records and of the hashes of expired ones, in bytes";
        pub missing: Gauge = "portolan_audit_missing_records",
            "Audit records that this node lacks and fetches from other nodes, counted once a minute";
        pub trimmed: Counter = "portolan_audit_trimmed_records",
            "Audit records that this node, as the leader, expired early because the log reached its size \
             limit";
    }
}

metrics! {
    /// Counts the interrupted streams of models with `continuation`. Cheap to clone. Its labels are configured models and a
    /// closed list of results.
    pub struct ContinuationMetrics {
        interruptions: Counter[model, result] = "portolan_continuations",
            "Interrupted streams of models with continuation, by model and result (`continued`, or the \
             reason why the stream ended)";
    }
}

impl ContinuationMetrics {
    /// Counts an interruption: `result` is `continued`, or the reason why the stream ended.
    pub fn count(&self, model: &ModelName, result: &'static str) {
        self.interruptions.with([model.as_str(), result]).inc();
    }
}

metrics! {
    /// The metric families of an edge's routing rules. Cheap to clone. Labels come from the configuration and from a closed
    /// list.
    pub struct RuleMetrics {
        matches: Counter[route, rule] = "portolan_rule_matches",
            "Calls that a routing rule applied to, by route and rule";
        errors: Counter[route, rule, reason] = "portolan_rule_errors",
            "Conditions of routing rules that had no result, by route, rule and reason (`missing_field`, \
             `wrong_type`, `arithmetic`, `work_limit`, `invalid`)";
    }
}

impl RuleMetrics {
    /// The counter of the calls that a rule applied to.
    pub fn matches(&self, route: &str, rule: &str) -> Counter {
        self.matches.with([route, rule])
    }

    /// The counter of the calls for which a rule's condition had no result, for one reason.
    pub fn errors(&self, route: &str, rule: &str, reason: &str) -> Counter {
        self.errors.with([route, rule, reason])
    }
}

metrics! {
    /// Metric handles of shared limits. Cheap to clone.
    pub struct SharedLimitMetrics {
        waits: Counter[result] = "portolan_shared_limit_waits",
            "Waits of requests for the node that coordinates a limit, by result (admitted, refused, timeout)";
        unreachable: Gauge = "portolan_shared_limit_unreachable_nodes",
            "Listed nodes with which this node cannot share limits";
    }
}

impl SharedLimitMetrics {
    /// Counts a wait; `None` if no decision came.
    pub fn record_wait(&self, is_admitted: Option<bool>) {
        let result =
            is_admitted.map_or("timeout", |is_admitted| if is_admitted { "admitted" } else { "refused" });
        self.waits.with([result]).inc();
    }

    pub fn set_unreachable(&self, nodes: usize) {
        self.unreachable.set(signed(nodes as u64));
    }
}

metrics! {
    /// Metric handles of a node's disk. Cheap to clone.
    pub struct DiskMetrics {
        size: Gauge = "portolan_disk_size_bytes", "Size of the file system of the data directory, in bytes";
        free: Gauge = "portolan_disk_free_bytes", "Free space on the file system of the data directory, in bytes";
        full_in: FloatGauge = "portolan_disk_full_in_seconds",
            "Time until the disk of the data directory is full at the present rate; ten years if it is not filling";
        write_age: FloatGauge = "portolan_disk_oldest_write_age_seconds",
            "Age of the oldest unfinished write to the data directory; from 2 s the disk counts as hanging";
    }
}

impl DiskMetrics {
    /// Publishes a measurement. `disk` is `None` if the disk's space is unknown.
    pub fn set(&self, disk: Option<DiskOutlook>, oldest_write_age: Duration) {
        self.write_age.set(oldest_write_age.as_secs_f64());
        self.size.set(disk.map_or(0, |disk| signed(disk.size_bytes)));
        self.free.set(disk.map_or(0, |disk| signed(disk.free_bytes)));
        self.full_in.set(disk.map_or(MAX_DAYS, |disk| disk.full_in_days().min(MAX_DAYS)) * 86_400.0);
    }
}

metrics! {
    /// Recall counters by budget level. Cheap to clone.
    pub struct RecallMetrics {
        times: Counter[level] = "portolan_lease_recalls",
            "Credit recalls by central, for calls waiting elsewhere or after a limit was lowered, by \
             budget level (tenant, app, key, scenario, user, model, provider); a central node counts \
             those sent to its connected edges";
        credit: Counter[level, unit] = "portolan_lease_recalled",
            "Credit returned by recalls, by budget level and unit; money is in billionths of a dollar";
    }
}

impl RecallMetrics {
    /// Records `times` recalls that returned `credit`. `level` is from a closed list.
    pub fn record_recalls(&self, (level, unit): (&'static str, Unit), times: u64, credit: Amount) {
        if times > 0 {
            self.times.with_static([level]).inc_by(times);
        }
        if credit > Amount::ZERO {
            self.credit.with_static([level, unit.as_str()]).inc_by(credit.0);
        }
    }
}

metrics! {
    /// Metric handles of issuers. Cheap to clone.
    pub struct IssuerMetrics {
        fetches: Counter[issuer, result] = "portolan_issuer_key_fetches",
            "Fetches of an issuer's signing keys by this node, by issuer and result (ok, failed)";
        valid_until: Gauge[issuer] = "portolan_issuer_keys_expiry_timestamp_seconds",
            "Unix time at which an issuer's signing keys stop working unless they are fetched again, by \
             issuer; 0 before the first fetch";
    }
}

impl IssuerMetrics {
    /// Counts a fetch by this node.
    pub fn record_fetch(&self, issuer: &Name, is_success: bool) {
        let result = if is_success { "ok" } else { "failed" };
        self.fetches.with([issuer.as_str(), result]).inc();
    }

    /// Replaces the gauges of the issuers whose keys are fetched.
    pub fn set_expiries<'a>(&self, issuers: impl Iterator<Item = (&'a Name, WallMs)>) {
        self.valid_until.clear();
        for (issuer, until) in issuers {
            self.valid_until.with([issuer.as_str()]).set(unix_seconds(until));
        }
    }
}

metrics! {
    /// The net saving is `saved` minus `surcharge`. A series appears with its first amount.
    pub struct PromptCacheMetrics {
        by_model: Counter[model, effect] = "portolan_prompt_cache_nanousd",
            "Difference that prompt caches made to the cost of calls, in billionths of a dollar, by model and \
             effect (saved; surcharge, of calls whose cache writes cost more than their reads saved)";
        by_tenant: Counter[tenant, effect] = "portolan_tenant_prompt_cache_nanousd",
            "Difference that prompt caches made to the cost of calls, in billionths of a dollar, by tenant and \
             effect (saved, surcharge)";
    }
}

impl PromptCacheMetrics {
    /// Adds a receipt of the configured `model`.
    pub fn record(&self, model: &ModelName, receipt: &Receipt) {
        let saved = receipt.routing.prompt_cache_saved;
        if saved != 0 {
            let effect = if saved > 0 { "saved" } else { "surcharge" };
            self.by_model.with([model.as_str(), effect]).inc_by(saved.unsigned_abs());
            self.by_tenant.with([receipt.tenant.as_str(), effect]).inc_by(saved.unsigned_abs());
        }
    }
}

metrics! {
    /// Metric handles of ACME certificates. Cheap to clone.
    pub struct AcmeMetrics {
        expiry: Gauge[certificate] = "portolan_acme_expiry_timestamp_seconds",
            "Expiry of an ACME certificate as Unix time in seconds, or 0 while this node has none, by \
             certificate; an edge reports the one that it serves";
        failing: Gauge[certificate] = "portolan_acme_failing",
            "1 at every central node while the last attempt to order an ACME certificate has failed or \
             cannot start, 0 otherwise, by certificate";
    }
}

impl AcmeMetrics {
    /// Sets the expiry of a certificate; `None` while this node lacks it.
    pub fn set_expiry(&self, certificate: &Name, expires: Option<WallMs>) {
        self.expiry.with([certificate.as_str()]).set(unix_seconds(expires.unwrap_or_default()));
    }

    /// Sets whether the last attempt to order a certificate failed.
    pub fn set_failing(&self, certificate: &Name, is_failing: bool) {
        self.failing.with([certificate.as_str()]).set(i64::from(is_failing));
    }

    /// Removes the gauges of a certificate that is no longer configured.
    pub fn remove(&self, certificate: &Name) {
        self.expiry.remove([certificate.as_str()]);
        self.failing.remove([certificate.as_str()]);
    }
}

metrics! {
    /// Metric handles of a node's certificate files. Cheap to clone.
    pub struct CertificateMetrics {
        expiry: Gauge[file] = "portolan_listener_certificate_expiry_timestamp_seconds",
            "End of the validity of a certificate that a listener serves from a file, in Unix time, by \
             file";
    }
    state {
        by_file: Arc<Lock<BTreeMap<String, WallMs>>>;
    }
}

impl CertificateMetrics {
    /// Sets the expiry of the certificate in use, which was read from `file`.
    pub fn set_expiry(&self, file: &Path, expires: WallMs) {
        self.expiry.with([&file.to_string_lossy()]).set(unix_seconds(expires));
        self.by_file.lock().insert(file.display().to_string(), expires);
    }

    /// The expiry and the file of the certificate that expires first.
    pub fn first_expiry(&self) -> Option<(WallMs, String)> {
        self.by_file.lock().iter().map(|(file, expires)| (*expires, file.clone())).min()
    }
}

/// The bytes of one request's texts that were looked up, by result. Labels are closed lists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TextBytes {
    pub new: usize,
    pub reused: usize,
}

metrics! {
    /// Metric handles of reused token counts and scans. Cheap to clone.
    pub struct ReuseMetrics {
        bytes: Counter[work, result] = "portolan_prompt_text_bytes",
            "Bytes of prompt text, by work (`tokenizer`, `guardrail_rules`) and result (`new`, or `reused` \
             from an earlier request)";
    }
}

impl TextBytes {
    /// Adds a text of `len` bytes.
    pub const fn add(&mut self, len: usize, is_reused: bool) {
        *(if is_reused { &mut self.reused } else { &mut self.new }) += len;
    }
}

impl ReuseMetrics {
    /// Counts the texts of one request.
    pub fn count(&self, work: &'static str, TextBytes { new, reused }: TextBytes) {
        for (result, bytes) in [("new", new), ("reused", reused)] {
            if bytes > 0 {
                self.bytes.with_static([work, result]).inc_by(bytes as u64);
            }
        }
    }
}

metrics! {
    /// Metric handles of deduplication and compression. Cheap to clone.
    pub struct LinkMetrics {
        body_bytes: Counter[body] = "portolan_link_body_bytes",
            "Original bytes that this node encoded for distant nodes, by body (request, response)";
        saved_bytes: Counter[body, method] = "portolan_link_saved_bytes",
            "Bytes that did not cross a distant link, by body (request, response) and method (reference, compression)";
        requests: Counter[result] = "portolan_link_encoded_requests",
            "Requests that this node encoded for distant nodes, by result (accepted, resent: a reference failed, \
             which cost a round trip)";
        retained_bytes: Gauge = "portolan_link_retained_bytes",
            "Memory for the chunks of requests that distant nodes may refer to, in bytes";
    }
}

impl LinkMetrics {
    /// Counts a request of `len` bytes, of which references stood for `referenced`, and for which `sent` crossed the link.
    pub fn record_request(&self, len: usize, referenced: usize, sent: usize, was_resent: bool) {
        let saved = len.saturating_sub(sent);
        self.body_bytes.with(["request"]).inc_by(len as u64);
        self.saved_bytes.with(["request", "reference"]).inc_by(saved.min(referenced) as u64);
        self.saved_bytes.with(["request", "compression"]).inc_by(saved.saturating_sub(referenced) as u64);
        self.requests.with([if was_resent { "resent" } else { "accepted" }]).inc();
    }

    /// Counts `len` bytes of a response, for which `sent` crossed the link.
    pub fn record_response(&self, len: usize, sent: usize) {
        self.body_bytes.with(["response"]).inc_by(len as u64);
        self.saved_bytes.with(["response", "compression"]).inc_by(len.saturating_sub(sent) as u64);
    }

    pub fn set_retained(&self, bytes: usize) {
        self.retained_bytes.set(signed(bytes as u64));
    }
}

#[cfg(test)]
mod tests;
