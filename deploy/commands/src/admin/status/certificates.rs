//! The listener certificates that central orders by ACME.

use base::WallMs;
use central_api::CertificateRow;

use super::or_dash;
use crate::out::{Table, utc};

/// More domains than this are only counted.
const MAX_DOMAINS_SHOWN: usize = 3;

pub(super) fn table(certificates: &[CertificateRow]) -> Table {
    let date = |at: Option<WallMs>| or_dash(at.map(utc));
    Table::of(certificates)
        .column("certificate", |row| &row.name)
        .column("domains", |row| {
            let mut domains: Vec<String> = row.domains.iter().take(MAX_DOMAINS_SHOWN).cloned().collect();
            if row.domains.len() > domains.len() {
                domains.push(format!("{} more", row.domains.len() - domains.len()));
            }
            domains.join(", ")
        })
        .column("state", |row| &row.state)
        .column("expires", |row| date(row.expires))
        .column("next order", |row| date(row.next_order))
        .column("error", |row| or_dash(row.error.as_ref()))
        .build()
}
