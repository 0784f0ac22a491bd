//! Finds a caller's records at this edge, in the region's bucket, or else at other edges.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Feature;
use wire::responses::{StoreQuery, StoreRecord};
use wire::stored::ObjectOwner;

use super::quota::LookupCharge;
use super::remote::Replies;
use super::{MAX_ID_BYTES, ResponseStore, table};
use crate::identity::Caller;

/// Most ids remembered as belonging to no one else. Beyond that, the tenant with the most loses one.
pub(super) const MAX_UNOWNED_IDS: usize = 8_192;

/// With a bucket, an id counts this many times against the quota of lookups, because each takes its own requests.
const BUCKET_WEIGHT: usize = 4;

/// Granted ids that no edge knew as someone else's. An id belongs to its creator from the start, so that stays true.
pub(super) type UnownedIds = base::TenantLru<(ObjectOwner, String), ()>;

/// The reason why a response and its predecessors are not available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LookupError {
    #[error("the tenant has no such response")]
    NotFound,
    #[error("an edge that may have the response is unreachable")]
    Unreachable,
    #[error("a bucket that may have the response is unavailable")]
    BucketUnavailable,
    #[error("the chain has more than {0} responses")]
    TooLong(u32),
    /// Holds the time until the lookup is allowed.
    #[error("the tenant has made too many lookups at other edges")]
    RateLimited(Duration),
}

impl From<std::io::Error> for LookupError {
    fn from(_error: std::io::Error) -> Self {
        Self::BucketUnavailable
    }
}

/// The records that one request has found.
#[derive(Debug)]
pub(crate) struct Lookup<'a> {
    store: &'a ResponseStore,
    caller: &'a Caller,
    /// Holds records from other edges too, which this edge may be unable to store.
    found: BTreeMap<String, Arc<StoreRecord>>,
    /// The reason why a record that was not found may still exist.
    failure: Option<LookupError>,
    /// The bytes that may still be read from the bucket.
    download_bytes: usize,
}

impl<'a> Lookup<'a> {
    pub(crate) const fn new(store: &'a ResponseStore, caller: &'a Caller) -> Self {
        Self {
            store,
            caller,
            found: BTreeMap::new(),
            failure: None,
            download_bytes: store.config.tenant_bytes,
        }
    }

    /// A record that [`Self::find`] has found.
    pub(crate) fn get(&self, id: &str) -> Option<&Arc<StoreRecord>> {
        self.found.get(id)
    }

    /// The error for an id that was not found.
    pub(crate) fn missing(&self) -> LookupError {
        self.failure.unwrap_or(LookupError::NotFound)
    }

    /// Finds the records with these ids, as far as they exist.
    pub(crate) async fn find(&mut self, mut ids: Vec<String>) -> Result<(), LookupError> {
        self.store.loaded().await;
        ids.retain(|id| self.local(id).is_none());
        while !ids.is_empty() {
            let wanted = ids.len();
            Box::pin(self.fetch(StoreQuery::Find(ids.clone()), &ids)).await?;
            ids.retain(|id| !self.found.contains_key(id));
            if ids.len() == wanted {
                break;
            }
        }
        Ok(())
    }

    /// A response and those that it continues, the oldest first. Only the oldest can lack a turn: the provider alone
    /// has stored it.
    pub(crate) async fn chain(&mut self, id: &str) -> Result<Vec<Arc<StoreRecord>>, LookupError> {
        self.store.loaded().await;
        let limit = self.store.config.chain_length;
        let mut has_fetched = false;
        let mut chain = Vec::new();
        let mut next = Some(id.to_owned());
        while let Some(id) = next {
            if chain.len() >= limit as usize {
                return Err(LookupError::TooLong(limit));
            }
            if self.local(&id).is_none() {
                // Usually only the last turn is missing, so the first request does not ask for its predecessors.
                let ids = vec![id.clone()];
                let query =
                    if has_fetched { StoreQuery::Chain(id.clone()) } else { StoreQuery::Find(ids.clone()) };
                Box::pin(self.fetch(query, &ids)).await?;
                has_fetched = true;
            }
            let record = self.response(&id)?;
            next = record.turn.as_ref().and_then(|turn| turn.previous.clone());
            chain.push(record);
        }
        chain.reverse();
        Ok(chain)
    }

    /// The record that was found for a response's id. The id of an item does not name its response.
    pub(crate) fn response(&self, id: &str) -> Result<Arc<StoreRecord>, LookupError> {
        let record = self.get(id).filter(|record| record.ids.first().is_some_and(|first| first == id));
        record
            .cloned()
            .ok_or_else(|| if self.is_deleted(id) { LookupError::NotFound } else { self.missing() })
    }

    /// Whether this edge remembers that the caller deleted a response.
    pub(crate) fn is_deleted(&self, id: &str) -> bool {
        self.store.deletions.lock().contains(&self.caller.owner(), id)
    }

    /// One of `ids` that belongs to someone else. Other edges are asked only about those that are not `certain`.
    pub(crate) async fn foreign(
        &self,
        ids: &[String],
        certain: impl Fn(&str) -> bool,
    ) -> Result<Option<String>, LookupError> {
        let store = self.store;
        let owner = &self.caller.owner();
        store.loaded().await;
        if let Some(id) = store.foreign(owner, ids) {
            return Ok(Some(id.clone()));
        }
        let is_open = |id: &&String| !certain(id) && !self.is_unowned(owner, id);
        let open: Vec<_> = ids.iter().filter(is_open).cloned().collect();
        if open.is_empty() {
            return Ok(None);
        }
        let mut replies = Replies::for_query(store, self.caller, StoreQuery::Foreign(open.clone()));
        self.charge(&replies, open.len())?;
        if let Some(shared) = &store.shared
            && let Some(id) = shared.foreign(owner, &open).await?
        {
            return Ok(Some(id));
        }
        while let Some(reply) = replies.receive(store).await {
            if reply.matched.is_some() {
                return Ok(reply.matched);
            }
        }
        if replies.failed.is_empty() {
            self.remember_unowned(owner, open);
        }
        Ok(None)
    }

