//! The leader's task that carries out the recorded removals of machines and regions.
//!
//! After the drain, the stored [`objects`] move, and the members leave central one by one. The running edges are then told
//! to stop, so that they return their credit and receipts. Only then are the certificates revoked.

pub(crate) mod objects;

use std::collections::BTreeMap;
use std::time::Duration;

use base::Role;
use central_api::MembersResponse;
use central_consensus::MemberChange;
use central_core::access::sources::SourceCommand;
use central_core::identities::IdentityCommand;
use central_core::removal::{MemberCondition, MemberStep, NodeSet, Removal, RemovalCommand, next_step};
use central_core::{Command, ReplicatedState};
use central_monitor::status::StatusCollector;
use futures_util::future::join_all;
use wire::edge_query::EdgeQuery;
use wire::exchange::EDGE_QUERY;

const INTERVAL: Duration = Duration::from_millis(500);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// An edge that has not stopped this long after it was told to is revoked, and its credit stays reserved.
const STOP_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The time that a separate member has to finish its calls: the default `drain_s`.
const RELAY_TIMEOUT: Duration = Duration::from_secs(120);

pub async fn run(mesh: StatusCollector) {
    let mut stopping_since = BTreeMap::new();
    loop {
        mesh.host.sleep(INTERVAL).await;
        end_expired_sources(&mesh).await;
        let mut due = mesh.consensus.read(|state| state.registry().removals.clone());
        due.retain(|_target, removal| {
            mesh.consensus.is_leader() && removal.drained_at <= mesh.consensus.wall()
        });
        stopping_since.retain(|target: &String, _since| due.contains_key(target));
        for (target, removal) in due {
            if removal.objects.is_some() {
                Box::pin(objects::advance(&mesh, &target, &removal)).await;
                continue;
            }
            if !Box::pin(remove_members(&mesh, &removal.nodes)).await {
                continue;
            }
            let now = mesh.host.now();
            let waited = now.since(*stopping_since.entry(target.clone()).or_insert(now));
            // A former member stops by itself, and its revocation would cut the calls that it still relays.
            let is_relaying = (removal.region.is_some()
                || (removal.nodes.len() == 1 && waited < RELAY_TIMEOUT))
                && removal
                    .nodes
                    .iter()
                    .any(|(role, name)| *role == Role::Central && mesh.links.live(name).is_some());
            if waited > STOP_TIMEOUT || (stop_edges(&mesh, &removal).await && !is_relaying) {
                let finish = Command::Removal(Box::new(RemovalCommand::Finish(target)));
                if let Err(error) = mesh.consensus.propose(finish).await {
                    tracing::debug!(%error, "failed to finish a removal; retrying");
                }
            }
        }
    }
}

/// Any log entry ends the credentials of a source that has expired, but an idle mesh writes none.
async fn end_expired_sources(mesh: &StatusCollector) {
    let due = mesh.consensus.read(|state| state.sources().next_check);
    if mesh.consensus.is_leader() && due.is_some_and(|due| due <= mesh.consensus.wall()) {
        let check = IdentityCommand::Source(Box::new(SourceCommand::Check));
        if let Err(error) = mesh.consensus.propose(Command::Identity(check)).await {
            tracing::debug!(%error, "failed to end the credentials of an expired source; retrying");
        }
    }
}

/// The next step towards a membership without the `leaving` nodes.
pub(crate) fn member_step(central: &MembersResponse, leaving: &NodeSet) -> MemberStep {
    let members = central.members.iter().map(|member| MemberCondition {
        id: member.id,
        is_voter: member.voter,
        is_reachable: member.reachable,
        is_leaving: leaving.contains(&(Role::Central, member.name.clone())),
    });
    next_step(&members.collect::<Vec<_>>(), central.leader)
}

/// Takes one step. Returns whether none of the nodes is a member.
async fn remove_members(mesh: &StatusCollector, nodes: &NodeSet) -> bool {
    let consensus = &mesh.consensus;
    let change = match member_step(&mesh.members().await, nodes) {
        MemberStep::Done => return true,
        MemberStep::Blocked => return false,
        MemberStep::Promote(id) => MemberChange::Promote(id),
        MemberStep::Transfer(id) => MemberChange::Transfer(id),
        MemberStep::Remove(id) => {
            if consensus.has_only_audit_copy(id, consensus.audit_head().await.size).await {
                return false;
            }
            MemberChange::Remove(id)
        }
    };
    if let Err(error) = consensus.change_members(change).await {
        tracing::debug!(%error, "failed to change the members for a removal; retrying");
    }
    false
}

/// Tells the running edges to stop. Returns whether all have left or expired.
async fn stop_edges(mesh: &StatusCollector, removal: &Removal) -> bool {
    let mut edges = mesh.consensus.read(ReplicatedState::nodes);
    edges.retain(|node| node.role == Role::Edge && removal.running_edges.contains(&node.name));
    let query = serde_json::to_string(&EdgeQuery::Retire).unwrap_or_default();
    // An edge that misses the request gets the next one.
    drop(
        join_all(edges.iter().map(|edge| mesh.links.request(edge, &EDGE_QUERY, &query, QUERY_TIMEOUT))).await,
    );
    edges.is_empty()
}
