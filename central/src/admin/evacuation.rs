//! Checks, before the removal of a region or of a running machine begins, that its stored objects have somewhere to go.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Feature, Name, Only, RegionName, Role};
use central_core::removal::{MemberStep, NodeSet, ObjectMove, Removal, RemovalCommand};
use central_core::{Command, CommandReply};
use futures_util::StreamExt as _;
use wire::edge_query::{EdgeQuery, Holding, ObjectPlace};
use wire::exchange::EDGE_QUERY;
use wire::identity::machine_of_node;

use super::AdminState;
use super::http::error::AdminError;
use super::removal::refusal;
use crate::api::RemovalRequest;
use crate::removal::member_step;
use crate::removal::objects::{holders, obstacle, set_move};

/// Covers a listing of the files in a bucket.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which the removal of a member waits for its machine's objects, within a client's patience.
const MOVE_TIMEOUT: Duration = Duration::from_secs(18);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl AdminState {
    /// The move with which the removal of `nodes` begins. `leaving` also has the nodes of other removals.
    pub(super) async fn plan_move(
        &self,
        request: &RemovalRequest,
        nodes: &NodeSet,
        leaving: &NodeSet,
    ) -> Result<Option<ObjectMove>, String> {
        let edges = self.consensus.read(|state| holders(state, nodes));
        if request.region.is_none() || edges.is_empty() {
            return Ok(None);
        }
        let is_supported = self.consensus.read(|state| state.supports(Feature::ObjectRetention));
        if request.force {
            return Ok(is_supported.then_some(ObjectMove::Forced));
        }
        let checked = if is_supported {
            self.check_move(edges.into_keys().collect(), leaving).await
        } else {
            Err(Feature::ObjectRetention.upgrade_message("moving the region's stored objects"))
        };
        checked
            .map(|()| Some(ObjectMove::Required))
            .map_err(|why| format!("{why}, or give them up with --force"))
    }

    /// Lets a removal that has begun give up the objects that cannot move.
    pub(super) async fn force_move(&self, target: &str) -> Result<(), AdminError> {
        let objects = self.consensus.read(|state| state.registry().removals.get(target)?.objects.0);
        if objects == Some(ObjectMove::Required) {
            self.consensus.propose(set_move(target, Some(ObjectMove::Forced))).await?;
        }
        Ok(())
    }

    /// Removes a member's whole machine, if its edge runs and has stored objects, which move first. Returns whether it did.
    pub(super) async fn remove_with_objects(&self, member: &Name) -> Result<bool, AdminError> {
        let Some(machine) = machine_of_node(member, Role::Central) else { return Ok(false) };
        let target = format!("machine {machine}");
        let pending = || self.consensus.read(|state| state.registry().removals.get(&target).cloned());
        let is_member = || {
            self.consensus.read(|state| state.registry().members.values().any(|node| node.name == *member))
        };
        if pending().is_none() && !Box::pin(self.begin_machine_move(&machine, &target)).await? {
            return Ok(false);
        }
        let deadline = self.host.now() + MOVE_TIMEOUT;
        while is_member() && self.host.now() < deadline {
            self.host.sleep(POLL_INTERVAL).await;
        }
        let Some(removal) = pending().filter(|_removal| is_member()) else { return Ok(true) };
        let why = obstacle(&self.overview, &removal)
            .await
            .unwrap_or_else(|| "its stored objects move first".to_owned());
        Err(AdminError::conflict(format!(
            "{target} is not removed yet: {why}. Central continues; repeat the command to follow it, or {}",
            give_up(&removal.running_edges)
        )))
    }

    /// Refuses to deregister a machine's edge that still runs, which would remove the machine without moving its objects.
    pub(super) async fn require_stopped_machine(&self, edge: &Name) -> Result<(), AdminError> {
        let machine = machine_of_node(edge, Role::Edge);
        let is_of_machine =
            machine.is_some_and(|one| self.consensus.read(|state| state.sources().machines.contains(&one)));
        let mut edges = self.edge_nodes();
        edges.retain(|one| is_of_machine && one.name == *edge);
        let mut replies =
            self.fan_out_unless_silent::<u64>(edges, &EDGE_QUERY, &EdgeQuery::FileSpace, QUERY_TIMEOUT);
        match replies.next().await {
            Some((_edge, Some(_space))) => Err(AdminError::conflict(format!(
                "{edge} is running; remove its machine with `portolan nodes members remove`, which first moves its stored objects"
            ))),
            _stopped => Ok(()),
        }
    }

    async fn begin_machine_move(&self, machine: &Name, target: &str) -> Result<bool, AdminError> {
        let (nodes, mut leaving, is_machine) = self.consensus.read(|state| {
            let others = state.registry().removals.values().flat_map(|other| other.nodes.clone());
            (
                state.machine_nodes(machine),
                others.collect::<NodeSet>(),
                state.sources().machines.contains(machine),
            )
        });
        let edges = self.consensus.read(|state| holders(state, &nodes));
        let Some((_name, Some(edge))) = edges.into_iter().next().filter(|_edge| is_machine) else {
            return Ok(false);
        };
        let running_edges = BTreeSet::from([edge.name.clone()]);
        let home = edge.region.clone();
        let refused = |why: String| refusal(&format!("{why}, or {}", give_up(&running_edges)));
        let query = EdgeQuery::Holdings(ObjectPlace::Disk);
        let mut replies = self.fan_out_unless_silent::<Result<Vec<Holding>, String>>(
            vec![edge],
            &EDGE_QUERY,
            &query,
            QUERY_TIMEOUT,
        );
        let Some((edge, holdings)) = replies.next().await else { return Ok(false) };
        let Some(holdings) = holdings else {
            // A machine that is down must remain removable.
            if self.live.silent_edges().contains(&edge.name) {
                return Ok(false);
            }
            return Err(refused("its edge has not listed its stored objects; repeat the command".to_owned()));
        };
        let holdings = holdings
            .map_err(|why| refused(format!("its stored objects cannot be listed ({why}); repair that")))?;
        leaving.extend(nodes.clone());
        if holdings.is_empty() || member_step(&self.overview.members().await, &leaving) == MemberStep::Blocked
        {
            return Ok(false);
        }
        place(holdings, Some(&home), self.free_space(&leaving).await).map_err(refused)?;
        let objects = Some(ObjectMove::Required).into();
        let removal =
            Removal { nodes, running_edges, region: None, drained_at: self.consensus.wall(), objects };
        let begin = Command::Removal(Only(Box::new(RemovalCommand::Begin(target.to_owned(), removal))));
        match self.consensus.propose(begin).await? {
            CommandReply::Refused(why) => Err(why.into()),
            _done => Ok(true),
        }
    }

    async fn check_move(&self, mut silent: BTreeSet<Name>, leaving: &NodeSet) -> Result<(), String> {
        let mut senders = self.edge_nodes();
        senders.retain(|edge| silent.contains(&edge.name));
        // One edge reports the bucket, so that its files count once.
        let first = Vec::from_iter(senders.pop());
        let ask = |edges, place| {
            let query = EdgeQuery::Holdings(place);
            self.fan_out::<Result<Vec<Holding>, String>>(edges, &EDGE_QUERY, &query, QUERY_TIMEOUT)
        };
        let mut replies = ask(senders, ObjectPlace::Disk).chain(ask(first, ObjectPlace::Bucket));
        let mut holdings = Vec::new();
        while let Some((edge, reply)) = replies.next().await {
            let Some(reply) = reply else { continue };
            let name = edge.name;
            holdings.extend(
                reply.map_err(|why| format!("{name} cannot list its stored objects ({why}); repair that"))?,
            );
            silent.remove(&name);
        }
        if let Some(name) = silent.first() {
            return Err(format!("{name} does not answer, and may have stored objects; start it"));
        }
        place(holdings, None, self.free_space(leaving).await)
    }

    /// The region of each edge that stays and answers, and the bytes of files that it takes.
    async fn free_space(&self, leaving: &NodeSet) -> Vec<(RegionName, u64)> {
        let mut receivers = self.edge_nodes();
        receivers.retain(|edge| !leaving.contains(&(Role::Edge, edge.name.clone())));
        let replies =
            self.fan_out_unless_silent::<u64>(receivers, &EDGE_QUERY, &EdgeQuery::FileSpace, QUERY_TIMEOUT);
        let replies: Vec<_> = replies.collect().await;
        replies.into_iter().filter_map(|(edge, free)| Some((edge.region, free?))).collect()
    }
}

