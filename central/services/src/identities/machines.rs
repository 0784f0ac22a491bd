//! Answers the join of a machine. Only the replicated record of its token decides whether it gets the sealing keys.

use std::net::{IpAddr, SocketAddr};

use base::Role;
use central_core::ReplicatedState;
use central_core::identities::{IdentityCommand, IdentityRejection, MachineIdentity, MachineJoin};
use mesh::join::hash;
use mesh::{NodeIdentity, pki};
use settings::HostPort;
use wire::identity::{JoinRequest, JoinResponse, MachineGrant, MachineRequest, MemberGrant, node_of_machine};

use super::{NodeIssuer, Signer};

/// The host and mesh port of each member: the announced ones, or else its stored address.
pub fn member_hosts(state: &ReplicatedState) -> Vec<(String, u16)> {
    let hosts = state.registry().members.values().map(|member| {
        let announced = state.identities().hosts.get(&member.name).cloned();
        announced.unwrap_or_else(|| HostPort::from(member.mesh).pair())
    });
    hosts.collect()
}

impl NodeIssuer {
    /// An error means that the machine should try again, here or at another member.
    pub(super) async fn join_machine(
        &self,
        request: &JoinRequest,
        machine: &MachineRequest,
        remote: SocketAddr,
    ) -> Result<JoinResponse, String> {
        let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
        self.consensus.read_index().await.map_err(|error| error.to_string())?;
        let join = match self.check_machine(request, machine, remote.ip()) {
            Ok(join) => join,
            Err(why) => return Ok(JoinResponse::Refused(why)),
        };
        let signer = self.signer()?;
        if let Err(why) = self.propose(IdentityCommand::JoinMachine(join.clone())).await? {
            return Ok(JoinResponse::Refused(why.to_string()));
        }
        self.consensus.read_index().await.map_err(|error| error.to_string())?;
        let now = self.consensus.wall();
        let identity = match self.consensus.read(|state| state.check_machine_join(now, &join)) {
            Ok(identity) => identity.ok_or("the join was not recorded")?,
            Err(why) => return Ok(JoinResponse::Refused(why.to_string())),
        };
        let grant = self.grant(&signer, &identity, &request.public_key, remote)?;
        Ok(JoinResponse::Machine(Box::new(grant)))
    }

    /// Checks a request before it reaches the log or uses its token.
    fn check_machine(
        &self,
        request: &JoinRequest,
        machine: &MachineRequest,
        source: IpAddr,
    ) -> Result<MachineJoin, String> {
        let mut join = MachineJoin {
            token: hash(&request.secret),
            key: hash(&[machine.proof.as_slice(), &request.public_key].concat()),
            host: (source.to_string(), machine.port),
        };
        let now = self.consensus.wall();
        let role = self.consensus.read(|state| {
            state.check_machine_join(now, &join)?;
            state.identities().issuer.as_ref().ok_or(IdentityRejection::NoIssuer)?;
            Ok(state.identities().tokens.get(&join.token).map(|token| token.terms.role))
        });
        if role.map_err(|why: IdentityRejection| why.to_string())? == Some(Role::Central) {
            join.host = reachable_host(machine, source)?.pair();
        }
        pki::check_public_key(&request.public_key).map_err(|error| error.to_string())?;
        Ok(join)
    }

    fn grant(
        &self,
        signer: &Signer,
        machine: &MachineIdentity,
        public_key: &[u8],
        seen_from: SocketAddr,
    ) -> Result<MachineGrant, String> {
        let sign = |role: Role| -> Result<String, String> {
            let node = node_of_machine(&machine.name, role).ok_or("the machine's name is too long")?;
            let mesh = self.endpoint.identity().mesh;
            signer.sign(
                &NodeIdentity { mesh, role, region: machine.region.clone(), node },
                public_key,
                machine.issued,
            )
        };
        let member = match machine.member {
            Some(id) => Some(MemberGrant {
                id,
                central_certificate: sign(Role::Central)?,
                operator_certificate: sign(Role::Operator)?,
                seal_keys: self.keys.as_ref().ok_or("this member has no sealing keys")?.to_file(),
            }),
            None => None,
        };
        Ok(MachineGrant {
            machine: machine.name.clone(),
            region: machine.region.clone(),
            authorities: signer.authority.certificate.clone(),
            edge_certificate: sign(Role::Edge)?,
            member,
            members: self.consensus.read(member_hosts),
            seen_from,
            now: self.consensus.wall(),
        })
    }
}

/// The address at which the leader dials a new member whose request came from `source`.
fn reachable_host(machine: &MachineRequest, source: IpAddr) -> Result<HostPort, String> {
    let host = machine.host.clone().unwrap_or_else(|| source.to_string());
    let at = HostPort::try_from(HostPort { host, port: machine.port }.to_string())?;
    let ip = at.address().map(|address| address.ip().to_canonical());
    let problem = if at.is_loopback() && !source.is_loopback() {
        "a loopback address"
    } else if at.port == 0 || ip.is_some_and(|ip| ip.is_unspecified() || ip.is_multicast()) {
        "not the address of a node"
    } else {
        return Ok(at);
    };
    Err(format!(
        "{at} is {problem}, so other machines cannot reach it; pass another, such as --advertise {source}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_needs_an_address_that_others_can_reach() {
        let check = |host: Option<&str>, source: &str| {
            let machine = MachineRequest { proof: [0; 32], host: host.map(str::to_owned), port: 7400 };
            reachable_host(&machine, source.parse().unwrap()).map(|at| at.to_string())
        };
        assert_eq!(check(None, "2001:db8::1").unwrap(), "[2001:db8::1]:7400");
        assert_eq!(check(Some("us.example"), "10.0.0.2").unwrap(), "us.example:7400");
        assert_eq!(check(Some("127.0.0.2"), "127.0.0.1").unwrap(), "127.0.0.2:7400");
        for host in ["127.0.0.1", "::1", "localhost", "0.0.0.0"] {
            assert!(check(Some(host), "10.0.0.2").unwrap_err().ends_with("--advertise 10.0.0.2"), "{host}");
        }
        assert!(check(Some("a b"), "10.0.0.2").unwrap_err().contains("is not a host"));
    }
}
