//! `portolan serve --join`: the exchange that makes this machine part of a mesh.
//!
//! The machine's key is saved in `join.json` before the request is sent, and central answers the same key again. That
//! file stays until the leader has added the machine, so until then the same command repeats the exchange, and another
//! token starts over. The edge first runs afterwards, so starting over loses no receipt.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use base::{Role, WallMs};
use central::consensus::Consensus;
use commands::args::{MESH_PORT, Serve};
use commands::failure::{CliError, CliResult, ExitReason};
use commands::files::{self, ReadAccess};
use commands::gateway::directory::{ServeDirectory, read_json, write_json};
use commands::join::{self, CLOCK_HINT, JoinFailure, MAX_TOKEN_FILE_BYTES};
use commands::{environment, out};
use mesh::join::{JoinToken, MachineInvitation, hash, token_id};
use mesh::{CA_FILE, pki};
use runtime::Host;
use serde::{Deserialize, Serialize};
use settings::HostPort;
use wire::identity::{JoinResponse, MachineGrant};

use super::state::{JoinedMachine, ServeState, advertised};

const TOKEN_VARIABLE: &str = "PORTOLAN_JOIN";
/// No further round of requests begins after this time.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that the leader gets to contact a new member. It covers an election and several attempts.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The difference between two clocks that `portolan doctor` calls a problem.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(60);
/// Maximum number of remembered addresses of members. The edge learns the others.
const MAX_SEEDS: usize = 8;

const NEW_TOKEN_HINT: &str =
    "run `portolan regions add REGION` on the mesh, and copy the whole line that it prints";

/// The content of `join.json`. It has no `Debug`, because it holds a private key.
#[derive(Serialize, Deserialize)]
struct PendingJoin {
    /// The token's public id.
    token: String,
    key: String,
}

pub(crate) fn has_joined(dir: &ServeDirectory) -> bool {
    matches!(ServeState::load(dir), Ok(Some(ServeState { joined: Some(_), .. })))
}

fn is_pending(dir: &ServeDirectory) -> bool {
    files::exists(&dir.pending_join())
}

/// The token in the arguments. Its file may be gone once the machine has joined.
pub(crate) fn read_token(dir: &ServeDirectory, arguments: &Serve) -> Result<Option<JoinToken>, CliError> {
    let (place, text) = match (&arguments.join, &arguments.join_file, environment::variable(TOKEN_VARIABLE)) {
        (Some(text), _, _) => ("--join".to_owned(), text.clone()),
        (None, Some(file), _) if !files::exists(file) && has_joined(dir) => return Ok(None),
        (None, Some(file), _) => {
            (file.display().to_string(), files::read_secret(file, MAX_TOKEN_FILE_BYTES)?)
        }
        (None, None, Some(text)) => (TOKEN_VARIABLE.to_owned(), text.to_string_lossy().into_owned()),
        (None, None, None) => return Ok(None),
    };
    let token = text.split_once("serve --join ").map_or(text.as_str(), |(_command, token)| token);
    token
        .parse()
        .map(Some)
        .map_err(|error| invalid(format!("the content of {place} {error}")).hint(NEW_TOKEN_HINT))
}

/// Joins the token's mesh unless the machine has done so, and records the result in `state`.
pub(crate) async fn join(
    host: &Host,
    dir: &ServeDirectory,
    arguments: &Serve,
    token: Option<&JoinToken>,
    state: &mut ServeState,
) -> CliResult {
    let shown = arguments.data().display();
    let Some(token) = token else {
        if state.joined.is_none() && is_pending(dir) {
            return Err(invalid(format!("the join of {shown} has not finished"))
                .hint("repeat the command with --join; for a gateway of its own, empty the directory"));
        }
        return Ok(());
    };
    let id = token_id(&hash(token.secret()));
    let is_repeat = state.joined.as_ref().is_some_and(|joined| joined.token == id);
    if is_pending(dir) || !(files::exists(&dir.state()) || dir.has_state()) {
        return match Box::pin(exchange(host, dir, arguments, token, state)).await {
            // The leader may have added the machine just before it was interrupted.
            Err(failure) if is_repeat && !failure.has_reason(ExitReason::Usage) => {
                tracing::warn!("continuing with the certificates of the last attempt: {}", failure.message());
                Ok(())
            }
            done => done,
        };
    }
    let authorities = files::read(&dir.credentials(Role::Edge).join(CA_FILE)).unwrap_or_default();
    match &state.joined {
        _any if is_repeat => Ok(()),
        _any if !token.is_pinned_to(&authorities) => {
            Err(invalid(format!("{shown} holds a gateway of another mesh"))
                .hint("choose a new directory with --data; two meshes cannot be merged"))
        }
        Some(joined) => {
            tracing::warn!(
                "the token was not used, because this machine has already joined as {}",
                joined.name
            );
            Ok(())
        }
        None => Err(invalid(format!("{shown} holds the first machine of the token's mesh"))
            .hint("run this command on the new machine, and start this one without --join")),
    }
}

