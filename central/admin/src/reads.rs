//! Read-only admin handlers.

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use base::Revision;
use central_api as api;
use central_core::access::{self, Permission, Reach};
use central_core::ledger::{LeaseRow, LedgerRow};
use central_core::{EpochRecord, ReplicatedState, yaml};
use central_services::ledger_scan;

use super::http::error::AdminError;
use super::http::extract::QueryParams;
use super::http::paging::QueryReader;
use super::http::routes::Routes;
use super::{ActorExtension, ApiResult, Json, SharedState};

pub(super) fn routes(routes: &mut Routes) {
    routes
        .get("/v1/catalog", catalog, Permission::ReadConfig)
        .describe("get_catalog", "Returns every object in the form that `apply` reads, without secrets.")
        .returns::<api::CatalogResponse>();
    routes
        .get("/v1/export", export, Permission::ReadMesh)
        .describe("export_catalog", "Returns the configuration without defaults, minted keys and secrets.")
        .returns::<api::CatalogResponse>();
    routes
        .get("/v1/epochs", epochs, Permission::ReadConfig)
        .describe("list_epochs", "Lists the retained epochs, at most 64, newest first.");
    routes
        .get("/v1/propagation", propagation, Permission::ReadConfig)
        .describe(
            "get_propagation",
            "Lists which edges have every change of the configuration, keys included.",
        )
        .query::<u64>("revision", "The `revision` of an earlier response, to ignore the changes since then.");
    routes
        .get("/v1/status", status, Permission::ReadMesh)
        .describe("get_status", "Returns this node's view of the mesh, also without a majority.")
        .returns::<api::StatusResponse>();
    routes
        .get("/metrics", metrics, Permission::ReadMesh)
        .describe("get_metrics", "Returns this node's metrics.")
        .returns_bytes("text/plain")
        .returns_bytes("application/openmetrics-text");
    routes
        .get("/v1/ledger", ledger, Permission::ReadMesh)
        .describe("get_ledger", "Returns the totals of each budget window, and whether they balance.")
        .query::<bool>("unbalanced", "Whether to list only the windows that do not balance.");
    routes
        .get("/v1/leases", leases, Permission::ReadMesh)
        .describe("list_leases", "Lists the credit of each budget window at each incarnation of an edge.");
    routes
        .get("/v1/clocks", clocks, Permission::ReadMesh)
        .describe("get_clocks", "Compares the wall clocks of central's members.");
    routes.post("/v1/clocks/accept", accept_time, Permission::Administer).describe(
        "accept_time",
        "Declares the present time right after a jump, and sets the ledger back if it is ahead.",
    );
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
    admin.record_operation("clocks.accept", &admin.consensus.wall().as_millis().to_string());
    Ok(clocks(State(admin)).await)
}

async fn catalog(State(admin): SharedState, Extension(by): ActorExtension) -> Result<Response, AdminError> {
    admin.consensus.read_index().await?;
    let (catalog, mut credentials): (_, Vec<_>) =
        admin.consensus.read(|state| (state.shared_catalog(), state.credentials().keys().cloned().collect()));
    if by.grants.reach(Permission::ReadConfig) != Reach::Mesh {
        credentials.clear();
    }
    let catalog = admin.visible_catalog(&by, &catalog).await?;
    let export =
        move || api::CatalogResponse { epoch: catalog.epoch, catalog: yaml::export(&catalog), credentials };
    admin.compute(move || Json(export()).into_response()).await
}

async fn export(State(admin): SharedState, Extension(by): ActorExtension) -> Result<Response, AdminError> {
    let _one_at_a_time = admin.large_files.lock().await;
    admin.consensus.read_index().await?;
    let (catalog, level) = admin.consensus.read(|state| (state.shared_catalog(), state.level()));
    let catalog = admin.visible_catalog(&by, &catalog).await?;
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
