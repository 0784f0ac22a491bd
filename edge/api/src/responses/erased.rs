//! Deletes the upstreams' copies of the responses that were erased with their tenant, or because it has opted out.

use std::io;
use std::time::Duration;

use edge_call::dispatch::copies::CopyAction;
use edge_pipeline::services::Edge;
use edge_stages::store::bucket::tenants::SUSPENDED;
use edge_stages::store::storage::Precondition;
use edge_stages::store::{COPIES_SUFFIX, encode_copies, parse_pending_key};
use futures_util::future::join_all;
use wire::codec;
use wire::responses::UpstreamCopy;

/// The pause between passes. It grows while deletions fail.
const INTERVAL: Duration = Duration::from_secs(5);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The deletions in flight, and the failures after which a list waits for the next pass.
const WINDOW: usize = 8;
/// Copies that cannot be deleted are left to their upstream after this long. OpenAI has dropped them by then.
const MAX_AGE: Duration = Duration::from_secs(30 * 86_400);

/// Never returns.
pub(super) async fn delete_copies(edge: &Edge) {
    let store = &edge.responses;
    let mut pause = INTERVAL;
    loop {
        edge.host.sleep(pause).await;
        let mut is_done = true;
        for key in store.storage.list(SUSPENDED).await.unwrap_or_default() {
            if key.ends_with(COPIES_SUFFIX) && (store.bucket.is_none() || store.peers.is_responsible(&key)) {
                is_done &= delete_listed(edge, &key).await.unwrap_or(false);
            }
        }
        pause = if is_done { INTERVAL } else { MAX_INTERVAL.min(pause + INTERVAL) };
    }
}

/// Returns whether the list `key` is gone. Otherwise it keeps the copies that are left, and those that failed come last.
async fn delete_listed(edge: &Edge, key: &str) -> io::Result<bool> {
    let storage = &edge.responses.storage;
    let Some((object, (tenant, saved_at))) = storage.get(key).await?.zip(parse_pending_key(key)) else {
        return Ok(true);
    };
    let mut left: Vec<UpstreamCopy> = codec::decode_state(&object.body).unwrap_or_default();
    let mut failed = Vec::new();
    while !left.is_empty() && failed.len() < WINDOW {
        let window: Vec<_> = left.drain(..left.len().min(WINDOW)).collect();
        let deletions: Vec<_> = window
            .iter()
            .map(|copy| {
                edge.dispatcher.act_on_copy(&edge.node, (&tenant.name, None), copy, CopyAction::Delete)
            })
            .collect();
        let results = join_all(deletions).await;
        failed.extend(
            window.into_iter().zip(results).filter_map(|(copy, result)| result.is_err().then_some(copy)),
        );
    }
    left.append(&mut failed);
    if !left.is_empty() {
        if storage.now().since(saved_at) < MAX_AGE {
            return storage
                .write(key, &encode_copies(&left)?, Precondition::None)
                .await
                .map(|_version| false);
        }
        tracing::warn!(%tenant, responses = left.len(), "cannot delete erased responses at their upstreams");
    }
    storage.delete(&[key.to_owned()]).await.map(|()| true)
}
