//! Commands of the replicated state machine. Enums only grow at the end, because entries written by older builds must
//! stay readable.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use base::{Epoch, ModelName, Name, NodeId, Only, RegionName, Since, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::{CatalogObject, Change, DEFAULT_KEY, ObjectId, Replica};
use wire::control::{Hello, NodeAddr};
use wire::idempotency::ClaimRequest;
use wire::ledger::{CreditReport, FinalReport, ReceiptBatch};

use crate::Shipment;
use crate::identities::IdentityCommand;
use crate::ledger::Decision;
use crate::recovery::{RecoveryCommand, RecoveryStep};
use crate::regions::SteerCommand;

/// A command with its timestamps, as stored in the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandEntry {
    /// The cluster clock: the median of the members' wall clocks, as the proposer knows it. It selects budget windows
    /// and dates epochs; safety does not depend on it.
    pub at: WallMs,
    /// The log clock, which refills rolling budgets.
    pub clock: LogMs,
    pub command: Command,
}

/// The log clock, in milliseconds. A leader continues it from the last entry that it received. It follows no wall
/// clock, never runs ahead of real time, and pauses while all central nodes are down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogMs(pub u64);

/// An operation on the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Several commands in one entry, applied in order and answered by [`crate::CommandReply::Batch`]. Never nested.
    Batch(Vec<Self>),
    /// An edge opens a session.
    Register(Registration),
    /// Budget counters reported by edges.
    Reports(Vec<(Name, CreditReport)>),
    /// Receipts from an edge's spool.
    Receipts { edge: Name, batch: ReceiptBatch },
    /// The final report of an incarnation.
    FinalReport { edge: Name, report: FinalReport },
    /// An edge shut down gracefully.
    Leave {
        edge: Name,
        /// Boot ID of the process that left. A newer process stays registered.
        boot: u64,
    },
    /// Changes the configuration.
    ChangeCatalog(CatalogChange),
    /// Creates a new epoch with the content of an old one.
    Rollback {
        /// The expected current epoch. The command is rejected at any other.
        base: Epoch,
        /// The epoch to restore.
        to: Epoch,
        /// The operator's name from the client certificate.
        by: String,
    },
    /// Raises the format level of messages and log entries. The level never decreases.
    RaiseLevel { to: u16 },
    /// The current voters and learners of the Raft group.
    SetMembers(BTreeMap<NodeId, NodeAddr>),
    /// Members that are known to have had a log. One that has none now lost its disk, and must not rejoin under the
    /// same ID.
    Joined(BTreeSet<NodeId>),
    /// An operator's decision about credit, such as declaring an edge lost or correcting an account.
    Decide(Decision),
    /// Advances the export to the external store: earlier receipts were stored or abandoned, and the given range is
    /// sent next.
    Ship(Shipment),
    /// An edge claims an idempotency key, or concludes claims.
    Claims { edge: Name, request: ClaimRequest },
    /// A change of traffic steering or replica placement, from the leader or an operator.
    Steer(SteerCommand),
    /// Sets the placed replicas of a region that are ready, each with its model.
    SetPlacedReplicas(RegionName, Vec<(ModelName, Replica)>),
    /// One entry of a change of configuration that spans several.
    Staged(#[serde(with = "Only::<2>")] StagedChange),
    /// A change of join tokens, node names, revocations or members' hosts.
    Identity(#[serde(with = "Only::<2>")] IdentityCommand),
    /// A step of the leader's ACME client.
    Acme(#[serde(with = "Only::<2>")] Box<crate::acme::AcmeCommand>),
    /// A step of recovery after central has lost log entries.
    Recover(#[serde(with = "Only::<2>")] RecoveryCommand),
    /// The leader read a new version of a credential from Vault.
    RefreshCredential(#[serde(with = "Only::<2>")] Box<CredentialRefresh>),
    /// A change of registration tokens or of the model servers that registered themselves.
    ServerRegistration(#[serde(with = "Only::<2>")] Box<crate::registration::RegistrationCommand>),
    /// The result of verifying a model.
    Verified(#[serde(with = "Only::<2>")] Box<crate::verification::VerificationRun>),
    /// The leader read something new from a provider's status feed.
    FeedRead(#[serde(with = "Only::<2>")] Box<crate::status_feed::FeedReading>),
    /// A change of a canary rollout, or an edge's counts.
    Rollout(#[serde(with = "Only::<2>")] Box<crate::rollouts::RolloutCommand>),
    /// A change of minted keys and their budgets, which begins no epoch.
    ChangeKeys(#[serde(with = "Only::<2>")] Box<crate::keys::KeyChange>),
    /// A command with the origin that its audit records name.
    Attributed(#[serde(with = "Only::<2>")] Box<crate::audit::AttributedCommand>),
    /// A command about the audit log itself.
    Audit(#[serde(with = "Only::<2>")] Box<crate::audit::AuditCommand>),
    /// A central node fetched an issuer's signing keys, which begins no epoch.
    KeySetFetched(#[serde(with = "Only::<2>")] Box<crate::KeySetFetch>),
    /// A change of the admin API's tokens.
    AdminToken(#[serde(with = "Only::<2>")] crate::access::AdminTokenCommand),
    /// A change of the console's links and sessions.
    Console(#[serde(with = "Only::<2>")] crate::access::ConsoleCommand),
    /// A step of webhooks or of the Kafka export, or a change of the display currency.
    Events(#[serde(with = "Only::<2>")] Box<crate::events::EventCommand>),
    /// An operator purges cached responses.
    PurgeCache(#[serde(with = "Only::<2>")] Box<crate::cache_purge::CachePurge>),
    /// An operator approves MCP tools, or withdraws approvals.
    ApproveTools(#[serde(with = "Only::<2>")] Box<crate::tool_approvals::ApprovalChange>),
    /// A step of keeping usage in ClickHouse.
    UsageStore(#[serde(with = "Only::<3>")] Box<crate::usage_store::UsageStoreCommand>),
    /// Sets the ledger back to the entry's time, if it is ahead.
    RewindLedger(#[serde(with = "Only::<3>")] ()),
    /// An operator sets whether nodes share the limits that have no scope.
    ShareLimits(#[serde(with = "Only::<3>")] bool),
    /// Credit that an edge gave to others, or received from them.
    Transfers(#[serde(with = "Only::<4>")] (Name, wire::transfers::TransferBatch)),
    /// Rolls back some objects. The change restores them from this epoch.
    Revert(#[serde(with = "Only::<4>")] Box<(Epoch, CatalogChange)>),
    /// A region gets another name from this operator.
    RenameRegion(#[serde(with = "Only::<4>")] Box<(crate::catalog::rename::RegionRename, String)>),
    /// A step of removing a machine, a region, or a lost majority.
    Removal(#[serde(with = "Only::<4>")] Box<crate::removal::RemovalCommand>),
    /// An operator sets these restrictions of an object to the values that they already have.
    Impose(#[serde(with = "Only::<4>")] Box<(ObjectId, BTreeSet<String>)>),
    /// An operator lets edges erase content before its grace period ends.
    Erase(#[serde(with = "Only::<5>")] crate::tenants::retention::Erasure),
}

/// An entry with more changes than this is applied off the async tasks.
const MAX_INLINE_CHANGES: usize = 256;

/// An entry with more commands for minted keys than this is applied off the async tasks.
const MAX_INLINE_KEY_COMMANDS: usize = 16;

impl Command {
    /// The command without its attribution.
    pub fn inner(&self) -> &Self {
        match self {
            Self::Attributed(attributed) => &attributed.command,
            other => other,
        }
    }

    /// Whether applying the command may take more than a few milliseconds.
    pub fn is_slow(&self) -> bool {
        if let Self::Attributed(attributed) = self {
            return attributed.command.is_slow();
        }
        if let Self::Batch(commands) = self {
            let of_keys = commands.iter().filter(|command| matches!(command.inner(), Self::ChangeKeys(_)));
            return of_keys.count() > MAX_INLINE_KEY_COMMANDS || commands.iter().any(Self::is_slow);
        }
        // A shorter lifetime rewrites all personal keys of the tenant.
        let sets_terms = |change: &Change| matches!(change, Change::Put(CatalogObject::App(app)) if app.personal_keys.is_some());
        matches!(self, Self::Rollback { .. } | Self::Staged(StagedChange::Commit { .. }))
            || matches!(self, Self::Revert(_) | Self::RenameRegion(_))
            || matches!(self, Self::Recover(command) if matches!(command.step, RecoveryStep::Revoke(_) | RecoveryStep::Expire(_) | RecoveryStep::Incarnations { .. }))
            || matches!(self, Self::ChangeCatalog(change) if change.changes.len() > MAX_INLINE_CHANGES || change.changes.iter().any(sets_terms))
    }
}

/// One entry of a change of configuration that spans several.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StagedChange {
    /// Some of the changes. Parts may come in any order, and more than once.
    Part {
        /// A random number that identifies the change.
        upload: u64,
        /// The epoch that the change was planned against.
        base: Epoch,
        /// The position of this part, from 0.
        index: u32,
        /// The changes of this part.
        changes: Arc<Vec<Change>>,
    },
    /// Applies all parts in order, then `change`, as one epoch.
    Commit {
        /// The number that the parts carry.
        upload: u64,
        /// The number of parts.
        parts: u32,
        /// The rest of the change.
        change: CatalogChange,
    },
}

/// An edge's request to register.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The name in the edge's certificate.
    pub edge: Name,
    /// The region in the edge's certificate.
    pub region: RegionName,
    /// The edge's opening message.
    pub hello: Hello,
    /// The time at which the edge's certificate was first issued, which revocations refer to.
    #[serde(default, with = "Since::<2>")]
    pub issued: Option<WallMs>,
}

/// A change of configuration, already resolved into objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogChange {
    /// The epoch that the change was planned against. It is rejected at any other, so that two operators never
    /// overwrite each other unnoticed.
    pub base: Epoch,
    /// Objects to put and remove. Budget IDs are assigned when the change is applied.
    pub changes: Vec<Change>,
    /// Sealed credentials of provider keys and replicas.
    pub credentials: Vec<(CredentialId, SealedSecret)>,
    /// The operator's name from the client certificate.
    pub by: String,
    /// The operator's reason for the change.
    pub note: String,
}

/// A new version of a sealed credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialRefresh {
    /// The credential.
    pub of: CredentialId,
    /// The nonce of the version to replace. Any other version is newer, or was given for another origin, and stays.
    pub replaces: [u8; 12],
    /// The new version.
    pub sealed: SealedSecret,
}

/// Identifies the sealed credential of a provider key, a replica, an issuer or an integration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CredentialId {
    /// The provider; the reserved name of the mesh for a replica.
    pub provider: Name,
    /// The key, or the replica; [`wire::catalog::DEFAULT_KEY`] where the provider has one without a name.
    pub key: Name,
    /// Present for the credential of a replica.
    #[serde(default, with = "Since::<2>")]
    pub replica: Option<crate::ReplicaOrigin>,
    /// For a client secret, the URL of the issuer that `key` names.
    #[serde(default, with = "Since::<3>")]
    pub issuer_url: Option<String>,
    /// Present for a secret of the integration that `key` names.
    #[serde(default, with = "Since::<4>")]
    pub integration: Option<crate::integrations::SecretUse>,
}

impl fmt::Display for CredentialId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { provider, key, replica, issuer_url, integration } = self;
        if let Some(at) = replica.as_ref().filter(|at| at.origin.is_empty()) {
            write!(f, "placed replicas of model {}", at.model)
        } else if let Some(at) = replica {
            write!(f, "replica {key} of model {}", at.model)
        } else if let Some(used) = integration {
            write!(f, "integration {key} ({})", used.field.path())
        } else if issuer_url.is_some() {
            write!(f, "issuer {key}")
        } else if key.as_str() == DEFAULT_KEY {
            write!(f, "provider {provider}")
        } else {
            write!(f, "key {key} of provider {provider}")
        }
    }
}

/// An encrypted secret that only nodes with the sealing key can open. The state never contains the plaintext.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedSecret {
    /// ID of the sealing key.
    pub key: u32,
    pub nonce: [u8; 12],
    /// The ciphertext and its tag.
    pub ciphertext: Vec<u8>,
    /// The `PATH#FIELD` in Vault from which the leader refreshes a credential.
    #[serde(default, with = "Since::<2>")]
    pub vault: Option<String>,
}

impl fmt::Debug for SealedSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sealed(key {}, {} bytes)", self.key, self.ciphertext.len())
    }
}
