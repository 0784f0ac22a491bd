//! The replicated records about keys that are not configuration: recent changes outside epochs, retired secrets and the
//! time of last use. Each is bounded.

use std::sync::Arc;
use std::time::Duration;

use base::{KeyHash, Name, SharedMap, Stamp, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::{Catalog, ObjectId, Owner};
use wire::ledger::{Receipt, ReceiptKind};

use crate::catalog::IndexedCatalog;

/// Changed objects that are remembered for edges that reconnect: a minute of 500 mints a second with budgets.
const MAX_JOURNALED: usize = 65_536;

/// Hashes of replaced and deleted secrets that are remembered. The oldest is forgotten, so that rotation never stops.
const MAX_RETIRED: usize = 131_072;

/// A key's last use is written at most once in this time.
const LAST_USE_RESOLUTION: Duration = Duration::from_secs(60);

/// The records about keys. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRecords {
    /// The objects that each recent log entry changed outside an epoch.
    journal: SharedMap<Stamp, Arc<Vec<ObjectId>>>,
    /// The number of objects in `journal`.
    journaled: usize,
    /// The newest stamp that was dropped from `journal`.
    dropped: Stamp,
    retired: SharedMap<KeyHash, ()>,
    /// The hashes of `retired` by serial number, oldest first.
    retirement_order: SharedMap<u64, KeyHash>,
    retirements: u64,
    /// Has entries only for configured keys.
    last_use: SharedMap<Name, WallMs>,
}

impl KeyRecords {
    /// The end of the key's last call whose receipt central has, at most a minute too early.
    pub fn last_use(&self, key: &Name) -> Option<WallMs> {
        self.last_use.get(key).copied()
    }

    /// The objects that changed outside epochs after `have`; `None` if that is too long ago.
    pub fn changed_since(&self, have: Stamp) -> Option<Vec<Arc<Vec<ObjectId>>>> {
        let later = self.journal.iter_from(&have).filter(|(stamp, _ids)| **stamp > have);
        (have >= self.dropped).then(|| later.map(|(_stamp, ids)| Arc::clone(ids)).collect())
    }

    /// Whether a change outside an epoch has this stamp, or may have had it.
    pub(crate) fn may_have_stamp(&self, stamp: Stamp) -> bool {
        stamp <= self.dropped || self.journal.contains_key(&stamp)
    }

    pub(crate) const fn retired(&self) -> &SharedMap<KeyHash, ()> {
        &self.retired
    }

    pub(crate) fn record_change(&mut self, stamp: Stamp, ids: impl ExactSizeIterator<Item = ObjectId>) {
        self.journaled = self.journaled.saturating_add(ids.len());
        let mut of_entry = self.journal.remove(&stamp).unwrap_or_default();
        Arc::make_mut(&mut of_entry).extend(ids);
        self.journal.insert(stamp, of_entry);
        while self.journaled > MAX_JOURNALED {
            let Some(oldest) = self.journal.keys().next().copied() else { break };
            let count = self.journal.remove(&oldest).map_or(0, |ids| ids.len());
            (self.journaled, self.dropped) = (self.journaled.saturating_sub(count), oldest);
        }
    }

    /// Retires the secrets that keys of the API lost between two configurations, and forgets the use of removed keys.
    pub(crate) fn follow(&mut self, old: &Catalog, new: &IndexedCatalog) {
        for key in old.keys.diff(&new.keys) {
            let Some(before) = key.old else { continue };
            if key.new.is_none_or(|after| after.tenant != before.tenant) {
                self.last_use.remove(key.key);
            }
            let is_replaced = key
                .new
                .and_then(|after| after.previous())
                .is_some_and(|previous| previous.hash == before.hash);
            let is_lost = is_replaced || !new.has_secret(&before.hash);
            if is_lost && old.owner(&ObjectId::Key(before.name.clone())) == Owner::Api {
                self.retire(before.hash);
            }
        }
    }

    fn retire(&mut self, hash: KeyHash) {
        if self.retired.insert(hash, ()).is_some() {
            return;
        }
        self.retirement_order.insert(self.retirements, hash);
        self.retirements = self.retirements.saturating_add(1);
        if self.retired.len() > MAX_RETIRED {
            let oldest = self.retirement_order.keys().next().copied();
            if let Some(hash) = oldest.and_then(|serial| self.retirement_order.remove(&serial)) {
                self.retired.remove(&hash);
            }
        }
    }

    /// `now` caps the time, so that an edge whose clock is ahead cannot hide later uses.
    pub(crate) fn record_use(&mut self, receipt: &Receipt, catalog: &Catalog, now: WallMs) {
        let at = receipt.at.min(now);
        let is_later = self.last_use(&receipt.key).is_none_or(|last| at.since(last) >= LAST_USE_RESOLUTION);
        if receipt.kind == ReceiptKind::Call
            && is_later
            && catalog.keys.get(&receipt.key).is_some_and(|key| key.tenant == receipt.tenant)
        {
            self.last_use.insert(receipt.key.clone(), at);
        }
    }
}

#[cfg(test)]
mod tests {
    use base::{Era, Revision};

    use super::*;

    #[test]
    fn the_journal_drops_its_oldest_entries_and_then_refuses_edges_that_need_them() {
        let stamp = |revision| Stamp { era: Era(0), revision: Revision(revision) };
        let ids = |count| std::iter::repeat_n(ObjectId::Key(Name::mesh()), count);
        let mut records = KeyRecords::default();
        records.record_change(stamp(3), ids(1));
        records.record_change(stamp(5), ids(MAX_JOURNALED - 2));
        records.record_change(stamp(5), ids(1));
        let lengths = |records: &KeyRecords, have| {
            Some(records.changed_since(stamp(have))?.iter().map(|ids| ids.len()).collect::<Vec<_>>())
        };
        assert_eq!(lengths(&records, 2), Some(vec![1, MAX_JOURNALED - 1]));
        records.record_change(stamp(8), ids(1));
        assert_eq!(lengths(&records, 2), None);
        assert_eq!(lengths(&records, 3), Some(vec![MAX_JOURNALED - 1, 1]));
        assert_eq!(lengths(&records, 8), Some(Vec::new()));
        assert_eq!([3, 5, 6].map(|at| records.may_have_stamp(stamp(at))), [true, true, false]);
    }

    #[test]
    #[ignore = "retires 131,073 secrets"]
    fn the_oldest_retired_secret_makes_room_for_the_newest() {
        let hash = |number: usize| {
            let mut bytes = [0; 32];
            bytes[..8].copy_from_slice(&(number as u64).to_be_bytes());
            KeyHash(bytes)
        };
        let mut records = KeyRecords::default();
        (0..=MAX_RETIRED).for_each(|number| records.retire(hash(number)));
        assert_eq!((records.retired.len(), records.retirement_order.len()), (MAX_RETIRED, MAX_RETIRED));
        let known = [0, 1, MAX_RETIRED].map(|number| records.retired.contains_key(&hash(number)));
        assert_eq!(known, [false, true, true]);
    }
}
