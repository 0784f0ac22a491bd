//! Every message between nodes: its type, its frame, its encoding and its version.
//!
//! Released fields and variants are never changed or reordered. A new field goes last with [`base::Since`], and a new
//! variant goes last with [`base::Only`] (`docs/operate/upgrades.md`). [`codec`] alone names the encoder, so
//! that it can be replaced in one file. Nothing here does I/O.

pub mod acme;
pub mod attributes;
pub mod blocks;
pub mod calendar;
pub mod call;
pub mod capture;
pub mod catalog;
pub mod client_credential;
pub mod clock;
pub mod codec;
pub mod control;
pub mod credentials;
pub mod dns;
pub mod edge_query;
pub mod exchange;
pub mod explain;
pub mod feedback;
pub mod frame;
pub mod health;
pub mod idempotency;
pub mod identity;
pub mod ledger;
pub mod limits;
pub mod playground;
pub mod prompt;
pub mod recovery;
pub mod refusal;
pub mod regions;
pub mod registration;
pub mod responses;
pub mod rollout;
pub mod siblings;
pub mod spend;
pub mod stored;
pub mod traffic;
pub mod transfers;
pub mod verification;

/// The newest format level that this build supports; `Hello` carries it.
pub const LEVEL: u16 = base::level::NEWEST_LEVEL;
