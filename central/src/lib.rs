//! A central node, the mesh's control plane: one Raft-replicated state, and the services that it provides to edges and
//! operators.
//!
//! [`node::run`] builds the components in dependency order: the mesh endpoint, the log ([`consensus`]), the provider
//! relay ([`relay`]), the sessions of attached edges ([`sessions`]), the publisher of committed changes ([`publish`]),
//! and the admin API ([`admin`]).

pub mod acme;
pub mod admin;
pub mod allowed_hosts;
pub mod api;
mod audit;
mod audit_store;
pub mod backup;
pub mod config;
pub mod config_health;
pub mod consensus;
pub mod console;
mod disk_reserve;
mod expiry;
mod http_server;
mod identities;
mod integrations;
mod key_sets;
mod ledger_scan;
pub mod listener_certificate;
mod live;
mod metrics;
pub mod node;
pub mod oidc;
mod problems;
mod publish;
pub mod receipt_feed;
mod regions;
mod relay;
mod removal;
mod rollouts;
pub mod seal;
pub mod secret_source;
mod sessions;
mod status;
mod status_feeds;
pub mod usage;
pub mod vault;
mod verification;
pub mod webhooks;
