//! Scans all ledger accounts in small batches, so that the scan does not delay applying the log. Per-user budgets may
//! have a million accounts. Each account is read atomically.

use central_core::ledger::{BalanceScan, LeaseRow, LeaseScan, LedgerRow};

use crate::consensus::Consensus;

/// Accounts read per lock acquisition, which takes a few hundred microseconds.
const BATCH_SIZE: usize = 1_000;

/// Returns the retained windows of every budget, oldest first.
pub(crate) async fn rows(consensus: &Consensus) -> Vec<LedgerRow> {
    let mut check = BalanceScan::default();
    while !consensus.read(|state| state.ledger().scan_balances(&mut check, BATCH_SIZE)) {
        tokio::task::yield_now().await;
    }
    check.rows()
}

/// Returns all outstanding leases and credit requests.
pub(crate) async fn leases(consensus: &Consensus) -> Vec<LeaseRow> {
    let mut listing = LeaseScan::default();
    while !consensus.read(|state| state.ledger().scan_leases(&mut listing, BATCH_SIZE)) {
        tokio::task::yield_now().await;
    }
    listing.rows
}
