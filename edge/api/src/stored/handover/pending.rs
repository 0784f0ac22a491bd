//! Hands over [unfinished work at providers](pending), such as a suspended background response.
//!
//! A response must be charged once. Its sender therefore writes a payer for its own copy before it lets the receiver commit.

use std::io::{self, ErrorKind};

use base::RegionName;
use bytes::Bytes;
use edge_pipeline::services::Edge;
use edge_stages::background::suspension::SuspendedResponse;
use edge_stages::store::bucket::tenants::SUSPENDED;
use edge_stages::store::storage::{Precondition, Storage};
use edge_stages::store::{CLAIM_SUFFIX, COPIES_SUFFIX, PAYER, REQUEST_SUFFIX, parse_pending_key};
use serde::{Deserialize, Serialize};
use wire::codec;
use wire::control::NodeAddr;
use wire::edge_query::ObjectPlace;
use wire::stored::HandoverMessage;

use super::channel::Channel;
use super::{may_move, receivers, residency_of_record};
use crate::stored::StoredObjects;

/// One stored object, as edges exchange it.
#[derive(Serialize, Deserialize)]
struct Offer {
    key: String,
    body: Bytes,
    has_payer: bool,
}

impl Offer {
    fn may_move(&self, edge: &Edge, from: &RegionName, to: &RegionName) -> bool {
        let Some((tenant, _saved_at)) = parse_pending_key(&self.key) else { return false };
        let is_allowed =
            |job: SuspendedResponse| may_move(residency_of_record(edge, &job.request.locator), from, to);
        // A list of copies has no content.
        self.key.ends_with(COPIES_SUFFIX)
            || SuspendedResponse::decrypt(&edge.node, &tenant, &self.body).is_some_and(is_allowed)
    }
}

/// The keys of the work in `place`.
pub(super) async fn list(edge: &Edge, place: ObjectPlace) -> io::Result<Vec<String>> {
    let is_here = edge.responses.bucket.is_some() == (place == ObjectPlace::Bucket);
    let mut keys = if is_here { edge.responses.storage.list(SUSPENDED).await? } else { Vec::new() };
    keys.retain(|key| key.ends_with(REQUEST_SUFFIX) || key.ends_with(COPIES_SUFFIX));
    Ok(keys)
}

/// Offers the work in `place`, except the responses that this process still follows.
pub(super) async fn give(objects: &StoredObjects, place: ObjectPlace) -> io::Result<()> {
    let edge = &*objects.edge;
    let mut keys = list(edge, place).await?;
    keys.retain(|key| edge.background.saved.as_ref().is_none_or(|jobs| !jobs.is_held(key)));
    let mut receivers =
        if keys.is_empty() { Vec::new() } else { receivers(objects, place == ObjectPlace::Bucket).await };
    let siblings = receivers.iter().take_while(|one| one.region == edge.node.region).count();
    for key in keys {
        for receiver in &receivers {
            if Box::pin(send(edge, &key, receiver)).await.is_ok() {
                break;
            }
        }
        // The edges of this region take turns.
        receivers.get_mut(..siblings).into_iter().for_each(|turns| turns.rotate_left(siblings.min(1)));
    }
    Ok(())
}

async fn send(edge: &Edge, key: &str, to: &NodeAddr) -> io::Result<()> {
    let storage = &edge.responses.storage;
    let Some(object) = storage.get(key).await? else { return Ok(()) };
    let payer_key = format!("{key}{PAYER}");
    let offer =
        Offer { key: key.to_owned(), body: object.body, has_payer: storage.get(&payer_key).await?.is_some() };
    if !offer.may_move(edge, &edge.node.region, &to.region) {
        return Err(ErrorKind::Unsupported.into());
    }
    let mut channel = Channel::open(edge, to).await?;
    let encoded = codec::encode_state(&offer).map_err(io::Error::other)?;
    channel.send_bytes(HandoverMessage::Content, encoded.into()).await?;
    channel.wait_for(HandoverMessage::Accepted).await?;
    mark_as_paid(storage, key).await?;
    let own_payer = Vec::from_iter((!offer.has_payer).then_some(payer_key));
    if let Err(unsent) = channel.send(HandoverMessage::Commit).await {
        return storage.delete(&own_payer).await.and(Err(unsent));
    }
    channel.wait_for(HandoverMessage::Accepted).await?;
    edge.responses.metrics.count_transfer("handed_over");
    storage.delete(&[offer.key]).await?;
    storage.delete(&[own_payer, vec![format!("{key}{CLAIM_SUFFIX}")]].concat()).await
}

/// Takes an offer of `length` bytes from the region `from`.
pub(super) async fn receive(channel: &mut Channel<'_>, from: &RegionName, length: u64) -> io::Result<()> {
    let edge = channel.edge;
    let storage = &edge.responses.storage;
    let offer: Offer =
        codec::decode_state(&channel.receive_bytes(length).await?).map_err(io::Error::other)?;
    if edge.background.saved.is_none() || !offer.may_move(edge, from, &edge.node.region) {
        return Err(ErrorKind::Unsupported.into());
    }
    // The confirmation of an earlier handover may have been lost.
    let is_new = storage.get(&offer.key).await?.is_none();
    channel.send(HandoverMessage::Accepted).await?;
    channel.wait_for(HandoverMessage::Commit).await?;
    if is_new && offer.has_payer {
        mark_as_paid(storage, &offer.key).await?;
    }
    storage.write(&offer.key, &offer.body, Precondition::Absent).await.map(drop)
}

/// Keeps every call that resumes the request `key` from paying.
async fn mark_as_paid(storage: &Storage, key: &str) -> io::Result<()> {
    storage.write(&format!("{key}{PAYER}"), &"elsewhere".into(), Precondition::Absent).await.map(drop)
}
