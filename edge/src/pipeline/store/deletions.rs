//! Recent deletions of responses. They keep a copy from coming back, and are repeated to the edges that missed them.

use std::collections::{BTreeMap, BTreeSet};

use base::{Name, TenantName, WallMs};
use wire::responses::StoreRecord;
use wire::stored::ObjectOwner;

use super::MAX_ID_BYTES;

/// Beyond this many, the oldest deletion is forgotten.
const MAX_DELETIONS: usize = 8_192;

/// Deletions by tenant and id.
#[derive(Debug, Default)]
pub(super) struct Deletions(BTreeMap<(TenantName, String), Deletion>);

/// A client's request to delete a response.
#[derive(Debug)]
struct Deletion {
    owner: ObjectOwner,
    at: WallMs,
    missed_by: BTreeSet<Name>,
}

impl Deletions {
    pub(super) fn add(&mut self, owner: &ObjectOwner, id: &str, at: WallMs, missed_by: BTreeSet<Name>) {
        if id.len() > MAX_ID_BYTES {
            return;
        }
        let new = || Deletion { owner: owner.clone(), at, missed_by: BTreeSet::new() };
        let deletion = self.0.entry((owner.tenant.name.clone(), id.to_owned())).or_insert_with(new);
        (deletion.owner, deletion.at) = (owner.clone(), at);
        deletion.missed_by.extend(missed_by);
        if self.0.len() > MAX_DELETIONS {
            let oldest = self.0.values().map(|one| one.at).min();
            self.0.retain(|_key, one| Some(one.at) != oldest);
        }
    }

    /// Whether a record was deleted. A server may give its id to a later response.
    pub(super) fn covers(&self, record: &StoreRecord) -> bool {
        let found = record.ids.first().and_then(|id| self.0.get(&(record.tenant.clone(), id.clone())));
        found.is_some_and(|one| record.belongs_to(&one.owner) && record.created < one.at)
    }

    /// The edges that have missed a deletion.
    pub(super) fn lagging(&self) -> BTreeSet<Name> {
        let names: BTreeSet<_> = self.0.values().flat_map(|one| &one.missed_by).collect();
        names.into_iter().cloned().collect()
    }

    pub(super) fn missed_by(&self, edge: &Name) -> Vec<(ObjectOwner, String)> {
        let missed = self.0.iter().filter(|(_key, one)| one.missed_by.contains(edge));
        missed.map(|((_tenant, id), one)| (one.owner.clone(), id.clone())).collect()
    }

    pub(super) fn confirm(&mut self, edge: &Name, owner: ObjectOwner, id: String) {
        if let Some(deletion) = self.0.get_mut(&(owner.tenant.name, id)) {
            deletion.missed_by.remove(edge);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_tenants_deletions_do_not_evict_one_that_an_edge_has_missed() {
        let mut deletions = Deletions::default();
        let away: Name = "away".parse().unwrap();
        deletions.add(&owner("quiet"), "own", WallMs::from_millis(0), [away.clone()].into());
        for number in 1..=MAX_DELETIONS as u64 {
            let at = WallMs::from_millis(number);
            deletions.add(&owner("loud"), &number.to_string(), at, [away.clone()].into());
        }
        let missed = deletions.missed_by(&away);
        assert!(missed.contains(&(owner("quiet"), "own".to_owned())));
        assert_eq!(missed.len(), MAX_DELETIONS);
    }

    #[test]
    fn a_deletion_is_repeated_until_every_edge_has_confirmed_it() {
        let mut deletions = Deletions::default();
        let [first, second]: [Name; 2] = ["first", "second"].map(|name| name.parse().unwrap());
        deletions.add(&owner("acme"), "id", WallMs::default(), [first.clone()].into());
        deletions.add(&owner("acme"), "id", WallMs::default(), [second.clone()].into());
        deletions.confirm(&second, owner("acme"), "id".to_owned());
        assert_eq!(deletions.lagging(), [first.clone()].into());
        deletions.confirm(&first, owner("acme"), "id".to_owned());
        assert!(deletions.lagging().is_empty());
    }

    fn owner(tenant: &str) -> ObjectOwner {
        ObjectOwner { tenant: tenant.parse().unwrap(), app: "app".parse().unwrap(), user: None }
    }
}
