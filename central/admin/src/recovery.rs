//! The admin handler that recovers central from a lost majority. It is the only change that needs no quorum, so it first
//! asks every member and edge for a sign of one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::{Era, Name, Role};
use central_api::{self as api, routes};
use central_consensus::{MemberSurvey, redial};
use central_core::ReplicatedState;
use central_core::access::{Permission, Principal};
use central_core::removal::NodeSet;
use futures_util::future::join_all;
use mesh::MeshError;
use wire::control::NodeAddr;
use wire::edge_query::{CentralContact, EdgeQuery};
use wire::exchange::EDGE_QUERY;

use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::members::audit;
use super::removal::refusal;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};
use crate::sources::{ending_credentials, tracks_sources};

const EDGE_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_LOST_NAMES: usize = 1_024;

type EdgeAnswers = BTreeMap<Name, Result<CentralContact, MeshError>>;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::RECOVER_MAJORITY, recover, Permission::Administer);
}

async fn recover(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::RecoveryRequest>,
) -> ApiResult<api::RecoveryResponse> {
    let done = Box::pin(recover_mesh(&admin, &request, &by)).await;
    if !request.dry_run {
        audit(&by, "recover", "", &done);
    }
    done.map(Json)
}

async fn recover_mesh(
    admin: &AdminState,
    request: &api::RecoveryRequest,
    by: &Actor,
) -> Result<api::RecoveryResponse, AdminError> {
    if request.lost.len() > MAX_LOST_NAMES {
        return Err(AdminError::unprocessable(format!("lost: at most {MAX_LOST_NAMES} names are allowed")));
    }
    let _permit = admin.queries.begin()?;
    let survey = admin.consensus.survey_members().await.map_err(|evidence| needless(&evidence))?;
    let mut answers = survey_edges(admin, admin.queries.edge_nodes()).await;
    // Sessions outlast the majority for a moment.
    if answers.values().flatten().any(|contact| contact.is_attached) {
        admin.host.sleep(central_services::sessions::CONFIRMATION_TTL).await;
        answers = survey_edges(admin, admin.queries.edge_nodes()).await;
    }
    check_edges(&answers, survey.era, by)?;
    let edges: BTreeSet<Name> =
        answers.iter().filter(|(_edge, answer)| answer.is_ok()).map(|(edge, _answer)| edge.clone()).collect();
    let lost = admin.consensus.read(|state| {
        let surveyed = survey.survivors.values().chain(&survey.silent).map(|node| &node.name).collect();
        let mut silent = unsurveyed_members(state, &surveyed, &answers, &request.lost)?;
        silent.extend(survey.silent.iter().map(|node| node.name.clone()));
        lost_nodes(state, &survey, &silent, &edges, &request.lost)
    })?;
    let is_silent = |edge: &&Name| !edges.contains(*edge) && !lost.contains(&(Role::Edge, (*edge).clone()));
    let names: Vec<Name> = lost.iter().map(|(_role, name)| name.clone()).collect();
    let heir = (request.keep_credentials && tracks_sources(&admin.consensus)).then(|| by.principal.clone());
    let response = api::RecoveryResponse {
        credentials: if heir.is_some() {
            Vec::new()
        } else {
            ending_credentials(&admin.consensus, by, &names)
        },
        leader: survey.newest.1.name.clone(),
        survivors: survey.survivors.values().map(|node| node.name.clone()).collect(),
        lost: names,
        silent_edges: answers.keys().filter(is_silent).cloned().collect(),
        epoch: admin.consensus.read(ReplicatedState::epoch),
        edge_epoch: answers.values().flatten().map(|contact| contact.epoch).max(),
    };
    if !request.dry_run {
        let unfinished = |why: String| {
            AdminError::conflict(format!(
                "the recovery has not finished: {why}. See `portolan status`, and repeat it"
            ))
        };
        let regions = admin.webhooks.known_regions();
        admin.consensus.recover(survey, edges, lost, heir).await.map_err(unfinished)?;
        admin.consensus.read_index().await.map_err(|error| unfinished(error.to_string()))?;
        admin.webhooks.report_removed(&regions).await;
    }
    Ok(response)
}

/// Asks edges about their contact with central.
pub(super) async fn survey_edges(admin: &AdminState, edges: Vec<NodeAddr>) -> EdgeAnswers {
    let answers = join_all(edges.iter().map(|edge| ask_contact(admin, edge))).await;
    edges.into_iter().map(|edge| edge.name).zip(answers).collect()
}

