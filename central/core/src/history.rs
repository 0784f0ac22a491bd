//! Recent configuration epochs, stored as forward and reverse changes. They serve deltas to edges and rollbacks.

mod merge;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::level::FIRST_LEVEL;
use base::{Epoch, Since, Stamp, WallMs};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use wire::catalog::{AdminRole, Catalog, CatalogObject, Change, Model, ObjectId, Provider};

use crate::audit::AuditContext;
use crate::catalog::rename::RegionRename;
use crate::{CredentialId, SealedSecret};

/// Number of epochs retained for rollback. Each stores only its changes, so they are small. From level 2 on, automatic
/// epochs do not count, and are retained only while they are among the newest of this many. Nor do tenants' epochs count.
pub const MAX_RETAINED_EPOCHS: usize = 64;

/// Number of records beyond which older epochs of tenants are merged. A merge leaves at most three quarters of it, so
/// that many epochs share its cost.
const MAX_RECORDS: usize = 4 * MAX_RETAINED_EPOCHS;

/// Memory limit of the retained epochs from level 2 on. The newest epoch is retained whatever its size.
const MAX_RETAINED_BYTES: usize = 256 * 1024 * 1024;

/// Memory of one change apart from its strings and lists. A constant, so that all builds retain the same epochs.
const CHANGE_BYTES: usize = 384;
const _: () = assert!(size_of::<Change>() <= CHANGE_BYTES, "box the largest variant of `CatalogObject`");

/// The record of one configuration epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochRecord {
    pub epoch: Epoch,
    /// Log position of the change.
    pub stamp: Stamp,
    /// The proposer's wall clock.
    pub at: WallMs,
    /// The author of the change.
    pub by: String,
    /// The reason for the change.
    pub note: String,
    /// Changes from the previous epoch to this one.
    pub forward: Arc<Vec<Change>>,
    /// Changes from this epoch back to the previous one.
    pub back: Vec<Change>,
    #[serde(with = "Since::<2>")]
    pub kind: EpochKind,
    /// The previous URLs of the webhooks that got another at the same origin. They are sealed, so `back` lacks them.
    #[serde(with = "Since::<5>")]
    pub replaced_urls: Vec<(CredentialId, SealedSecret)>,
}

/// The words before the credentials in the note of an epoch that changed nothing else.
pub(crate) const CREDENTIALS_NOTE: &str = "replace the credential of ";

/// The origin of an [`EpochRecord`], which decides how long it is retained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EpochKind {
    /// A change by central, or by a caller who may change the whole mesh.
    #[default]
    Operator,
    /// A change by a caller who may change only tenants.
    Tenant,
    /// Several epochs of tenants, up to the record's. `back` leads to the record before, and `forward` is empty.
    Merged,
}

/// The retained epochs, oldest first. Only automatic epochs are missing between them, and those that a record merges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochHistory {
    records: VecDeque<RetainedEpoch>,
}

/// A record with figures derived from it. Only the record is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RetainedEpoch {
    record: Arc<EpochRecord>,
    bytes: usize,
    /// The previous versions of the providers that the epoch changed or removed.
    providers: Arc<[Provider]>,
    /// Whether only registered or placed replicas, or cache generations, changed. Neither a rollback nor an export reads
    /// those from an old epoch.
    is_automatic: bool,
}

impl EpochRecord {
    /// Whether the record stands for several epochs, of which only the last can be restored.
    pub fn is_merged(&self) -> bool {
        self.kind == EpochKind::Merged
    }

    /// Whether the epoch only replaced secrets, which no rollback restores.
    pub fn replaced_only_secrets(&self) -> bool {
        self.back.is_empty() && self.replaced_urls.is_empty() && self.note.contains(CREDENTIALS_NOTE)
    }

    fn is_automatic(&self) -> bool {
        let configured = |change: &Change| {
            let Change::Put(CatalogObject::Model(model)) = change else { return None };
            let replicas = model.replicas.iter().filter(|one| !one.is_placed() && !one.is_registered());
            Some(Model { replicas: replicas.cloned().collect(), ..Model::clone(model) })
        };
        let is_same = |(new, old)| {
            configured(new).is_some_and(|new| Some(new) == configured(old))
                || crate::cache_purge::is_purge(new, old)
        };
        !self.forward.is_empty()
            && self.replaced_urls.is_empty()
            && self.forward.len() == self.back.len()
            && self.forward.iter().zip(&self.back).all(is_same)
    }
}

impl From<EpochRecord> for RetainedEpoch {
    fn from(record: EpochRecord) -> Self {
        let changes = record.forward.len().saturating_add(record.back.len());
        let bytes = wire::codec::decoded_size(&record).saturating_add(changes.saturating_mul(CHANGE_BYTES));
        let providers = record.back.iter().filter_map(|change| match change {
            Change::Put(CatalogObject::Provider(provider)) => Some(Provider::clone(provider)),
            Change::Put(_) | Change::Remove(_) | Change::SetOwner(_) => None,
        });
        let providers = providers.collect();
        let is_automatic = record.is_automatic();
        Self { providers, is_automatic, bytes, record: Arc::new(record) }
    }
}

