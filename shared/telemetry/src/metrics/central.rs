//! A central node's metrics.

use std::sync::OnceLock;
use std::time::Duration;

use base::{Amount, Name, WallMs};

use super::{
    AcmeMetrics, AuditMetrics, CertificateMetrics, Counter, DiskMetrics, EPOCH, EventMetrics, FloatGauge,
    Gauge, Histogram, IssuerMetrics, KeyMetrics, LINK_RTT_SECONDS, LinkMetrics, MetricsExporter,
    NODE_CERTIFICATE_EXPIRY, PlanMetrics, RecallMetrics, SECONDS, SharedLimitMetrics, TraceMetrics,
    VaultMetrics, VerificationMetrics, metrics, signed, unix_seconds,
};

metrics! {
    /// All metrics of a central node. Cheap to clone.
    pub struct CentralMetrics {
        link_rtt: FloatGauge[node] = LINK_RTT_SECONDS.name, LINK_RTT_SECONDS.help;
        budget_limit: Gauge[budget] = "portolan_budget_limit",
            "Limit of the current window, in the budget's unit, by budget";
        budget_spent: Gauge[budget] = "portolan_budget_spent",
            "Spent in the current window, in the budget's unit, by budget";
        budget_granted: Gauge[budget] = "portolan_budget_granted",
            "Granted and not returned in the current window, in the budget's unit, by budget";
        budget_debt: Gauge[budget] = "portolan_budget_debt",
            "Cost of the current window's calls in excess of their holds, in the budget's unit, by \
             budget; included in the spent amount";
        budget_stranded: Gauge[budget] = "portolan_budget_stranded",
            "Credit left with edge incarnations that ended without a final report, or written off, in \
             the current window, in the budget's unit, by budget";
        budget_window_end: Gauge[budget] = "portolan_budget_window_end_timestamp_seconds",
            "End of the current window in Unix time, by budget; absent if it never ends";
        pub certificates: CertificateMetrics;
        pub recalls: RecallMetrics;
        pub plan: PlanMetrics;
        pub keys: KeyMetrics;
        pub link: LinkMetrics;
        pub shared_limits: SharedLimitMetrics;
        pub vault: VaultMetrics;
        pub rollout_aborts: Counter = "portolan_rollout_aborts",
            "Rollouts that this central node aborted automatically while it was the leader";
        pub acme: AcmeMetrics;
        pub verification: VerificationMetrics;
        pub issuers: IssuerMetrics;
        pub events: EventMetrics;
        pub audit: AuditMetrics;
        proposal: Histogram(SECONDS) = "portolan_proposal_seconds",
            "Time from a proposal to its application, in seconds";
        pub term: Gauge = "portolan_raft_term", "Raft term";
        pub is_leader: Gauge = "portolan_raft_is_leader", "1 on the leader, 0 elsewhere";
        pub committed: Gauge = "portolan_raft_committed_index", "Index of the last committed log entry";
        pub applied: Gauge = "portolan_raft_applied_index", "Index of the last applied log entry";
        pub applied_bytes: Counter = "portolan_raft_applied_bytes", "Size of the applied log entries, in bytes";
        pub log_entries: Gauge = "portolan_raft_log_entries", "Entries in the log that are not purged";
        relay_shed: Counter[queue] = "portolan_relay_shed",
            "Relayed calls that a queue dropped, by queue (server: waiting for a provider's key; cpu: for the \
             node's processors)";
        pub clock_skew: Gauge = "portolan_clock_skew_seconds",
            "Largest difference between the mesh's time and the clock of this node or one of its edges, in seconds";
        pub clock_jump: Gauge = "portolan_clock_jump_seconds",
            "Size of a jump of the mesh's time that is not accepted yet, or the ledger's lead over it, in seconds";
        pub unreachable_providers: Gauge = "portolan_unreachable_providers",
            "Providers that this node's requests cannot connect to";
        pub sessions: Gauge = "portolan_edge_sessions", "Edges connected to this node";
        pub receipts_applied: Counter = "portolan_receipts_applied", "Receipts applied";
        pub usage_head: Gauge = "portolan_usage_head_index",
            "Index of the last log entry known to this node's usage store";
        pub usage_missing: Gauge = "portolan_usage_missing_entries",
            "Log entries whose receipts this node's usage store lacks and fetches from other nodes";
        pub usage_lost: Gauge = "portolan_usage_lost_entries",
            "Log entries whose receipts no member has, until an operator accepts the loss";
        pub usage_bytes: Gauge = "portolan_usage_stored_bytes", "Size of the usage store's contents, in bytes";
        pub usage_limit: Gauge = "portolan_usage_limit_bytes",
            "Size at which the usage store deletes its oldest receipts, in bytes; 0 without a limit";
        pub usage_refusing: Gauge = "portolan_usage_refusing",
            "1 while the usage store takes no further receipts, 0 otherwise";
        pub disk: DiskMetrics;
        pub usage_waiting: Gauge = "portolan_usage_waiting", "Applied receipts queued for the usage store";
        pub usage_failing: Gauge = "portolan_usage_failing",
            "1 while the usage store cannot be written, 0 otherwise";
        pub usage_written: Counter = "portolan_usage_written",
            "Receipts written to the usage store, fetched ones included";
        pub clickhouse_behind: Gauge = "portolan_clickhouse_behind_receipts",
            "Receipts not yet exported to the external database, counted up to a million, at the central \
             leader; 0 elsewhere";
        pub clickhouse_failing: Gauge = "portolan_clickhouse_failing",
            "1 at the central leader while the export to the external database fails, 0 otherwise";
        pub clickhouse_shipped: Counter = "portolan_clickhouse_shipped",
            "Receipts that this node exported to the external database";
        pub clickhouse_lost: Counter = "portolan_clickhouse_lost_entries",
            "Log entries whose receipts were deleted before they were exported to the external database";
        pub epoch: Gauge = EPOCH.name, EPOCH.help;
        pub certificate_expiry: Gauge = NODE_CERTIFICATE_EXPIRY.name, NODE_CERTIFICATE_EXPIRY.help;
        pub traces: TraceMetrics;
    }
    state {
        exporter: OnceLock<MetricsExporter>;
    }
}

