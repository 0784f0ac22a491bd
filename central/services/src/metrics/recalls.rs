//! Derives credit recall metrics from the grants sent to edges: when a recall begins, and how much credit it returns.

use std::collections::BTreeMap;

use base::{Amount, BudgetId, GenerationCache, Name, WindowId};
use wire::ledger::{GrantRow, WindowState};

/// Maximum number of tracked accounts per edge. A recall that is evicted may be counted twice.
const MAX_TRACKED_ACCOUNTS: usize = 8_192;

/// Tracks the recalls in progress at the edges attached to this node.
#[derive(Debug, Default)]
pub(super) struct RecallTracker {
    /// By edge and account: the cumulative returned credit as of the last grant.
    active: BTreeMap<Name, GenerationCache<(BudgetId, WindowId), Amount>>,
}

/// One grant row's contribution to the recall metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecallProgress {
    pub(super) budget: BudgetId,
    /// Whether this row starts a recall.
    pub(super) begun: bool,
    /// Credit returned since the previous row.
    pub(super) credit: Amount,
}

impl RecallTracker {
    /// Records the grant rows sent to an edge.
    pub(super) fn record_grants(&mut self, edge: &Name, rows: &[GrantRow]) -> Vec<RecallProgress> {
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
    pub(super) fn forget(&mut self, edge: &Name) {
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