impl Serialize for RetainedEpoch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.record.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for RetainedEpoch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        EpochRecord::deserialize(deserializer).map(Self::from)
    }
}

impl EpochHistory {
    /// The retained epochs, oldest first.
    pub fn records(&self) -> impl DoubleEndedIterator<Item = &EpochRecord> {
        self.records.iter().map(|retained| &*retained.record)
    }

    /// The retained epochs that somebody made and that can be undone alone, newest first.
    pub fn edits(&self) -> impl Iterator<Item = &Arc<EpochRecord>> {
        let edits = self.records.iter().rev().filter(|one| !one.is_automatic && !one.record.is_merged());
        edits.map(|retained| &retained.record)
    }

    /// The changes that undo the epochs after `epoch`, those with the oldest versions of objects first.
    pub(crate) fn previous_versions(&self, epoch: Epoch) -> impl Iterator<Item = &Change> {
        self.records().filter(move |record| record.epoch > epoch).flat_map(|record| record.back.iter().rev())
    }

    /// The URLs that webhooks had in `epoch`, and that later epochs have replaced.
    pub fn urls_of(&self, epoch: Epoch) -> BTreeMap<&CredentialId, &SealedSecret> {
        let later = self.records().rev().take_while(|record| record.epoch > epoch);
        let mut urls = BTreeMap::new();
        urls.extend(later.flat_map(|record| record.replaced_urls.iter()).map(|(of, sealed)| (of, sealed)));
        urls
    }

    /// The changes from epoch `have` to the newest, epoch by epoch; `None` if `have` is too old or unknown.
    pub fn since(&self, have: Epoch) -> Option<Vec<Arc<Vec<Change>>>> {
        if have == self.newest() {
            return Some(Vec::new());
        }
        let later = self.records().filter(|record| record.epoch > have && !record.is_merged());
        let changes: Vec<_> = later.map(|record| Arc::clone(&record.forward)).collect();
        (self.newest().0.checked_sub(have.0) == Some(changes.len() as u64)).then_some(changes)
    }

    /// Whether nothing but registered and placed replicas and cache generations has changed since epoch `base`.
    pub fn is_unedited_since(&self, base: Epoch) -> bool {
        let mut later = self.records.iter().filter(|retained| retained.record.epoch > base);
        (self.oldest()..=self.newest()).contains(&base) && later.all(|retained| retained.is_automatic)
    }

    /// The current epoch.
    pub fn newest(&self) -> Epoch {
        self.records().next_back().map_or(Epoch(0), |record| record.epoch)
    }

    /// The oldest epoch that can be restored.
    pub fn oldest(&self) -> Epoch {
        let before = |record: &EpochRecord| record.epoch.0.saturating_sub((!record.is_merged()).into());
        Epoch(self.records().next().map_or(0, before))
    }

    /// Reconstructs epoch `to`, with the minted keys and budgets of `newest`; `None` if it is not retained.
    pub fn content(&self, newest: &Catalog, to: Epoch) -> Option<Catalog> {
        let mut catalog = self.undone(newest, to)?;
        crate::keys::carry_over(&mut catalog, newest);
        Some(catalog)
    }

    /// Undoes the epochs after `to` in `newest`; `None` if it is not retained.
    pub(crate) fn undone(&self, newest: &Catalog, to: Epoch) -> Option<Catalog> {
        let next = self.records().find(|record| record.epoch > to);
        let is_merged =
            next.is_some_and(EpochRecord::is_merged) && self.records().all(|record| record.epoch != to);
        if to > newest.epoch || to < self.oldest() || is_merged {
            return None;
        }
        let mut catalog = newest.clone();
        for record in self.records().rev().take_while(|record| record.epoch > to) {
            record.back.iter().cloned().for_each(|change| catalog.apply(change));
        }
        catalog.epoch = to;
        Some(catalog)
    }

    /// The newest previous version of a provider that had this key.
    pub fn provider_with(&self, of: &CredentialId) -> Option<&Provider> {
        let mut versions = self.records.iter().rev().flat_map(|retained| retained.providers.iter());
        versions.find(|provider| provider.name == of.provider && provider.has_key(&of.key))
    }

    /// Whether a previous version of a model's replica or of an integration had this credential.
    pub(crate) fn has_user_of(&self, of: &CredentialId) -> bool {
        let uses = |change: &Change| match change {
            Change::Put(CatalogObject::Model(model)) => of.is_used_by(model),
            Change::Put(CatalogObject::Integration(integration)) => of.is_used_by_integration(integration),
            _other => false,
        };
        (of.replica.is_some() || of.integration.is_some())
            && self.records.iter().any(|retained| retained.record.back.iter().any(uses))
    }

