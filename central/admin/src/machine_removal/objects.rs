//! The step of a removal in which its edges hand their stored objects to others.
//!
//! All edges first drain and empty their disks, so that none writes to the bucket any longer. If their region goes, they then
//! empty it one after the other, because two that moved the same batch would run it twice.

use std::collections::BTreeMap;

use base::{Name, Role};
use central_core::removal::{NodeSet, ObjectMove, Removal, RemovalCommand};
use central_core::{Command, ReplicatedState};
use central_monitor::status::StatusCollector;
use futures_util::future::join_all;
use wire::control::NodeAddr;
use wire::edge_query::{EdgeQuery, MoveResult, ObjectPlace};
use wire::exchange::EDGE_QUERY;

use super::{QUERY_TIMEOUT, STOP_TIMEOUT};

/// The edges among `nodes` that have run, and are neither deregistered nor revoked. Each has its address, unless it has
/// stopped or expired.
pub(crate) fn holders(state: &ReplicatedState, nodes: &NodeSet) -> BTreeMap<Name, Option<NodeAddr>> {
    let listed = state.nodes();
    let address =
        |name: &Name| listed.iter().find(|node| node.role == Role::Edge && node.name == *name).cloned();
    let edges = nodes.iter().filter(|(role, name)| {
        *role == Role::Edge
            && state.registry().edges.contains_key(name)
            && state.identities().revocation(*role, name).is_none()
    });
    edges.map(|(_role, name)| (name.clone(), address(name))).collect()
}

pub(crate) fn set_move(target: &str, objects: Option<ObjectMove>) -> Command {
    Command::Removal(Box::new(RemovalCommand::SetMove((target.to_owned(), objects))))
}

/// Why a removal cannot go on until an operator acts.
pub(crate) async fn obstacle(mesh: &StatusCollector, removal: &Removal) -> Option<String> {
    removal.objects.filter(|objects| *objects == ObjectMove::Required)?;
    let edges = mesh.consensus.read(|state| holders(state, &removal.nodes));
    let obstacles = edges.iter().map(|(name, edge)| async move {
        let Some(edge) = edge else {
            return Some(format!("{name} has stopped, and may have stored objects"));
        };
        Some(format!("{name}: {}", ask(mesh, edge, None).await??.obstacle?))
    });
    join_all(obstacles).await.into_iter().flatten().next()
}

/// Takes one step, and records the end of the move.
pub(super) async fn advance(mesh: &StatusCollector, target: &str, removal: &Removal) {
    let edges = mesh.consensus.read(|state| holders(state, &removal.nodes));
    let on_disks = edges.values().map(|edge| empty(mesh, removal, edge.as_ref(), ObjectPlace::Disk));
    if join_all(on_disks).await.contains(&false) {
        return;
    }
    for edge in edges.values().filter(|_edge| removal.region.is_some()) {
        if !empty(mesh, removal, edge.as_ref(), ObjectPlace::Bucket).await {
            return;
        }
    }
    if let Err(error) = mesh.consensus.propose(set_move(target, None)).await {
        tracing::debug!(%error, "failed to record that stored objects have moved; retrying");
    }
}

/// Tells an edge to empty a place. Returns whether the removal is done with that.
async fn empty(
    mesh: &StatusCollector,
    removal: &Removal,
    edge: Option<&NodeAddr>,
    place: ObjectPlace,
) -> bool {
    let is_forced = removal.objects == Some(ObjectMove::Forced);
    let Some(edge) = edge else { return is_forced };
    match ask(mesh, edge, Some(place)).await {
        Some(result) => {
            result.is_some_and(|ended| ended.place >= place && (is_forced || ended.obstacle.is_none()))
        }
        None => is_forced && mesh.consensus.wall().since(removal.drained_at) > STOP_TIMEOUT,
    }
}

/// `None` if the edge does not answer.
async fn ask(
    mesh: &StatusCollector,
    edge: &NodeAddr,
    place: Option<ObjectPlace>,
) -> Option<Option<MoveResult>> {
    let query = serde_json::to_string(&EdgeQuery::MoveObjects(place)).ok()?;
    serde_json::from_str(&mesh.links.request(edge, &EDGE_QUERY, &query, QUERY_TIMEOUT).await.ok()?).ok()
}
