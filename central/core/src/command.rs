//! What may be asked of the state. Enums grow at their end only: an entry written by an older build must read back.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use base::{Epoch, ModelName, Name, NodeId, Only, RegionName, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::{Change, DEFAULT_KEY, Replica};
use wire::control::{Hello, NodeAddr};
use wire::idempotency::ClaimRequest;
use wire::ledger::{CreditReport, FinalReport, ReceiptBatch};

use crate::Shipment;
use crate::ledger::Decision;
use crate::regions::SteerCommand;

/// A command as the log holds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandEntry {
    /// The middle of the members' wall clocks, as the proposer knows it. It chooses budget windows and dates epochs; no
    /// safety rests on it.
    pub at: WallMs,
    /// The log's clock. It mints what comes free as time passes.
    pub clock: LogMs,
    /// What to do.
    pub command: Command,
}

/// The log's clock, in milliseconds: a leader goes on from the last entry that it heard. It follows no wall clock, never runs
/// ahead of real time, and stands still while all of central is down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogMs(pub u64);

/// What may be asked of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Several commands in one entry, in order; answered by [`crate::Reply::Batch`]. Never nested.
    Batch(Vec<Self>),
    /// An edge opens a session.
    Register(Registration),
    /// Edges' counters of budgets.
    Reports(Vec<(Name, CreditReport)>),
    /// Receipts from an edge's spool.
    Receipts {
        /// Whose spool.
        edge: Name,
        /// Which receipts.
        batch: ReceiptBatch,
    },
    /// An incarnation's last word.
    FinalReport {
        /// Whose.
        edge: Name,
        /// Its counters.
        report: FinalReport,
    },
    /// An edge left in good order.
    Leave {
        /// Which edge.
        edge: Name,
        /// The process that left; a newer one stays.
        boot: u64,
    },
    /// Changes the configuration.
    ChangeCatalog(CatalogChange),
    /// Makes a new epoch with the content of an old one.
    Rollback {
        /// The epoch it was asked for at; at any other it is refused.
        base: Epoch,
        /// Whose content.
        to: Epoch,
        /// Who asked, as the certificate names them.
        by: String,
    },
    /// Raises the level of messages and entries that the mesh uses. It never falls.
    RaiseLevel {
        /// The new level.
        to: u16,
    },
    /// The voters and learners of the Raft group as its membership now has them.
    SetMembers(BTreeMap<NodeId, NodeAddr>),
    /// Members that were seen to hold a log. One of them without a log lost its disk, and must not come back as itself.
    Joined(BTreeSet<NodeId>),
    /// An operator decides about credit: an edge is lost, an account is corrected.
    Decide(Decision),
    /// Receipts were taken by a store outside, or given up, and those that follow are sent next.
    Ship(Shipment),
    /// An edge claims an idempotency key, or concludes claims.
    Claims {
        /// Which edge.
        edge: Name,
        /// What it asks.
        request: ClaimRequest,
    },
    /// The leader or an operator steers calls or replicas.
    Steer(SteerCommand),
    /// These are the placed replicas of a region that are ready, each with its model.
    SetPlacedReplicas(RegionName, Vec<(ModelName, Replica)>),
    /// One entry of a change of configuration that spans several.
    Staged(Only<2, StagedChange>),
}

/// More changes than this in one entry are applied away from the tasks.
const MAX_INLINE_CHANGES: usize = 256;

impl Command {
    /// Whether applying the command may take more than a few milliseconds.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        if let Self::Batch(commands) = self {
            return commands.iter().any(Self::is_slow);
        }
        matches!(self, Self::Rollback { .. } | Self::Staged(Only(StagedChange::Commit { .. })))
            || matches!(self, Self::ChangeCatalog(change) if change.changes.len() > MAX_INLINE_CHANGES)
    }
}

/// One entry of a change of configuration that spans several.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StagedChange {
    /// Some of the changes. Parts may come in any order, and more than once.
    Part {
        /// A random number that identifies the change.
        upload: u64,
        /// The epoch that the change was made for.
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
        /// How many parts there are.
        parts: u32,
        /// The rest of the change.
        change: CatalogChange,
    },
}

/// Who registers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The name in the edge's certificate.
    pub edge: Name,
    /// The region in the edge's certificate.
    pub region: RegionName,
    /// What the edge said of itself.
    pub hello: Hello,
}

/// A change of configuration, already resolved into objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogChange {
    /// The epoch it was made for; at any other it is refused, so that two operators never overwrite each other unseen.
    pub base: Epoch,
    /// What to put and remove. A budget's number is given when the change is applied.
    pub changes: Vec<Change>,
    /// Credentials of providers' keys, sealed.
    pub credentials: Vec<(CredentialId, SealedSecret)>,
    /// Who asked, as the certificate names them.
    pub by: String,
    /// Why, in the operator's words.
    pub note: String,
}

/// Names a sealed credential: of a provider's key, or of a replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CredentialId {
    /// The provider; the reserved name of the mesh for a replica.
    pub provider: Name,
    /// The key, or the replica; [`wire::catalog::DEFAULT_KEY`] where the provider has one without a name.
    pub key: Name,
    /// Present for the credential of a replica.
    #[serde(default)]
    pub replica: base::Since<2, Option<crate::ReplicaOrigin>>,
}

impl fmt::Display for CredentialId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { provider, key, replica } = self;
        if let Some(at) = &**replica {
            write!(f, "replica {key} of model {}", at.model)
        } else if key.as_str() == DEFAULT_KEY {
            write!(f, "provider {provider}")
        } else {
            write!(f, "key {key} of provider {provider}")
        }
    }
}

/// A secret that only nodes with the sealing key can open. The state never sees the secret itself.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedSecret {
    /// Which sealing key.
    pub key: u32,
    /// The cipher's nonce.
    pub nonce: [u8; 12],
    /// The ciphertext and its tag.
    pub ciphertext: Vec<u8>,
}

impl fmt::Debug for SealedSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sealed(key {}, {} bytes)", self.key, self.ciphertext.len())
    }
}