async fn ask_contact(admin: &AdminState, edge: &NodeAddr) -> Result<CentralContact, MeshError> {
    let links = &admin.overview.links;
    redial(&admin.host, links, edge).await?;
    let query = serde_json::to_string(&EdgeQuery::CentralContact).unwrap_or_default();
    let reply = links.request(edge, &EDGE_QUERY, &query, EDGE_TIMEOUT).await?;
    serde_json::from_str(&reply).map_err(|error| MeshError::Closed(error.to_string()))
}

/// Refuses if an edge knows of another cluster, or knows that the caller is revoked.
fn check_edges(answers: &EdgeAnswers, era: Era, by: &Actor) -> Result<(), AdminError> {
    let (Principal::Certificate(operator)
    | Principal::BoundCertificate(operator)
    | Principal::Member(operator)) = &by.principal
    else {
        return Err(AdminError::forbidden(
            "a recovery needs an admin's certificate; run it on a surviving machine",
        ));
    };
    for (edge, answer) in answers {
        let evidence = match answer {
            Ok(contact) if contact.revoked_operators.contains(operator) => {
                return Err(AdminError::revoked(&format!("the certificate of {operator} is revoked")));
            }
            Ok(contact) if contact.is_attached => "is in contact with a majority of central",
            Ok(contact) if contact.era > era => "knows that central was recovered without this node",
            Err(error) if error.is_revocation() => "knows that this node was removed",
            Ok(_) | Err(_) => continue,
        };
        return Err(needless(&format!("{edge} {evidence}")));
    }
    Ok(())
}

fn needless(evidence: &str) -> AdminError {
    refusal(&format!("{evidence}. See `portolan doctor`; for a dead machine, use `portolan nodes replace`"))
}

/// The members that only edges know, because they joined while this one was away. Such a member has a newer log, so it
/// must be `named` as lost.
fn unsurveyed_members(
    state: &ReplicatedState,
    surveyed: &BTreeSet<&Name>,
    answers: &EdgeAnswers,
    named: &[Name],
) -> Result<Vec<Name>, AdminError> {
    let known = answers.values().flatten().flat_map(|contact| &contact.members);
    let is_removed = |name: &Name| state.identities().revocation(Role::Central, name).is_some();
    let unknown: Vec<_> =
        known.filter(|name| !surveyed.contains(name) && !is_removed(name)).cloned().collect();
    match unknown.iter().find(|name| !named.contains(name)) {
        Some(name) => Err(refusal(&format!(
            "this member has missed the join of {name}; recover there, or add {name} to --lost"
        ))),
        None => Ok(unknown),
    }
}

/// The nodes of the `named` machines, or else the silent nodes of the silent members' machines.
fn lost_nodes(
    state: &ReplicatedState,
    survey: &MemberSurvey,
    silent: &[Name],
    edges: &BTreeSet<Name>,
    named: &[Name],
) -> Result<NodeSet, AdminError> {
    let is_running = |(role, name): &(Role, Name)| {
        if *role == Role::Edge {
            edges.contains(name)
        } else {
            survey.survivors.values().any(|node| node.name == *name)
        }
    };
    let mut lost = NodeSet::new();
    for name in if named.is_empty() { silent } else { named } {
        let mut nodes = state.machine_nodes(name);
        // The log can have a member that the state lacks.
        nodes.extend(silent.contains(name).then(|| (Role::Central, name.clone())));
        if nodes.is_empty() {
            return Err(refusal(&format!("`portolan status` shows no machine or node {name}")));
        }
        if let Some((_role, running)) = nodes.iter().find(|node| is_running(node) && !silent.contains(name)) {
            return Err(refusal(&format!("{running} is running, so {name} is not lost")));
        }
        lost.extend(nodes.into_iter().filter(|node| !is_running(node)));
    }
    match silent.iter().find(|name| !lost.contains(&(Role::Central, (*name).clone()))) {
        Some(name) => Err(refusal(&format!("{name} does not answer either; start it, or add it to --lost"))),
        None => Ok(lost),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_only_an_edge_knows_must_be_named_as_lost() {
        let [own, later, edge] = ["own", "later", "edge"].map(|name| name.parse::<Name>().unwrap());
        let contact = CentralContact {
            is_attached: false,
            era: Era(0),
            epoch: base::Epoch(1),
            revoked_operators: Vec::new(),
            members: vec![own.clone(), later.clone()],
        };
        let answers = EdgeAnswers::from([(edge, Ok(contact))]);
        let state = ReplicatedState::default();
        let find = |named: &[Name]| unsurveyed_members(&state, &BTreeSet::from([&own]), &answers, named).ok();
        let lost = vec![later];

        assert_eq!(find(&[]), None);
        assert_eq!(find(&lost), Some(lost));
    }
}
