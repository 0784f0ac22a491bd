//! Admits new members. A node becomes a learner only once it has answered with the expected id and the mesh's sealing
//! keys. The leader does that by itself for machines that joined by token, and revokes those that never answer.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use base::{KeyHash, Name, NodeId, Role};
use central_core::Command;
use central_core::identities::{IdentityCommand, JoiningMember, MAX_REVOCATIONS};
use mesh::{ConnectionPurpose, ExpectedPeer, MeshConnection, MeshError};
use runtime::AbortOnDrop;
use serde::{Deserialize, Serialize};
use wire::control::{NodeAddr, StreamPurpose};
use wire::frame::FrameKind;
use wire::identity::{machine_of_node, node_of_machine};

use super::protocol::{MemberEnvelope, MemberRequest, MemberResponse};
use super::{Consensus, MemberChange};

/// Interval between checks for joining members, and between attempts to add one.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A join that takes longer is reported as a problem.
const REPORT_AFTER: Duration = Duration::from_secs(10);
/// A join that takes longer is abandoned. It leaves time to have a firewall changed.
const ABANDON_AFTER: Duration = Duration::from_secs(86_400);

/// A central node's description of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberProfile {
    pub(super) id: NodeId,
    /// Fingerprints of its sealing keys, newest first.
    seal_keys: Vec<KeyHash>,
}

/// The part of admission that is only in a member's memory.
#[derive(Debug, Default)]
pub(super) struct AdmissionState {
    seal_keys: Vec<KeyHash>,
    /// The reason why the last attempt to add each joining member failed.
    failures: BTreeMap<NodeId, String>,
}

/// A node cannot become a member.
#[derive(Debug, thiserror::Error)]
pub enum AdmissionError {
    #[error(transparent)]
    Unreachable(#[from] MeshError),
    #[error("the node has the id {found}, not {expected}")]
    OtherId { found: NodeId, expected: NodeId },
    #[error(
        "the node lacks the mesh's sealing keys; give it a copy of a member's `seal_keys` file, and restart it"
    )]
    OtherKeys,
}

impl MemberProfile {
    /// Whether each of the two nodes can decrypt what the other seals. A member without keys demands none.
    pub(super) fn shares_keys_with(&self, new: &Self) -> bool {
        self.seal_keys.first().is_none_or(|own| {
            new.seal_keys.contains(own)
                && new.seal_keys.first().is_some_and(|its| self.seal_keys.contains(its))
        })
    }
}

impl Consensus {
    /// Sets the fingerprints of this node's sealing keys, newest first.
    pub fn set_seal_fingerprints(&self, fingerprints: Vec<KeyHash>) {
        self.shared.admission.lock().seal_keys = fingerprints;
    }

    pub(super) fn profile(&self) -> MemberProfile {
        MemberProfile {
            id: self.shared.options.id,
            seal_keys: self.shared.admission.lock().seal_keys.clone(),
        }
    }

    /// Checks that `node` runs at `host` and can be the member `id`, and returns the address at which it answered.
    pub async fn examine(
        &self,
        id: NodeId,
        node: &NodeAddr,
        host: &(String, u16),
    ) -> Result<SocketAddr, AdmissionError> {
        let expected = ExpectedPeer::node(node);
        let hosts = std::slice::from_ref(host);
        let connection =
            self.calls().endpoint().connect_any(hosts, &expected, ConnectionPurpose::Calls).await?;
        let remote = SocketAddr::new(connection.remote().ip().to_canonical(), host.1);
        // A starting node accepts connections before it has opened its log.
        let asked = self.host().timeout(self.request_timeout(), request_profile(&connection, id)).await;
        let profile = asked.unwrap_or(Err(MeshError::Unreachable { remote }))?;
        if profile.id != id {
            return Err(AdmissionError::OtherId { found: profile.id, expected: id });
        }
        if self.profile().shares_keys_with(&profile) { Ok(remote) } else { Err(AdmissionError::OtherKeys) }
    }

    /// The joining members that this node, as the leader, keeps failing to add, each with the reason.
    pub fn stalled_joins(&self) -> Vec<(JoiningMember, String)> {
        let failures = self.shared.admission.lock().failures.clone();
        let late =
            self.joining().into_iter().filter(|(_id, one)| self.wall().since(one.since) >= REPORT_AFTER);
        late.filter_map(|(id, one)| Some((one, failures.get(&id)?.clone()))).collect()
    }

