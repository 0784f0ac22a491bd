//! The result of applying a log entry: a reply and effects. Effects are plain data. Every central node receives all of
//! them and acts on those that concern its attached edges.

use std::sync::Arc;

use base::{Epoch, Incarnation, Name, Only, Stamp};
use serde::{Deserialize, Serialize};
use wire::catalog::Change;
use wire::control::Welcome;
use wire::idempotency::ClaimResponse;
use wire::ledger::{Charge, CreditGrants, Receipt};

use crate::identities::IdentityRejection;
use crate::ledger::{DecisionError, DecisionRecord};

/// The outcome of applying one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplyOutcome {
    /// Returned to the proposer.
    pub reply: CommandReply,
    /// Handled by every central node, in order.
    pub effects: Vec<StateEffect>,
    /// The audit records of the entry, which every central node stores.
    pub records: Vec<crate::audit::AuditEntry>,
}

/// The reply to one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandReply {
    /// Applied, with no result.
    Done,
    /// One reply per command of a batch, in order.
    Batch(Vec<Self>),
    /// A newer process has already registered as this edge, or another leader has changed the ACME state.
    Superseded,
    /// The edge is registered. Its session gets the details through [`StateEffect::Welcome`].
    Registered(Incarnation),
    /// The configuration changed to this epoch.
    Changed(Epoch),
    /// The change was a no-op, so the epoch stays.
    Unchanged(Epoch),
    /// The command was rejected and changed nothing.
    Refused(CommandRejection),
    /// The record of an operator's decision, whether new or repeated.
    Decided(DecisionRecord),
    /// The result of an idempotency key request.
    Claims(ClaimResponse),
}

/// The reason why a command was rejected without changing the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CommandRejection {
    /// Another change was applied first.
    #[error("made for epoch {base}, but the configuration is at epoch {now}: plan again")]
    Conflict {
        /// The epoch that the change was planned against.
        base: Epoch,
        /// The current epoch.
        now: Epoch,
    },
    /// The resulting configuration would be inconsistent.
    #[error("the resulting configuration is not consistent: {}", .0.join("; "))]
    Invalid(Vec<String>),
    /// The epoch is no longer retained, or never existed.
    #[error(
        "epoch {asked} is not retained; the available epochs are {oldest} to {newest}, except merged epochs of tenants"
    )]
    NoSuchEpoch {
        /// The requested epoch.
        asked: Epoch,
        /// The oldest epoch that a rollback can restore.
        oldest: Epoch,
        /// The current epoch.
        newest: Epoch,
    },
    /// The format level cannot be lowered.
    #[error("cannot set level {asked}: the current level is {now}, and it cannot be lowered")]
    Level {
        /// The requested level.
        asked: u16,
        /// The current level.
        now: u16,
    },
    #[error("a batch cannot contain another batch")]
    NestedBatch,
    /// An operator's decision about credit cannot be applied.
    #[error(transparent)]
    InvalidDecision(DecisionError),
    /// Another leader has already advanced the export of receipts to the external store.
    #[error(
        "cannot export receipts after position {after}: those up to {now} are already exported or in flight"
    )]
    ShipmentConflict {
        /// The position after which the export was to start.
        after: u64,
        /// The position up to which receipts are exported or in flight.
        now: u64,
    },
    /// A steering or placement command conflicts with the current state.
    #[error("{0}")]
    InvalidSteering(String),
    /// A token, a join or a revocation conflicts with the current state.
    #[error("{0}")]
    Identity(#[serde(with = "Only::<2>")] IdentityRejection),
    /// An edge must report its records before it may register.
    #[error("central has begun a new era; attach again")]
    Unreported(#[serde(with = "Only::<2>")] ()),
    /// A model server may not register, or a registration token cannot be issued.
    #[error("{0}")]
    Registration(#[serde(with = "Only::<2>")] wire::registration::RegistrationRefusal),
    /// An admin API token cannot be created.
    #[error("{0}")]
    AdminToken(#[serde(with = "Only::<2>")] crate::access::AdminTokenRejection),
}

/// An action that central nodes must take because of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateEffect {
    /// The session of this edge process may begin.
    Welcome {
        edge: Name,
        /// Boot ID of the process.
        boot: u64,
        /// The session's parameters.
        welcome: Welcome,
    },
    /// Another process has registered as this edge.
    Superseded {
        edge: Name,
        /// Boot ID of the process that must stop.
        boot: u64,
    },
    /// Credit to send to an edge.
    Grants { edge: Name, grants: CreditGrants },
    /// Receipts were applied, so the edge may delete them from its spool.
    ReceiptsApplied {
        edge: Name,
        incarnation: Incarnation,
        /// Spool position of the next expected receipt.
        next: u64,
    },
    /// Receipts applied for the first time, to be written to the usage stores.
    Receipts(Arc<Vec<(Name, Receipt)>>),
    /// This many receipts were applied for the first time by their totals; ClickHouse has them.
    ReceiptsStaged(usize),
    /// Staged receipts were published, with these [`crate::usage_store::key_totals`].
    ReceiptsSummed(Vec<(u64, Receipt)>),
    /// An incarnation is closed permanently.
    Closed {
        edge: Name,
        incarnation: Incarnation,
        /// Charges for the amounts it may have spent beyond its receipts. Empty for a repeated final report.
        crash: Vec<Charge>,
    },
    /// The configuration changed. A change of minted keys leaves the epoch as it is.
    Published {
        stamp: Stamp,
        /// The previous epoch.
        from: Epoch,
        /// The new epoch.
        epoch: Epoch,
        /// The changes, in order.
        changes: Vec<Change>,
    },
    /// The list of nodes changed.
    NodesChanged(Stamp),
    /// A credential was replaced or removed, so upstream pools must be rebuilt.
    CredentialsChanged,
    /// Entries and messages of a new format level may follow. A build that does not support it must stop.
    LevelRaised(u16),
    /// An edge expired, or an operator declared its incarnation lost. If its process is still running, it must register again.
    Lost {
        edge: Name,
        /// Boot ID of the process.
        boot: u64,
    },
    /// An ACME challenge or a listener certificate changed.
    AcmeChanged,
    /// A new era began at this stamp, so attached edges must attach again and report.
    EraRaised(Stamp),
}
