//! The services that a central node runs on its replicated state.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`sessions`], [`relay`], [`identities`] | Serve edges: control sessions, calls to providers, certificates. |
//! | [`regions`], [`rollouts`], [`verification`] | Plan traffic and placement, advance rollouts and verify models. |
//! | [`usage`], [`audit`], [`backup`] | Store and export receipts, audit records and the whole state. |
//! | [`acme`], [`vault`], [`key_sets`], [`status_feeds`] | Call outside services. |
//! | [`seal`], [`secret_source`] | Encrypt and read secrets. |
//! | [`metrics`], [`ledger_scan`], [`config_health`] | Report on the state. |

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
