//! Recovery after central has lost log entries: a restore from a backup, or a data directory that was put back.
//!
//! Either begins a new era. Every incarnation is then fenced, and strict budgets grant nothing until each edge has
//! reported or was declared lost. An edge reports before it may register or get the new era's configuration: first the
//! keys that it knows to be revoked, then its leases. Every step is idempotent, so a report can be repeated.

use std::collections::BTreeMap;

use base::{Era, Incarnation, KeyHash, Name, Stamp, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::{Catalog, Key, SecretIssue};
use wire::identity::Revocation;
use wire::recovery::LeaseRecord;

use crate::collect::CollectOrdered as _;
use crate::yaml::RevokedSecrets as _;
use crate::{EpochHistory, RevocationList};

/// The author of the epochs that recovery begins.
pub(crate) const RECOVERY_AUTHOR: &str = "recovery";

/// Raft terms and budget IDs of an era start at the era times 2²⁰, above any that the lost entries used. The product stays
/// below 2⁵³, so it is exact in JSON.
const ERA_SHIFT: u32 = 20;

/// The era that follows `previous`. It is the Unix time in seconds where that is higher, so that two restores of one backup
/// get different eras.
pub fn next_era(previous: Era, at: WallMs) -> Era {
    Era(previous.0.saturating_add(1).max(u32::try_from(at.as_millis() / 1_000).unwrap_or_default()))
}

/// The first Raft term, and the first budget ID, of an era.
pub fn first_term(era: Era) -> u64 {
    u64::from(era.0) << ERA_SHIFT
}

/// The last era whose first term is not above `term`.
pub fn era_of_term(term: u64) -> Era {
    Era(u32::try_from(term >> ERA_SHIFT).unwrap_or(u32::MAX))
}

/// One step of recovery, taken on the evidence of an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryCommand {
    pub edge: Name,
    /// The era that the step was planned in. It has no effect in any other.
    pub era: Era,
    pub step: RecoveryStep,
}

/// The steps of recovery, in the order in which they are proposed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoveryStep {
    /// Begins an era above the edge's, because the edge knows more than the state.
    RaiseEra(Era),
    /// Revokes these secrets, whether or not a key has them.
    Revoke(Vec<KeyHash>),
    /// Adopts the edge's incarnations.
    Incarnations {
        /// The highest incarnation in the edge's journal.
        last: Option<Incarnation>,
        /// The incarnations that it has not seen closed, each with the number of its acknowledged receipts.
        open: Vec<(Incarnation, u64)>,
        /// The other edges that it knows, which may hold credit too.
        peers: Vec<Name>,
    },
    /// Adopts leases of those incarnations.
    Leases(Vec<LeaseRecord>),
    /// The edge has reported everything.
    Reported,
    /// Revokes the certificates of these operators. It precedes [`Self::Reported`].
    RevokeOperators(Vec<Name>),
    /// Brings the expiry of the keys with these secrets forward. It precedes [`Self::Reported`].
    Expire(Vec<(KeyHash, WallMs)>),
    /// Repeats the revocations of nodes' certificates that the edge had at this time. It precedes [`Self::Reported`].
    RevokeNodes(Vec<Revocation>, WallMs),
}

/// The evidence that central's state lacks something that it once told an edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LostState {
    /// The edge's era is above central's.
    #[error("the edge has a configuration of a later era")]
    Era,
    /// The edge's configuration is none of central's.
    #[error("the edge has a configuration that central does not know")]
    Configuration,
    /// The edge has an incarnation or acknowledged receipts that the ledger lacks.
    #[error("central acknowledged receipts or a restart of the edge that its ledger lacks")]
    Ledger,
}

/// The keys of an edge's configuration.
#[derive(Clone, Debug, Default)]
pub struct EdgeKeys {
    /// The configuration's stamp.
    pub stamp: Stamp,
    /// When central last confirmed the configuration to the edge, on central's clock. `None` if central was restored
    /// since: all its epochs of the edge's era are then from the backup, and no clock is needed to tell.
    pub confirmed: Option<WallMs>,
    /// Whether each key is revoked.
    pub keys: BTreeMap<KeyHash, bool>,
}

impl EdgeKeys {
    /// The secrets that must be revoked and are not in `known`: those that the edge has as revoked, and those that lost
    /// changes removed or replaced. The edge cannot tell whether such a secret was revoked first.
    pub fn lost_revocations(
        &self,
        history: &EpochHistory,
        catalog: &Catalog,
        known: &RevocationList,
    ) -> Vec<KeyHash> {
        let revoked = self.keys.iter().filter(|(_hash, revoked)| **revoked).map(|(hash, _revoked)| *hash);
        let mut lost = revoked.collect_set();
        if let Some(ancestor) = self.ancestor(history, catalog) {
            let inherited = ancestor.keys.values().map(|key| key.hash).collect_set();
            // The epochs do not tell when a minted secret was issued.
            let had = |key: &&Key| {
                key.issue().map_or_else(|| inherited.contains(&key.hash), |issue| self.follows(issue))
            };
            let held = catalog.keys.values().filter(had).map(|key| key.hash);
            lost.extend(held.filter(|hash| !self.keys.contains_key(hash)));
        }
        lost.into_iter().filter(|hash| !known.is_revoked(hash)).collect()
    }

    /// Whether the edge's configuration is from after a secret was issued.
    fn follows(&self, issue: &SecretIssue) -> bool {
        issue.stamp <= self.stamp && self.confirmed.is_none_or(|at| issue.at <= at)
    }

    /// The retained epoch that the edge's configuration was derived from by lost changes. An epoch made after the edge's
    /// last contact is not one, whatever its stamp. Nor is an epoch of another era, which may have keys that the edge
    /// never had.
    fn ancestor(&self, history: &EpochHistory, catalog: &Catalog) -> Option<Catalog> {
        let record =
            history.records().rev().take_while(|record| !record.is_merged()).find(|record| {
                record.stamp <= self.stamp && self.confirmed.is_none_or(|at| record.at <= at)
            })?;
        let is_ancestor = record.stamp.era == self.stamp.era && record.stamp < self.stamp;
        is_ancestor.then(|| history.undone(catalog, record.epoch)).flatten()
    }
}
