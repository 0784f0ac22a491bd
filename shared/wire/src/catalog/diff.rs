//! The changes that turn one configuration into another. The cost is proportional to the parts that the two do not share.

use base::SharedMap;

use super::{Catalog, CatalogObject, Change, ObjectId};
use crate::codec;

/// Takes changes until they reach `size` bytes, as [`codec::decoded_size`] counts them. Empty only when none are left.
pub fn take_part(changes: &mut impl Iterator<Item = Change>, size: usize) -> Vec<Change> {
    let mut part = Vec::new();
    let mut taken = 0_usize;
    while taken < size
        && let Some(change) = changes.next()
    {
        taken = taken.saturating_add(codec::decoded_size(&change));
        part.push(change);
    }
    part
}

impl Catalog {
    /// The changes from this configuration to `new`, each object at most once: removals first, then new and changed
    /// objects in the order of [`Self::objects`]. Changes of owners follow.
    pub fn changes_to(&self, new: &Self) -> Vec<Change> {
        let Changes { removals, puts } = self.object_changes_to(new);
        let owners = self.owner_changes_to(new);
        // The result may be retained, so it has no spare capacity.
        let mut all = Vec::with_capacity(removals.len() + puts.len() + owners.len());
        all.extend(removals.into_iter().map(Change::Remove).chain(puts).chain(owners));
        all
    }

    /// Whether `other` has the same providers, models, groups and routes.
    pub fn has_same_serving(&self, other: &Self) -> bool {
        self.providers == other.providers
            && self.models == other.models
            && self.groups == other.groups
            && self.routes == other.routes
    }
}

/// The removals and puts collected while two configurations are compared.
#[derive(Default)]
pub(super) struct Changes {
    removals: Vec<ObjectId>,
    puts: Vec<Change>,
}

impl Changes {
    pub(super) fn add<K: Ord, V: Clone + PartialEq>(
        &mut self,
        old: &SharedMap<K, V>,
        new: &SharedMap<K, V>,
        object: fn(V) -> CatalogObject,
    ) {
        for difference in old.diff(new) {
            match (difference.old, difference.new) {
                (_old, Some(new)) => self.puts.push(Change::Put(object(new.clone()))),
                (Some(old), None) => self.removals.push(object(old.clone()).id()),
                (None, None) => {}
            }
        }
    }
}
