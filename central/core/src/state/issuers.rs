//! Applies fetches of issuers' signing keys. Like changes of minted keys, they begin no epoch.

use std::sync::Arc;

use base::Only;
use wire::catalog::issuer::FetchedKeys;
use wire::catalog::{Catalog, CatalogObject, Change, ObjectId};

use super::{ApplyTime, ReplicatedState};
use crate::{CommandReply, KeySetFetch, StateEffect};

impl ReplicatedState {
    /// Records the keys and the time, unless the fetch is outdated.
    pub(super) fn record_key_set(
        &mut self,
        now: ApplyTime,
        fetch: &KeySetFetch,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let epoch = self.epoch();
        let Some(mut issuer) = fetch.target(&self.catalog).cloned() else {
            return CommandReply::Unchanged(epoch);
        };
        issuer.fetched = Some(Arc::new(FetchedKeys { at: now.at, keys: fetch.keys.clone() }));
        let change = Change::Put(CatalogObject::Issuer(Only(issuer)));
        let mut next = Catalog::clone(&self.catalog);
        next.apply(change.clone());
        self.catalog = self.catalog.successor(next);
        self.key_records
            .record_change(now.stamp, std::iter::once(ObjectId::Issuer(Only(fetch.issuer.clone()))));
        effects.push(StateEffect::Published { stamp: now.stamp, from: epoch, epoch, changes: vec![change] });
        CommandReply::Done
    }
}
