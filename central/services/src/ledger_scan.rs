//! Scans all ledger accounts in small batches, so that the scan does not delay applying the log. Per-user budgets may
//! have a million accounts. Each account is read atomically.

use std::collections::BTreeSet;

use base::BudgetId;
use central_consensus::Consensus;
use central_core::ledger::{BalanceScan, LeaseRow, LeaseScan, LedgerRow};

/// Accounts read per lock acquisition, which takes a few hundred microseconds.
const BATCH_SIZE: usize = 1_000;

/// Returns the retained windows of every budget, oldest first.
pub async fn rows(consensus: &Consensus) -> Vec<LedgerRow> {
    scan_rows(consensus, BalanceScan::default()).await
}

/// Returns the retained windows of one budget, oldest first.
pub(crate) async fn rows_of(consensus: &Consensus, budget: BudgetId) -> Vec<LedgerRow> {
    scan_rows(consensus, BalanceScan::of(budget)).await
}

/// Returns the retained windows and the leases of one budget.
pub async fn of_budget(consensus: &Consensus, budget: BudgetId) -> (Vec<LedgerRow>, Vec<LeaseRow>) {
    (rows_of(consensus, budget).await, scan_leases(consensus, LeaseScan::of(budget)).await)
}

/// Returns the budgets that may have spending, a correction or reserved credit.
pub async fn used_budgets(consensus: &Consensus) -> BTreeSet<BudgetId> {
    let mut used = BTreeSet::new();
    let mut next = Some(BudgetId::default());
    while let Some(from) = next {
        let (page, rest) = consensus.read(|state| state.ledger().used_budgets(from, BATCH_SIZE));
        used.extend(page);
        next = rest;
        tokio::task::yield_now().await;
    }
    used
}

async fn scan_rows(consensus: &Consensus, mut check: BalanceScan) -> Vec<LedgerRow> {
    check.now = consensus.wall();
    while !consensus.read(|state| state.ledger().scan_balances(&mut check, BATCH_SIZE)) {
        tokio::task::yield_now().await;
    }
    check.rows()
}

/// Returns all outstanding leases and credit requests.
pub async fn leases(consensus: &Consensus) -> Vec<LeaseRow> {
    scan_leases(consensus, LeaseScan::default()).await
}

async fn scan_leases(consensus: &Consensus, mut listing: LeaseScan) -> Vec<LeaseRow> {
    while !consensus.read(|state| state.ledger().scan_leases(&mut listing, BATCH_SIZE)) {
        tokio::task::yield_now().await;
    }
    listing.rows
}
