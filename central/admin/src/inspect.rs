//! Read-only admin handlers for an epoch's diff and the nodes' certificates.

use std::time::Duration;

use axum::extract::State;
use base::{Epoch, WallMs};
use central_api::{self as api, routes};
use central_core::access::{self, Permission};
use central_core::plan::{CatalogDiff, PlanAction};
use central_core::yaml::RevokedSecrets as _;
use central_core::{EpochHistory, ReplicatedState, RevocationList};
use futures_util::future::join_all;
use wire::catalog::{Catalog, CatalogObject, Change};
use wire::control::NodeAddr;

use super::http::error::AdminError;
use super::http::extract::PathParams;
use super::http::routes::RouteTable;
use super::{AdminState, ApiResult, Json, SharedState};

/// The time for a node to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn routes(table: &mut RouteTable) {
    // The diff has no tenant filter, and only roles in the whole mesh have this permission.
    table.add(routes::GET_EPOCH, epoch, Permission::ReadMesh);
    table.add(routes::LIST_NODE_CERTIFICATES, certificates, Permission::ReadMesh);
}

async fn epoch(
    State(admin): SharedState,
    PathParams(number): PathParams<u64>,
) -> ApiResult<api::EpochResponse> {
    admin.consensus.read_index().await?;
    let (history, current, revoked) =
        admin.consensus.read(|state| (state.history().clone(), state.shared_catalog(), state.revoked()));
    let found = admin.compute(move || compare(&history, &current, &revoked, Epoch(number))).await?;
    found.map(Json).ok_or_else(|| {
        AdminError::not_found(format!(
            "epoch {number} is not retained; `portolan config history` lists those that are"
        ))
    })
}

/// `None` if `epoch` is not retained.
fn compare(
    history: &EpochHistory,
    current: &Catalog,
    revoked: &RevocationList,
    epoch: Epoch,
) -> Option<api::EpochResponse> {
    history.records().find(|record| record.epoch == epoch)?;
    let mut before = history.content(current, Epoch(epoch.0.checked_sub(1)?))?;
    let changes = CatalogDiff::between(&before, &history.content(current, epoch)?);

    // A rollback keeps withdrawn access, revocations and the state that no file sets.
    access::keep_minted_owners(&mut before, current);
    access::keep_withdrawn(&mut before, current, history);
    for change in current.changes_to(&before) {
        if let Change::Put(CatalogObject::Key(mut key)) = change
            && revoked.is_revoked(&key.hash)
        {
            key.revoked = true;
            before.apply(Change::Put(CatalogObject::Key(key)));
        }
    }
    let mut undo = CatalogDiff::between(current, &before);
    undo.steps.retain(|step| step.action != PlanAction::Change || !step.fields.is_empty());
    Some(api::EpochResponse { current: current.epoch, changes, undo })
}

/// Needs no quorum, because an expired certificate can be the reason for its absence.
async fn certificates(State(admin): SharedState) -> Json<api::NodeCertificatesResponse> {
    let nodes = admin.consensus.read(ReplicatedState::nodes);
    let ends = join_all(nodes.iter().map(|node| certificate_end(&admin, node))).await;
    let rows = nodes.into_iter().zip(ends).map(|(node, expires)| api::NodeCertificateRow {
        name: node.name,
        role: node.role,
        region: node.region,
        expires,
    });
    Json(api::NodeCertificatesResponse { nodes: rows.collect() })
}

async fn certificate_end(admin: &AdminState, node: &NodeAddr) -> Option<WallMs> {
    let links = &admin.overview.links;
    if node.name == links.endpoint().identity().node {
        return Some(links.endpoint().credentials().expires());
    }
    let connection = admin.host.timeout(CONNECT_TIMEOUT, links.connect(node)).await.ok()?.ok()?;
    let certificate = connection.peer_certificate()?;
    mesh::pki::describe(&certificate).ok().map(|info| info.expires)
}
