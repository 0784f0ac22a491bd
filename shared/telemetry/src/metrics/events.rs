//! Metrics of problems, of webhooks and of the export of receipts to Kafka.

use base::Name;

use super::{Counter, Gauge, metrics, signed};

metrics! {
    /// Metric handles of problems, webhooks and Kafka. Cheap to clone.
    pub struct EventMetrics {
        webhook_attempts: Counter[webhook, result] = "portolan_webhook_attempts",
            "Attempts of this node to deliver an event, by webhook and result (ok, failed)";
        webhook_pending: Gauge[webhook] = "portolan_webhook_pending_events",
            "Events that wait for delivery, by webhook, at the central leader; 0 elsewhere";
        webhook_lost: Gauge[webhook] = "portolan_webhook_lost_events",
            "Events that expired before their delivery, by webhook, at the central leader; 0 elsewhere";
        problems: Gauge[kind, severity] = "portolan_problems",
            "Open problems that this central node lists, by kind and severity (critical, warning, notice)";
        pub kafka_behind: Gauge = "portolan_kafka_behind_receipts",
            "Receipts that Kafka has not acknowledged yet, counted up to a million, at the central \
             leader; 0 elsewhere";
        pub kafka_failing: Gauge = "portolan_kafka_failing",
            "1 at the central leader while the export to Kafka fails, 0 otherwise";
        pub kafka_exported: Counter = "portolan_kafka_exported", "Receipts that this node exported to Kafka";
        pub kafka_lost: Counter = "portolan_kafka_lost_entries",
            "Log entries whose receipts were deleted before they were exported to Kafka";
    }
}

impl EventMetrics {
    /// Sets the number of open problems of one kind and severity.
    pub fn set_problems(&self, kind: &str, severity: &str, count: u64) {
        self.problems.with([kind, severity]).set(signed(count));
    }

    /// Counts an attempt to deliver an event.
    pub fn record_webhook_attempt(&self, webhook: &Name, is_success: bool) {
        let result = if is_success { "ok" } else { "failed" };
        self.webhook_attempts.with([webhook.as_str(), result]).inc();
    }

    /// Sets a webhook's numbers of events that wait for delivery, and that expired.
    pub fn set_webhook_queue(&self, webhook: &Name, pending: u64, lost: u64) {
        let labels = [webhook.as_str()];
        self.webhook_pending.with(labels).set(signed(pending));
        self.webhook_lost.with(labels).set(signed(lost));
    }
}