    /// One of `ids`, none of which this edge has for the caller, that it or its bucket knows as someone else's. An
    /// unavailable bucket knows none.
    pub(crate) async fn foreign_nearby(&self, mut ids: Vec<String>) -> Option<String> {
        let store = self.store;
        let owner = &self.caller.owner();
        if let Some(id) = ids.iter().find(|id| store.contains(&owner.tenant, id)) {
            return Some(id.clone());
        }
        let shared = store.shared.as_ref()?;
        ids.retain(|id| id.len() <= MAX_ID_BYTES && !self.is_unowned(owner, id));
        let foreign = shared.foreign(owner, &ids).await.ok()?;
        if foreign.is_none() {
            self.remember_unowned(owner, ids);
        }
        foreign
    }

    fn is_unowned(&self, owner: &ObjectOwner, id: &str) -> bool {
        self.store.unowned.lock().touch(&owner.tenant.name, &(owner.clone(), id.to_owned()), ()).is_some()
    }

    fn remember_unowned(&self, owner: &ObjectOwner, ids: Vec<String>) {
        let mut unowned = self.store.unowned.lock();
        for id in ids {
            unowned.put(&owner.tenant.name, (owner.clone(), id), (), 1, ());
        }
    }

    /// Deletes a response wherever it may have a copy. Edges that are away get the deletion when they return.
    pub(crate) async fn delete(&self, id: &str) -> Result<(), LookupError> {
        let store = self.store;
        let owner = self.caller.owner();
        let mut replies = Replies::for_query(store, self.caller, StoreQuery::Delete(id.to_owned()));
        let charge = self.charge(&replies, 1)?;
        let mut existed = false;
        if let Some(shared) = &store.shared {
            existed = shared.delete(&owner, id).await?;
        }
        existed |= store.delete(&owner, id).await;
        while let Some(reply) = replies.receive(store).await {
            existed |= reply.matched.is_some();
        }
        if store.node.host.formats().supports(Feature::SharedResponses) {
            let mut missed_by = store.peers.unlisted();
            missed_by.extend(replies.failed.iter().map(|(edge, _error)| edge.name.clone()));
            store.deletions.lock().add(&owner, id, store.node.host.wall(), missed_by);
        }
        self.record_hit(charge.filter(|_charge| existed));
        if existed { Ok(()) } else { Err(*replies.failures().next().unwrap_or(&LookupError::NotFound)) }
    }

    /// Counts a query about `ids` ids against the tenant's quota, before it is sent. It is free if there is nowhere to
    /// send it.
    fn charge(&self, replies: &Replies<'_>, ids: usize) -> Result<Option<LookupCharge>, LookupError> {
        let tenant = &self.caller.principal().tenant;
        let now = self.store.node.host.now();
        let has_bucket = self.store.shared.is_some();
        let ids = if has_bucket { ids * BUCKET_WEIGHT } else { ids };
        let charge =
            (has_bucket || !replies.is_empty()).then(|| self.store.quota.lock().take(tenant, ids, now));
        charge.transpose().map_err(LookupError::RateLimited)
    }

    fn record_hit(&self, charge: Option<LookupCharge>) {
        if let Some(charge) = charge {
            self.store.quota.lock().record_hit(&self.caller.principal().tenant, charge);
        }
    }

    fn local(&mut self, id: &str) -> Option<&Arc<StoreRecord>> {
        if !self.found.contains_key(id) {
            let record = self.store.get(&self.caller.owner(), id)?;
            self.add(record);
        }
        self.found.get(id)
    }

    fn add(&mut self, record: Arc<StoreRecord>) {
        let Some(record) = super::sealed::open(&self.store.node, &self.caller.principal().tenant_id, record)
        else {
            // A new edge is about to get its keys, so the client should retry.
            if self.store.node.masking_keys.is_empty() {
                self.failure = Some(LookupError::Unreachable);
            }
            return;
        };
        for id in &record.ids {
            self.found.entry(id.clone()).or_insert_with(|| Arc::clone(&record));
        }
    }

    /// Asks the bucket and then other edges, until all `wanted` ids are found.
    async fn fetch(&mut self, query: StoreQuery, wanted: &[String]) -> Result<(), LookupError> {
        let store = self.store;
        let owner = &self.caller.owner();
        let mut replies = Replies::for_query(store, self.caller, query.clone());
        let charge = self.charge(&replies, wanted.len())?;
        if let Some(shared) = &store.shared {
            let downloaded = store.download(shared, owner, &query, self.download_bytes).await;
            if downloaded.is_err() {
                self.failure = Some(LookupError::BucketUnavailable);
            }
            for record in downloaded.unwrap_or_default() {
                self.download_bytes = self.download_bytes.saturating_sub(table::size(&record));
                self.add(record);
            }
        }
        while wanted.iter().any(|id| self.local(id).is_none()) {
            let Some(reply) = replies.receive(store).await else {
                self.failure = self.failure.or_else(|| replies.failures().next().copied());
                return Ok(());
            };
            for record in reply.records {
                let is_new = record.ids.first().is_some_and(|id| self.local(id).is_none());
                if is_new && record.belongs_to(owner) && !store.is_deleted(&record) {
                    let record = Arc::new(record);
                    self.add(Arc::clone(&record));
                    store.metrics.count("fetched");
                    store.insert(record);
                }
            }
        }
        self.record_hit(charge);
        Ok(())
    }
}
