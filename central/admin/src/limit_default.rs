//! Admin handlers for the default scope of rate and concurrency limits.

use axum::Extension;
use axum::extract::State;
use central_api as api;
use central_api::{LimitDefault, routes};
use central_core::Command;
use central_core::access::Permission::{Administer, ReadMesh};
use central_monitor::problems::count_unscoped;

use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::members::audit;
use super::propose::ChangeStep;
use super::{ActorExtension, ApiResult, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_LIMIT_DEFAULT, read, ReadMesh);
    table.add(routes::SET_LIMIT_DEFAULT, change, Administer);
}

async fn read(State(admin): SharedState) -> ApiResult<api::LimitsResponse> {
    let (is_shared, catalog) =
        admin.consensus.read(|state| (state.identities().shares_limits, state.shared_catalog()));
    let default = if is_shared { LimitDefault::Shared } else { LimitDefault::Edge };
    Ok(Json(api::LimitsResponse { default, unscoped: count_unscoped(&catalog) }))
}

async fn change(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::LimitsRequest>,
) -> ApiResult<api::ChangeResponse> {
    let is_shared = request.default == LimitDefault::Shared;
    let counted = if is_shared { "shared between nodes" } else { "counted by each node alone" };
    let done = admin
        .changes
        .commit(&by, |_current| async move {
            Ok(ChangeStep::Propose(
                Command::ShareLimits(is_shared),
                format!("limits without a scope are {counted}"),
            ))
        })
        .await;
    audit(&by, "set the default of limits", counted, &done);
    done.map(Json)
}
