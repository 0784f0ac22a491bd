//! Finds the expiries that lost log entries had brought forward, by comparing the keys with those of an edge.

use std::collections::BTreeMap;

use base::{KeyHash, Stamp, WallMs};
use wire::catalog::{Catalog, Change, Key, ObjectId};

use super::KeyRecords;
use crate::EpochHistory;
use crate::collect::CollectOrdered as _;
use crate::recovery::RECOVERY_AUTHOR;

/// The secrets that expire earlier at an edge, whose configuration has `stamp`, than in `catalog`.
///
/// A key that is known to have changed after that stamp is left out, because the edge may lack an extension. Where the
/// records no longer tell, the earlier expiry wins: an operator can extend it again.
pub fn lost_expiries(
    (stamp, reported): (Stamp, &BTreeMap<KeyHash, WallMs>),
    catalog: &Catalog,
    history: &EpochHistory,
    records: &KeyRecords,
) -> Vec<(KeyHash, WallMs)> {
    let epochs = history.records().filter(|record| record.stamp > stamp && record.by != RECOVERY_AUTHOR);
    let mut changed = epochs.flat_map(|record| record.forward.iter().map(Change::id)).collect_set();
    for ids in records.changed_since(stamp).unwrap_or_default() {
        changed.extend(ids.iter().cloned());
    }
    let lost = |key: &Key| {
        let at = *reported.get(&key.hash)?;
        let is_lost = outlives(key, at) && !changed.contains(&ObjectId::Key(key.name.clone()));
        is_lost.then_some((key.hash, at))
    };
    catalog.keys.values().filter_map(lost).collect()
}

/// The key with the expiry `at`; `None` if it has ended by then anyway.
pub(crate) fn expiring(key: &Key, at: WallMs) -> Option<Key> {
    outlives(key, at).then(|| {
        let mut key = key.clone();
        key.edit_lifecycle(|lifecycle| {
            lifecycle.expires = Some(at);
            // A later extension must not bring the replaced secret back.
            for replaced in lifecycle.previous.iter_mut().chain(&mut lifecycle.earlier) {
                replaced.until = replaced.until.min(at);
            }
        });
        key
    })
}

fn outlives(key: &Key, at: WallMs) -> bool {
    !key.revoked && key.expires().is_none_or(|expires| expires > at)
}
