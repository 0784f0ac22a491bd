//! Read-only admin handlers.

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use base::Revision;
use central_api::{self as api, routes};
use central_core::access::{self, Permission, Reach};
use central_core::ledger::{LeaseRow, LedgerRow};
use central_core::{EpochRecord, ReplicatedState, yaml};
use central_services::ledger_scan;

use super::http::error::AdminError;
use super::http::extract::QueryParams;
use super::http::paging::QueryReader;
use super::http::routes::RouteTable;
use super::{ActorExtension, ApiResult, Json, SharedState};
use crate::access::visible_catalog;
use crate::audit::record_operation;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_CATALOG, catalog, Permission::ReadConfig);
    table.add(routes::EXPORT_CATALOG, export, Permission::ReadMesh);
    table.add(routes::LIST_EPOCHS, epochs, Permission::ReadConfig);
    table
        .add(routes::GET_PROPAGATION, propagation, Permission::ReadConfig)
        .query::<u64>("revision", "The `revision` of an earlier response, to ignore the changes since then.");
    table.add(routes::GET_STATUS, status, Permission::ReadMesh);
    table
        .add(routes::GET_METRICS, metrics, Permission::ReadMesh)
        .returns_bytes("text/plain")
        .returns_bytes("application/openmetrics-text");
    table
        .add(routes::GET_LEDGER, ledger, Permission::ReadMesh)
        .query::<bool>("unbalanced", "Whether to list only the windows that do not balance.");
    table.add(routes::LIST_LEASES, leases, Permission::ReadMesh);
    table.add(routes::GET_CLOCKS, clocks, Permission::ReadMesh);
    table.add(routes::ACCEPT_TIME, accept_time, Permission::Administer);
}

async fn status(State(admin): SharedState) -> Result<Response, AdminError> {
    let reports = admin.regions.reports.lock().clone();
    let mut status = admin.overview.status(&reports).await;
    status.problems = central_monitor::live::first_problems(&admin.problems.current().await).0;
    admin.compute(move || Json(status).into_response()).await
}

async fn clocks(State(admin): SharedState) -> Json<api::ClocksResponse> {
    let clocks = admin.consensus.member_clocks().await;
    let now = admin.host.system_wall();
    let ahead_ms = |wall: base::WallMs| wall.as_millis().wrapping_sub(now.as_millis()).cast_signed();
    let members = clocks.into_iter().map(|(node, wall)| api::ClockRow { node, ahead_ms: ahead_ms(wall) });
    Json(api::ClocksResponse { now, members: members.collect() })
}

async fn accept_time(State(admin): SharedState) -> ApiResult<api::ClocksResponse> {
    admin.consensus.accept_time().await?;
    record_operation(&admin, "clocks.accept", &admin.consensus.wall().as_millis().to_string());
    Ok(clocks(State(admin)).await)
}

async fn catalog(State(admin): SharedState, Extension(by): ActorExtension) -> Result<Response, AdminError> {
    admin.consensus.read_index().await?;
    let (catalog, mut credentials): (_, Vec<_>) =
        admin.consensus.read(|state| (state.shared_catalog(), state.credentials().keys().cloned().collect()));
    if by.grants.reach(Permission::ReadConfig) != Reach::Mesh {
        credentials.clear();
    }
    let catalog = visible_catalog(&admin, &by, &catalog).await?;
    let export =
        move || api::CatalogResponse { epoch: catalog.epoch, catalog: yaml::export(&catalog), credentials };
    admin.compute(move || Json(export()).into_response()).await
}

async fn export(State(admin): SharedState, Extension(by): ActorExtension) -> Result<Response, AdminError> {
    let _one_at_a_time = admin.changes.lock_large_files().await;
    admin.consensus.read_index().await?;
    let (catalog, level) = admin.consensus.read(|state| (state.shared_catalog(), state.level()));
    let catalog = visible_catalog(&admin, &by, &catalog).await?;
    let mut credentials: Vec<_> = admin.consensus.read(|state| state.credentials().keys().cloned().collect());
    let respond = move || {
        credentials.retain(|of| of.is_used_in(&catalog));
        let file = central_core::plan::minimal::export(&catalog, level);
        Json(api::CatalogResponse { epoch: catalog.epoch, catalog: file, credentials }).into_response()
    };
    admin.compute(respond).await
}