    /// Runs a task for each joining member while this node leads, so that none waits for another. Never returns.
    pub(super) async fn admit_joining(&self) {
        let mut tasks: BTreeMap<NodeId, AbortOnDrop<()>> = BTreeMap::new();
        loop {
            let joining = if self.is_leader() { self.joining() } else { BTreeMap::new() };
            tasks.retain(|id, _task| joining.contains_key(id));
            self.shared.admission.lock().failures.retain(|id, _why| joining.contains_key(id));
            for id in joining.into_keys() {
                tasks.entry(id).or_insert_with(|| {
                    self.host().spawn("raft-admit", self.clone().admit(id)).abort_on_drop()
                });
            }
            self.host().sleep(CHECK_INTERVAL).await;
        }
    }

    fn joining(&self) -> BTreeMap<NodeId, JoiningMember> {
        self.read(|state| state.identities().machines.joining.clone())
    }

    async fn admit(self, id: NodeId) {
        while let Some(member) = self.joining().remove(&id) {
            // The state lists a new learner a moment after Raft does.
            let is_added = self.status().members.iter().any(|known| known.id == id);
            if !is_added && let Err(why) = Box::pin(self.add_joining(id, &member)).await {
                tracing::debug!(node = %member.name, why, "a joining member was not added");
                self.shared.admission.lock().failures.insert(id, why);
                if self.is_superseded(id, &member) || self.wall().since(member.since) >= ABANDON_AFTER {
                    Box::pin(self.abandon(&member.name)).await;
                }
            }
            self.host().sleep(CHECK_INTERVAL).await;
        }
    }

    /// Whether a later member has the address of a joining one, whose machine has then started over with another token.
    fn is_superseded(&self, id: NodeId, joining: &JoiningMember) -> bool {
        self.read(|state| {
            state.registry().members.iter().filter(|(other, _node)| **other > id).any(|(_id, node)| {
                state.identities().hosts.get(&node.name) == Some(&joining.host)
                    || (node.mesh.ip().to_string(), node.mesh.port()) == joining.host
            })
        })
    }

    async fn add_joining(&self, id: NodeId, member: &JoiningMember) -> Result<(), String> {
        let mut node = NodeAddr {
            name: member.name.clone(),
            role: Role::Central,
            region: member.region.clone(),
            mesh: SocketAddr::from(([0, 0, 0, 0], member.host.1)),
        };
        node.mesh = self.examine(id, &node, &member.host).await.map_err(|error| error.to_string())?;
        self.announce_host(&node, &member.host).await;
        // A new leader may not have applied the node's revocation or removal yet.
        self.read_index().await.map_err(|error| error.to_string())?;
        if self.joining().contains_key(&id) {
            self.change_members_here(MemberChange::AddLearner(id, node))
                .await
                .map_err(|error| error.to_string())?;
            tracing::info!(node = %member.name, %id, "a machine has joined central");
        }
        Ok(())
    }

    /// Revokes the certificates of a machine that never became a member, except that of an edge that serves. The central
    /// node's is last, because its revocation ends the join.
    async fn abandon(&self, central: &Name) {
        let Some(machine) = machine_of_node(central, Role::Central) else { return };
        for role in [Role::Edge, Role::Central] {
            let Some(name) = node_of_machine(&machine, role) else { continue };
            if self.read(|state| state.registry().edges.contains_key(&name)) {
                continue;
            }
            let command = Command::Identity(IdentityCommand::Revoke { role, name });
            let is_full = self.read(|state| state.identities().revoked.len() >= MAX_REVOCATIONS);
            if is_full || self.propose(command).await.is_err() {
                return;
            }
        }
        tracing::warn!(%machine, "revoked a machine that did not complete its join");
    }
}

async fn request_profile(connection: &MeshConnection, to: NodeId) -> Result<MemberProfile, MeshError> {
    let (mut sender, mut receiver) = connection.open(StreamPurpose::Rpc).await?;
    sender.send(FrameKind::RPC_REQUEST, &MemberEnvelope { to, request: MemberRequest::Profile(()) }).await?;
    sender.finish()?;
    match receiver.expect(FrameKind::RPC_REPLY).await? {
        MemberResponse::Profile(profile) => Ok(profile),
        _other => Err(MeshError::Closed("unexpected response".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_needs_the_key_with_which_the_other_seals() {
        let profile = |keys: &[u8]| MemberProfile {
            id: NodeId(1),
            seal_keys: keys.iter().map(|key| KeyHash([*key; 32])).collect(),
        };
        let shares = |member: &[u8], new: &[u8]| profile(member).shares_keys_with(&profile(new));
        assert!(shares(&[], &[]) && shares(&[1], &[1]) && shares(&[2, 1], &[1, 2]));
        assert!(!shares(&[1], &[]) && !shares(&[1], &[2]));
        assert!(!shares(&[2, 1], &[1]) && !shares(&[1], &[2, 1]));
    }
}