async fn exchange(
    host: &Host,
    dir: &ServeDirectory,
    arguments: &Serve,
    token: &JoinToken,
    state: &mut ServeState,
) -> CliResult {
    let invitation = token.machine().ok_or_else(|| {
        invalid("this token is for `portolan nodes join`, and has no addresses".to_owned())
            .hint(NEW_TOKEN_HINT)
    })?;
    check_arguments(invitation, arguments)?;
    let was_pending = is_pending(dir);
    let pending = save_key(host, dir, token).await?;
    let own: HostPort = state.central.advertise.parse().map_err(CliError::local)?;
    let request = match arguments.advertise {
        Some(_) => token.machine_request(&pending.key, Some(own.host), own.port),
        None => token.machine_request(&pending.key, None, MESH_PORT),
    };
    let request = request.map_err(CliError::local)?;
    let members = host_ports(&invitation.members);
    let grant = match join::redeem(host, &members, EXCHANGE_TIMEOUT, token, &request).await {
        Ok(JoinResponse::Machine(grant)) => grant,
        Ok(_other) => return Err(CliError::local("central sent an unexpected response")),
        Err(failure) => {
            if !was_pending && !matches!(failure, JoinFailure::Unavailable(_)) {
                files::remove(&dir.pending_join())?;
            }
            return Err(explain(&failure, &members));
        }
    };
    check_clock(host.wall(), grant.now)?;
    if state.joined.as_ref().is_none_or(|earlier| earlier.token != pending.token) {
        files::remove(&dir.state())?;
        files::remove_tree(&dir.data(Role::Central))?;
    }
    store_secrets(host, dir, &grant, &pending.key).await?;
    if arguments.advertise.is_none() {
        let seen = SocketAddr::new(grant.seen_from.ip().to_canonical(), MESH_PORT);
        let [central, edge] = advertised(host, &seen.into(), Some(listen_address(host, seen)))?;
        state.central = central;
        state.edge = Some(edge);
    }
    state.region = grant.region.clone();
    state.joined = Some(JoinedMachine {
        name: grant.machine.clone(),
        id: grant.member.as_ref().map(|member| member.id),
        seeds: host_ports(&grant.members).into_iter().take(MAX_SEEDS).collect(),
        token: pending.token,
    });
    state.save(dir)?;
    dir.sync(host).await
}

/// Refuses arguments that cannot work, before the token is used.
fn check_arguments(invitation: &MachineInvitation, arguments: &Serve) -> CliResult {
    if let Some(region) = arguments.region.as_ref().filter(|region| **region != invitation.region) {
        let message = format!("the token is for region {}, not {region}", invitation.region);
        return Err(CliError::new(ExitReason::Usage, message).hint("omit --region"));
    }
    match &arguments.advertise {
        Some(own)
            if own.is_loopback() && !host_ports(&invitation.members).iter().all(HostPort::is_loopback) =>
        {
            let message = format!("{own} is a loopback address, which the other machines cannot reach");
            Err(CliError::new(ExitReason::Usage, message)
                .hint("omit --advertise, or give this machine's address on the network"))
        }
        Some(_) | None => Ok(()),
    }
}

fn check_clock(own: WallMs, central: WallMs) -> CliResult {
    let skew = own.since(central).max(central.since(own));
    if skew <= MAX_CLOCK_SKEW {
        return Ok(());
    }
    let direction = if own > central { "ahead of" } else { "behind" };
    let time = out::utc(central);
    let message =
        format!("this machine's clock is {} s {direction} the mesh's, which shows {time}", skew.as_secs());
    Err(CliError::local(message).hint(CLOCK_HINT))
}

/// Only the failures that may pass by themselves get an exit code after which process managers retry.
fn explain(failure: &JoinFailure, members: &[HostPort]) -> CliError {
    match failure {
        JoinFailure::Refused(_) => invalid(failure.to_string()).hint(NEW_TOKEN_HINT),
        JoinFailure::Clock(_) => CliError::local(failure).hint(CLOCK_HINT),
        JoinFailure::Untrusted(_) | JoinFailure::Unavailable(_) if members.iter().all(HostPort::is_loopback) => {
            CliError::new(ExitReason::Unreachable, failure).hint(
                "the token has only loopback addresses; start the first machine with --advertise and its address on the network, and create another token",
            )
        }
        JoinFailure::Untrusted(_) => invalid(failure.to_string()).hint(NEW_TOKEN_HINT),
        JoinFailure::Unavailable(_) => CliError::new(ExitReason::Unreachable, failure).hint(
            "if the mesh runs, UDP is probably blocked: open those ports and the next ones between all machines, in both directions, and repeat the command",
        ),
    }
}

