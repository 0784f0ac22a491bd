//! Charges of each edge crash, retained so that one decision can refund them to all accounts.

use std::collections::{BTreeMap, VecDeque};

use base::{Amount, BudgetId, Incarnation, Name, NanoUsd, SharedMap, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use wire::ledger::Receipt;

use super::{DecisionEntry, DecisionError, Ledger};

/// Limits on retained crashes: their number, and their unrefunded accounts in total. The latest crash is retained
/// whatever its size.
const MAX_CRASHES: usize = 1_000;
const MAX_CRASH_ACCOUNTS: usize = 300_000;

/// One incarnation of an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncarnationId {
    pub edge: Name,
    pub incarnation: Incarnation,
}

/// The crash receipts of one incarnation, summed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrashRecord {
    /// The incarnation that crashed.
    pub of: IncarnationId,
    /// Time at which its first crash receipt was applied.
    pub at: WallMs,
    /// The number of crash receipts.
    pub receipts: u64,
    /// The sum of their `cost`.
    pub cost: NanoUsd,
    /// Time of the last refund.
    pub refunded: Option<WallMs>,
    /// Charges that were not refunded, each in its budget's unit.
    charges: SharedMap<(BudgetId, WindowId), Amount>,
}

impl CrashRecord {
    /// The number of accounts with a charge that was not refunded.
    pub fn accounts(&self) -> usize {
        self.charges.len()
    }
}

impl Ledger {
    /// The retained crashes, oldest first.
    pub fn crashes(&self) -> impl DoubleEndedIterator<Item = &CrashRecord> {
        self.crashes.iter()
    }

    /// Adds a crash receipt to its incarnation's record. Its charges are already booked.
    pub(crate) fn record_crash(&mut self, at: WallMs, of: &IncarnationId, receipt: &Receipt) {
        let crashes = &mut self.crashes;
        if !crashes.iter().rev().any(|crash| crash.of == *of) {
            let of = of.clone();
            let charges = SharedMap::new();
            crashes.push_back(CrashRecord { of, at, receipts: 0, cost: NanoUsd(0), refunded: None, charges });
        }
        let Some(crash) = crashes.iter_mut().rev().find(|crash| crash.of == *of) else { return };
        crash.receipts = crash.receipts.saturating_add(1);
        crash.cost = crash.cost.saturating_add(receipt.cost);
        for charge in &receipt.charges {
            let sum = crash.charges.get_or_insert_default(&(charge.budget, charge.window));
            *sum = sum.saturating_add(charge.amount).saturating_add(charge.overrun);
        }
    }

    /// Evicts the oldest crashes beyond the limits.
    pub(crate) fn trim_crashes(&mut self) {
        let crashes: &mut VecDeque<CrashRecord> = &mut self.crashes;
        let mut accounts: usize = crashes.iter().map(CrashRecord::accounts).sum();
        while crashes.len() > MAX_CRASHES || (accounts > MAX_CRASH_ACCOUNTS && crashes.len() > 1) {
            accounts -= crashes.pop_front().map_or(0, |oldest| oldest.accounts());
        }
    }

    /// Moves the charges of a crash receipt that an edge sent from its accounts' receipts to their crash charges.
    pub(crate) fn book_as_crash(&mut self, receipt: &Receipt) {
        for charge in &receipt.charges {
            if let Some(account) = self.account(charge.budget, charge.window) {
                let moved = account.totals.receipts.min(charge.amount.0.into());
                account.totals.receipts -= moved;
                account.totals.crash += moved;
            }
        }
    }

    /// Refunds each account's crash charge, up to the account's spending. Rolling budgets and windows that are no
    /// longer retained get nothing. A second refund finds no charge left.
    pub(super) fn refund_crash(
        &mut self,
        at: WallMs,
        of: &IncarnationId,
    ) -> Result<Vec<DecisionEntry>, DecisionError> {
        let crash = self.crashes.iter_mut().find(|crash| crash.of == *of);
        let crash = crash.ok_or_else(|| DecisionError::NoIncarnation(of.edge.clone(), of.incarnation))?;
        let charges = std::mem::take(&mut crash.charges);
        let charged_at = crash.at;
        let now = self.now;
        if !charges.is_empty() {
            crash.refunded = Some(at);
        }
        let mut credited: BTreeMap<(BudgetId, WindowId), Amount> = BTreeMap::new();
        for (&(account, window), &charged) in &charges {
            let Some(budget_accounts) = self.accounts_of(account) else { continue };
            // A charge without credit went to the window that was open when its receipt arrived.
            let window =
                if window == WindowId::OPEN { budget_accounts.budget.window_at(charged_at) } else { window };
            let Some(spent) =
                budget_accounts.accounts.get(&(account.user(), window)).map(|found| found.spent())
            else {
                continue;
            };
            let amount = charged.min(spent);
            if amount > Amount::ZERO
                && budget_accounts.correct(now, account.user(), Some(window), amount, true).is_ok()
            {
                let sum = credited.entry((account.budget(), window)).or_default();
                *sum = sum.saturating_add(amount);
            }
        }
        let row = |((budget, window), amount)| DecisionEntry {
            budget,
            window,
            incarnation: Some(of.incarnation),
            amount,
        };
        Ok(credited.into_iter().map(row).collect())
    }
}
