//! Finds a caller's records at this edge, in the region's bucket, or else at other edges.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Feature, WallMs};
use edge_front::identity::Caller;
use wire::catalog::Residency;
use wire::responses::{StoreQuery, StoreRecord};
use wire::stored::ObjectOwner;

use super::remote::Replies;
use super::{LookupCharge, MAX_ID_BYTES, ResponseStore, table};

/// Most ids remembered as belonging to no one else. Beyond that, the tenant with the most loses one.
pub(super) const MAX_UNOWNED_IDS: usize = 8_192;

/// With a bucket, an id counts this many times against the quota of lookups, because each takes its own requests.
const BUCKET_WEIGHT: usize = 4;

/// The bytes of records that one request may read, unless it may have a larger body.
const MAX_READ_BYTES: usize = 128 << 20;

/// Granted ids that no edge knew as someone else's. An id belongs to its creator from the start, so that stays true.
pub(super) type UnownedIds = base::TenantLru<(ObjectOwner, String), ()>;

/// The reason why a response and its predecessors are not available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    #[error("the tenant has no such response")]
    NotFound,
    #[error("an edge that may have the response is unreachable")]
    Unreachable,
    #[error("a bucket that may have the response is unavailable")]
    BucketUnavailable,
    #[error("this edge cannot use its disk")]
    DiskFailed,
    #[error("the records are too large for one request")]
    TooLarge,
    #[error("the chain has more than {0} responses")]
    TooLong(u32),
    /// Holds the time until the lookup is allowed.
    #[error("the tenant has made too many lookups at other edges")]
    RateLimited(Duration),
}

impl From<std::io::Error> for LookupError {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == edge_front::rejection::BUCKET_UNAVAILABLE {
            Self::BucketUnavailable
        } else {
            Self::DiskFailed
        }
    }
}

/// On whose behalf records are looked up.
#[derive(Debug)]
pub(super) struct Requester {
    pub(super) owner: ObjectOwner,
    /// The regions from which content may come.
    pub(super) residency: Residency,
    /// The regions that may have any of the tenant's records.
    pub(super) tenant_residency: Residency,
}

/// The records that one request has found.
#[derive(Debug)]
pub struct Lookup<'a> {
    store: &'a ResponseStore,
    requester: Requester,
    /// Whole records, and heads until [`Self::read`].
    found: BTreeMap<String, Arc<StoreRecord>>,
    /// The reason why a record that was not found may still exist.
    failure: Option<LookupError>,
    /// The bytes that the records found may still grow by.
    remaining_bytes: usize,
    /// Otherwise only the responses of turns are kept.
    needs_input: bool,
}

impl<'a> Lookup<'a> {
    pub fn new(store: &'a ResponseStore, caller: &Caller) -> Self {
        let tenant_residency = caller.principal().steering.residency.clone();
        Self::with(
            store,
            Requester { owner: caller.owner(), residency: caller.residency().clone(), tenant_residency },
        )
    }

    /// A lookup for the owner of a record, whose key may have ended.
    pub fn for_owner(store: &'a ResponseStore, owner: &ObjectOwner, residency: &Residency) -> Self {
        let owner = owner.clone();
        let residency = residency.clone();
        Self::with(store, Requester { owner, tenant_residency: residency.clone(), residency })
    }

    fn with(store: &'a ResponseStore, requester: Requester) -> Self {
        let remaining_bytes = MAX_READ_BYTES.max(store.node.limits.body_bytes.saturating_mul(2));
        Self { store, requester, found: BTreeMap::new(), failure: None, remaining_bytes, needs_input: false }
    }

    /// A record that [`Self::find`] has found.
    pub fn get(&self, id: &str) -> Option<&Arc<StoreRecord>> {
        self.found.get(id)
    }

    /// The error for an id that was not found.
    pub fn missing(&self) -> LookupError {
        self.failure.unwrap_or(LookupError::NotFound)
    }

