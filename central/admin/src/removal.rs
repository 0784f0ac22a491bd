//! Admin handlers that check and record the removal of a machine or a region. [`crate::machine_removal`] carries it out.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::{Name, RegionName, Role};
use central_api::{self as api, routes};
use central_consensus::Consensus;
use central_core::access::Permission;
use central_core::regions::SteerCommand;
use central_core::removal::{MemberStep, NodeSet, Removal, RemovalCommand, stranded_calls};
use central_core::{Command, CommandReply, ReplicatedState};
use futures_util::future::join3;
use wire::regions::{OrderKind, SiteName};

use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::members::audit;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};
use crate::evacuation::{force_move, plan_move};
use crate::machine_removal::member_step;
use crate::recovery::survey_edges;
use crate::sources::{ending_credentials, keep_caller};

/// The time in which a drain moves all traffic.
const DRAIN_DURATION: Duration = Duration::from_secs(30);

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::LIST_REMOVALS, list, Permission::ReadMesh);
    table.add(routes::BEGIN_REMOVAL, begin, Permission::Administer);
}

async fn list(State(admin): SharedState) -> ApiResult<Vec<api::PendingRemoval>> {
    admin.consensus.read_index().await?;
    let mut rows = Vec::new();
    for (target, removal) in admin.consensus.read(|state| state.registry().removals.clone()) {
        let step = match member_step(&admin.overview.members().await, &removal.nodes) {
            _any if admin.consensus.wall() < removal.drained_at => "moving traffic to other regions",
            _any if removal.objects.is_some() => "moving stored objects to other edges",
            MemberStep::Blocked => "waiting until a majority of the other members runs",
            MemberStep::Promote(_) | MemberStep::Transfer(_) | MemberStep::Remove(_) => "leaving central",
            MemberStep::Done if removal.running_edges.is_empty() => "revoking certificates",
            MemberStep::Done => "waiting for nodes to finish their requests and return their credit",
        };
        let obstacle = crate::machine_removal::objects::obstacle(&admin.overview, &removal).await;
        rows.push(api::PendingRemoval { target, step: step.to_owned(), obstacle });
    }
    Ok(Json(rows))
}

async fn begin(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::RemovalRequest>,
) -> ApiResult<api::RemovalResponse> {
    admin.consensus.read_index_for_change().await?;
    let node = admin.overview.links.endpoint().identity().node;
    let (mut response, nodes) = admin.consensus.read(|state| resolve(state, &request, node))?;
    response.credentials = ending_credentials(&admin.consensus, &by, &response.members);
    if !nodes.is_empty() {
        let done = Box::pin(begin_removal(&admin, &by, &request, &response, nodes)).await;
        if !request.dry_run {
            audit(&by, "remove", &response.target, &done);
        }
        done?;
    } else if request.force && !request.dry_run {
        force_move(&admin.consensus, &response.target).await?;
    }
    Ok(Json(response))
}

/// Describes the request's target, and returns the nodes to remove: none if the request is a repetition.
fn resolve(
    state: &ReplicatedState,
    request: &api::RemovalRequest,
    node: Name,
) -> Result<(api::RemovalResponse, NodeSet), AdminError> {
    let regions = state.node_regions();
    let (target, mut nodes) = match (&request.machine, &request.region) {
        (Some(machine), None) => (format!("machine {machine}"), state.machine_nodes(machine)),
        (None, Some(region)) => {
            let nodes = regions.iter().filter(|(_node, of)| *of == region).map(|(node, _of)| node.clone());
            (format!("region {region}"), nodes.collect())
        }
        _other => return Err(AdminError::unprocessable("give either `machine` or `region`")),
    };
    let region = nodes.iter().find_map(|node| regions.get(node)).cloned();
    let region = region
        .ok_or_else(|| AdminError::not_found(format!("`portolan nodes list` shows no node of {target}")))?;
    let models = state.catalog().models.values().filter(|model| {
        request.region.is_some() && model.replicas.iter().any(|replica| replica.region == region)
    });
    let models = models.map(|model| model.name.clone()).collect();
    let [members, edges]: [Vec<Name>; 2] = [Role::Central, Role::Edge]
        .map(|role| nodes.iter().filter(|node| node.0 == role).map(|node| node.1.clone()).collect());
    nodes.retain(|node| !state.is_removed(node) && !state.registry().removals.contains_key(&target));
    Ok((
        api::RemovalResponse { target, region, members, edges, models, node, credentials: Vec::new() },
        nodes,
    ))
}

