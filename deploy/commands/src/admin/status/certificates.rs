//! The listener certificates that central orders by ACME.

use base::WallMs;
use central_api::CertificateRow;

use super::or_dash;
use crate::out::{Table, utc};

/// More domains than this are only counted.
const MAX_DOMAINS_SHOWN: usize = 3;

pub(super) fn table(certificates: &[CertificateRow]) -> Table {
    let mut table = Table::new(&["certificate", "domains", "state", "expires", "next order", "error"]);
    let date = |at: Option<WallMs>| or_dash(at.map(|at| utc(at.as_millis())));
    for row in certificates {
        let mut domains: Vec<String> = row.domains.iter().take(MAX_DOMAINS_SHOWN).cloned().collect();
        if row.domains.len() > domains.len() {
            domains.push(format!("{} more", row.domains.len() - domains.len()));
        }
        table.row(vec![
            row.name.to_string(),
            domains.join(", "),
            row.state.clone(),
            date(row.expires),
            date(row.next_order),
            or_dash(row.error.as_ref()),
        ]);
    }
    table
}
