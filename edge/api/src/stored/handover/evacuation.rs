//! The handover of an edge whose region is being removed. Central starts it and waits for its end, so it has no timeout,
//! and it also empties the bucket.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::TenantName;
use edge_pipeline::services::Edge;
use edge_stages::store::bucket::export::RecordExport;
use edge_stages::store::durability::UsedRecord;
use edge_stages::store::record_bytes;
use runtime::Lock;
use tokio::sync::watch;
use wire::catalog::Residency;
use wire::edge_query::{Holding, MoveResult, ObjectBytes, ObjectPlace};
use wire::responses::StoreRecord;

use super::{
    PASS_INTERVAL, count_local, give_local, give_objects, may_move, receivers, residency_of_files,
    residency_of_record, send_records,
};
use crate::stored::StoredObjects;
use crate::stored::store::ObjectStore;
use crate::stored::transfer::SEARCH_TIME;

/// The records that wait in memory for their removal from the bucket.
const RECORDS_PER_REMOVAL: usize = 512;

/// Central hears of an obstacle after this many passes without progress.
const PATIENCE: u32 = 10;

/// The time for reading a bucket's records before a removal, within central's timeout.
const SCAN_TIME: Duration = Duration::from_secs(5);

/// Bytes by tenant and by the regions to which they may go, if those are known.
type Sizes = BTreeMap<(TenantName, Option<Residency>), ObjectBytes>;

/// Central's order, and its result so far.
#[derive(Debug, Default)]
pub struct Evacuation {
    order: watch::Sender<Option<ObjectPlace>>,
    result: Lock<Option<MoveResult>>,
}

impl Evacuation {
    /// Takes an order, if it goes further than the earlier ones.
    pub fn order(&self, place: Option<ObjectPlace>) -> Option<MoveResult> {
        self.order.send_modify(|order| *order = place.max(*order));
        self.result.lock().clone()
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.order.borrow().is_some()
    }

    pub async fn begun(&self) {
        drop(self.order.subscribe().wait_for(Option::is_some).await);
    }
}

/// Carries out central's orders. The edge must have drained.
pub async fn run(objects: &Arc<StoredObjects>) -> ! {
    let evacuation = &objects.evacuation;
    let mut previous = None;
    let mut idle_passes = 0;
    loop {
        let place = evacuation.order.borrow().unwrap_or(ObjectPlace::Disk);
        let left = Box::pin(give_all(objects, place)).await.map_err(|error| unreadable(&error));
        let state = Some((place, left.clone().ok()));
        idle_passes = if std::mem::replace(&mut previous, state) == state { idle_passes + 1 } else { 0 };
        let obstacle = match left {
            Ok(0) => check_content_log(&objects.edge).await.err(),
            Ok(left) => Some(format!(
                "no edge takes {left} stored objects, because those within their residency are full or do not answer"
            )),
            Err(why) => Some(why),
        };
        let is_emptied = obstacle.is_none();
        if is_emptied || idle_passes >= PATIENCE {
            *evacuation.result.lock() = Some(MoveResult { place, obstacle });
        } else {
            evacuation.result.lock().take_if(|result| result.place == place);
        }
        if is_emptied {
            drop(evacuation.order.subscribe().wait_for(|order| *order > Some(place)).await);
        } else {
            objects.edge.host.sleep(PASS_INTERVAL).await;
        }
    }
}

/// Returns the number of objects that may be left. A listing has a limit, so only an empty one proves a bucket empty.
async fn give_all(objects: &Arc<StoredObjects>, place: ObjectPlace) -> io::Result<usize> {
    let edge = &*objects.edge;
    ObjectStore::open(objects).await?;
    give_local(objects).await;
    edge.responses.flush().await;
    let mut left = count_local(objects).await;
    let Some(shared) = objects.shared.as_ref().filter(|_shared| place == ObjectPlace::Bucket) else {
        return Ok(left);
    };
    shared.refresh_all(None).await?;
    left += shared.filter(|_entry| true).len();
    give_objects(objects, shared).await;
    left += super::pending::list(edge, place).await?.len();
    super::pending::give(objects, place).await?;
    let Some(mut export) = RecordExport::begin(&edge.responses).await? else { return Ok(left) };
    let receivers = receivers(objects, true).await;
    let mut given = Vec::new();
    while let Some(mut records) = export.next().await? {
        left += records.len();
        for receiver in &receivers {
            let allowed: Vec<_> = records
                .extract_if(.., |(record, _used)| {
                    may_move(residency_of_record(edge, record), &edge.node.region, &receiver.region)
                })
                .collect();
            if !allowed.is_empty() && send_records(objects, &allowed, receiver).await.is_ok() {
                given.extend(allowed);
            } else {
                records.extend(allowed);
            }
        }
        if given.len() >= RECORDS_PER_REMOVAL {
            remove_given(edge, &export, &std::mem::take(&mut given)).await?;
        }
    }
    remove_given(edge, &export, &given).await.map(|()| left)
}