/// Each token gets a key of its own, because central never accepts the key of an abandoned join again.
async fn save_key(host: &Host, dir: &ServeDirectory, token: &JoinToken) -> Result<PendingJoin, CliError> {
    let token = token_id(&hash(token.secret()));
    let saved: Option<PendingJoin> = read_json(&dir.pending_join())?;
    if let Some(saved) = saved.filter(|saved| saved.token == token) {
        return Ok(saved);
    }
    let pending = PendingJoin { token, key: pki::generate_key(host).map_err(CliError::local)? };
    write_json(&dir.pending_join(), &pending)?;
    dir.sync(host).await?;
    Ok(pending)
}

async fn store_secrets(host: &Host, dir: &ServeDirectory, grant: &MachineGrant, key: &str) -> CliResult {
    let mut certificates = vec![(Role::Edge, &grant.edge_certificate)];
    if let Some(member) = &grant.member {
        files::write(&dir.seal_keys(), &member.seal_keys, ReadAccess::Owner)?;
        certificates.push((Role::Central, &member.central_certificate));
        certificates.push((Role::Operator, &member.operator_certificate));
    }
    for (role, certificate) in certificates {
        join::store_credentials(host, &dir.credentials(role), certificate, key, &grant.authorities).await?;
    }
    dir.sync(host).await
}

/// Waits until the leader has added a new member, and ends the join.
pub(crate) async fn await_admission(
    host: &Host,
    dir: &ServeDirectory,
    state: &ServeState,
    consensus: &Consensus,
) -> CliResult {
    let mut contacted = host.now();
    while is_pending(dir) {
        let status = consensus.status();
        if status.members.iter().any(|member| member.id == status.id) {
            return finish(host, dir).await;
        }
        // A large state takes long to arrive.
        if status.leader.is_some() {
            contacted = host.now();
        }
        if host.now().since(contacted) > CONTACT_TIMEOUT {
            let message =
                format!("the mesh's leader has not reached this machine at {}", state.central.advertise);
            return Err(CliError::new(ExitReason::Unreachable, message).hint(
                "UDP to this machine is probably blocked: open that port and the next one, or give the right address in --advertise. Then repeat the command with --join, and a new token if this one has expired",
            ));
        }
        host.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Ends the join: from now on, no token replaces this machine's identity.
pub(crate) async fn finish(host: &Host, dir: &ServeDirectory) -> CliResult {
    files::remove(&dir.pending_join())?;
    dir.sync(host).await
}

/// The error of a machine that the mesh no longer accepts. Process managers do not retry its exit code.
pub(crate) fn removed() -> CliError {
    invalid("this machine was removed from the mesh".to_owned())
        .hint("to use it again, empty its data directory, and join with a new token from `portolan regions add REGION`")
}

/// The address to bind for `public`: all interfaces if it is that of a NAT gateway.
fn listen_address(host: &Host, public: SocketAddr) -> SocketAddr {
    let ip = match public.ip() {
        own if host.datagram(SocketAddr::new(own, 0)).is_ok() => own,
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    SocketAddr::new(ip, public.port())
}

fn host_ports(pairs: &[(String, u16)]) -> Vec<HostPort> {
    pairs.iter().map(|(host, port)| HostPort { host: host.clone(), port: *port }).collect()
}

fn invalid(message: String) -> CliError {
    CliError::new(ExitReason::Invalid, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_is_reported_with_its_direction() {
        let check = |own| check_clock(WallMs::from_millis(own), WallMs::from_millis(600_000));
        assert!(check(540_000).is_ok() && check(660_000).is_ok());
        assert!(check(0).unwrap_err().message().contains("600 s behind"));
        assert!(check(661_000).unwrap_err().message().contains("61 s ahead of"));
    }

    #[test]
    fn silence_is_blamed_on_a_loopback_address_or_else_on_the_firewall() {
        let said = |member: &str| {
            explain(&JoinFailure::Unavailable(String::new()), &[member.parse().unwrap()]).to_string()
        };
        assert!(said("127.0.0.1:7400").contains("only loopback addresses"));
        assert!(said("eu.test:7400").contains("UDP is probably blocked"));
    }
}