    /// Finds the records with these ids, as far as they exist. They may lack their content.
    pub async fn find(&mut self, mut ids: Vec<String>) -> Result<(), LookupError> {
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

    /// Whether [`Self::find`] finds a record with this id.
    pub async fn exists(&mut self, id: &str) -> Result<bool, LookupError> {
        self.find(vec![id.to_owned()]).await.map(|()| self.get(id).is_some())
    }

    /// Gives a record that was found its response, or forgets it if that is lost.
    pub async fn read(&mut self, id: &str) -> Result<(), LookupError> {
        let store = self.store;
        let is_unread =
            |record: &&Arc<StoreRecord>| record.turn.as_ref().is_some_and(|turn| turn.response.is_empty());
        let Some(record) = self.get(id).filter(is_unread).cloned() else { return Ok(()) };
        if self.remaining_bytes == 0 {
            return Err(LookupError::TooLarge);
        }
        for id in &record.ids {
            if self.get(id).is_some_and(|found| Arc::ptr_eq(found, &record)) {
                self.found.remove(id);
            }
        }
        let Some(whole) = Box::pin(store.whole(record)).await? else { return Ok(()) };
        store.remember(&whole);
        match super::sealed::open(&store.node, &self.requester.owner.tenant, whole) {
            Some(opened) => self.add(opened),
            // A new edge is about to get its keys, so the client should retry.
            None if store.node.masking_keys.is_empty() => self.failure = Some(LookupError::Unreachable),
            None => {}
        }
        Ok(())
    }

    /// The record of a response that is about to be deleted, perhaps without its content.
    pub async fn head(&mut self, id: &str) -> Result<Arc<StoreRecord>, LookupError> {
        self.store.loaded().await;
        if id.len() <= MAX_ID_BYTES && self.local(id).is_none() {
            let ids = vec![id.to_owned()];
            let has_heads = self.store.node.host.formats().supports(Feature::DurableResponses);
            let query =
                if has_heads { StoreQuery::Head(id.to_owned()) } else { StoreQuery::Find(ids.clone()) };
            Box::pin(self.fetch(query, &ids)).await?;
        }
        self.response(id)
    }

    /// A response and those that it continues, the oldest first. Only the oldest can lack a turn: the provider alone
    /// has stored it.
    pub async fn chain(&mut self, id: &str) -> Result<Vec<Arc<StoreRecord>>, LookupError> {
        self.store.loaded().await;
        let limit = self.store.config.chain_length;
        self.needs_input = true;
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
            self.read(&id).await?;
            let record = self.response(&id)?;
            next = record.turn.as_ref().and_then(|turn| turn.previous.clone());
            chain.push(record);
        }
        self.needs_input = false;
        chain.reverse();
        Ok(chain)
    }

    /// The record that was found for a response's id. The id of an item does not name its response.
    pub fn response(&self, id: &str) -> Result<Arc<StoreRecord>, LookupError> {
        let record = self.get(id).filter(|record| record.ids.first().is_some_and(|first| first == id));
        record
            .cloned()
            .ok_or_else(|| if self.is_deleted(id) { LookupError::NotFound } else { self.missing() })
    }

    /// Whether this edge remembers that the caller deleted a response.
    pub fn is_deleted(&self, id: &str) -> bool {
        self.store.has_deleted(&self.requester.owner, id, WallMs::default())
    }

