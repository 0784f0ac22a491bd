//! Recent deletions of responses. They keep a copy from coming back, and are repeated to the edges that missed them.

use std::collections::BTreeSet;

use base::{Name, TenantLru, TenantName, WallMs};
use wire::responses::StoreRecord;
use wire::stored::ObjectOwner;

use super::MAX_ID_BYTES;

/// Beyond this many in either table, the tenant with the most loses its oldest.
const MAX_DELETIONS: usize = 8_192;

/// Deletions by tenant and id.
#[derive(Debug)]
pub(super) struct Deletions {
    recent: TenantLru<String, Deletion>,
    /// The deletions that edges have missed, with those edges. Confirmed deletions take no room from these.
    unconfirmed: TenantLru<String, (Deletion, BTreeSet<Name>)>,
}

/// A client's request to delete a response.
#[derive(Clone, Debug)]
struct Deletion {
    owner: ObjectOwner,
    at: WallMs,
}

impl Default for Deletions {
    fn default() -> Self {
        Self {
            recent: TenantLru::with_capacity(MAX_DELETIONS),
            unconfirmed: TenantLru::with_capacity(MAX_DELETIONS),
        }
    }
}

impl Deletions {
    pub(super) fn add(&mut self, owner: &ObjectOwner, id: &str, at: WallMs, mut missed_by: BTreeSet<Name>) {
        if id.len() > MAX_ID_BYTES {
            return;
        }
        let tenant = &owner.tenant.name;
        let id = id.to_owned();
        let deletion = Deletion { owner: owner.clone(), at };
        if let Some((_earlier, edges)) = self.unconfirmed.remove(tenant, &id) {
            missed_by.extend(edges);
        }
        if !missed_by.is_empty() {
            self.unconfirmed.put(tenant, id.clone(), (deletion.clone(), missed_by), 1, ());
        }
        self.recent.put(tenant, id, deletion, 1, ());
    }

    /// Whether a record was deleted. A server may give its id to a later response.
    pub(super) fn covers(&self, record: &StoreRecord) -> bool {
        let Some(id) = record.ids.first() else { return false };
        self.find(&record.tenant, id)
            .is_some_and(|one| record.belongs_to(&one.owner) && record.created < one.at)
    }

    /// Whether `owner` has deleted a response with this id.
    pub(super) fn contains(&self, owner: &ObjectOwner, id: &str) -> bool {
        self.find(&owner.tenant.name, id).is_some_and(|one| one.owner == *owner)
    }

    fn find(&self, tenant: &TenantName, id: &str) -> Option<&Deletion> {
        let id = id.to_owned();
        let recent = self.recent.peek(tenant, &id).map(|(one, ())| one);
        recent.or_else(|| self.unconfirmed.peek(tenant, &id).map(|((one, _edges), ())| one))
    }

    /// The edges that have missed a deletion.
    pub(super) fn lagging(&self) -> BTreeSet<Name> {
        let names: BTreeSet<_> = self.unconfirmed.entries().flat_map(|(_id, (_one, edges))| edges).collect();
        names.into_iter().cloned().collect()
    }

    pub(super) fn missed_by(&self, edge: &Name) -> Vec<(ObjectOwner, String)> {
        let missed = self.unconfirmed.entries().filter(|(_id, (_one, edges))| edges.contains(edge));
        missed.map(|(id, (one, _edges))| (one.owner.clone(), id.clone())).collect()
    }

    pub(super) fn confirm(&mut self, edge: &Name, owner: ObjectOwner, id: String) {
        let Some((_one, edges)) = self.unconfirmed.peek_mut(&owner.tenant.name, &id) else { return };
        edges.remove(edge);
        if edges.is_empty() {
            self.unconfirmed.remove(&owner.tenant.name, &id);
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