async fn begin_removal(
    admin: &AdminState,
    by: &Actor,
    request: &api::RemovalRequest,
    api::RemovalResponse { target, members, .. }: &api::RemovalResponse,
    nodes: NodeSet,
) -> Result<(), AdminError> {
    let mut edges = admin.queries.edge_nodes();
    edges.retain(|edge| nodes.contains(&(Role::Edge, edge.name.clone())));
    let (central, (mut running_edges, _keys), answers) =
        join3(admin.overview.members(), admin.overview.attached_edges_and_keys(), survey_edges(admin, edges))
            .await;
    running_edges
        .extend(answers.into_iter().filter(|(_edge, answer)| answer.is_ok()).map(|(edge, _answer)| edge));
    running_edges.retain(|edge| nodes.contains(&(Role::Edge, edge.clone())));
    let mut leaving = nodes.clone();
    admin.consensus.read(|state| {
        leaving.extend(state.registry().removals.values().flat_map(|other| other.nodes.clone()));
    });

    let member = central
        .members
        .iter()
        .find(|row| row.reachable && nodes.contains(&(Role::Central, row.name.clone())));
    match (&request.region, member.map(|row| &row.name).or_else(|| running_edges.first())) {
        (Some(region), _running) => check_region(admin, region, &leaving, request.force)?,
        (None, Some(running)) => return Err(refusal(&format!("{running} is running; stop it first"))),
        (None, None) => {}
    }
    if member_step(&central, &leaving) == MemberStep::Blocked {
        return Err(refusal(&format!(
            "without {target}, central would have no running majority; first start or replace the members that are down, \
             or add one with `portolan regions add`"
        )));
    }
    let objects = plan_move(admin, request, &nodes, &leaving).await.map_err(|why| refusal(&why))?;
    if request.dry_run {
        return Ok(());
    }
    keep_caller(&admin.consensus, by, members).await?;
    let mut drained_at = admin.consensus.wall();
    if let Some(region) = request.region.clone().filter(|_region| !running_edges.is_empty()) {
        let site = SiteName::Region(region);
        let drain = SteerCommand::Order { site, kind: OrderKind::Drain, span: None, force: request.force };
        commit_removal_step(&admin.consensus, Command::Steer(drain)).await?;
        drained_at = drained_at.plus(DRAIN_DURATION);
    }
    let removal = Removal { nodes, running_edges, region: request.region.clone(), drained_at, objects };
    let begin = RemovalCommand::Begin(target.to_owned(), removal);
    commit_removal_step(&admin.consensus, Command::Removal(Box::new(begin))).await
}

fn check_region(
    admin: &AdminState,
    region: &RegionName,
    leaving: &NodeSet,
    force: bool,
) -> Result<(), AdminError> {
    let staying = admin
        .queries
        .edge_nodes()
        .into_iter()
        .filter(|edge| !leaving.contains(&(Role::Edge, edge.name.clone())));
    let remaining: BTreeSet<RegionName> = staying.map(|edge| edge.region).collect();
    if remaining.is_empty() {
        return Err(refusal(&format!("{region} is the last region: no other has a running edge")));
    }
    match stranded_calls(&admin.consensus.read(ReplicatedState::shared_catalog), region, &remaining) {
        Some(calls) if !force => Err(refusal(&format!(
            "without {region}, {calls} would have nowhere to go (use --force to do it anyway)"
        ))),
        Some(_) | None => Ok(()),
    }
}

async fn commit_removal_step(consensus: &Consensus, command: Command) -> Result<(), AdminError> {
    match consensus.propose(command).await? {
        CommandReply::Refused(why) => Err(why.into()),
        _done => Ok(()),
    }
}

pub(super) fn refusal(why: &str) -> AdminError {
    AdminError::conflict(format!("nothing was changed: {why}"))
}
