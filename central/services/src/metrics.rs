//! Updates a central node's metrics, which `telemetry` defines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use base::{Amount, BudgetId, Epoch, GenerationCache, Name, NodeId, WallMs, WindowId};
use central_consensus::{Consensus, RaftStatus};
use central_core::ReplicatedState;
use central_core::ledger::LedgerRow;
use egress::{Egress, KeyModelSummary, KeySummary};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, StatusCode};
use mesh::PeerLinks;
use prometheus_client::metrics::counter::Counter;
use runtime::{Host, Lock, StopToken};
use telemetry::metrics::{
    BudgetLevels, CentralMetrics, KeyLevels, KeyMetrics, MetricsExporter, PlanMetrics, SeriesExpiry,
};
use tokio::sync::watch;
use wire::catalog::{Budget, Window};
use wire::ledger::{CreditGrants, GrantRow, WindowState};

use crate::ledger_scan;
use crate::sessions::EdgeSessions;
use crate::usage::UsageService;
use crate::usage::export::ExportStatus;

/// Interval at which gauges are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Budget gauges are refreshed at this many budgets per second, to keep their CPU cost small.
const BUDGETS_PER_SAMPLE: usize = 5_000;

/// Number of budgets whose gauges are set before yielding to other tasks.
const BUDGETS_PER_YIELD: usize = 500;
/// Maximum number of tracked accounts per edge. A recall that is evicted may be counted twice.
const MAX_TRACKED_ACCOUNTS: usize = 8_192;

/// The components that gauges are sampled from.
#[derive(Debug)]
pub struct MetricSources {
    pub consensus: Consensus,
    pub sessions: EdgeSessions,
    pub links: PeerLinks,
    pub usage: UsageService,
    pub egress: Egress,
    /// Status of the ClickHouse export, if it is configured.
    pub shipped: watch::Receiver<ExportStatus>,
    /// Status of the Kafka export.
    pub kafka: watch::Receiver<ExportStatus>,
}

/// A node's metrics.
#[derive(Debug, Default)]
pub struct NodeMetrics {
    handles: CentralMetrics,
    budgets: Lock<BTreeSet<Name>>,
    /// The (provider, key) pairs that have gauges.
    keys: Lock<BTreeSet<(Name, Name)>>,
    recalls: Lock<RecallTracker>,
    leader: Lock<Option<(u64, NodeId)>>,
}

impl NodeMetrics {
    pub fn exposition(&self) -> &MetricsExporter {
        self.handles.exporter()
    }

    pub fn traces(&self) -> telemetry::metrics::TraceMetrics {
        self.handles.traces.clone()
    }

    pub fn certificates(&self) -> telemetry::metrics::CertificateMetrics {
        self.handles.certificates.clone()
    }

    pub fn vault(&self) -> telemetry::metrics::VaultMetrics {
        self.handles.vault.clone()
    }

    pub fn rollout_aborts(&self) -> Counter {
        self.handles.rollout_aborts.clone()
    }

    pub fn verification(&self) -> telemetry::metrics::VerificationMetrics {
        self.handles.verification.clone()
    }

    pub fn events(&self) -> telemetry::metrics::EventMetrics {
        self.handles.events.clone()
    }

    pub fn issuers(&self) -> telemetry::metrics::IssuerMetrics {
        self.handles.issuers.clone()
    }

    pub fn audit(&self) -> telemetry::metrics::AuditMetrics {
        self.handles.audit.clone()
    }

    pub fn plan(&self) -> PlanMetrics {
        self.handles.plan.clone()
    }

    pub fn acme(&self) -> telemetry::metrics::AcmeMetrics {
        self.handles.acme.clone()
    }

    pub fn shared_limits(&self) -> telemetry::metrics::SharedLimitMetrics {
        self.handles.shared_limits.clone()
    }

    /// The metrics of provider keys.
    pub fn keys(&self) -> KeyMetrics {
        self.handles.keys.clone()
    }

    /// The metrics of bodies on distant links.
    pub fn link(&self) -> telemetry::metrics::LinkMetrics {
        self.handles.link.clone()
    }

    /// The metrics of one of the relay's queues.
    pub fn queue(&self, name: &'static str) -> telemetry::metrics::QueueMetrics {
        self.handles.queue(name)
    }

    fn sample_clocks(&self, consensus: &Consensus) {
        let status = consensus.clock_status();
        let seconds = |ms: i64| ms.unsigned_abs() / 1_000;
        let skew = status.skews_ms.iter().map(|(_node, ms)| seconds(*ms)).max();
        let jump = status.jump_ms.map(seconds).max(status.ledger_ahead.map(|lead| lead.as_secs()));
        self.handles.clock_skew.set(signed(skew.unwrap_or(0)));
        self.handles.clock_jump.set(signed(jump.unwrap_or(0)));
    }

