//! Reading all accounts of the ledger, of which budgets with an account for each end user may have a million, without
//! holding up the log: a few at a time. Each account is read whole.

use central_core::ledger::{BalanceScan, LeaseRow, LeaseScan, LedgerRow};

use crate::consensus::Consensus;

/// Accounts read under one lock: some hundred microseconds.
const BATCH_SIZE: usize = 1_000;

/// Every budget's windows that are kept, oldest first.
pub(crate) async fn rows(consensus: &Consensus) -> Vec<LedgerRow> {
    let mut check = BalanceScan::default();
    while !consensus.read(|state| state.ledger().scan_balances(&mut check, BATCH_SIZE)) {
        tokio::task::yield_now().await;
    }
    check.rows()
}

/// All credit that is out, and who asks for some.
pub(crate) async fn leases(consensus: &Consensus) -> Vec<LeaseRow> {
    let mut listing = LeaseScan::default();
    while !consensus.read(|state| state.ledger().scan_leases(&mut listing, BATCH_SIZE)) {
        tokio::task::yield_now().await;
    }
    listing.rows
}
