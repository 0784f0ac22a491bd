//! Prometheus metrics. Handles are resolved when the configuration changes, so a call only updates atomics.
//!
//! Label values come only from the configuration (models, tenants, budgets, nodes) or from closed enums, never from
//! client input. The configuration therefore bounds cardinality.

mod acme;
mod audit;
mod cache;
mod central;
mod certificates;
mod continuations;
mod declare;
mod disk;
mod edge;
mod events;
mod expiry;
mod geo;
mod guardrails;
mod issuers;
mod keys;
mod link;
mod mcp;
mod prompt_cache;
mod providers;
mod quality;
mod queue;
mod recalls;
mod regions;
mod reuse;
mod rollouts;
mod rules;
mod runtime;
mod shadow;
mod shared_limits;
mod store;
mod traces;
mod unknown_usage;
mod vault;
mod verification;

pub use acme::AcmeMetrics;
pub use audit::AuditMetrics;
pub use cache::{CacheMetrics, CacheResult};
pub use central::{BudgetLevels, CentralMetrics};
pub use certificates::CertificateMetrics;
pub use continuations::ContinuationMetrics;
pub use declare::MetricDescriptor;
pub use disk::DiskMetrics;
pub use edge::{AttemptPath, BudgetGauges, EdgeMetrics, ModelMetrics, TenantMetrics};
pub use events::EventMetrics;
pub use expiry::SeriesExpiry;
pub use geo::GeoMetrics;
pub use guardrails::GuardrailMetrics;
pub use issuers::IssuerMetrics;
pub use keys::{KeyCooldownLabel, KeyLevels, KeyMetrics, KeyResult};
pub use link::LinkMetrics;
pub use mcp::McpMetrics;
pub use prompt_cache::PromptCacheMetrics;
pub use providers::{ProviderFamilies, ProviderMetrics};
pub use quality::{QualityFamilies, QualityMetrics};
pub use queue::{QueueDepthGuard, QueueMetrics};
pub use recalls::RecallMetrics;
pub use regions::{PlanMetrics, SteeringMetrics};
pub use reuse::{ReuseMetrics, TextBytes};
pub use rollouts::{RolloutArmMetrics, RolloutMetrics};
pub use rules::RuleMetrics;
pub use shadow::{ShadowMeasures, ShadowMetrics};
pub use shared_limits::SharedLimitMetrics;
pub use store::StoreMetrics;
pub use traces::TraceMetrics;
pub use unknown_usage::UnknownUsageMetrics;
pub use vault::VaultMetrics;
pub use verification::VerificationMetrics;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use base::WallMs;
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use declare::{Family, MetricRegistry, metrics};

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

#[cfg(test)]
mod tests;