    fn sample_keys(&self, egress: &Egress) {
        let states = egress.keys();
        for state in &states {
            self.handles.keys.set(&state.provider, &state.key, levels(state));
        }
        let seen = states.into_iter().map(|state| (state.provider, state.key)).collect();
        let mut known = self.keys.lock();
        known.difference(&seen).for_each(|(provider, key)| self.handles.keys.remove(provider, key));
        *known = seen;
    }

    pub fn receipts(&self, applied: usize) {
        self.handles.receipts_applied.inc_by(u64::try_from(applied).unwrap_or(u64::MAX));
    }

    /// Records the grants sent to an edge that is attached to this node.
    pub fn granted(&self, edge: &Name, grants: &CreditGrants, consensus: &Consensus) {
        let recalled = self.recalls.lock().record_grants(edge, &grants.rows);
        for row in recalled {
            let of = consensus.read(|state| {
                state.ledger().budget(row.budget).map(|budget| (budget.scope.level(), budget.unit))
            });
            if let Some(of) = of {
                self.handles.recalls.record_recalls(of, row.begun.into(), row.credit);
            }
        }
    }

    /// Records that an edge attached to any central node.
    pub fn attached(&self, edge: &Name) {
        self.recalls.lock().forget(edge);
    }

    pub fn epoch(&self, epoch: Epoch) {
        self.handles.epoch.set(signed(epoch.0));
    }

    pub fn certificate_expires(&self, at: WallMs) {
        self.handles.certificate_expiry.set(signed(at.as_millis() / 1_000));
    }

    pub fn proposed(&self, after: Duration) {
        self.handles.record_proposal(after);
    }

    /// Samples the log, the links, the ledger and the usage store until `stop`.
    pub async fn watch(self: Arc<Self>, host: Host, sources: MetricSources, stop: StopToken) {
        let mut skipped = 0;
        let mut expiry = SeriesExpiry::default();
        while !stop.is_requested() {
            self.sample(&host, &sources);
            expiry.update(
                &sources.consensus.read(|state| state.catalog().clone()),
                self.exposition(),
                host.now(),
            );
            skipped += 1;
            if skipped > sources.consensus.read(|state| state.catalog().budgets.len()) / BUDGETS_PER_SAMPLE {
                self.sample_budgets(&sources.consensus).await;
                skipped = 0;
            }
            tokio::select! {
                biased;
                () = stop.requested() => {}
                () = host.sleep(SAMPLE_INTERVAL) => {}
            }
        }
    }

    /// Logs a change of leader.
    fn leader(&self, status: &RaftStatus) {
        let Some(leader) = status.leader else { return };
        let now = Some((status.term, leader));
        if std::mem::replace(&mut *self.leader.lock(), now) != now {
            let here = leader == status.id;
            tracing::info!(%leader, term = status.term, here, "central has a leader");
        }
    }

    fn sample_usage(&self, usage: &UsageService, consensus: &Consensus) {
        let status = usage.status();
        self.handles.usage_head.set(signed(status.head.0));
        self.handles.usage_missing.set(signed(usage.awaited().iter().map(|gap| gap.entries()).sum()));
        let lost = usage.unaccepted(consensus);
        self.handles.usage_lost.set(signed(lost.iter().map(|gap| gap.entries.entries()).sum()));
        self.handles.usage_bytes.set(signed(status.size.used));
        self.handles.usage_limit.set(signed(status.limit.unwrap_or_default()));
        self.handles.usage_refusing.set(i64::from(status.failing.is_some() || status.is_short_of_space));
        self.handles.usage_waiting.set(i64::try_from(usage.queued()).unwrap_or(i64::MAX));
        self.handles.usage_failing.set(i64::from(status.failing.is_some()));
        let written = status.written.saturating_sub(self.handles.usage_written.get());
        self.handles.usage_written.inc_by(written);
    }

    fn sample_clickhouse(&self, status: &ExportStatus) {
        let handles = &self.handles;
        handles.clickhouse_behind.set(signed(status.behind));
        handles.clickhouse_failing.set(i64::from(status.failing.is_some()));
        handles.clickhouse_shipped.inc_by(status.exported.saturating_sub(handles.clickhouse_shipped.get()));
        handles.clickhouse_lost.inc_by(status.lost.saturating_sub(handles.clickhouse_lost.get()));
    }

