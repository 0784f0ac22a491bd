//! Persists the last snapshot atomically, with a checksum and the time at which central last confirmed it as current.
//!
//! Changes are [`appended`] to the file. One of level 1 is only read: `PSNP`, format version, CRC32C of the rest (both
//! big-endian u32), then the encoded contents.

mod appended;

use std::path::Path;
use std::time::Duration;

use base::{Epoch, Stamp, WallMs};
use bytes::{BufMut as _, Bytes, BytesMut};
use edge_front::snapshot::SnapshotStore;
use runtime::{Host, StopToken};
use serde::{Deserialize, Serialize};
use wire::catalog::{Catalog, CatalogObject, Change};
use wire::codec;
use wire::control::NodeAddr;

use super::assembly::add_budgets;
use crate::budget::Budgets;
use appended::SnapshotAppender;

const MAGIC: &[u8; 4] = b"PSNP";
const VERSION: u32 = 1;
const HEADER: usize = 12;
/// Interval at which the confirmation time is saved when nothing else changes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// Contents of the snapshot file at level 1.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SnapshotFileV1 {
    stamp: Stamp,
    epoch: Epoch,
    confirmed_at: WallMs,
    objects: Vec<CatalogObject>,
    nodes: Vec<NodeAddr>,
}

/// The contents of the file, in either form.
#[derive(Clone, Debug, PartialEq, Eq)]
struct SavedSnapshot {
    stamp: Stamp,
    confirmed_at: WallMs,
    catalog: Catalog,
    nodes: Vec<NodeAddr>,
}

impl From<SnapshotFileV1> for SavedSnapshot {
    fn from(saved: SnapshotFileV1) -> Self {
        let mut catalog = Catalog { epoch: saved.epoch, ..Catalog::default() };
        saved.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
        Self { stamp: saved.stamp, confirmed_at: saved.confirmed_at, catalog, nodes: saved.nodes }
    }
}

/// Installs the snapshot on disk, if there is a valid one.
pub(super) async fn restore(host: &Host, path: &Path, snapshots: &SnapshotStore, budgets: &Budgets) {
    let bytes = match host.disk().read(path).await {
        Ok(bytes) => bytes,
        Err(absent) if absent.kind() == std::io::ErrorKind::NotFound => return,
        Err(error) => {
            tracing::warn!(%error, path = %path.display(), "cannot read the last snapshot");
            return;
        }
    };
    let Some(saved) = parse_snapshot(&bytes) else {
        tracing::warn!(path = %path.display(), "the last snapshot is damaged; waiting for central");
        return;
    };
    let age = host.system_wall().since(saved.confirmed_at);
    if snapshots.restore(saved.stamp, saved.catalog.clone(), host.now(), age) {
        add_budgets(budgets, &Catalog::default(), &saved.catalog);
        snapshots.install_nodes(saved.nodes);
        tracing::info!(epoch = %saved.catalog.epoch, age_s = age.as_secs(), "serving from the snapshot on disk");
    }
}

/// The mesh addresses of the central nodes that the edge with the directory `data` knew last.
pub async fn saved_members(host: &Host, data: &Path) -> Vec<std::net::SocketAddr> {
    let saved =
        host.disk().read(&super::snapshot_path(data)).await.ok().and_then(|bytes| parse_snapshot(&bytes));
    let nodes = saved.into_iter().flat_map(|saved| saved.nodes);
    let members = nodes.filter(|node| node.role == base::Role::Central).map(|node| node.mesh);
    members.filter(|at| !at.ip().is_unspecified()).collect()
}

fn parse_snapshot(bytes: &[u8]) -> Option<SavedSnapshot> {
    appended::parse(bytes).or_else(|| parse::<SnapshotFileV1>(bytes).map(SavedSnapshot::from))
}

