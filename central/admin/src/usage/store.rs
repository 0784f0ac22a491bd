//! Admin handlers that show the usage store, and start the migration to ClickHouse.

use axum::Extension;
use axum::extract::State;
use central_api::{MigrationState, UsageStoreKind, UsageStoreResponse, routes};
use central_core::access::Permission;
use central_core::usage_store::{StorePhase, UsageStoreCommand};
use http::StatusCode;

use crate::http::error::AdminError;
use crate::http::routes::RouteTable;
use crate::members::audit;
use crate::{ActorExtension, ApiResult, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_USAGE_STORE, status, Permission::ReadMesh);
    table.add(routes::MIGRATE_USAGE_STORE, migrate, Permission::Administer).status(StatusCode::CONFLICT);
    table.add(routes::CANCEL_USAGE_MIGRATION, cancel, Permission::Administer).status(StatusCode::CONFLICT);
}

async fn status(State(admin): SharedState) -> ApiResult<UsageStoreResponse> {
    admin.consensus.read_index().await?;
    let (progress, at_leader) =
        admin.consensus.read(|state| (state.usage_store().progress, state.usage_store().failure.clone()));
    let kind =
        |is_clickhouse| if is_clickhouse { UsageStoreKind::ClickHouse } else { UsageStoreKind::Sqlite };
    Ok(Json(UsageStoreResponse {
        store: kind(progress.phase == StorePhase::ClickHouse),
        configured: kind(admin.usage.clickhouse().is_some()),
        migration: match progress.phase {
            StorePhase::Embedded => MigrationState::NotStarted,
            StorePhase::Requested => MigrationState::Preparing,
            StorePhase::Migrating => MigrationState::Copying,
            StorePhase::ClickHouse => MigrationState::Done,
        },
        history: progress.history,
        written: progress.published_count,
        waiting: admin.usage.unpublished(&admin.consensus).await,
        problem: admin.usage.clickhouse_problem(&admin.consensus).await.or(at_leader),
    }))
}

async fn migrate(State(admin): SharedState, Extension(by): ActorExtension) -> ApiResult<UsageStoreResponse> {
    if admin.usage.clickhouse().is_none() {
        return Err(AdminError::conflict(
            "this node has no ClickHouse store; set store = \"clickhouse\" in [usage] of every central.toml, and \
             restart the nodes",
        ));
    }
    let request = UsageStoreCommand::Request { owner: admin.host.random_u64() };
    let done = admin.consensus.propose(request.into()).await.map_err(AdminError::from);
    audit(&by, "migrate usage", "ClickHouse", &done);
    done?;
    status(State(admin)).await
}

async fn cancel(State(admin): SharedState, Extension(by): ActorExtension) -> ApiResult<UsageStoreResponse> {
    admin.consensus.read_index().await?;
    match admin.consensus.read(|state| state.usage_store().progress.phase) {
        StorePhase::Embedded => {}
        StorePhase::ClickHouse => {
            return Err(AdminError::conflict(
                "the migration has ended, and only ClickHouse has the usage since then",
            ));
        }
        _running if admin.usage.clickhouse().is_some() => {
            return Err(AdminError::conflict(
                "first remove `store` from [usage] of every central.toml, and restart the nodes",
            ));
        }
        _running => {
            let done =
                admin.consensus.propose(UsageStoreCommand::Cancel.into()).await.map_err(AdminError::from);
            audit(&by, "cancel the migration of usage", "ClickHouse", &done);
            done?;
        }
    }
    status(State(admin)).await
}