    /// One of `ids` that belongs to someone else. Other edges are asked only about those that are not `certain`.
    pub(crate) async fn foreign(
        &self,
        ids: &[String],
        certain: impl Fn(&str) -> bool,
    ) -> Result<Option<String>, LookupError> {
        let store = self.store;
        let owner = &self.requester.owner;
        store.loaded().await;
        if let Some(id) = store.foreign(owner, ids) {
            return Ok(Some(id.clone()));
        }
        let is_open = |id: &&String| !certain(id) && !self.is_unowned(owner, id);
        let open: Vec<_> = ids.iter().filter(is_open).cloned().collect();
        if open.is_empty() {
            return Ok(None);
        }
        let mut replies = Replies::for_query(store, &self.requester, StoreQuery::Foreign(open.clone()));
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
        let owner = &self.requester.owner;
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

    /// Durably deletes a response wherever it may have a copy. If it `is_known` to exist, no edge need have it now: those
    /// that are away get the deletion when they return.
    pub async fn delete(&self, id: &str, is_known: bool) -> Result<(), LookupError> {
        let store = self.store;
        let owner = &self.requester.owner;
        store.loaded().await;
        let mut replies = Replies::for_query(store, &self.requester, StoreQuery::Delete(id.to_owned()));
        let charge = self.charge(&replies, 1)?;
        let mut existed = is_known;
        if let Some(shared) = &store.shared {
            existed |= shared.delete(owner, id).await?;
        }
        existed |= store.delete(owner, id, existed).await?;
        while let Some(reply) = replies.receive(store).await {
            existed |= reply.matched.is_some();
        }
        if !existed {
            return Err(*replies.failures().next().unwrap_or(&LookupError::NotFound));
        }
        let mut missed_by = store.peers.unlisted();
        missed_by.extend(replies.failed.iter().map(|(edge, _error)| edge.name.clone()));
        store.missed_deletions.lock().add(owner, id, missed_by);
        self.record_hit(charge);
        Ok(())
    }

    /// Counts a query about `ids` ids against the tenant's quota, before it is sent. It is free if there is nowhere to
    /// send it.
    fn charge(&self, replies: &Replies<'_>, ids: usize) -> Result<Option<LookupCharge>, LookupError> {
        let tenant = &self.requester.owner.tenant.name;
        let now = self.store.node.host.now();
        let has_bucket = self.store.shared.is_some();
        let ids = if has_bucket { ids * BUCKET_WEIGHT } else { ids };
        let charge =
            (has_bucket || !replies.is_empty()).then(|| self.store.quota.lock().take(tenant, ids, now));
        charge.transpose().map_err(LookupError::RateLimited)
    }

    fn record_hit(&self, charge: Option<LookupCharge>) {
        if let Some(charge) = charge {
            self.store.quota.lock().record_hit(&self.requester.owner.tenant.name, charge);
        }
    }

    fn local(&mut self, id: &str) -> Option<&Arc<StoreRecord>> {
        if !self.found.contains_key(id) {
            let record = self.store.get(&self.requester.owner, id)?;
            self.add(record);
        }
        self.found.get(id)
    }

    fn add(&mut self, mut record: Arc<StoreRecord>) {
        if !self.needs_input && record.turn.as_ref().is_some_and(|turn| !turn.input.is_empty()) {
            Arc::make_mut(&mut record).turn.iter_mut().for_each(|turn| turn.input.clear());
        }
        self.remaining_bytes = self.remaining_bytes.saturating_sub(table::size(&record));
        for id in &record.ids {
            self.found.entry(id.clone()).or_insert_with(|| Arc::clone(&record));
        }
    }

    /// Asks the bucket and then other edges, until all `wanted` ids are found.
    async fn fetch(&mut self, query: StoreQuery, wanted: &[String]) -> Result<(), LookupError> {
        let store = self.store;
        let owner = &self.requester.owner.clone();
        if self.remaining_bytes == 0 {
            return Err(LookupError::TooLarge);
        }
        let mut replies = Replies::for_query(store, &self.requester, query.clone());
        let charge = self.charge(&replies, wanted.len())?;
        if let Some(shared) = &store.shared {
            let downloaded = store.download(shared, owner, &query, self.remaining_bytes).await;
            if downloaded.is_err() {
                self.failure = Some(LookupError::BucketUnavailable);
            }
            for record in downloaded.unwrap_or_default() {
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
                    store.keep_copy(record);
                }
            }
        }
        self.record_hit(charge);
        Ok(())
    }
}
