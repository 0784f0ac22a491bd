//! Checks, before a region's removal begins, that its stored objects have somewhere to go.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Feature, Name, RegionName, Role};
use central_core::removal::{NodeSet, ObjectMove};
use futures_util::StreamExt as _;
use wire::edge_query::{EdgeQuery, Holding, ObjectPlace};
use wire::exchange::EDGE_QUERY;

use super::AdminState;
use super::http::error::AdminError;
use crate::api::RemovalRequest;
use crate::removal::objects::{holders, set_move};

/// Covers a listing of the files in a bucket.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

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

    async fn check_move(&self, mut silent: BTreeSet<Name>, leaving: &NodeSet) -> Result<(), String> {
        let (mut senders, mut receivers): (Vec<_>, Vec<_>) =
            self.edge_nodes().into_iter().partition(|edge| silent.contains(&edge.name));
        receivers.retain(|edge| !leaving.contains(&(Role::Edge, edge.name.clone())));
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
        let replies =
            self.fan_out_unless_silent::<u64>(receivers, &EDGE_QUERY, &EdgeQuery::FileSpace, QUERY_TIMEOUT);
        let replies: Vec<_> = replies.collect().await;
        place(holdings, replies.into_iter().filter_map(|(edge, free)| Some((edge.region, free?))).collect())
    }
}

/// Fits the holdings into the `free` bytes of the edges that stay, those with the fewest regions first.
fn place(mut holdings: Vec<Holding>, mut free: Vec<(RegionName, u64)>) -> Result<(), String> {
    holdings.sort_by_key(|one| one.regions.as_ref().map(|to| to.regions().map_or(usize::MAX, BTreeSet::len)));
    for Holding { tenant, regions, mut file_bytes } in holdings {
        let Some(regions) = regions else {
            return Err(format!(
                "the region keeps stored objects of the former tenant {tenant}, whose residency is unknown; bring it back, \
                 run `portolan tenants erase {tenant}`"
            ));
        };
        if !free.iter().any(|(region, _bytes)| regions.allows(region)) {
            let bound = regions.regions().map(|_| format!(" in {regions}")).unwrap_or_default();
            return Err(format!(
                "no other edge{bound} answers that could take the stored objects of tenant {tenant}; start one, change \
                 the tenant's residency"
            ));
        }
        for (_region, bytes) in free.iter_mut().filter(|(region, _bytes)| regions.allows(region)) {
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
            let holding =
                |(regions, file_bytes)| Holding { tenant: "acme".parse().unwrap(), regions, file_bytes };
            let free = ["eu", "ap"].map(|region| (region.parse().unwrap(), 10));
            place(holdings.iter().cloned().map(holding).collect(), free.into())
        };
        assert_eq!(outcome(&[(anywhere.clone(), 10), (only("eu"), 10)]), Ok(()));
        assert!(outcome(&[(anywhere, 11), (only("eu"), 10)]).unwrap_err().contains("lack 1 bytes"));
        assert!(outcome(&[(only("us"), 0)]).unwrap_err().contains("no other edge in us"));
        assert!(outcome(&[(None, 0)]).unwrap_err().contains("tenants erase acme"));
    }
}