    /// Adds the newest epoch. Nodes of the first release count every epoch, and all members must reach the same state.
    pub(crate) fn push(&mut self, record: EpochRecord, level: u16) {
        self.records.push_back(record.into());
        let is_of_tenants = |retained: &RetainedEpoch| retained.record.kind != EpochKind::Operator;
        let is_counted = |retained: &RetainedEpoch| {
            level == FIRST_LEVEL || !(retained.is_automatic || is_of_tenants(retained))
        };
        let mut newer = self.records.len();
        let mut counted = self.records.iter().filter(|one| is_counted(one)).count();
        self.records.retain(|retained| {
            // A rollback to an operator's epoch also undoes the later ones of tenants.
            let is_kept = newer <= MAX_RETAINED_EPOCHS
                || (is_counted(retained) && counted <= MAX_RETAINED_EPOCHS)
                || (is_of_tenants(retained) && counted < MAX_RETAINED_EPOCHS);
            newer = newer.saturating_sub(1);
            counted = counted.saturating_sub(is_counted(retained).into());
            is_kept
        });
    }

    /// Marks the epoch that followed `base` as a tenant's, if none of its author's roles can change the whole mesh.
    pub(crate) fn attribute(&mut self, base: Epoch, context: Option<&AuditContext>) {
        let roles = context.map_or(&[][..], |context| context.actor.roles.as_slice());
        let of_mesh = [AdminRole::Admin, AdminRole::Operator, AdminRole::Finance].map(AdminRole::as_str);
        if !roles.is_empty()
            && roles.iter().all(|role| !of_mesh.contains(&role.as_str()))
            && let Some(newest) = self.records.back_mut().filter(|newest| newest.record.epoch > base)
        {
            // The kind changes the record's size, which must equal that of the record in a decoded snapshot.
            *newest = EpochRecord { kind: EpochKind::Tenant, ..EpochRecord::clone(&newest.record) }.into();
        }
    }

    /// Gives a region its new name in every retained epoch.
    pub(crate) fn rename_region(&mut self, rename: &RegionRename) {
        for retained in &mut self.records {
            let mut record = EpochRecord::clone(&retained.record);
            // An edge that catches up has the region's own object under the old name.
            let forward = Arc::make_mut(&mut record.forward).iter_mut();
            let forward = forward.filter(|change| !matches!(change.id(), ObjectId::Region(_)));
            forward.chain(&mut record.back).for_each(|change| rename.rewrite_change(change));
            *retained = record.into();
        }
    }

    /// Keeps the history within [`MAX_RECORDS`] and [`MAX_RETAINED_BYTES`]. To save memory, it first drops automatic
    /// epochs, then merges those of tenants, and only then drops the oldest. `current` is the newest epoch's content.
    pub(crate) fn trim(&mut self, current: &Catalog) {
        if self.records.len() > MAX_RECORDS {
            self.merge_tenant_epochs(MAX_RETAINED_EPOCHS, current);
        }
        while self.is_too_large() {
            let mut older = self.records.iter().take(self.records.len().saturating_sub(1));
            let Some(at) = older.position(|retained| retained.is_automatic) else { break };
            self.records.remove(at);
        }
        if self.is_too_large() {
            self.merge_tenant_epochs(1, current);
        }
        while self.is_too_large() {
            self.records.pop_front();
        }
    }

    fn is_too_large(&self) -> bool {
        let bytes = self.records.iter().fold(0_usize, |sum, retained| sum.saturating_add(retained.bytes));
        bytes > MAX_RETAINED_BYTES && self.records.len() > 1
    }

    fn merge_tenant_epochs(&mut self, spared: usize, current: &Catalog) {
        self.records = merge::merge_tenant_epochs(self.records.make_contiguous(), spared, current).into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds an epoch of this size, and returns the retained ones.
    fn push(history: &mut EpochHistory, kind: EpochKind, bytes: usize) -> Vec<u64> {
        let record = EpochRecord {
            epoch: Epoch(history.newest().0 + 1),
            stamp: Stamp::default(),
            at: WallMs::default(),
            by: String::new(),
            note: String::new(),
            forward: Arc::default(),
            back: Vec::new(),
            kind,
            replaced_urls: Default::default(),
        };
        history.push(record, 2);
        history.records.back_mut().unwrap().bytes = bytes;
        history.trim(&Catalog::default());
        history.records().map(|record| record.epoch.0).collect()
    }

    #[test]
    fn large_epochs_are_dropped_oldest_first_and_the_newest_stays() {
        let mut history = EpochHistory::default();
        assert_eq!(push(&mut history, EpochKind::Operator, MAX_RETAINED_BYTES / 2), [1]);
        assert_eq!(push(&mut history, EpochKind::Operator, MAX_RETAINED_BYTES / 2), [1, 2]);
        assert_eq!(push(&mut history, EpochKind::Operator, 1), [2, 3]);
        assert_eq!(push(&mut history, EpochKind::Operator, MAX_RETAINED_BYTES * 2), [4]);
    }

    #[test]
    fn large_epochs_of_tenants_are_merged_before_one_of_an_operator_is_dropped() {
        let mut history = EpochHistory::default();
        push(&mut history, EpochKind::Operator, 1);
        push(&mut history, EpochKind::Tenant, MAX_RETAINED_BYTES / 3);
        assert_eq!(push(&mut history, EpochKind::Tenant, MAX_RETAINED_BYTES / 3), [1, 2, 3]);
        assert_eq!(push(&mut history, EpochKind::Tenant, MAX_RETAINED_BYTES / 2), [1, 3, 4]);
    }
}
