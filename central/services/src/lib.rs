//! The services that a central node runs on its replicated state.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`audit`], [`backup`], [`metrics`] | Export audit records, the whole state and the node's metrics. |
//! | [`regions`], [`rollouts`] | Plan traffic and placement, and advance rollouts. |
//! | [`sessions`], [`relay`], [`identities`], [`usage`], [`verification`], [`ledger_scan`] | Serve edges: control sessions, calls to providers, certificates, receipts, verifications and lost leases. |
//! | [`acme`], [`vault`], [`key_sets`], [`status_feeds`] | Call outside services. |
//! | [`config_health`] | Tracks which edges have applied the configuration. |
//! | [`seal`], [`secret_source`] | Encrypt and read secrets. |

#![expect(missing_debug_implementations, reason = "types that hold prompts or secrets must not be printed")]

pub mod acme;
pub mod audit;
pub mod backup;
pub mod config_health;
pub mod identities;
pub mod key_sets;
pub mod ledger_scan;
pub mod metrics;
pub mod regions;
pub mod relay;
pub mod rollouts;
pub mod seal;
pub mod secret_source;
pub mod sessions;
pub mod status_feeds;
pub mod usage;
pub mod vault;
pub mod verification;