    fn sample_kafka(&self, status: &ExportStatus) {
        let handles = &self.handles.events;
        handles.kafka_behind.set(signed(status.behind));
        handles.kafka_failing.set(i64::from(status.failing.is_some()));
        handles.kafka_exported.inc_by(status.exported.saturating_sub(handles.kafka_exported.get()));
        handles.kafka_lost.inc_by(status.lost.saturating_sub(handles.kafka_lost.get()));
    }

    fn sample(&self, host: &Host, sources: &MetricSources) {
        let MetricSources { consensus, sessions, links, usage, egress, shipped, kafka } = sources;
        self.sample_usage(usage, consensus);
        self.handles.disk.set(usage.status().disk, host.oldest_write_age());
        self.sample_keys(egress);
        let exported = shipped.borrow().clone();
        self.sample_clickhouse(&exported.plus(usage.clickhouse_status(consensus)));
        self.sample_kafka(&kafka.borrow());
        self.sample_clocks(consensus);
        self.handles.unreachable_providers.set(signed(egress.connect_errors().len() as u64));
        let status = consensus.status();
        self.leader(&status);
        self.handles.term.set(signed(status.term));
        self.handles.is_leader.set(i64::from(status.leader == Some(status.id)));
        self.handles.committed.set(signed(status.committed.0));
        self.handles.applied.set(signed(status.applied.0));
        let applied_bytes = &self.handles.applied_bytes;
        applied_bytes.inc_by(consensus.applied_bytes().saturating_sub(applied_bytes.get()));
        self.handles.log_entries.set(signed(status.last.0.saturating_sub(status.purged.0)));
        self.handles.sessions.set(i64::try_from(sessions.count()).unwrap_or(i64::MAX));
        self.epoch(consensus.read(ReplicatedState::epoch));
        self.handles.audit.records.set(signed(consensus.read(|state| state.audit().size())));
        self.handles.audit.stored_bytes.set(signed(consensus.audit_store().stored_bytes()));
        self.handles.set_link_rtts(&links.rtts());
    }

    /// A budget has gauges from its first use, and for as long as it has an open window.
    async fn sample_budgets(&self, consensus: &Consensus) {
        let used = ledger_scan::used_budgets(consensus).await;
        let catalog = consensus.read(ReplicatedState::shared_catalog);
        let known = self.budgets.lock().clone();
        let mut seen = BTreeSet::new();
        let candidates = catalog
            .budgets
            .values()
            .filter(|budget| used.contains(&budget.id) || known.contains(&budget.name));
        for (index, budget) in candidates.enumerate() {
            let rows = ledger_scan::rows_of(consensus, budget.id).await;
            let is_shown = |row: &LedgerRow| row.open && (row.is_used() || known.contains(&row.name));
            if let Some(row) = rows.into_iter().find(is_shown) {
                self.handles.set_budget(&row.name, &budget_levels(budget, &row));
                seen.insert(row.name);
            }
            if index.is_multiple_of(BUDGETS_PER_YIELD) {
                tokio::task::yield_now().await;
            }
        }
        known.difference(&seen).for_each(|gone| self.handles.remove_budget(gone));
        *self.budgets.lock() = seen;
    }
}

fn budget_levels(budget: &Budget, row: &LedgerRow) -> BudgetLevels {
    // A rolling account has all spending ever, of which only the recent part counts.
    let is_rolling = matches!(budget.window, Window::Rolling { .. });
    BudgetLevels {
        limit: row.limit,
        spent: if is_rolling { row.limit.saturating_sub(row.unspent) } else { row.spent },
        granted: Amount(u64::try_from(row.granted.saturating_sub(row.returned)).unwrap_or(u64::MAX)),
        // A provider's rate is used without credit.
        debt: if budget.is_provider_rate() { Amount::ZERO } else { row.overrun },
        stranded: row.orphaned.saturating_add(row.written_off),
        window_end: budget.window_end(row.window),
    }
}

fn levels(state: &KeySummary) -> KeyLevels {
    let least = |left: fn(&KeyModelSummary) -> Option<u64>| state.models.iter().filter_map(left).min();
    KeyLevels {
        serving: state.suspended.is_none() && state.rate_limited.is_none(),
        requests: least(|of| of.requests),
        tokens: least(|of| of.tokens),
    }
}

