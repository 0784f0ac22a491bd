//! Deletes the upstreams' copies of the responses that were erased with their tenant, or because it has opted out.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::join_all;

use crate::pipeline::dispatch::copies::CopyAction;
use crate::pipeline::services::Edge;

const INTERVAL: Duration = Duration::from_secs(5);
/// The deletions in flight.
const WINDOW: usize = 8;
/// A copy is left to its upstream after this many failures, which take at least an hour.
const MAX_FAILURES: u32 = 720;

/// Runs until the node drains.
pub(super) async fn delete_copies(edge: &Edge) {
    let draining = &edge.node.draining;
    let mut queue = VecDeque::new();
    while edge.host.timeout(INTERVAL, draining.requested()).await.is_err() {
        queue.extend(edge.responses.take_erased_copies().into_iter().map(|(tenant, copy)| (tenant, copy, 0)));
        let mut has_failed = false;
        while !queue.is_empty() && !has_failed && !draining.is_requested() {
            let window: Vec<_> = queue.drain(..queue.len().min(WINDOW)).collect();
            let deletions: Vec<_> = window
                .iter()
                .map(|(tenant, copy, _)| {
                    edge.dispatcher.act_on_copy(&edge.node, (tenant, None), copy, CopyAction::Delete)
                })
                .collect();
            let results = join_all(deletions).await;
            for ((tenant, copy, failures), result) in window.into_iter().zip(results) {
                let Err(code) = result else { continue };
                has_failed = true;
                if failures < MAX_FAILURES {
                    queue.push_back((tenant, copy, failures + 1));
                } else {
                    tracing::warn!(
                        id = copy.id,
                        code = code.as_str(),
                        "cannot delete an erased response at its upstream"
                    );
                }
            }
        }
    }
}
