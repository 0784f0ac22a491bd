//! Fetches the tombstones of the deletions that this edge may have missed: from every other edge at the start, whenever
//! that edge is heard again, and at intervals.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Feature, Mono, Name, TenantName, WallMs};
use futures_util::future::join_all;
use wire::control::NodeAddr;
use wire::responses::{StoreQuery, StoreRecord, StoreRequest};

use super::deletions::deleted_id;
use super::{ResponseStore, SWEEP_INTERVAL, Stage, TICK, remote};

/// An edge that starts with stored objects serves none until every other edge has answered, or for this long.
const START_WAIT: Duration = Duration::from_secs(3);
const START_INTERVAL: Duration = Duration::from_millis(50);

/// The most tombstones in a reply.
const PAGE: usize = 8_192;

/// Tombstones of this age are fetched again, because clocks differ and a deletion takes time to arrive.
const OVERLAP: Duration = Duration::from_secs(60);

/// The progress of fetching from one edge.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// This edge has its earlier tombstones.
    since: WallMs,
    /// The time of the next request; `None` if it is due.
    next: Option<Mono>,
}

/// Never returns.
pub(super) async fn run(store: &ResponseStore) {
    let host = &store.node.host;
    let mut edges = BTreeMap::new();
    store.reach(Stage::Loaded).await;
    if store.turns.lock().total().records == 0 {
        store.stage.send_replace(Stage::Current);
    }
    let starting = async {
        while store.node.snapshots.nodes().is_empty() || !round(store, &mut edges).await {
            host.sleep(START_INTERVAL).await;
        }
    };
    let _current_or_late = host.timeout(START_WAIT, starting).await;
    store.stage.send_replace(Stage::CaughtUp);
    loop {
        host.sleep(TICK).await;
        round(store, &mut edges).await;
    }
}

/// The oldest tombstones from `since` on. They have no content, and a region that a residency now excludes may still have a copy.
pub(super) fn page(store: &ResponseStore, since: WallMs) -> Vec<StoreRecord> {
    let tombstones = store.tombstones.lock();
    let tenants = tombstones.tenants().into_iter();
    let mut all: Vec<_> = tenants.flat_map(|tenant| tombstones.created_since(&tenant, since)).collect();
    drop(tombstones);
    all.sort_by_key(|record| record.created);
    all.into_iter().take(PAGE).map(Arc::unwrap_or_clone).collect()
}

/// Asks the edges that are due. Returns whether all have answered.
async fn round(store: &ResponseStore, edges: &mut BTreeMap<Name, Progress>) -> bool {
    if !store.node.host.formats().supports(Feature::DurableResponses) {
        return true;
    }
    let now = store.node.host.now();
    let listed = store.peers.listed();
    edges.retain(|name, _progress| listed.iter().any(|edge| edge.name == *name));
    for edge in &listed {
        let progress = edges.entry(edge.name.clone()).or_default();
        progress.next.take_if(|next| *next <= now || store.peers.is_silent(&edge.name, Duration::ZERO));
    }
    let due = edges.iter_mut().filter(|(_name, progress)| progress.next.is_none());
    let due =
        due.filter_map(|(name, progress)| Some((listed.iter().find(|edge| edge.name == *name)?, progress)));
    let fetches: Vec<_> = due.map(|(edge, progress)| fetch(store, edge, progress)).collect();
    join_all(fetches).await.iter().all(Option::is_some)
}

async fn fetch(store: &ResponseStore, edge: &NodeAddr, progress: &mut Progress) -> Option<()> {
    let host = &store.node.host;
    loop {
        let asked = host.wall();
        let query = StoreQuery::Deletions(progress.since);
        let request = StoreRequest { tenant: TenantName::mesh(), query, caller: None, has_bucket: true };
        let records = remote::ask(store, edge, &request, Duration::ZERO).await?.records;
        let more = records.last().map(|last| last.created).filter(|_last| records.len() >= PAGE);
        records
            .into_iter()
            .filter(|record| deleted_id(record).is_some())
            .for_each(|one| store.bury(Arc::new(one)));
        match more {
            Some(last) => progress.since = last.max(progress.since.plus(Duration::from_millis(1))),
            None => {
                let since = WallMs::from_millis(asked.as_millis().saturating_sub(OVERLAP.as_secs() * 1_000));
                *progress = Progress { since, next: Some(host.now() + SWEEP_INTERVAL) };
                return Some(());
            }
        }
    }
}