/// A search that has just missed the records at their receiver must still find them here.
async fn remove_given(edge: &Edge, export: &RecordExport<'_>, records: &[UsedRecord]) -> io::Result<()> {
    if !records.is_empty() {
        edge.host.sleep(SEARCH_TIME).await;
    }
    export.remove(records).await
}

/// The objects that a removal must move, or why it cannot begin.
pub async fn holdings(objects: &Arc<StoredObjects>, place: ObjectPlace) -> Result<Vec<Holding>, String> {
    check_content_log(&objects.edge).await?;
    let all = measure(objects, place).await.map_err(|error| unreadable(&error))?;
    let holding = |((tenant, regions), bytes): ((_, Option<Residency>), _)| Holding {
        tenant,
        is_missing: regions.is_none(),
        regions: regions.unwrap_or_else(|| Residency::from_iter([])),
        bytes,
    };
    Ok(all.into_iter().map(holding).collect())
}

/// A content log stays on its edge, so an operator must decide what becomes of it.
async fn check_content_log(edge: &Edge) -> Result<(), String> {
    let Some(tenant) = edge.guardrails.log.tenants().await.pop() else { return Ok(()) };
    Err(format!(
        "its content log of tenant {0} cannot move; save what you need with `portolan requests content show {0}`, then take \
         {1} out of that tenant's `content_log`",
        tenant.name, edge.node.region
    ))
}

fn unreadable(error: &io::Error) -> String {
    format!("its stored objects cannot be read ({error}); repair that")
}

async fn measure(objects: &Arc<StoredObjects>, place: ObjectPlace) -> io::Result<Sizes> {
    let edge = &*objects.edge;
    let mut all = Sizes::new();
    let mut entries = ObjectStore::open(objects).await?.filter(|_entry| true);
    for (record, bytes) in edge.responses.local_heads().await {
        add_record(&mut all, edge, &record, bytes);
    }
    if let Some(shared) = objects.shared.as_ref().filter(|_shared| place == ObjectPlace::Bucket) {
        shared.refresh_all(None).await?;
        entries.extend(shared.filter(|_entry| true));
        measure_bucket(&mut all, edge).await?;
    }
    for entry in entries {
        let tenant = &entry.owner.tenant;
        let regions = residency_of_files(edge, tenant, &edge.node.region);
        all.entry((tenant.name.clone(), regions)).or_default().files += entry.bytes();
    }
    Ok(all)
}

/// Reads the records in the bucket for [`SCAN_TIME`]. The rest counts with its listed size and its tenant's residency.
async fn measure_bucket(all: &mut Sizes, edge: &Edge) -> io::Result<()> {
    let Some(mut export) = RecordExport::begin(&edge.responses).await? else { return Ok(()) };
    let mut unread = export.sizes().await?;
    let scan = async {
        while let Some(records) = export.next().await? {
            for (record, _used) in records {
                let bytes = add_record(all, edge, &record, record_bytes(&record));
                unread.entry(record.tenant_id()).and_modify(|left| *left = left.saturating_sub(bytes));
            }
        }
        Ok(())
    };
    if let Ok(scanned) = edge.host.timeout(SCAN_TIME, scan).await {
        return scanned;
    }
    for (id, bytes) in unread.into_iter().filter(|(_id, bytes)| *bytes > 0) {
        let regions = edge.snapshots.load().catalog().tenant(&id).map(|one| one.steering.residency.clone());
        all.entry((id.name, regions)).or_default().responses += bytes;
    }
    Ok(())
}

/// Returns the bytes that it counts. Records of ids have limits of their own, which they rarely reach.
fn add_record(all: &mut Sizes, edge: &Edge, record: &StoreRecord, bytes: usize) -> u64 {
    let bytes = if record.turn.is_some() { bytes as u64 } else { 0 };
    all.entry((record.tenant.clone(), residency_of_record(edge, record))).or_default().responses += bytes;
    bytes
}

/// The bytes that this edge takes from others. With a bucket, they only pass through its disk.
pub fn free_space(objects: &StoredObjects) -> ObjectBytes {
    let on_disk = (objects.config.stored_bytes as u64).saturating_sub(objects.local.used_bytes(None));
    let files = if objects.shared.is_some() { u64::MAX } else { on_disk };
    ObjectBytes { files, responses: objects.edge.responses.free_bytes() as u64 }
}
