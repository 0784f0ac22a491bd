//! Listener certificates by ACME (RFC 8555).
//!
//! The leader orders and renews them (`issuer`), and commits each step to the log before it takes the next. Every
//! central node sends the committed challenges and certificates to the edges that subscribe (`delivery`). Private keys
//! are sealed in the log.

mod account;
mod client;
pub mod config;
mod delivery;
mod issuer;
mod keys;
mod order;
mod schedule;

use std::time::Duration;

use base::WallMs;
use central_api::CertificateRow;
use central_core::acme::{AcmeState, ManagedCertificate};
pub use delivery::AcmeDelivery;
pub use issuer::CertificateIssuer;

/// A renewal that has not started this long after its time is overdue.
const OVERDUE_AFTER: Duration = Duration::from_secs(600);

/// The certificates as the status shows them.
pub fn status_rows(state: &AcmeState, now: WallMs) -> Vec<CertificateRow> {
    let rows = state.certificates.iter().map(|(name, certificate)| CertificateRow {
        name: name.clone(),
        domains: certificate.spec.request.domains.iter().cloned().collect(),
        state: describe(certificate, now).to_owned(),
        expires: certificate.issued.as_ref().map(|issued| issued.expires),
        next_order: Some(certificate.due_at()).filter(|due| *due > now),
        failures: certificate.failures,
        error: certificate.error.clone(),
    });
    rows.collect()
}

fn describe(certificate: &ManagedCertificate, now: WallMs) -> &'static str {
    let due = certificate.due_at();
    if certificate.issued.as_ref().is_some_and(|issued| issued.expires <= now) {
        "expired"
    } else if certificate.error.is_some() {
        "failing"
    } else if due > now {
        "valid"
    } else if due != WallMs::default() && now.since(due) > OVERDUE_AFTER {
        "overdue"
    } else {
        "ordering"
    }
}
