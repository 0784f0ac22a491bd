//! Stored responses and the ownership of provider ids, as edges save them and exchange them (level 2).
//!
//! A [`StoreRequest`] is answered with an encoded [`StoreReply`] in data frames.

use std::collections::{BTreeMap, BTreeSet};

use base::{ModelName, Name, Only, Since, TenantId, TenantName, WallMs};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::call::SessionOwner;
use crate::catalog::Residency;
use crate::stored::ObjectOwner;

/// What one call left behind for its tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRecord {
    /// The only tenant that may use it.
    pub tenant: TenantName,
    /// The regions that it must stay in.
    pub residency: Residency,
    /// When the call ended.
    pub created: WallMs,
    /// The ids by which it is found. The first identifies it; of a turn, that is the response's id, and the others are
    /// those of its output items.
    pub ids: Vec<String>,
    /// `None` if the record states only that the tenant owns these ids at a provider.
    pub turn: Option<StoredTurn>,
    /// `None` if it was stored below level 3. It then belongs to all apps of the name's first tenant.
    #[serde(default, with = "Since::<3>")]
    pub owner: Option<ObjectOwner>,
    /// Where its content may go, including that of the stored items that its call used.
    #[serde(with = "Since::<3>")]
    pub confinements: Vec<Confinement>,
    /// Set if the record only locates a background response.
    #[serde(default, with = "Since::<3>")]
    pub runner: Option<Box<BackgroundRunner>>,
    /// Set if an upstream has stored the response too.
    #[serde(default, with = "Since::<5>")]
    pub copy: Option<Box<UpstreamCopy>>,
}

/// A response as a provider or a replica has stored it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpstreamCopy {
    /// The upstream's id for it.
    pub id: String,
    /// The configured model that made it.
    pub model: ModelName,
    /// That model's provider, whose other models lead to the same accounts.
    pub provider: Option<Name>,
    /// The replica, or the key whose account has it.
    pub holder: SessionOwner,
}

/// The process that runs a background response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackgroundRunner {
    pub edge: Name,
    /// A random number that changes when the edge restarts.
    pub process: u64,
    /// The requested name.
    pub model: String,
}

impl StoreRecord {
    /// The id of its tenant.
    pub fn tenant_id(&self) -> TenantId {
        self.owner.as_ref().map_or_else(|| self.tenant.clone().into(), |owner| owner.tenant.clone())
    }

    /// Whether `caller` may use it.
    pub fn belongs_to(&self, caller: &ObjectOwner) -> bool {
        self.owner.as_ref().map_or_else(|| self.tenant_id() == caller.tenant, |owner| owner == caller)
    }
}

/// The models and replicas to which a routing rule has confined stored content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confinement {
    /// The rule's name.
    pub rule: Name,
    /// `None` allows any model.
    pub models: Option<BTreeSet<ModelName>>,
    /// Tags that the serving replica must have.
    pub replica_tags: BTreeMap<String, String>,
    /// A digest of the route and of the request's attributes that its rules read; `None` if turns differed in them.
    pub attributes: Option<[u8; 32]>,
}

impl Confinement {
    /// Adds it to a list that has one entry per set of destinations, however long a conversation is.
    pub fn add_to(&self, all: &mut Vec<Self>) {
        match all.iter_mut().find(|one| one.models == self.models && one.replica_tags == self.replica_tags) {
            Some(known) if known.attributes == self.attributes => {}
            Some(known) => known.attributes = None,
            None => all.push(self.clone()),
        }
    }
}

/// One request and its response in the Responses API, as the client's JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTurn {
    /// The id of the response that it continues.
    pub previous: Option<String>,
    /// The input items that the request added.
    pub input: Vec<Bytes>,
    /// The response object.
    pub response: Bytes,
    /// The model whose upstream has stored the response too.
    pub held_by: Option<ModelName>,
    /// `input` and `response` encrypted, if they hold reversibly masked values. Those fields are then stored empty.
    #[serde(default, with = "Since::<3>")]
    pub sealed: Option<Bytes>,
}

/// An edge's request to another, on behalf of a tenant that it has authenticated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRequest {
    pub tenant: TenantName,
    pub query: StoreQuery,
    /// The client; `None` below level 3.
    #[serde(default, with = "Since::<3>")]
    pub caller: Option<ObjectOwner>,
    /// Whether the asking edge uses its region's bucket itself.
    #[serde(with = "Since::<3>")]
    pub has_bucket: bool,
}

/// An operation on a tenant's records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreQuery {
    /// Finds the records with these ids.
    Find(Vec<String>),
    /// Finds a response and those that it continues.
    Chain(String),
    /// Asks whether someone else owns one of these ids.
    Foreign(Vec<String>),
    /// Deletes a response.
    Delete(String),
    /// Finds a response's record without its content, whatever the residency of its call.
    Head(#[serde(with = "Only::<5>")] String),
    /// Lists the deletions of all tenants from this time on, the oldest first.
    Deletions(#[serde(with = "Only::<5>")] WallMs),
}

/// The result of a [`StoreQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreReply {
    /// The records found; only some of them if they are large.
    pub records: Vec<StoreRecord>,
    /// The id that someone else owns, or that was deleted.
    pub matched: Option<String>,
    /// Whether the region's bucket answered; `None` if it was not asked.
    #[serde(default, with = "Since::<3>")]
    pub bucket_answered: Option<bool>,
}

/// The record that a region's bucket holds under an id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketRecord {
    /// The record whose first id it is.
    Record {
        record: Box<StoreRecord>,
        /// Its last use before it was written.
        used: WallMs,
        /// The ids of its nearest predecessors, so that they can be read concurrently.
        ancestors: Vec<String>,
    },
    /// The first id of the record that has it.
    Alias(String),
}
