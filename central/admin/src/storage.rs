//! Admin handlers for the nodes' disks, and for gaps in the embedded usage stores.

use axum::Extension;
use axum::extract::State;
use base::{Name, Revision};
use central_api as api;
use central_api::{GapState, routes};
use central_core::Command;
use central_core::access::Permission;
use central_core::events::EventCommand;
use central_services::usage::members::StoreReport;
use futures_util::future::join;
use usage_store::ReceiptGap;

use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::members::audit;
use super::{ActorExtension, AdminState, ApiResult, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_STORAGE, get, Permission::ReadMesh);
    table.add(routes::ACCEPT_GAPS, accept, Permission::CorrectLedger);
}

/// Needs no majority, which a full disk may have cost.
async fn get(State(admin): SharedState) -> ApiResult<api::StorageResponse> {
    Ok(Json(collect(&admin).await))
}

async fn accept(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::AcceptGapsRequest>,
) -> ApiResult<api::StorageResponse> {
    let found = collect(&admin).await;
    let last = request.last_entry;
    if ![found.gaps(GapState::Lost), found.gaps(GapState::Accepted)]
        .concat()
        .iter()
        .any(|gap| gap.last_entry == last)
    {
        return Err(AdminError::conflict(
            "last_entry: no lost gap ends there; see `portolan nodes storage show`",
        ));
    }
    let command = Command::Events(Box::new(EventCommand::AcceptGaps(Revision(last))));
    let done = admin.consensus.propose(command).await.map_err(AdminError::from);
    audit(&by, "accept gaps", &last.to_string(), &done);
    done?;
    admin.consensus.read_index().await?;
    Ok(Json(collect(&admin).await))
}

async fn collect(admin: &AdminState) -> api::StorageResponse {
    let members = admin.consensus.status().members;
    let (reports, edges) =
        join(admin.usage.reports(&admin.overview.links, &members), admin.overview.edge_disks()).await;
    let accepted = admin.consensus.read(|state| state.events().gaps_accepted);
    let rows = members.into_iter().zip(reports);
    api::StorageResponse {
        members: rows.filter_map(|(member, report)| Some(row(member.node.name, report?, accepted))).collect(),
        edges: edges.into_iter().map(|(name, disk)| api::EdgeDiskRow { name, disk }).collect(),
    }
}

fn row(name: Name, report: StoreReport, accepted: Revision) -> api::MemberStorageRow {
    let gap_row = |gap: &ReceiptGap| api::GapRow {
        first_entry: gap.entries.after.0.saturating_add(1),
        last_entry: gap.entries.upto.0,
        since: (gap.since.as_millis() > 0).then_some(gap.since),
        until: gap.until,
        state: match (gap.is_lost, gap.entries.upto <= accepted) {
            (false, _) => GapState::Fetching,
            (true, false) => GapState::Lost,
            (true, true) => GapState::Accepted,
        },
    };
    api::MemberStorageRow {
        name,
        disk: report.disk,
        stored_bytes: report.bytes,
        limit_bytes: report.limit,
        receipts_from: report.oldest,
        gaps: report.gaps.iter().map(gap_row).collect(),
        refusal: report.refusal,
    }
}
