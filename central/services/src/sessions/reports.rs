//! Batches the counter reports of all sessions into log proposals, with a few proposals in flight at a time. Counters
//! are cumulative, so an edge's pending rows are merged with the newest winning, and the edge repeats any that are
//! lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Amount, Incarnation, Name};
use central_consensus::Consensus;
use central_core::Command;
use runtime::{AbortOnDrop, Elapsed, Host, Lock};
use tokio::sync::{Notify, Semaphore};
use wire::ledger::CreditReport;

/// Batching delay when calls are waiting for credit. The leader batches for another 10 ms.
const BATCH_DELAY: Duration = Duration::from_millis(5);
/// Additional batching delay when no call is waiting. Every entry costs every member, and edges report four times per
/// second.
const IDLE_BATCH_DELAY: Duration = Duration::from_millis(45);

/// Maximum proposals in flight: one every 25 ms at a round-trip time of 200 ms.
const MAX_PROPOSALS_IN_FLIGHT: usize = 8;
/// Maximum rows per proposal: about 0.6 MiB, and at most three times that for the resulting grants.
const MAX_ROWS: usize = 8_192;

/// Reports that are not proposed yet. An edge may report for an ended incarnation as well as its current one.
type PendingReports = BTreeMap<(Name, Incarnation), CreditReport>;

/// Collects reports and proposes them.
#[derive(Debug)]
pub(super) struct ReportBatcher {
    queue: Arc<ReportQueue>,
    _proposer: AbortOnDrop<()>,
}

/// Counter reports that wait to be proposed to the log.
#[derive(Debug, Default)]
struct ReportQueue {
    reports: Lock<PendingReports>,
    non_empty: Notify,
    /// Notified when a pending report has calls waiting for credit.
    urgent: Notify,
}

impl ReportBatcher {
    pub(super) fn start(host: &Host, consensus: &Consensus) -> Self {
        let queue = Arc::<ReportQueue>::default();
        let proposing = propose(host.clone(), consensus.clone(), Arc::clone(&queue));
        Self { queue, _proposer: host.spawn("session-reports", proposing).abort_on_drop() }
    }

    /// Queues an edge's report.
    pub(super) fn enqueue(&self, edge: &Name, report: CreditReport) {
        let is_urgent = report.rows.iter().any(|row| row.shortfall > Amount::ZERO);
        let mut reports = self.queue.reports.lock();
        let key = (edge.clone(), report.incarnation);
        match reports.get_mut(&key) {
            Some(known) => merge(known, report),
            None => drop(reports.insert(key, report)),
        }
        drop(reports);
        self.queue.non_empty.notify_one();
        if is_urgent {
            self.queue.urgent.notify_one();
        }
    }
}

async fn propose(host: Host, consensus: Consensus, queue: Arc<ReportQueue>) {
    let slots = Arc::new(Semaphore::new(MAX_PROPOSALS_IN_FLIGHT));
    loop {
        queue.non_empty.notified().await;
        let (Ok(()) | Err(Elapsed)) = host.timeout(IDLE_BATCH_DELAY, queue.urgent.notified()).await;
        host.sleep(BATCH_DELAY).await;
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
        let (reports, has_more) = {
            let mut pending = queue.reports.lock();
            (take_batch(&mut pending), !pending.is_empty())
        };
        if has_more {
            queue.non_empty.notify_one();
            queue.urgent.notify_one();
        }
        if reports.is_empty() {
            continue;
        }
        let consensus = consensus.clone();
        drop(host.spawn("session-report", async move {
            let command = Command::Reports(reports);
            if let Err(error) = consensus.propose(command).await {
                tracing::debug!(%error, "failed to commit edge reports; the edges will resend them");
            }
            drop(slot);
        }));
    }
}

/// Removes the rows for one proposal: an equal share of each report, oldest first.
fn take_batch(pending: &mut PendingReports) -> Vec<(Name, CreditReport)> {
    let total: usize = pending.values().map(|report| report.rows.len()).sum();
    let share = if total <= MAX_ROWS { MAX_ROWS } else { (MAX_ROWS / pending.len().max(1)).max(1) };
    let mut batch = Vec::with_capacity(pending.len());
    pending.retain(|(edge, _incarnation), report| {
        let rows = report.rows.drain(..share.min(report.rows.len())).collect();
        batch.push((edge.clone(), CreditReport { era: report.era, incarnation: report.incarnation, rows }));
        !report.rows.is_empty()
    });
    batch
}

/// Merges a newer report into a pending one.
fn merge(known: &mut CreditReport, newer: CreditReport) {
    if known.era != newer.era {
        *known = newer;
        return;
    }
    let mut rows: BTreeMap<_, _> =
        newer.rows.into_iter().map(|row| ((row.budget, row.window), row)).collect();
    for have in &mut known.rows {
        if let Some(row) = rows.remove(&(have.budget, have.window)) {
            *have = row;
        }
    }
    known.rows.extend(rows.into_values());
}

#[cfg(test)]
mod tests {
    use base::{BudgetId, Era, WindowId};
    use wire::ledger::CreditReportRow;

    use super::*;

    fn report(incarnation: u32, rows: &[(u64, u64)]) -> CreditReport {
        let row = |(budget, spent): &(u64, u64)| CreditReportRow {
            budget: BudgetId((*budget).into()),
            window: WindowId(0),
            spent: Amount(*spent),
            returned: Amount(0),
            demand: Amount(0),
            shortfall: Amount(0),
            sequence: 0,
            evicted: false,
        };
        CreditReport {
            era: Era(0),
            incarnation: Incarnation(incarnation),
            rows: rows.iter().map(row).collect(),
        }
    }

    #[test]
    fn rows_that_wait_give_way_to_newer_ones_and_no_row_is_lost() {
        let mut known = report(1, &[(1, 10), (2, 20)]);
        merge(&mut known, report(1, &[(2, 25), (3, 30)]));
        assert_eq!(known, report(1, &[(1, 10), (2, 25), (3, 30)]));
        let restored = CreditReport { era: Era(1), ..report(1, &[(1, 1)]) };
        merge(&mut known, restored.clone());
        assert_eq!(known, restored);
    }

    #[test]
    fn a_large_report_is_proposed_in_parts_and_delays_no_other_edge() {
        let key = |edge: &str| (edge.parse::<Name>().unwrap(), Incarnation(1));
        let large = report(1, &(0..200_000).map(|budget| (budget, 1)).collect::<Vec<_>>());
        let mut pending = PendingReports::from([(key("a"), large.clone()), (key("b"), report(1, &[(1, 1)]))]);
        let mut first = take_batch(&mut pending);
        assert_eq!(first.pop().unwrap().1, report(1, &[(1, 1)]));
        let mut rows = first.pop().unwrap().1.rows;
        while let Some((_edge, part)) = take_batch(&mut pending).pop() {
            assert!(part.rows.len() <= MAX_ROWS);
            rows.extend(part.rows);
        }
        assert_eq!(rows, large.rows);
    }
}
