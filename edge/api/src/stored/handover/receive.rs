//! Takes the stored objects of a stopping edge. A tenant's quota does not apply, since the objects are acknowledged.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use base::{RegionName, Role, TenantId};
use edge_pipeline::services::Edge;
use edge_stages::store::durability::UsedRecord;
use edge_stages::store::storage::FileAccess;
use mesh::{FrameReceiver, FrameSender, MeshConnection};
use wire::codec;
use wire::stored::HandoverMessage;

use super::channel::Channel;
use super::{may_move, residency_of_files, residency_of_record};
use crate::stored::content::Content;
use crate::stored::store::{ObjectStore, StoredEntry, StoredObject};
use crate::stored::{StoredObjects, locate, runner};

/// Serves a handover from another edge, unless this one is stopping too.
pub fn accept(
    objects: &Arc<StoredObjects>,
    origin: &MeshConnection,
    (sender, receiver): (FrameSender, FrameReceiver),
) {
    // The permit comes first: this edge's own handover waits for it, and so passes on what arrives here.
    let permit = objects.transfers.try_enter();
    let peer = origin.peer();
    let own = Arc::clone(objects);
    let from = peer.region.clone();
    if permit.is_none() || objects.is_stopping() || peer.role != Role::Edge {
        return;
    }
    drop(objects.edge.host.spawn("adoption", async move {
        if let Err(error) =
            Box::pin(receive(&own, &from, Channel { edge: &own.edge, sender, receiver })).await
        {
            tracing::debug!(%error, "a handover from another edge ended early");
        }
        drop(permit);
    }));
}

async fn receive(
    objects: &Arc<StoredObjects>,
    from: &RegionName,
    mut channel: Channel<'_>,
) -> io::Result<()> {
    let edge = &*objects.edge;
    channel.send(HandoverMessage::Accepted).await?;
    let offer = channel.receive().await?;
    match offer {
        HandoverMessage::Records(length) => {
            let records: Vec<UsedRecord> =
                codec::decode_state(&channel.receive_bytes(length).await?).map_err(io::Error::other)?;
            let is_allowed = records.iter().all(|(record, _used)| {
                watch_if_missing(edge, &record.tenant_id());
                may_move(residency_of_record(edge, record), from, &edge.node.region)
            });
            if !is_allowed || !edge.responses.adopt(records).await {
                return Err(ErrorKind::Unsupported.into());
            }
        }
        HandoverMessage::Objects(length) => {
            let entries: Vec<StoredEntry> = serde_json::from_slice(&channel.receive_bytes(length).await?)?;
            let store = ObjectStore::open(objects).await?;
            if entries.iter().any(|entry| store.get(&entry.id).is_some()) {
                store.sweep().await?;
            }
            check(objects, from, &entries)?;
            if let Err(error) = receive_objects(objects, &mut channel, &entries).await {
                discard(store, &entries).await?;
                return Err(error);
            }
        }
        HandoverMessage::Content(length) => super::pending::receive(&mut channel, from, length).await?,
        HandoverMessage::Accepted | HandoverMessage::Commit => {
            return Err(ErrorKind::InvalidData.into());
        }
    }
    channel.confirm().await
}

/// Content that arrives within its grace period must be erased at the end of it.
fn watch_if_missing(edge: &Edge, tenant: &TenantId) -> bool {
    let is_missing = !edge.snapshots.has_tenant(tenant);
    let _may_erase_now = is_missing && edge.snapshots.may_erase(tenant);
    is_missing
}

fn check(objects: &StoredObjects, from: &RegionName, entries: &[StoredEntry]) -> io::Result<()> {
    let is_valid = |entry: &StoredEntry| {
        let mut ids = Content::all_of(entry).into_iter().map(|content| content.id).chain([entry.id.clone()]);
        let edge = &*objects.edge;
        let tenant = &entry.owner.tenant;
        ids.all(|id| locate::parse_id(&id).is_some())
            // A copy that may be obsolete must not stand in for a later one.
            && objects.local.get(&entry.id).is_none_or(|own| entry.offers.starts_with(&own.offers))
            && may_move(residency_of_files(edge, tenant, from), from, &edge.node.region)
            // The batches of a missing tenant wait for it.
            && (watch_if_missing(edge, tenant) || runner::can_adopt(edge, entry))
    };
    let bytes =
        entries.iter().map(StoredEntry::bytes).fold(objects.local.used_bytes(None), u64::saturating_add);
    if !entries.iter().all(is_valid) {
        Err(ErrorKind::InvalidData.into())
    } else if bytes > objects.config.stored_bytes as u64 {
        Err(ErrorKind::StorageFull.into())
    } else {
        Ok(())
    }
}

async fn receive_objects(
    objects: &Arc<StoredObjects>,
    channel: &mut Channel<'_>,
    entries: &[StoredEntry],
) -> io::Result<()> {
    let store = &objects.local;
    let mut new = Vec::<&StoredEntry>::new();
    for entry in entries {
        // The confirmation of an earlier handover may have been lost.
        let is_new = store.get(&entry.id).is_none();
        new.extend(is_new.then_some(entry));
        for content in Content::all_of(entry) {
            receive_content(store, channel, &content, is_new && !has_content(store, &content)).await?;
        }
    }
    channel.send(HandoverMessage::Accepted).await?;
    channel.wait_for(HandoverMessage::Commit).await?;
    let _changing = store.lock_changes().await;
    for entry in new {
        let mut entry = entry.clone();
        if let StoredObject::Batch(batch) = &mut entry.object
            && !batch.is_finished()
        {
            batch.adoption = entry.offers.pop();
            // A fencing token from a bucket would exclude this edge's runner.
            batch.runner = 0;
        }
        store.put(entry.clone()).await?;
        runner::start(objects, &entry);
    }
    Ok(())
}

async fn receive_content(
    store: &ObjectStore,
    channel: &mut Channel<'_>,
    content: &Content,
    is_wanted: bool,
) -> io::Result<()> {
    let file = if is_wanted { Some(store.open_file(content, FileAccess::WriteFrom(0)).await?) } else { None };
    let mut at = 0_u64;
    while at < content.bytes {
        let HandoverMessage::Content(length) = channel.receive().await? else {
            return Err(ErrorKind::InvalidData.into());
        };
        let chunk = channel.receive_bytes(length).await?;
        if let Some(file) = &file {
            file.write_at(at, chunk).await?;
        }
        at += length;
    }
    match &file {
        Some(file) => file.sync().await,
        None => Ok(()),
    }
}

/// Removes the bytes of an aborted handover.
async fn discard(store: &ObjectStore, entries: &[StoredEntry]) -> io::Result<()> {
    for entry in entries {
        for content in Content::all_of(entry) {
            if !has_content(store, &content) {
                store.remove(&entry.owner.tenant, &content.id).await?;
            }
        }
    }
    Ok(())
}

fn has_content(store: &ObjectStore, content: &Content) -> bool {
    store.get(&content.id).is_some() || store.is_in_use(&content.id)
}
