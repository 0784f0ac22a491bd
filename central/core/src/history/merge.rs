//! Merges consecutive epochs of tenants into one record, whose size depends on the objects that they changed instead of
//! on their number. Undoing that record has the same result as undoing each of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Epoch;
use wire::catalog::{Catalog, Change, ObjectId};

use super::{EpochKind, EpochRecord, RetainedEpoch};

/// For each object with a previous version in the history, the first and the last epoch that holds one.
type VersionSpans = BTreeMap<ObjectId, (Epoch, Epoch)>;

/// The reverse changes of one object that still matter.
#[derive(Default)]
struct ObjectUndo<'a> {
    /// A rollback takes the secret and the restrictions of a deleted object from its newest version.
    newest: Option<&'a Change>,
    /// A removal also resets the owner.
    removal: Option<&'a Change>,
    /// The version before the epochs; `None` if they created the object, or changed only its owner.
    oldest: Option<&'a Change>,
    owner: Option<&'a Change>,
}

impl<'a> ObjectUndo<'a> {
    /// Takes the changes in the order in which they are undone.
    fn add(&mut self, change: &'a Change) {
        match change {
            Change::Put(_) => (self.newest, self.oldest) = (self.newest.or(Some(change)), Some(change)),
            Change::Remove(_) => (self.removal, self.oldest, self.owner) = (Some(change), None, None),
            Change::SetOwner(_) => self.owner = Some(change),
        }
    }

    const fn is_created(&self) -> bool {
        self.removal.is_some() && self.oldest.is_none()
    }

    fn changes(&self) -> Vec<Change> {
        let newest = self.newest.filter(|_version| self.newest != self.oldest);
        [newest, self.removal, self.oldest, self.owner].into_iter().flatten().cloned().collect()
    }
}

/// Merges each sequence of tenants' epochs in `records`, apart from the `spared` newest. `current` is the newest content.
pub(super) fn merge_tenant_epochs(
    records: &[RetainedEpoch],
    spared: usize,
    current: &Catalog,
) -> Vec<RetainedEpoch> {
    let (older, newer) = records.split_at(records.len().saturating_sub(spared));
    let is_of_tenants = |retained: &RetainedEpoch| retained.record.kind != EpochKind::Operator;
    let mut spans = None;
    let mut merged = Vec::new();
    for sequence in older.chunk_by(|one, next| is_of_tenants(one) && is_of_tenants(next)) {
        if let [first, .., last] = sequence {
            let spans: &VersionSpans = spans.get_or_insert_with(|| version_spans(records));
            let is_used_elsewhere = |id: &ObjectId| {
                let is_wider =
                    |span: &(Epoch, Epoch)| span.0 < first.record.epoch || span.1 > last.record.epoch;
                spans.get(id).is_some_and(is_wider) || current.object(id).is_some()
            };
            merged.push(RetainedEpoch::from(EpochRecord {
                epoch: last.record.epoch,
                stamp: last.record.stamp,
                at: last.record.at,
                by: String::new(),
                note: String::new(),
                forward: Arc::default(),
                back: reverse_changes(sequence, is_used_elsewhere),
                kind: EpochKind::Merged,
                replaced_urls: Default::default(),
            }));
        } else {
            merged.extend_from_slice(sequence);
        }
    }
    merged.extend_from_slice(newer);
    merged
}

/// Leaves out the objects that existed only within `sequence`, so that creating and deleting objects takes no memory.
fn reverse_changes(sequence: &[RetainedEpoch], is_used_elsewhere: impl Fn(&ObjectId) -> bool) -> Vec<Change> {
    let mut objects: BTreeMap<ObjectId, ObjectUndo<'_>> = BTreeMap::new();
    for change in sequence.iter().rev().flat_map(|retained| &retained.record.back) {
        objects.entry(change.id()).or_default().add(change);
    }
    objects.retain(|id, undo| !undo.is_created() || is_used_elsewhere(id));
    objects.values().flat_map(ObjectUndo::changes).collect()
}

fn version_spans(records: &[RetainedEpoch]) -> VersionSpans {
    let mut spans = VersionSpans::new();
    for retained in records {
        let epoch = retained.record.epoch;
        for change in retained.record.back.iter().filter(|change| matches!(change, Change::Put(_))) {
            spans.entry(change.id()).or_insert((epoch, epoch)).1 = epoch;
        }
    }
    spans
}