pub fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Renders the metrics in the format that the scraper accepts.
pub fn exposition(metrics: &NodeMetrics, headers: &HeaderMap) -> Response {
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    match metrics.exposition().render(accept) {
        Ok(page) => ([(CONTENT_TYPE, page.content_type)], page.text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Tracks the recalls in progress at the edges attached to this node.
#[derive(Debug, Default)]
struct RecallTracker {
    /// By edge and account: the cumulative returned credit as of the last grant.
    active: BTreeMap<Name, GenerationCache<(BudgetId, WindowId), Amount>>,
}

/// One grant row's contribution to the recall metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RecallProgress {
    budget: BudgetId,
    /// Whether this row starts a recall.
    begun: bool,
    /// Credit returned since the previous row.
    credit: Amount,
}

impl RecallTracker {
    /// Records the grant rows sent to an edge.
    fn record_grants(&mut self, edge: &Name, rows: &[GrantRow]) -> Vec<RecallProgress> {
        let is_recall = |row: &GrantRow| row.keep.is_some() && row.state == WindowState::Open;
        if !self.active.contains_key(edge) && !rows.iter().any(is_recall) {
            return Vec::new();
        }
        let empty = || GenerationCache::with_capacity(MAX_TRACKED_ACCOUNTS);
        let active = self.active.entry(edge.clone()).or_insert_with(empty);
        let mut recalled = Vec::new();
        for row in rows {
            let account = (row.budget, row.window);
            let before = active.remove(&account);
            if is_recall(row) {
                active.insert(account, row.acked_returned);
            }
            let begun = before.is_none() && is_recall(row);
            let credit = before.map_or(Amount::ZERO, |before| row.acked_returned.saturating_sub(before));
            if begun || credit > Amount::ZERO {
                recalled.push(RecallProgress { budget: row.budget.budget(), begun, credit });
            }
        }
        if active.is_empty() {
            self.active.remove(edge);
        }
        recalled
    }

    /// Forgets an edge that attached to any node, because its returns in the meantime are unknown.
    fn forget(&mut self, edge: &Name) {
        self.active.remove(edge);
    }
}

#[cfg(test)]
mod tests {
    use base::{Era, Incarnation, Unit, WallMs};
    use central_core::LogMs;
    use central_core::ledger::Ledger;
    use wire::calendar::BudgetTimeZone;
    use wire::catalog::{Budget, BudgetMode, BudgetScope, Window};
    use wire::ledger::{CreditReport, CreditReportRow};

    use super::*;

    /// The second edge's call waits for credit that the first holds but does not use.
    #[test]
    fn a_recall_counts_once_and_what_comes_back_until_it_is_over() {
        let mut ledger = Ledger::default();
        ledger.set_budget(&budget());
        let edges: [Name; 2] = ["a", "b"].map(|edge| edge.parse().unwrap());
        for edge in &edges {
            ledger.register(edge, 1, None, None);
        }
        let mut recalls = RecallTracker::default();
        let mut say = |at: usize, row: CreditReportRow| {
            let report = CreditReport { era: Era(0), incarnation: Incarnation(1), rows: vec![row] };
            let now = (WallMs::from_millis(1_000), LogMs(1_000));
            let answers = ledger.report(now, &[(edges[at].clone(), report)]);
            let recalls_seen =
                answers.iter().flat_map(|(edge, grants)| recalls.record_grants(edge, &grants.rows));
            recalls_seen.map(|recalled| (recalled.begun, recalled.credit.0)).collect::<Vec<_>>()
        };
        assert_eq!(say(0, is_recall(1, 90, 0)), []);
        assert_eq!(say(0, is_recall(2, 90, 0)), []);
        assert_eq!(say(1, is_recall(1, 90, 90)), [(true, 0)]);
        assert_eq!(say(1, is_recall(2, 90, 90)), [], "it was asked before");
        let gives =
            |number, returned| CreditReportRow { returned: Amount(returned), ..is_recall(number, 0, 0) };
        assert_eq!(say(0, gives(3, 50)), [(false, 50)]);
        assert_eq!(say(0, gives(4, 75)), [(false, 25)], "the call can be made, and no more is asked for");
        assert_eq!(say(0, gives(5, 75)), []);
        assert!(recalls.active.is_empty(), "{recalls:?}");
    }

    fn is_recall(sequence: u64, want: u64, waiting: u64) -> CreditReportRow {
        CreditReportRow {
            budget: BudgetId(1),
            window: WindowId(0),
            spent: Amount::ZERO,
            returned: Amount::ZERO,
            demand: Amount(want),
            shortfall: Amount(waiting),
            sequence,
            evicted: false,
        }
    }

    fn budget() -> Budget {
        Budget {
            id: BudgetId(1),
            name: "all".parse().unwrap(),
            scope: BudgetScope::Tenant("acme".parse().unwrap()),
            unit: Unit::Tokens,
            window: Window::Total,
            zone: BudgetTimeZone::default(),
            limit: Amount(100),
            mode: BudgetMode::Strict,
            thresholds: Vec::new(),
            horizon_ms: 60_000,
            credit: Default::default(),
            user_limits: Default::default(),
        }
    }
}
