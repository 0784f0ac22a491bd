//! The addresses of the members' admin API. Each member announces its own, and responses list them all, so that a client
//! that knows one member can fail over to the others.

use std::net::SocketAddr;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use base::Name;
use central_api::{MAX_LISTED_MEMBERS, MEMBERS_HEADER};
use central_consensus::Consensus;
use central_core::identities::IdentityCommand;
use central_core::{Command, ReplicatedState};
use http::HeaderValue;
use settings::HostPort;

use crate::SharedState;
use crate::auth::actor::Actor;

/// The least time between two announcements of a member.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);

/// The sockets of a member.
pub(super) struct MemberSockets {
    pub(super) name: Name,
    pub(super) admin: SocketAddr,
    pub(super) mesh: SocketAddr,
}

impl MemberSockets {
    /// Keeps the announced address current, until consensus stops.
    pub(super) async fn announce(self, host: runtime::Host, consensus: Consensus) {
        let mut applied = consensus.applied();
        loop {
            if let Some(command) = consensus.read(|state| self.correction(state)) {
                if let Err(error) = consensus.propose(Command::Identity(command)).await {
                    tracing::debug!(%error, "failed to announce the admin address");
                }
                host.sleep(ANNOUNCE_INTERVAL).await;
            } else if applied.changed().await.is_err() {
                return;
            }
        }
    }

    fn correction(&self, state: &ReplicatedState) -> Option<IdentityCommand> {
        let members = &state.registry().members;
        let own = members.values().find(|member| member.name == self.name)?;
        let announced = state.identities().admin_addresses.get(&self.name);
        // A single gateway has a new port at each start, and no other member that could replace it.
        if members.len() == 1 && announced.is_none() {
            return None;
        }
        let host = state.identities().hosts.get(&self.name).map(|(host, _port)| host.as_str());
        let address = self.admin_address(own.mesh, host);
        (address.as_ref() != announced)
            .then(|| IdentityCommand::SetAdminAddress((self.name.clone(), address)))
    }

    /// The admin address of a member that nodes reach at `advertised`, or by the name `host`. `None` if only its own
    /// machine can connect.
    fn admin_address(&self, advertised: SocketAddr, host: Option<&str>) -> Option<String> {
        let bound = self.admin.ip();
        if bound.is_unspecified() || bound == self.mesh.ip() {
            let host = host.map_or_else(|| advertised.ip().to_string(), str::to_owned);
            return Some(HostPort { host, port: self.admin.port() }.to_string());
        }
        (!bound.is_loopback() || advertised.ip().is_loopback()).then(|| self.admin.to_string())
    }
}

/// Adds the members' addresses to the response for a caller who has a role.
pub(super) async fn list_members(State(admin): SharedState, request: Request, next: Next) -> Response {
    let has_role =
        request.extensions().get::<Actor>().is_some_and(|actor| actor.grants.iter().next().is_some());
    let mut response = next.run(request).await;
    if has_role && let Some(listed) = admin.consensus.read(member_addresses) {
        response.headers_mut().insert(MEMBERS_HEADER, listed);
    }
    response
}

/// `None` if the node knows no address, as before it has read its log.
fn member_addresses(state: &ReplicatedState) -> Option<HeaderValue> {
    let announced = &state.identities().admin_addresses;
    let known = state.registry().members.values().filter_map(|member| announced.get(&member.name));
    let listed: Vec<_> = known.take(MAX_LISTED_MEMBERS).map(String::as_str).collect();
    HeaderValue::from_bytes(listed.join(",").as_bytes()).ok().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use central_consensus::testing::single_member;
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_member_announces_its_address_as_soon_as_the_state_lacks_it() {
        let host = runtime::Host::real();
        let dir = tempfile::tempdir().unwrap();
        let consensus = single_member(&host, dir.path(), Default::default()).await.unwrap();
        let name: Name = "c1".parse().unwrap();
        let wait_for = async |holds: &dyn Fn(&ReplicatedState) -> bool| {
            let mut applied = consensus.applied();
            let waiting = applied.wait_for(|_revision| consensus.read(holds));
            host.timeout(Duration::from_secs(20), waiting).await.is_ok()
        };
        assert!(wait_for(&|state| !state.registry().members.is_empty()).await);
        let address = "127.0.0.1:7500".parse().unwrap();
        let sockets = MemberSockets { name: name.clone(), admin: address, mesh: address };
        let mut announcing = Box::pin(sockets.announce(host.clone(), consensus.clone()));
        assert!((&mut announcing).now_or_never().is_none());

        let outdated = IdentityCommand::SetAdminAddress((name.clone(), Some("old:1".to_owned())));
        consensus.propose(Command::Identity(outdated)).await.unwrap();
        assert!(wait_for(&|state| member_addresses(state).is_some_and(|listed| listed == "old:1")).await);
        // The task is polled only once more, so it cannot wait for a timer before it proposes.
        assert!((&mut announcing).now_or_never().is_none());
        assert!(
            wait_for(&|state| member_addresses(state).is_some_and(|listed| listed == "127.0.0.1:7500")).await
        );
    }

    #[test]
    fn a_member_announces_only_an_address_that_other_machines_can_use() {
        for (admin, advertised, host, expected) in [
            ("0.0.0.0:7500", "192.0.2.1:7400", None, Some("192.0.2.1:7500")),
            ("[::]:7500", "[2001:db8::1]:7400", None, Some("[2001:db8::1]:7500")),
            ("10.0.0.1:7500", "192.0.2.1:7400", Some("eu.example"), Some("eu.example:7500")),
            ("10.9.0.1:7500", "192.0.2.1:7400", None, Some("10.9.0.1:7500")),
            ("127.0.0.1:7500", "192.0.2.1:7400", None, None),
            ("127.0.0.1:7500", "127.0.0.2:7400", None, Some("127.0.0.1:7500")),
        ] {
            let mesh = "10.0.0.1:7400".parse().unwrap();
            let sockets = MemberSockets { name: "eu".parse().unwrap(), admin: admin.parse().unwrap(), mesh };
            assert_eq!(sockets.admin_address(advertised.parse().unwrap(), host).as_deref(), expected);
        }
    }
}
