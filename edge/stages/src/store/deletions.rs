//! Deletions of responses and files.
//!
//! Every edge keeps a deletion as a *tombstone*: a record that expires like a response would have, and keeps a copy
//! of it from coming back. An edge that was away fetches the others' tombstones. The deleting edge also repeats its
//! request to the edges that missed it, which is all that edges below format level 5 get.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use base::{Name, TenantLru, WallMs};
use wire::catalog::Residency;
use wire::responses::{StoreQuery, StoreRecord};
use wire::stored::ObjectOwner;

use super::ResponseStore;
use super::lookup::Requester;
use super::remote::Replies;

/// The start of a tombstone's id. The rest is the id of the deleted object.
const PREFIX: &str = "deletion of ";

/// Beyond this many, the tenant with the most loses its oldest.
const MAX_UNCONFIRMED: usize = 8_192;

/// The deletions that edges have missed, by tenant and id, with those edges.
#[derive(Debug)]
pub(super) struct MissedDeletions(TenantLru<String, (ObjectOwner, BTreeSet<Name>)>);

/// The id that a record deletes, if it is a tombstone.
pub(super) fn deleted_id(record: &StoreRecord) -> Option<&str> {
    record.ids.first().filter(|_id| record.turn.is_none())?.strip_prefix(PREFIX)
}

impl ResponseStore {
    /// Durably deletes a response, or the record of its ids. One that this edge lacks gets a tombstone only if it
    /// `is_known` to exist. Returns whether this edge had it.
    pub(super) async fn delete(&self, owner: &ObjectOwner, id: &str, is_known: bool) -> io::Result<bool> {
        let own = self.get(owner, id).filter(|record| record.ids.first().is_some_and(|first| first == id));
        if own.is_some() || is_known {
            let now = self.node.host.wall();
            self.bury(Arc::new(StoreRecord {
                tenant: owner.tenant.name.clone(),
                residency: Residency::default(),
                created: own.as_ref().map_or(now, |record| record.created.max(now)),
                ids: vec![format!("{PREFIX}{id}")],
                turn: None,
                owner: Some(owner.clone()),
                confinements: Vec::new(),
                runner: None,
                copy: None,
            }));
        }
        self.commit().await.map(|()| own.is_some())
    }

    /// Leaves a tombstone at every edge for an object that is kept outside this store. A write that fails is repeated.
    pub async fn announce_deletion(&self, owner: &ObjectOwner, id: &str) {
        drop(self.delete(owner, id, true).await);
        let residency = Residency::default();
        let requester = Requester { owner: owner.clone(), tenant_residency: residency.clone(), residency };
        let mut replies = Replies::for_query(self, &requester, StoreQuery::Delete(id.to_owned()));
        while replies.receive(self).await.is_some() {}
    }

    /// Adds a tombstone, and removes what it covers.
    pub(super) fn bury(&self, tombstone: Arc<StoreRecord>) {
        for table in self.tables() {
            let mut table = table.lock();
            let found = deleted_id(&tombstone).and_then(|id| table.peek(&tombstone.tenant, id));
            let record = found.map(|(_number, entry, _used)| Arc::clone(&entry.record));
            if let Some(record) = record.filter(|record| covers(&tombstone, record)) {
                table.release(&record);
            }
        }
        let created = tombstone.created;
        self.tombstones.lock().insert(self.node.host.random_u128(), tombstone, created);
    }

    /// Whether a record was deleted.
    pub(super) fn is_deleted(&self, record: &StoreRecord) -> bool {
        let tombstone = record.ids.first().and_then(|id| self.tombstone(&record.tenant, id));
        tombstone.is_some_and(|tombstone| covers(&tombstone, record))
    }

    /// Whether `owner` has deleted an object with this id since `time`.
    pub fn has_deleted(&self, owner: &ObjectOwner, id: &str, time: WallMs) -> bool {
        self.tombstone(&owner.tenant.name, id).is_some_and(|one| one.belongs_to(owner) && one.created >= time)
    }

    fn tombstone(&self, tenant: &base::TenantName, id: &str) -> Option<Arc<StoreRecord>> {
        let tombstones = self.tombstones.lock();
        tombstones
            .peek(tenant, &format!("{PREFIX}{id}"))
            .map(|(_number, entry, _used)| Arc::clone(&entry.record))
    }
}

/// A server may give a deleted response's id to a later one.
fn covers(tombstone: &StoreRecord, record: &StoreRecord) -> bool {
    let is_own = match &tombstone.owner {
        Some(owner) => record.belongs_to(owner),
        None => record.tenant_id() == tombstone.tenant_id(),
    };
    is_own
        && record.ids.first().map(String::as_str) == deleted_id(tombstone)
        && record.created <= tombstone.created
}

impl Default for MissedDeletions {
    fn default() -> Self {
        Self(TenantLru::with_capacity(MAX_UNCONFIRMED))
    }
}

impl MissedDeletions {
    pub(super) fn add(&mut self, owner: &ObjectOwner, id: &str, mut missed_by: BTreeSet<Name>) {
        let tenant = &owner.tenant.name;
        let id = id.to_owned();
        if let Some((_owner, edges)) = self.0.remove(tenant, &id) {
            missed_by.extend(edges);
        }
        if !missed_by.is_empty() {
            self.0.put(tenant, id, (owner.clone(), missed_by), 1, ());
        }
    }

    /// The edges that have missed a deletion.
    pub(super) fn lagging(&self) -> BTreeSet<Name> {
        let names: BTreeSet<_> = self.0.entries().flat_map(|(_id, (_owner, edges))| edges).collect();
        names.into_iter().cloned().collect()
    }

    pub(super) fn missed_by(&self, edge: &Name) -> Vec<(ObjectOwner, String)> {
        let missed = self.0.entries().filter(|(_id, (_owner, edges))| edges.contains(edge));
        missed.map(|(id, (owner, _edges))| (owner.clone(), id.clone())).collect()
    }

    pub(super) fn confirm(&mut self, edge: &Name, owner: ObjectOwner, id: String) {
        let Some((_owner, edges)) = self.0.peek_mut(&owner.tenant.name, &id) else { return };
        edges.remove(edge);
        if edges.is_empty() {
            self.0.remove(&owner.tenant.name, &id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_tenants_deletions_do_not_evict_one_that_an_edge_has_missed() {
        let mut deletions = MissedDeletions::default();
        let away: Name = "away".parse().unwrap();
        deletions.add(&owner("quiet"), "own", [away.clone()].into());
        for number in 1..=MAX_UNCONFIRMED {
            deletions.add(&owner("loud"), &number.to_string(), [away.clone()].into());
        }
        let missed = deletions.missed_by(&away);
        assert!(missed.contains(&(owner("quiet"), "own".to_owned())));
        assert_eq!(missed.len(), MAX_UNCONFIRMED);
    }

    #[test]
    fn a_deletion_is_repeated_until_every_edge_has_confirmed_it() {
        let mut deletions = MissedDeletions::default();
        let [first, second]: [Name; 2] = ["first", "second"].map(|name| name.parse().unwrap());
        deletions.add(&owner("acme"), "id", [first.clone()].into());
        deletions.add(&owner("acme"), "id", [second.clone()].into());
        deletions.confirm(&second, owner("acme"), "id".to_owned());
        assert_eq!(deletions.lagging(), [first.clone()].into());
        deletions.confirm(&first, owner("acme"), "id".to_owned());
        assert!(deletions.lagging().is_empty());
    }

    fn owner(tenant: &str) -> ObjectOwner {
        ObjectOwner { tenant: tenant.parse().unwrap(), app: "app".parse().unwrap(), user: None }
    }
}