impl CentralMetrics {
    /// Creates all metrics.
    pub fn new() -> Self {
        Self::default()
    }

    /// The exporter that serves scrapes.
    pub fn exporter(&self) -> &MetricsExporter {
        self.exporter.get_or_init(|| MetricsExporter::new(|registry| self.register(registry)))
    }

    /// The metrics of the relay's queue named `what`: `server` or `cpu`.
    pub fn queue(&self, what: &'static str) -> super::QueueMetrics {
        super::QueueMetrics { shed: self.relay_shed.with([what]), ..Default::default() }
    }

    /// Records the time from a proposal to its application.
    pub fn record_proposal(&self, after: Duration) {
        self.proposal.observe(after.as_secs_f64());
    }

    /// Replaces the round-trip times to other nodes, so that a departed node leaves no series.
    pub fn set_link_rtts(&self, rtts: &[(Name, Duration)]) {
        self.link_rtt.clear();
        for (node, rtt) in rtts {
            self.link_rtt.with([node.as_str()]).set(rtt.as_secs_f64());
        }
    }

    /// Sets the gauges of a budget's current window.
    pub fn set_budget(&self, budget: &Name, levels: &BudgetLevels) {
        let labels = [budget.as_str()];
        for (gauge, level) in [
            (&self.budget_limit, levels.limit),
            (&self.budget_spent, levels.spent),
            (&self.budget_granted, levels.granted),
            (&self.budget_debt, levels.debt),
            (&self.budget_stranded, levels.stranded),
        ] {
            gauge.with(labels).set(signed(level.0));
        }
        if let Some(end) = levels.window_end {
            self.budget_window_end.with(labels).set(unix_seconds(end));
        } else {
            self.budget_window_end.remove(labels);
        }
    }

    /// Removes the gauges of a deleted budget.
    pub fn remove_budget(&self, budget: &Name) {
        let labels = [budget.as_str()];
        for gauge in [
            &self.budget_limit,
            &self.budget_spent,
            &self.budget_granted,
            &self.budget_debt,
            &self.budget_stranded,
            &self.budget_window_end,
        ] {
            gauge.remove(labels);
        }
    }
}

/// The amounts of a budget's current window, in the budget's unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BudgetLevels {
    pub limit: Amount,
    pub spent: Amount,
    /// Granted to edges and not returned.
    pub granted: Amount,
    /// The cost of calls in excess of their holds.
    pub debt: Amount,
    /// Credit left with edge incarnations that ended without a final report, or written off.
    pub stranded: Amount,
    /// `None` if the window never ends.
    pub window_end: Option<WallMs>,
}
