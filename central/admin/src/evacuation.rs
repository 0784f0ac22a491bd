//! Checks, before the removal of a region or of a running machine begins, that its stored objects have somewhere to go.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Feature, Name, RegionName, Role};
use central_api::RemovalRequest;
use central_consensus::Consensus;
use central_core::removal::{MemberStep, NodeSet, ObjectMove, Removal, RemovalCommand};
use central_core::{Command, CommandReply};
use futures_util::StreamExt as _;
use wire::edge_query::{EdgeQuery, Holding, ObjectBytes, ObjectPlace};
use wire::exchange::EDGE_QUERY;
use wire::identity::machine_of_node;

use super::AdminState;
use super::http::error::AdminError;
use super::removal::refusal;
use crate::machine_removal::member_step;
use crate::machine_removal::objects::{holders, obstacle, set_move};

/// Covers a listing of the files in a bucket.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which the removal of a member waits for its machine's objects, within a client's patience.
const MOVE_TIMEOUT: Duration = Duration::from_secs(18);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The move with which the removal of `nodes` begins. `leaving` also has the nodes of other removals.
pub(super) async fn plan_move(
    admin: &AdminState,
    request: &RemovalRequest,
    nodes: &NodeSet,
    leaving: &NodeSet,
) -> Result<Option<ObjectMove>, String> {
    let edges = admin.consensus.read(|state| holders(state, nodes));
    if request.region.is_none() || edges.is_empty() {
        return Ok(None);
    }
    let is_supported = admin.consensus.read(|state| state.supports(Feature::ObjectRetention));
    if request.force {
        return Ok(is_supported.then_some(ObjectMove::Forced));
    }
    let checked = if is_supported {
        check_move(admin, edges.into_keys().collect(), leaving).await
    } else {
        Err(Feature::ObjectRetention.upgrade_message("moving the region's stored objects"))
    };
    checked.map(|()| Some(ObjectMove::Required)).map_err(|why| format!("{why}, or give them up with --force"))
}

/// Lets a removal that has begun give up the objects that cannot move.
pub(super) async fn force_move(consensus: &Consensus, target: &str) -> Result<(), AdminError> {
    let objects = consensus.read(|state| state.registry().removals.get(target)?.objects);
    if objects == Some(ObjectMove::Required) {
        consensus.propose(set_move(target, Some(ObjectMove::Forced))).await?;
    }
    Ok(())
}

/// Removes a member's whole machine, if its edge runs and has stored objects, which move first. Returns whether it did.
pub(super) async fn remove_with_objects(admin: &AdminState, member: &Name) -> Result<bool, AdminError> {
    let Some(machine) = machine_of_node(member, Role::Central) else { return Ok(false) };
    let target = format!("machine {machine}");
    let pending = || admin.consensus.read(|state| state.registry().removals.get(&target).cloned());
    let is_member =
        || admin.consensus.read(|state| state.registry().members.values().any(|node| node.name == *member));
    if pending().is_none() && !Box::pin(begin_machine_move(admin, &machine, &target)).await? {
        return Ok(false);
    }
    let deadline = admin.host.now() + MOVE_TIMEOUT;
    while is_member() && admin.host.now() < deadline {
        admin.host.sleep(POLL_INTERVAL).await;
    }
    let removal = pending();
    if !is_member() {
        return Ok(true);
    }
    let removal =
        removal.ok_or_else(|| AdminError::conflict(format!("the removal of {target} was cancelled")))?;
    let why = obstacle(&admin.overview, &removal)
        .await
        .unwrap_or_else(|| "its stored objects move first".to_owned());
    Err(AdminError::conflict(format!(
        "{target} is not removed yet: {why}. Central continues; repeat the command to follow it, cancel it with \
         `portolan regions resume`, or give the objects up with `portolan nodes revoke {}`",
        removal.running_edges.first().map_or("EDGE", Name::as_str)
    )))
}

