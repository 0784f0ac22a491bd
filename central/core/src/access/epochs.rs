//! The tenant filter of the history of epochs.

use std::collections::BTreeMap;

use base::Epoch;
use wire::catalog::{Catalog, Change};

use super::{Reach, tenant_of};
use crate::EpochHistory;

/// For each retained epoch that changed objects of the tenants within `reach`, the number of those changes. An object
/// counts for the tenant that it belonged to then, because another tenant may have taken its name since.
pub fn visible_change_counts(
    reach: &Reach,
    history: &EpochHistory,
    newest: &Catalog,
) -> BTreeMap<Epoch, usize> {
    let mut counts = BTreeMap::new();
    let mut after = newest.clone();
    for record in history.records().rev() {
        let mut before = after.clone();
        record.back.iter().cloned().for_each(|change| before.apply(change));
        let is_own = |change: &&Change| {
            let catalog = if matches!(change, Change::Remove(_)) { &before } else { &after };
            let object = catalog.object(&change.id());
            let tenant = object.as_ref().and_then(|object| catalog.tenants.get(tenant_of(catalog, object)?));
            tenant.is_some_and(|tenant| reach.includes_id(&tenant.id(), newest))
        };
        if let count @ 1.. = record.forward.iter().filter(is_own).count() {
            counts.insert(record.epoch, count);
        }
        after = before;
    }
    counts
}
