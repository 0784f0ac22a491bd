//! A central node: one replicated state, and what it does for edges and operators.
//!
//! [`node::run`] builds the parts in the order in which they depend on each other: the mesh endpoint, the log
//! ([`consensus`]), what calls providers ([`relay`]), the edges attached here ([`sessions`]), what carries decisions to
//! them ([`publish`]), and the operators' door ([`admin`]).

pub mod admin;
pub mod api;
pub mod config;
pub mod consensus;
mod http_server;
mod ledger_scan;
mod metrics;
pub mod node;
mod publish;
pub mod receipt_feed;
mod regions;
mod relay;
pub mod seal;
mod sessions;
mod status;
pub mod usage;
