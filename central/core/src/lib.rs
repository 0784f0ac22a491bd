//! Central's replicated state: what operators configured, which nodes exist, and who holds which credit.
//!
//! Decided here, from log entries alone: whether a change of configuration stands, which epoch it makes, which
//! incarnation an edge spends under, and what each connected node must be told. State changes through one door,
//! [`ReplicatedState::apply`], which reads no clock, draws nothing and does no I/O: whoever proposes an entry puts times into it.

mod applied;
pub mod catalog;
mod claims;
mod command;
mod credentials;
mod history;
pub mod ledger;
pub mod plan;
pub mod regions;
mod registry;
mod shipping;
mod state;
mod usage;
pub mod yaml;

pub use applied::{ApplyOutcome, CommandRejection, CommandReply, StateEffect};
pub use command::{
    CatalogChange, Command, CommandEntry, CredentialId, LogMs, Registration, SealedSecret, StagedChange,
};
pub use credentials::ReplicaOrigin;
pub use history::{EpochHistory, EpochRecord, MAX_RETAINED_EPOCHS};
pub use registry::{EdgeNode, NodeRegistry};
pub use shipping::Shipment;
pub use state::{ReplicatedState, RevocationList};
pub use usage::{UsageKey, UsageTotal, UsageTotals};