/// Saves each new snapshot.
pub(super) fn start_saving(host: &Host, path: &Path, snapshots: &SnapshotStore, stop: &StopToken) {
    let (timer, mut changes) = (host.clone(), snapshots.watch());
    let changed_or_due =
        async move || timer.timeout(REFRESH_INTERVAL, changes.next()).await.unwrap_or_default();
    let (own, file, snapshots) = (host.clone(), path.to_owned(), snapshots.clone());
    let mut appender = None;
    let save = async move || write(&own, &file, &snapshots, &mut appender).await;
    drop(host.spawn("snapshot-file", runtime::keep_saved(host, path, stop, changed_or_due, save)));
}

async fn write(
    host: &Host,
    path: &Path,
    snapshots: &SnapshotStore,
    appender: &mut Option<SnapshotAppender>,
) -> std::io::Result<()> {
    let snapshot = snapshots.load();
    if snapshot.epoch() == Epoch(0) {
        return Ok(());
    }
    let mut age = u64::try_from(snapshots.age(host.now()).as_millis()).unwrap_or(u64::MAX);
    if base::mutant!(AgeForgotten) {
        age = 0;
    }
    let contents = SavedSnapshot {
        stamp: snapshot.stamp(),
        confirmed_at: WallMs::from_millis(host.system_wall().as_millis().saturating_sub(age)),
        catalog: snapshot.catalog().clone(),
        nodes: snapshots.nodes().to_vec(),
    };
    *appender = Some(match appender.take() {
        Some(open) => open.append(host, path, contents).await?,
        None => SnapshotAppender::create(host, path, contents).await?,
    });
    Ok(())
}

async fn encode_on_compute_pool(
    host: &Host,
    encode: impl FnOnce() -> Result<Bytes, codec::CodecError> + Send + 'static,
) -> std::io::Result<Bytes> {
    let encoded =
        host.compute(encode).await.map_err(|_gone| std::io::Error::other("encoding was interrupted"))?;
    encoded.map_err(std::io::Error::other)
}

/// Writes a file of this format atomically.
pub async fn store(host: &Host, path: &Path, saved: &(impl Serialize + Sync)) -> std::io::Result<()> {
    replace(host, path, format(saved).map_err(std::io::Error::other)?).await
}

async fn replace(host: &Host, path: &Path, bytes: Bytes) -> std::io::Result<()> {
    if let Some(dir) = path.parent() {
        host.disk().create_dir_all(dir).await?;
    }
    runtime::write_atomic(host.disk().as_ref(), path, bytes).await
}

fn format(saved: &impl Serialize) -> Result<Bytes, codec::CodecError> {
    let payload = codec::encode(saved)?;
    let mut bytes = BytesMut::with_capacity(HEADER + payload.len());
    bytes.put_slice(MAGIC);
    bytes.put_u32(VERSION);
    bytes.put_u32(crc32c::crc32c(&payload));
    bytes.put_slice(&payload);
    Ok(bytes.freeze())
}

pub fn parse<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (header, payload) = bytes.split_at_checked(HEADER)?;
    let mut good = BytesMut::with_capacity(HEADER);
    good.put_slice(MAGIC);
    good.put_u32(VERSION);
    good.put_u32(crc32c::crc32c(payload));
    if header != good { None } else { codec::decode(payload).ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_snapshot_is_not_read() {
        let saved = SnapshotFileV1 {
            stamp: Stamp::default(),
            epoch: Epoch(3),
            confirmed_at: WallMs::from_millis(5),
            objects: Vec::new(),
            nodes: Vec::new(),
        };
        let good = format(&saved).unwrap();
        assert_eq!(parse::<SnapshotFileV1>(&good), Some(saved));
        for at in 0..good.len() {
            let mut bad = good.to_vec();
            bad[at] ^= 1;
            assert_eq!(parse::<SnapshotFileV1>(&bad), None, "byte {at}");
            assert_eq!(parse::<SnapshotFileV1>(&good[..at]), None, "cut at {at}");
        }
    }
}