async fn epochs(State(admin): SharedState, Extension(by): ActorExtension) -> ApiResult<Vec<api::EpochRow>> {
    admin.consensus.read_index().await?;
    let (history, catalog) = admin.consensus.read(|state| (state.history().clone(), state.shared_catalog()));
    let reach = by.grants.reach(Permission::ReadConfig);
    if reach == Reach::Mesh {
        return Ok(Json(
            history.records().rev().filter(|record| !record.is_merged()).map(epoch_row).collect(),
        ));
    }
    let filtered = move || {
        let counts = access::visible_change_counts(&reach, &history, &catalog);
        let visible = |record: &EpochRecord| {
            // Another author's note may name other tenants.
            let note = if record.by == by.name { record.note.clone() } else { String::new() };
            Some(api::EpochRow { changes: *counts.get(&record.epoch)?, note, ..epoch_row(record) })
        };
        Json(history.records().rev().filter_map(visible).collect::<Vec<_>>())
    };
    admin.compute(filtered).await
}

fn epoch_row(record: &EpochRecord) -> api::EpochRow {
    api::EpochRow {
        epoch: record.epoch,
        at: record.at,
        by: record.by.clone(),
        note: record.note.clone(),
        changes: record.forward.len(),
    }
}

async fn ledger(
    State(admin): SharedState,
    QueryParams(parameters): QueryParams,
) -> ApiResult<api::LedgerResponse> {
    let mut query = QueryReader::new(parameters)?;
    let only_unbalanced = query.take::<bool>("unbalanced")?.unwrap_or_default();
    query.finish()?;
    admin.consensus.read_index().await?;
    let rows = ledger_scan::rows(&admin.consensus).await;
    Ok(Json(api::LedgerResponse {
        balanced: rows.iter().all(|row| row.balanced),
        rows: rows.into_iter().filter(|row| !(only_unbalanced && row.balanced)).map(ledger_row).collect(),
    }))
}

async fn propagation(
    State(admin): SharedState,
    QueryParams(parameters): QueryParams,
) -> ApiResult<api::PropagationResponse> {
    let mut query = QueryReader::new(parameters)?;
    let revision = query.take::<u64>("revision")?;
    query.finish()?;
    admin.consensus.read_index().await?;
    let mut stamp = admin.consensus.read(ReplicatedState::catalog_stamp);
    stamp.revision = revision.map_or(stamp.revision, Revision);
    let edges = admin.overview.propagation(stamp).await;
    Ok(Json(api::PropagationResponse { revision: stamp.revision.0, edges }))
}

fn ledger_row(row: LedgerRow) -> api::LedgerRow {
    api::LedgerRow {
        id: row.budget,
        budget: row.name,
        unit: row.unit,
        window: row.window,
        accounts: row.accounts,
        open: row.open,
        limit: row.limit,
        granted: row.granted,
        returned: row.returned,
        receipts: row.receipts,
        crash: row.crash,
        settling: row.settling,
        outstanding: row.outstanding,
        orphaned: row.orphaned,
        written_off: row.written_off,
        overrun: row.overrun,
        corrected: row.corrected,
        left: row.left,
        balanced: row.balanced,
    }
}

async fn leases(State(admin): SharedState) -> ApiResult<api::LeasesResponse> {
    admin.consensus.read_index().await?;
    let rows = ledger_scan::leases(&admin.consensus).await.into_iter().map(lease_row).collect();
    Ok(Json(api::LeasesResponse { rows }))
}

fn lease_row(row: LeaseRow) -> api::LeaseRow {
    api::LeaseRow {
        budget: row.name,
        unit: row.unit,
        user: (row.user != 0).then(|| format!("{:016x}", row.user)),
        window: row.window,
        edge: row.edge,
        incarnation: row.incarnation,
        lives: row.is_active,
        lost: row.lost,
        refunded: row.refunded,
        granted: row.granted,
        spent: row.spent,
        returned: row.returned,
        unspent: row.unspent,
        want: row.demand,
        waiting: row.shortfall,
        heard: row.last_seen,
    }
}

async fn metrics(State(admin): SharedState, headers: http::HeaderMap) -> Response {
    std::future::ready(central_services::metrics::exposition(&admin.metrics, &headers)).await
}
