//! Pagination of final reports that are too large for one log entry.
//!
//! Central closes an account at the larger of the amount in the final report and the amount reported earlier. The rows
//! of a large final report are therefore sent first as ordinary reports, one page at a time, and the final report omits
//! those that central has acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Amount, BudgetId, Mono, WindowId};
use wire::ledger::{CreditGrants, CreditReport, CreditReportRow, FinalReport};

use super::{MAX_REPORT_ROWS, Wallet};

/// A final report of up to this many rows, about 3 MiB, is sent in one piece.
const MAX_FINAL_ROWS: usize = 100_000;
/// An unacknowledged page is sent again after this long.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);

type Rows = BTreeMap<(BudgetId, WindowId), Amount>;

/// The progress of one large final report.
#[derive(Debug)]
pub(super) struct FinalReportPages {
    unacked: Rows,
    /// Rows that central did not accept, as after a refund. They stay in the final report.
    rejected: Rows,
    sent: Option<Mono>,
}

impl Wallet {
    /// The final report to send now. A large one is withheld until all its pages are acknowledged.
    pub fn fit_final(&mut self, report: FinalReport) -> Option<FinalReport> {
        if report.rows.len() <= MAX_FINAL_ROWS {
            return Some(report);
        }
        let pages = self.pages.entry(report.incarnation).or_insert_with(|| {
            let rows = report.rows.iter().filter(|(_budget, _window, spent)| *spent > Amount::ZERO);
            let unacked = rows.map(|(budget, window, spent)| ((*budget, *window), *spent)).collect();
            FinalReportPages { unacked, rejected: Rows::new(), sent: None }
        });
        let rows = pages.rejected.iter().map(|((budget, window), spent)| (*budget, *window, *spent));
        pages.unacked.is_empty().then(|| FinalReport { rows: rows.collect(), ..report })
    }

    /// The next page of a large final report, if one is due.
    pub fn final_page(&mut self, now: Mono) -> Option<CreditReport> {
        let is_due = |pages: &FinalReportPages| pages.sent.is_none_or(|at| now.since(at) >= RESEND_INTERVAL);
        let (incarnation, pages) =
            self.pages.iter_mut().find(|(_of, pages)| !pages.unacked.is_empty() && is_due(pages))?;
        pages.sent = Some(now);
        let rows =
            pages.unacked.iter().take(MAX_REPORT_ROWS).map(|((budget, window), spent)| CreditReportRow {
                budget: *budget,
                window: *window,
                spent: *spent,
                returned: Amount::ZERO,
                demand: Amount::ZERO,
                shortfall: Amount::ZERO,
                sequence: u64::MAX,
                evicted: false,
            });
        Some(CreditReport { era: self.era, incarnation: *incarnation, rows: rows.collect() })
    }

    /// Applies central's reply to a page. A row without a grant belongs to an account that central has already settled.
    pub(super) fn acknowledge_page(&mut self, grants: &CreditGrants) {
        let Some(pages) = self.pages.get_mut(&grants.incarnation) else { return };
        for row in
            grants.rows.iter().filter(|row| row.acked_sequence == u64::MAX || row.granted == Amount::ZERO)
        {
            let key = (row.budget, row.window);
            let Some(spent) = pages.unacked.remove(&key) else { continue };
            if row.granted > Amount::ZERO && row.acked_spent < spent {
                pages.rejected.insert(key, spent);
            }
            (pages.sent, self.urgent) = (None, true);
        }
    }
}
