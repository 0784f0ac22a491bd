//! A central node, the mesh's control plane: one Raft-replicated state, and the services that it provides to edges and
//! operators.
//!
//! [`node::run`] builds the components in dependency order: the mesh endpoint, the log ([`consensus`]), the provider
//! relay (`relay`), the sessions of attached edges (`sessions`), the publisher of committed changes (`publish`),
//! and the admin API ([`admin`]).

pub mod config;
mod expiry;
pub mod node;
mod publish;

pub use central_admin::{self as admin, console_server as console, listener_certificate};
pub use central_api as api;
pub use central_consensus::{self as consensus, receipt_feed};
pub use central_monitor::{problems, webhooks};
pub use central_oidc::allowed_hosts;
pub use central_services::{acme, backup, config_health, seal, secret_source, usage, vault};