/// Refuses to delete an edge that still runs, which would revoke it without moving its objects.
pub(super) async fn require_stopped(admin: &AdminState, edge: &Name) -> Result<(), AdminError> {
    if free_space(admin, |name| name == edge).await.is_empty() {
        return Ok(());
    }
    Err(AdminError::conflict(format!(
        "{edge} is running; stop it first, so that it hands its stored objects over"
    )))
}

async fn begin_machine_move(admin: &AdminState, machine: &Name, target: &str) -> Result<bool, AdminError> {
    let (nodes, mut leaving, is_machine) = admin.consensus.read(|state| {
        let others = state.registry().removals.values().flat_map(|other| other.nodes.clone());
        (
            state.machine_nodes(machine),
            others.collect::<NodeSet>(),
            state.sources().machines.contains(machine),
        )
    });
    let edges = admin.consensus.read(|state| holders(state, &nodes));
    let Some((_name, Some(edge))) = edges.into_iter().next().filter(|_edge| is_machine) else {
        return Ok(false);
    };
    let running_edges = BTreeSet::from([edge.name.clone()]);
    let home = edge.region.clone();
    let refused = |why: String| {
        refusal(&format!(
            "{why}, or stop the machine first, which leaves what cannot move in its data directory"
        ))
    };
    let query = EdgeQuery::Holdings(ObjectPlace::Disk);
    let mut replies = admin.queries.fan_out_unless_silent::<Result<Vec<Holding>, String>>(
        vec![edge],
        &EDGE_QUERY,
        &query,
        QUERY_TIMEOUT,
    );
    let Some((edge, holdings)) = replies.next().await else { return Ok(false) };
    let Some(holdings) = holdings else {
        // A machine that is down must remain removable.
        if admin.live.silent_edges().contains(&edge.name) {
            return Ok(false);
        }
        return Err(refused("its edge has not listed its stored objects; repeat the command".to_owned()));
    };
    let holdings = holdings.map_err(refused)?;
    leaving.extend(nodes.clone());
    if holdings.is_empty() || member_step(&admin.overview.members().await, &leaving) == MemberStep::Blocked {
        return Ok(false);
    }
    check_space(admin, holdings, Some(&home), &leaving).await.map_err(refused)?;
    let objects = Some(ObjectMove::Required);
    let removal = Removal { nodes, running_edges, region: None, drained_at: admin.consensus.wall(), objects };
    let begin = Command::Removal(Box::new(RemovalCommand::Begin(target.to_owned(), removal)));
    match admin.consensus.propose(begin).await? {
        CommandReply::Refused(why) => Err(why.into()),
        _done => Ok(true),
    }
}

async fn check_move(admin: &AdminState, mut silent: BTreeSet<Name>, leaving: &NodeSet) -> Result<(), String> {
    let mut senders = admin.queries.edge_nodes();
    senders.retain(|edge| silent.contains(&edge.name));
    // One edge reports the bucket, so that its objects count once.
    let first = Vec::from_iter(senders.pop());
    let ask = |edges, place| {
        let query = EdgeQuery::Holdings(place);
        admin.queries.fan_out::<Result<Vec<Holding>, String>>(edges, &EDGE_QUERY, &query, QUERY_TIMEOUT)
    };
    let mut replies = ask(senders, ObjectPlace::Disk).chain(ask(first, ObjectPlace::Bucket));
    let mut holdings = Vec::new();
    while let Some((edge, reply)) = replies.next().await {
        let Some(reply) = reply else { continue };
        let name = edge.name;
        holdings.extend(reply.map_err(|why| format!("{name}: {why}"))?);
        silent.remove(&name);
    }
    if let Some(name) = silent.first() {
        return Err(format!("{name} does not answer, and may have stored objects; start it"));
    }
    check_space(admin, holdings, None, leaving).await
}

/// Fails unless the holdings fit into the edges that stay. Any may go to an edge of their `home`.
async fn check_space(
    admin: &AdminState,
    mut holdings: Vec<Holding>,
    home: Option<&RegionName>,
    leaving: &NodeSet,
) -> Result<(), String> {
    let free = free_space(admin, |name| !leaving.contains(&(Role::Edge, name.clone()))).await;
    place(&mut holdings, home, &free, ("files", |bytes| bytes.files))?;
    place(&mut holdings, home, &free, ("responses", |bytes| bytes.responses))
}

