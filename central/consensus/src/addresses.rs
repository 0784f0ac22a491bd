//! Keeps members' addresses current.
//!
//! Raft's membership stores one IP address per member, which edges dial. Each member announces its configured host, and the
//! leader replaces a stored address once it has reached the member elsewhere.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use base::{NodeId, RegionName};
use central_core::Command;
use central_core::identities::IdentityCommand;
use futures_util::future::join_all;
use mesh::{ConnectionPurpose, ExpectedPeer};
use openraft::ChangeMembers;
use settings::HostPort;
use wire::control::NodeAddr;

use super::types::MemberAddr;
use super::{Consensus, LEADER_RETRY_DELAY, MemberStatus};

/// Interval between checks of the addresses.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A DNS name or an IP address, and a port.
type HostAndPort = (String, u16);

impl Consensus {
    /// Announces `own`, this member's configured host, and corrects stored addresses while this member leads. Never returns.
    pub async fn maintain_addresses(self, own: Option<HostAndPort>) {
        loop {
            self.host().sleep(CHECK_INTERVAL).await;
            let status = self.status();
            let me = status.members.iter().find(|member| member.id == status.id);
            if let (Some(me), Some(own), Some(_leader)) = (me, &own, status.leader) {
                self.announce_host(&me.node, own).await;
            }
            if !self.is_leader() {
                continue;
            }
            let found =
                join_all(status.members.iter().map(|member| self.new_address(member, own.as_ref()))).await;
            let moved = status.members.iter().zip(found).filter_map(|(member, found)| Some((member, found?)));
            self.store_addresses(moved.collect()).await;
        }
    }

    /// Gives the only member a new host and region, and waits until the state has them. With other members it does nothing.
    pub async fn move_only_member(&self, host: &HostPort, region: &RegionName) {
        loop {
            let members = self.status().members;
            if members.len() > 1 {
                return;
            }
            if let Some(me) = members.first().filter(|_me| self.is_leader()) {
                let mesh = host.address().unwrap_or(me.node.mesh);
                let moved = NodeAddr { mesh, region: region.clone(), ..me.node.clone() };
                if me.node != moved {
                    self.store_nodes(BTreeMap::from([(me.id.0, MemberAddr(moved))])).await;
                } else if self.read(|state| state.registry().members.get(&me.id) == Some(&moved)) {
                    return self.announce_host(&moved, &host.pair()).await;
                }
            }
            self.host().sleep(LEADER_RETRY_DELAY).await;
        }
    }

    /// Replicates the host of a member, unless the state already has it.
    pub async fn announce_host(&self, node: &NodeAddr, host: &HostAndPort) {
        let announced = self.read(|state| state.identities().hosts.get(&node.name).cloned());
        let known = announced.unwrap_or_else(|| (node.mesh.ip().to_string(), node.mesh.port()));
        if known == *host {
            return;
        }
        let command = IdentityCommand::SetHost(node.name.clone(), host.clone());
        if let Err(error) = self.propose(Command::Identity(command)).await {
            tracing::debug!(%error, node = %node.name, "failed to announce a member's host");
        }
    }

    /// The address that should replace a member's stored one, if any.
    async fn new_address(&self, member: &MemberStatus, own: Option<&HostAndPort>) -> Option<SocketAddr> {
        let endpoint = self.calls().endpoint();
        let node = &member.node;
        let is_me = member.id == self.shared.options.id;
        if !is_me && self.shared.consensus.live(&node.name).is_some_and(|live| live.remote() == node.mesh) {
            return None;
        }
        let host =
            if is_me { own?.clone() } else { endpoint.directory().hosts(&node.name).into_iter().next()? };
        let found = endpoint.resolve(&host.0, host.1).await.ok()?;
        if found.contains(&node.mesh) {
            return None;
        }
        if is_me {
            return found.into_iter().find(|at| !at.ip().is_unspecified());
        }
        let hosts = [host];
        let expected = ExpectedPeer::node(node);
        let reached = endpoint.connect_any(&hosts, &expected, ConnectionPurpose::Calls).await.ok()?;
        Some(SocketAddr::new(reached.remote().ip().to_canonical(), reached.remote().port()))
    }

    /// A failed change is repeated at the next check.
    async fn store_addresses(&self, moved: Vec<(&MemberStatus, SocketAddr)>) {
        let members = self.status().members;
        // `SetNodes` would add back a member that was removed in the meantime.
        let is_unchanged =
            |id: NodeId, node: &NodeAddr| members.iter().any(|now| now.id == id && now.node == *node);
        let mut nodes = BTreeMap::new();
        for (member, mesh) in moved.into_iter().filter(|(member, _at)| is_unchanged(member.id, &member.node))
        {
            tracing::info!(node = %member.node.name, from = %member.node.mesh, to = %mesh, "a member has a new address");
            nodes.insert(member.id.0, MemberAddr(NodeAddr { mesh, ..member.node.clone() }));
        }
        if !nodes.is_empty() {
            self.store_nodes(nodes).await;
        }
    }

    async fn store_nodes(&self, nodes: BTreeMap<u64, MemberAddr>) {
        let change = self.raft().change_membership(ChangeMembers::SetNodes(nodes), true);
        if let Ok(Err(error)) = self.host().timeout(self.request_timeout(), change).await {
            tracing::debug!(%error, "failed to store members' addresses");
        }
    }
}
