//! Admin handlers for webhooks.

use axum::extract::State;
use base::Name;
use central_api::{self as api, routes};
use central_core::access::Permission;

use super::http::error::AdminError;
use super::http::extract::PathParams;
use super::http::routes::RouteTable;
use super::{ApiResult, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::LIST_WEBHOOKS, list, Permission::ReadMesh);
    table.add(routes::TEST_WEBHOOK, test, Permission::Operate);
}

async fn list(State(admin): SharedState) -> ApiResult<api::WebhooksResponse> {
    admin.consensus.read_index().await?;
    admin.integrations.refresh();
    Ok(Json(admin.webhooks.status()))
}

async fn test(
    State(admin): SharedState,
    PathParams(name): PathParams<Name>,
) -> ApiResult<api::WebhookTestResponse> {
    admin.integrations.refresh();
    let sent = admin.webhooks.send_test(&name).await;
    sent.map(Json).ok_or_else(|| {
        AdminError::not_found(
            "neither the mesh nor this node's central.toml has a usable webhook of that name",
        )
    })
}