/// The region of each selected edge that answers, and the bytes that it takes.
async fn free_space(
    admin: &AdminState,
    is_selected: impl Fn(&Name) -> bool,
) -> Vec<(RegionName, ObjectBytes)> {
    let mut edges = admin.queries.edge_nodes();
    edges.retain(|edge| is_selected(&edge.name));
    let query = EdgeQuery::FreeSpace;
    let replies =
        admin.queries.fan_out_unless_silent::<ObjectBytes>(edges, &EDGE_QUERY, &query, QUERY_TIMEOUT);
    let replies: Vec<_> = replies.collect().await;
    replies.into_iter().filter_map(|(edge, free)| Some((edge.region, free?))).collect()
}

/// Fits one `kind` of the holdings into the `free` bytes, those with the fewest regions first.
fn place(
    holdings: &mut [Holding],
    home: Option<&RegionName>,
    free: &[(RegionName, ObjectBytes)],
    (kind, bytes_of): (&str, fn(&ObjectBytes) -> u64),
) -> Result<(), String> {
    let mut free: Vec<_> = free.iter().map(|(region, bytes)| (region, bytes_of(bytes))).collect();
    holdings.sort_by_key(|one| one.regions.regions().map_or(usize::MAX, BTreeSet::len));
    for Holding { tenant, is_missing, regions, bytes } in &*holdings {
        let allows = |region: &RegionName| Some(region) == home || regions.allows(region);
        if !free.iter().any(|(region, _bytes)| allows(region)) {
            if *is_missing {
                return Err(format!(
                    "the stored objects of the former tenant {tenant} cannot leave their region, because its residency is \
                     unknown; bring it back, run `portolan tenants erase {tenant}`"
                ));
            }
            let bound = regions.regions().map(|_| format!(" in {regions}")).unwrap_or_default();
            return Err(format!(
                "no other edge{bound} answers that could take the stored objects of tenant {tenant}; start one"
            ));
        }
        let mut left = bytes_of(bytes);
        for (_region, bytes) in free.iter_mut().filter(|(region, _bytes)| allows(region)) {
            let taken = left.min(*bytes);
            *bytes -= taken;
            left -= taken;
        }
        if left > 0 {
            return Err(format!(
                "the other edges lack {left} bytes for the {kind} of tenant {tenant}; raise their `{kind}.stored_bytes`"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use wire::catalog::Residency;

    use super::*;

    #[test]
    fn objects_fit_only_within_their_residency_and_the_free_space() {
        let only = |region: &str| Some(Residency::from_iter([region.parse::<RegionName>().unwrap()]));
        let anywhere = Some(Residency::default());
        let outcome = |holdings: &[(Option<Residency>, u64)]| {
            let holding = |(regions, files): (Option<Residency>, u64)| Holding {
                tenant: "acme".parse().unwrap(),
                is_missing: regions.is_none(),
                regions: regions.unwrap_or_else(|| Residency::from_iter([])),
                bytes: ObjectBytes { files, responses: 0 },
            };
            let free =
                ["eu", "ap"].map(|region| (region.parse().unwrap(), ObjectBytes { files: 10, responses: 0 }));
            let mut holdings: Vec<_> = holdings.iter().cloned().map(holding).collect();
            place(&mut holdings, None, &free, ("files", |bytes| bytes.files))
        };
        assert_eq!(outcome(&[(anywhere.clone(), 10), (only("eu"), 10)]), Ok(()));
        assert!(outcome(&[(anywhere, 11), (only("eu"), 10)]).unwrap_err().contains("lack 1 bytes"));
        assert!(outcome(&[(only("us"), 0)]).unwrap_err().contains("no other edge in us"));
        assert!(outcome(&[(None, 0)]).unwrap_err().contains("tenants erase acme"));
    }
}