fn give_up(edges: &BTreeSet<Name>) -> String {
    let edge = edges.first().map_or("EDGE", Name::as_str);
    format!("give the objects up with `portolan nodes revoke {edge}`")
}

/// Fits the holdings into the `free` bytes of the edges that stay, those with the fewest regions first. Any may go to an
/// edge of their `home`.
fn place(
    mut holdings: Vec<Holding>,
    home: Option<&RegionName>,
    mut free: Vec<(RegionName, u64)>,
) -> Result<(), String> {
    holdings.sort_by_key(|one| one.regions.regions().map_or(usize::MAX, BTreeSet::len));
    for Holding { tenant, is_missing, regions, mut file_bytes } in holdings {
        let allows = |region: &RegionName| Some(region) == home || regions.allows(region);
        if !free.iter().any(|(region, _bytes)| allows(region)) {
            if is_missing {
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
        for (_region, bytes) in free.iter_mut().filter(|(region, _bytes)| allows(region)) {
            let taken = file_bytes.min(*bytes);
            *bytes -= taken;
            file_bytes -= taken;
        }
        if file_bytes > 0 {
            return Err(format!(
                "the other edges lack {file_bytes} bytes for the files of tenant {tenant}; raise their `files.stored_bytes`"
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
            let holding = |(regions, file_bytes): (Option<Residency>, u64)| Holding {
                tenant: "acme".parse().unwrap(),
                is_missing: regions.is_none(),
                regions: regions.unwrap_or_else(|| Residency::from_iter([])),
                file_bytes,
            };
            let free = ["eu", "ap"].map(|region| (region.parse().unwrap(), 10));
            place(holdings.iter().cloned().map(holding).collect(), None, free.into())
        };
        assert_eq!(outcome(&[(anywhere.clone(), 10), (only("eu"), 10)]), Ok(()));
        assert!(outcome(&[(anywhere, 11), (only("eu"), 10)]).unwrap_err().contains("lack 1 bytes"));
        assert!(outcome(&[(only("us"), 0)]).unwrap_err().contains("no other edge in us"));
        assert!(outcome(&[(None, 0)]).unwrap_err().contains("tenants erase acme"));
    }
}
