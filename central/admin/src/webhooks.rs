//! Admin handlers for webhooks.

use axum::extract::State;
use base::Name;
use central_api as api;
use central_core::access::Permission;

use super::http::error::AdminError;
use super::http::extract::PathParams;
use super::http::routes::Routes;
use super::{ApiResult, Json, SharedState};

pub(super) fn routes(routes: &mut Routes) {
    routes
        .get("/v1/webhooks", list, Permission::ReadMesh)
        .describe("list_webhooks", "Lists the webhooks with their state of delivery, and the last events.");
    routes
        .post("/v1/webhooks/{name}/test", test, Permission::Operate)
        .describe("test_webhook", "Sends a test event from this node, and reports the result.");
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
