//! Ends the grace period of a tenant's content: on request, and when an operator deletes the tenant.

use axum::Extension;
use axum::extract::State;
use base::{Feature, TenantName};
use central_api::{ChangeResponse, routes};
use central_consensus::Consensus;
use central_core::access::Permission::Administer;
use central_core::tenants::retention::Erasure;
use central_core::{Command, ReplicatedState};
use http::StatusCode;
use wire::catalog::ObjectId;

use super::http::error::AdminError;
use super::http::extract::PathParams;
use super::http::routes::RouteTable;
use super::members::audit;
use super::{ActorExtension, ApiResult, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::ERASE_RETAINED_CONTENT, erase, Administer).status(StatusCode::CONFLICT);
}

async fn erase(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(tenant): PathParams<TenantName>,
) -> ApiResult<ChangeResponse> {
    let done = erase_tenant(&admin.consensus, &tenant).await;
    audit(&by, "erase tenant", tenant.as_str(), &done);
    done.map(Json)
}

/// Makes the deletion of `ids`, which `done` reports, final.
pub(super) async fn finish_deletion(
    consensus: &Consensus,
    ids: &[ObjectId],
    mut done: ChangeResponse,
) -> Result<ChangeResponse, AdminError> {
    let is_tenant = ids.iter().any(|id| matches!(id, ObjectId::Tenant(_)));
    if !done.changed || !(is_tenant || ids.iter().any(|id| matches!(id, ObjectId::App(..)))) {
        return Ok(done);
    }
    if consensus.read(|state| state.supports(Feature::ObjectRetention)) {
        let erasure = Command::Erase(Erasure::Deletion(done.epoch));
        consensus.propose(erasure).await.map_err(|error| {
            AdminError::unknown(&format!(
                "it is deleted, but its content may be kept ({error}); `portolan tenants erase` erases a tenant's"
            ))
        })?;
    } else if is_tenant {
        let note = Feature::ObjectRetention.upgrade_message("erasing its content");
        done.text.insert_str(0, &format!("! {note}\n"));
    }
    Ok(done)
}

async fn erase_tenant(consensus: &Consensus, name: &TenantName) -> Result<ChangeResponse, AdminError> {
    consensus.read_index_for_change().await?;
    if !consensus.read(|state| state.supports(Feature::ObjectRetention)) {
        return Err(AdminError::conflict(Feature::ObjectRetention.upgrade_message("erasing content")));
    }
    let is_known = consensus.read(|state| {
        state.catalog().tenants.contains_key(name) || state.used_names().has_ended(&name.clone().into())
    });
    if !is_known {
        return Err(AdminError::not_found(format!(
            "no tenant has or had the name {name}; check its spelling"
        )));
    }
    let changed = consensus.read(|state| state.retention().has_tenant(name));
    let text = if changed {
        consensus.propose(Command::Erase(Erasure::Tenant(name.clone()))).await?;
        format!(
            "edges erase the content of former tenants named {name}, and what a present one's settings exclude; a stopped \
             edge does so when it returns"
        )
    } else {
        format!(
            "no content of {name} is in its grace period; `portolan tenants delete` erases a present tenant's"
        )
    };
    Ok(ChangeResponse { epoch: consensus.read(ReplicatedState::epoch), changed, text })
}
