//! Metrics of webhooks and of the export of receipts to Kafka.

use base::Name;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

type Labels<const N: usize> = [(&'static str, String); N];

/// Metric handles of webhooks and Kafka. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct EventMetrics {
    webhook_attempts: Family<Labels<2>, Counter>,
    webhook_pending: Family<Labels<1>, Gauge>,
    webhook_lost: Family<Labels<1>, Gauge>,
    /// Receipts that Kafka has not acknowledged yet.
    pub kafka_behind: Gauge,
    /// 1 while the export fails.
    pub kafka_failing: Gauge,
    /// Receipts exported.
    pub kafka_exported: Counter,
    /// Log entries whose receipts were deleted before they were exported.
    pub kafka_lost: Counter,
}

impl EventMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::WEBHOOK_ATTEMPTS, &self.webhook_attempts);
        register(registry, names::WEBHOOK_PENDING, &self.webhook_pending);
        register(registry, names::WEBHOOK_LOST, &self.webhook_lost);
        register(registry, names::KAFKA_BEHIND, &self.kafka_behind);
        register(registry, names::KAFKA_FAILING, &self.kafka_failing);
        register(registry, names::KAFKA_EXPORTED, &self.kafka_exported);
        register(registry, names::KAFKA_LOST, &self.kafka_lost);
    }

    /// Counts an attempt to deliver an event.
    pub fn record_webhook_attempt(&self, webhook: &Name, is_success: bool) {
        let result = if is_success { "ok" } else { "failed" };
        self.webhook_attempts
            .get_or_create(&[("webhook", webhook.to_string()), ("result", result.to_owned())])
            .inc();
    }

    /// Sets a webhook's numbers of events that wait for delivery, and that expired.
    pub fn set_webhook_queue(&self, webhook: &Name, pending: u64, lost: u64) {
        let labels = [("webhook", webhook.to_string())];
        self.webhook_pending.get_or_create(&labels).set(i64::try_from(pending).unwrap_or(i64::MAX));
        self.webhook_lost.get_or_create(&labels).set(i64::try_from(lost).unwrap_or(i64::MAX));
    }
}
