//! Admin handlers for regions and placement: status, orders and latches.

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::RegionName;
use central_api::{self as api, routes};
use central_consensus::Consensus;
use central_core::access::Permission;
use central_core::catalog::rename::RegionRename;
use central_core::regions::{LatchCause, Rollout, SteerCommand};
use central_core::{Command, CommandReply};
use wire::regions::{Latch, OrderKind, SiteName, TrafficOrder};

use super::http::error::AdminError;
use super::http::extract::{JsonBody, PathParams};
use super::http::routes::RouteTable;
use super::members::audit;
use super::propose::ChangeStep;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_REGIONS, list, Permission::ReadMesh);
    table.add(routes::GET_TRAFFIC_PLAN, plan, Permission::ReadMesh);
    table.add(routes::DRAIN_SITE, drain, Permission::Operate);
    table.add(routes::SHIFT_SITE, shift, Permission::Operate);
    table.add(routes::LATCH_MODEL, latch, Permission::Operate);
    table.add(routes::RETURN_SITE, return_site, Permission::Operate);
    table.add(routes::RENAME_REGION, rename, Permission::Administer);
    table.add(routes::GET_PLACEMENT, placement, Permission::ReadMesh);
    table.add(routes::PLAN_PLACEMENT, propose, Permission::Operate);
    table.add(routes::APPLY_PLACEMENT, apply, Permission::Operate);
    table.add(routes::SET_AUTO_PLACEMENT, auto, Permission::Operate);
}

async fn list(State(admin): SharedState) -> Json<api::RegionsResponse> {
    Json(admin.regions.overview())
}

async fn plan(State(admin): SharedState) -> Json<api::TrafficPlanResponse> {
    Json(admin.regions.traffic())
}

async fn drain(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(site): PathParams<SiteName>,
    JsonBody(request): JsonBody<api::SiteOrderRequest>,
) -> ApiResult<api::RegionsResponse> {
    give_order(&admin, &by, "drain", OrderKind::Drain, site, request).await
}

async fn shift(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(site): PathParams<SiteName>,
    JsonBody(request): JsonBody<api::SiteOrderRequest>,
) -> ApiResult<api::RegionsResponse> {
    give_order(&admin, &by, "shift", OrderKind::Shift, site, request).await
}

async fn latch(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(site): PathParams<SiteName>,
    JsonBody(request): JsonBody<api::SiteLatchRequest>,
) -> ApiResult<api::RegionsResponse> {
    let api::SiteLatchRequest { model, replica } = request;
    let latch = Latch { site, model, replica };
    commit_steering(
        &admin.consensus,
        &by,
        "latch",
        &latch.to_string(),
        SteerCommand::Latch(latch, LatchCause::Operator),
    )
    .await?;
    Ok(Json(admin.regions.overview()))
}

async fn return_site(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(site): PathParams<SiteName>,
    JsonBody(request): JsonBody<api::SiteReturnRequest>,
) -> ApiResult<api::RegionsResponse> {
    let api::SiteReturnRequest { model } = request;
    let what = model.as_ref().map_or_else(|| site.to_string(), |model| format!("{model} at {site}"));
    commit_steering(&admin.consensus, &by, "return", &what, SteerCommand::Return(site, model)).await?;
    Ok(Json(admin.regions.overview()))
}

async fn rename(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(from): PathParams<RegionName>,
    JsonBody(api::RenameRequest { to }): JsonBody<api::RenameRequest>,
) -> ApiResult<api::ChangeResponse> {
    let what = format!("{from} to {to}");
    let rename = RegionRename { from, to };
    let done =
        admin.changes.commit(&by, |_current| std::future::ready(plan_rename(&admin, &by, &rename))).await;
    super::catalog::audit(&by, "rename region", &what, &done);
    done.map(Json)
}

async fn placement(State(admin): SharedState) -> ApiResult<api::PlacementResponse> {
    admin.consensus.read_index().await?;
    Ok(Json(admin.regions.placement()))
}

async fn propose(State(admin): SharedState) -> ApiResult<api::ProposalResponse> {
    admin.consensus.read_index().await?;
    Ok(Json(admin.regions.propose_placement()))
}

async fn apply(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(rollout): JsonBody<Rollout>,
) -> ApiResult<api::PlacementResponse> {
    commit_steering(
        &admin.consensus,
        &by,
        "apply placement",
        &format!("{} moves", rollout.waves.iter().flatten().count()),
        SteerCommand::Place(rollout),
    )
    .await?;
    Ok(Json(admin.regions.placement()))
}

async fn auto(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::AutoPlacementRequest>,
) -> ApiResult<api::PlacementResponse> {
    let api::AutoPlacementRequest { on } = request;
    commit_steering(
        &admin.consensus,
        &by,
        "automatic placement",
        if on { "on" } else { "off" },
        SteerCommand::Auto(on),
    )
    .await?;
    Ok(Json(admin.regions.placement()))
}

fn plan_rename(admin: &AdminState, by: &Actor, rename: &RegionRename) -> Result<ChangeStep, AdminError> {
    let RegionRename { from, to } = rename;
    let text = format!("region {from} has the name {to}");
    if from == to || admin.consensus.read(|state| state.renamed_regions().get(from) == Some(to)) {
        return Ok(ChangeStep::Unchanged(text));
    }
    // An edge that still has the old name would delete the content that its region may no longer keep.
    if admin.regions.reports.lock().reporting(admin.host.now()) > 0 {
        return Err(AdminError::conflict(format!(
            "an edge is running; stop the gateway, and start it with `portolan serve --region {to}`"
        )));
    }
    Ok(ChangeStep::Propose(Command::RenameRegion(Box::new((rename.clone(), by.name.clone()))), text))
}

async fn give_order(
    admin: &AdminState,
    by: &Actor,
    action: &str,
    kind: OrderKind,
    site: SiteName,
    request: api::SiteOrderRequest,
) -> ApiResult<api::RegionsResponse> {
    let span = request.for_s.map(Duration::from_secs);
    if span.is_some_and(|span| span.is_zero() || span > TrafficOrder::MAX_DURATION) {
        return Err(AdminError::bad_request("an order must last between 1 second and 72 hours"));
    }
    commit_steering(
        &admin.consensus,
        by,
        action,
        &site.to_string(),
        SteerCommand::Order { site, kind, span, force: request.force },
    )
    .await?;
    Ok(Json(admin.regions.overview()))
}

async fn commit_steering(
    consensus: &Consensus,
    by: &Actor,
    action: &str,
    what: &str,
    steer: SteerCommand,
) -> Result<(), AdminError> {
    let done = match consensus.propose(Command::Steer(steer)).await {
        Ok(CommandReply::Refused(refusal)) => Err(refusal.into()),
        Ok(_done) => Ok(()),
        Err(error) => Err(error.into()),
    };
    audit(by, action, what, &done);
    // Catch up so that the response shows the change. The change is committed even if this read fails.
    if done.is_ok() {
        drop(consensus.read_index().await);
    }
    done
}
