//! Admin handlers for central's membership.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::{NodeId, Role};
use central_api::{self as api, routes};
use central_consensus::{AdmissionError, MemberChange, MemberError};
use central_core::access::Permission;
use settings::HostPort;
use wire::control::NodeAddr;

use super::http::error::AdminError;
use super::http::extract::{JsonBody, PathParams};
use super::http::routes::RouteTable;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};
use crate::audit::{announce_member_change, record_operation, wait_for_audit_copy};
use crate::evacuation::remove_with_objects;
use crate::sources::keep_caller;

/// How long the operator's request waits for a new member to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// How long to retry connecting to a new member, which may still be starting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a leadership transfer may take.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::LIST_MEMBERS, list, Permission::ReadMesh);
    table.add(routes::ADD_MEMBER, add, Permission::Administer);
    table.add(routes::REMOVE_MEMBER, remove, Permission::Administer);
    table.add(routes::TRANSFER_LEADERSHIP, transfer, Permission::Administer);
}

async fn list(State(admin): SharedState) -> Json<api::MembersResponse> {
    Json(admin.overview.members().await)
}

async fn add(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(new): JsonBody<api::AddMemberRequest>,
) -> ApiResult<api::MembersResponse> {
    let done = add_member(&admin, &new).await;
    audit(&by, "add member", &format!("{} as {}", new.name, new.id), &done);
    done?;
    Ok(list(State(admin)).await)
}

async fn remove(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(id): PathParams<u64>,
) -> ApiResult<api::MembersResponse> {
    let done = remove_member(&admin, &by, NodeId(id)).await;
    audit(&by, "remove member", &id.to_string(), &done);
    done?;
    Ok(list(State(admin)).await)
}

async fn transfer(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::TransferRequest>,
) -> ApiResult<api::MembersResponse> {
    let api::TransferRequest { to } = request;
    let done = transfer_leadership(&admin, to).await;
    audit(&by, "transfer leadership", &to.to_string(), &done);
    done?;
    Ok(list(State(admin)).await)
}

pub(super) fn audit<T>(by: &Actor, action: &str, what: &str, done: &Result<T, AdminError>) {
    let by = &by.name;
    match done {
        Ok(_result) => tracing::info!(target: "audit", by, action, what, "done"),
        Err(error) => tracing::warn!(target: "audit", by, action, what, why = error.message(), "refused"),
    }
}

/// Returns the address at which a new node answers. It is dialled first because a member id can never be reused. Known
/// members are not checked.
async fn locate(
    admin: &AdminState,
    id: NodeId,
    node: &NodeAddr,
    at: &HostPort,
) -> Result<SocketAddr, AdminError> {
    let known = admin.consensus.read(|state| {
        let registry = state.registry();
        let stored = registry.members.get(&id).map(|member| member.mesh);
        stored.or_else(|| registry.joined.contains(&id).then_some(node.mesh))
    });
    let until = admin.host.now() + CONNECT_TIMEOUT;
    if let Some(known) = known {
        return Ok(at.address().unwrap_or(known));
    }
    let error = loop {
        match admin.consensus.examine(id, node, &at.pair()).await {
            Ok(address) => return Ok(address),
            Err(AdmissionError::Unreachable(_)) if admin.host.now() < until => {
                admin.host.sleep(POLL_INTERVAL).await;
            }
            Err(error) => break error,
        }
    };
    let fix = match error {
        AdmissionError::Unreachable(_) => ". Check --mesh-address, and that the node runs there",
        AdmissionError::OtherId { .. } => ". Pass the `id` of its central.toml as --id",
        AdmissionError::OtherKeys => "",
    };
    Err(AdminError::conflict(format!("{} was not added and nothing was changed: {error}{fix}", node.name)))
}

async fn remove_member(admin: &AdminState, by: &Actor, id: NodeId) -> Result<(), AdminError> {
    announce_member_change(admin, "members.remove", &id.to_string()).await?;
    wait_for_audit_copy(admin, id).await?;
    let member =
        admin.consensus.read(|state| state.registry().members.get(&id).map(|node| node.name.clone()));
    keep_caller(&admin.consensus, by, member.as_slice()).await?;
    if let Some(member) = &member
        && Box::pin(remove_with_objects(admin, member)).await?
    {
        return Ok(());
    }
    Ok(admin.consensus.change_members(MemberChange::Remove(id)).await?)
}

/// Transfers leadership and waits until the new leader has taken over.
async fn transfer_leadership(admin: &AdminState, to: NodeId) -> Result<(), AdminError> {
    admin.consensus.change_members(MemberChange::Transfer(to)).await?;
    // Queued afterwards, so that leadership can leave a node that cannot write.
    record_operation(admin, "members.transfer", &to.to_string());
    let leads = async {
        while admin.consensus.status().leader != Some(to) {
            admin.host.sleep(POLL_INTERVAL / 10).await;
        }
    };
    admin.host.timeout(TRANSFER_TIMEOUT, leads).await.map_err(|_late| {
        AdminError::conflict(format!(
            "member {to} did not take over within {} s; check `portolan nodes members list` and retry",
            TRANSFER_TIMEOUT.as_secs()
        ))
    })
}

/// Adds a learner, then promotes it to voter once it has caught up.
async fn add_member(admin: &AdminState, new: &api::AddMemberRequest) -> Result<(), AdminError> {
    if new.no_vote && new.replaces.is_some() {
        return Err(AdminError::conflict(
            "a member without a vote cannot replace a voter; leave out `no_vote` or `replaces`".to_owned(),
        ));
    }
    let node = (Role::Central, new.name.clone());
    let is_removed = admin.consensus.read(|state| {
        state.is_removed(&node) || state.registry().removals.values().any(|one| one.nodes.contains(&node))
    });
    if is_removed {
        return Err(AdminError::conflict(format!(
            "{} is the name of a member which was removed and revoked; give the node a certificate of another name, or \
             let it join with a new token",
            new.name
        )));
    }
    let addr = NodeAddr {
        name: new.name.clone(),
        role: Role::Central,
        region: new.region.clone(),
        mesh: new.mesh.address_or_unspecified(),
    };
    let addr = NodeAddr { mesh: locate(admin, new.id, &addr, &new.mesh).await?, ..addr };
    let replaced = new.replaces.map(|old| format!(" in place of {old}")).unwrap_or_default();
    announce_member_change(admin, "members.add", &format!("{} {}{replaced}", new.id, new.name)).await?;
    admin.consensus.change_members(MemberChange::AddLearner(new.id, addr.clone())).await?;
    admin.consensus.announce_host(&addr, &new.mesh.pair()).await;
    if new.no_vote {
        return Ok(());
    }
    if let Some(old) = new.replaces {
        wait_for_audit_copy(admin, old).await?;
    }
    let vote = match new.replaces {
        Some(old) => MemberChange::Replace { old, new: new.id },
        None => MemberChange::Promote(new.id),
    };
    let until = admin.host.now() + CATCH_UP_TIMEOUT;
    loop {
        match admin.consensus.change_members(vote.clone()).await {
            Err(MemberError::Lagging { .. }) if admin.host.now() < until => {
                admin.host.sleep(POLL_INTERVAL).await;
            }
            Err(lagging @ MemberError::Lagging { .. }) => {
                let id = new.id;
                return Err(AdminError::conflict(format!(
                    "{lagging}. It is now a non-voting learner: retry to promote it, or remove it with \
                     `portolan nodes members remove {id}` (its id cannot be reused)"
                )));
            }
            done => return done.map_err(AdminError::from),
        }
    }
}
