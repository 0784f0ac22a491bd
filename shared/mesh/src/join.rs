//! Joining by token: the only exchange on the mesh port in which the client has no certificate.
//!
//! A token holds a secret and the fingerprint of the CA. The client sends the secret only to a central node whose
//! certificate that CA has signed. The request carries a public key; the private key stays with the client.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use base::{KeyHash, Name, RegionName};
use ring::digest::{SHA256, digest};
use runtime::{Host, QuicRuntime};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use wire::codec;
use wire::identity::{JoinRequest, JoinResponse, MachineRequest};

use crate::endpoint::{HANDSHAKE_TIMEOUT, handshake_error, quic_client_config};
use crate::pki::{self, PkiError};
use crate::transport::{CLOSED, Dialler, endpoint_config};
use crate::{ConnectionPurpose, MeshError, tls};

/// The ALPN protocol id of a join.
pub(crate) const ALPN: &[u8] = b"portolan-join/1";
/// Maximum number of joins that one central node handles at once. Further clients are disconnected and retry.
pub(crate) const MAX_JOINS: usize = 32;
/// Maximum size of a request, in bytes.
const MAX_REQUEST_BYTES: usize = 2 * 1024;
/// Maximum size of a response, in bytes.
const MAX_RESPONSE_BYTES: usize = 128 * 1024;
/// Timeout for the response, which may wait for an election.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

const TOKEN_PREFIX: &str = "portolan-join-";
const SECRET_BYTES: usize = 24;
/// A token ends in this many bytes of a SHA-256, which detect a truncated or mistyped one.
const CHECKSUM_BYTES: usize = 4;

/// A join token. `Display` prints the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    secret: [u8; SECRET_BYTES],
    /// SHA-256 of the CA certificate.
    authority: [u8; 32],
    machine: Option<MachineInvitation>,
}

/// The part of a token that `portolan serve --join` needs. It only informs the client: central has its own record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineInvitation {
    pub region: RegionName,
    /// False for a machine that is only an edge.
    pub is_member: bool,
    /// The hosts and mesh ports of central's members.
    pub members: Vec<(String, u16)>,
}

/// A text is not a join token. The error never quotes the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinTokenError {
    #[error("is not a join token, which starts with `{TOKEN_PREFIX}`")]
    Prefix,
    #[error("is a truncated or altered join token")]
    Damaged,
}

/// The SHA-256 under which central stores a token's secret or a node's public key.
pub fn hash(bytes: &[u8]) -> KeyHash {
    KeyHash::of_digest(digest(&SHA256, bytes).as_ref())
}

/// The public id of a token: the first 48 bits of its secret's hash, in hexadecimal.
pub fn token_id(hash: &KeyHash) -> String {
    hash.0.iter().take(6).map(|byte| format!("{byte:02x}")).collect()
}

impl JoinToken {
    /// Creates a token with a random secret, pinned to a CA certificate in DER.
    pub fn generate(host: &Host, authority: &[u8]) -> Self {
        let mut secret = [0; SECRET_BYTES];
        host.fill_random(&mut secret);
        Self { secret, authority: hash(authority).0, machine: None }
    }

    /// Makes this the token of a machine.
    pub fn for_machine(self, invitation: MachineInvitation) -> Self {
        Self { machine: Some(invitation), ..self }
    }

    /// `None` for a token of `portolan nodes join-tokens create`, with which only single nodes join.
    pub const fn machine(&self) -> Option<&MachineInvitation> {
        self.machine.as_ref()
    }

    /// Whether the token is of the mesh whose CA certificates are in the PEM text `authorities`.
    pub fn is_pinned_to(&self, authorities: &str) -> bool {
        CertificateDer::pem_slice_iter(authorities.as_bytes())
            .map_while(Result::ok)
            .any(|certificate| hash(&certificate).0 == self.authority)
    }

    /// The request of a machine with a private key in PEM, whose central node is reached at `host` and `port`. Repeating it
    /// with the same token and key gives the same machine new certificates, and corrects the address of a pending join.
    ///
    /// # Errors
    /// [`PkiError::Key`] if the key is malformed.
    pub fn machine_request(
        &self,
        key: &str,
        host: Option<String>,
        port: u16,
    ) -> Result<JoinRequest, PkiError> {
        let proof = hash(&[self.secret.as_slice(), key.trim().as_bytes()].concat()).0;
        Ok(JoinRequest {
            name: Name::mesh(),
            secret: self.secret.to_vec(),
            public_key: pki::public_key(key)?,
            machine: Some(MachineRequest { proof, host, port }),
        })
    }

    /// The secret that a [`JoinRequest`] carries.
    pub const fn secret(&self) -> &[u8] {
        &self.secret
    }

    fn bytes(&self) -> Vec<u8> {
        let machine =
            self.machine.as_ref().and_then(|machine| codec::encode(machine).ok()).unwrap_or_default();
        let mut bytes = [self.secret.as_slice(), &self.authority, &machine].concat();
        bytes.extend(hash(&bytes).0.into_iter().take(CHECKSUM_BYTES));
        bytes
    }

    /// Sends `request` to the central node at `remote`, which must prove that this token's CA signed its certificate.
    ///
    /// # Errors
    /// [`MeshError::Refused`] if it does not, in which case the secret was not sent. After any other error the outcome is
    /// unknown, and the same request may be repeated.
    pub async fn redeem(
        &self,
        host: &Host,
        remote: SocketAddr,
        request: &JoinRequest,
    ) -> Result<JoinResponse, MeshError> {
        let failed = |why: &dyn fmt::Display| MeshError::Closed(why.to_string());
        let at = match remote {
            SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
        };
        let socket = host.datagram(at).map_err(|error| MeshError::Bind { at, why: error.to_string() })?;
        let config = endpoint_config(host, &self.secret);
        let runtime = Arc::new(QuicRuntime(host.clone()));
        let endpoint = quinn::Endpoint::new_with_abstract_socket(config, None, socket, runtime)
            .map_err(|error| failed(&error))?;
        let config = tls::join_config(host, self.authority)
            .and_then(|crypto| quic_client_config(host, crypto, ConnectionPurpose::Calls, Dialler::Joining))
            .map_err(|error| failed(&error))?;
        let connecting =
            endpoint.connect_with(config, remote, tls::SERVER_NAME).map_err(|error| failed(&error))?;
        let exchange = async {
            let connection = connecting.await.map_err(|lost| handshake_error(remote, lost))?;
            let (mut send, mut receive) = connection.open_bi().await.map_err(|lost| failed(&lost))?;
            send.write_all(&codec::encode(request)?).await?;
            send.finish().map_err(|closed| failed(&closed))?;
            let response = receive.read_to_end(MAX_RESPONSE_BYTES).await.map_err(|error| failed(&error))?;
            connection.close(CLOSED, b"");
            Ok(codec::decode(&response)?)
        };
        host.timeout(RESPONSE_TIMEOUT, exchange).await.unwrap_or(Err(MeshError::Unreachable { remote }))
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(TOKEN_PREFIX)?;
        self.bytes().iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(..)")
    }
}

impl FromStr for JoinToken {
    type Err = JoinTokenError;

    /// Ignores quotes around the token and white space anywhere, such as the line breaks of a terminal.
    fn from_str(text: &str) -> Result<Self, JoinTokenError> {
        let text: String = text.split_whitespace().collect();
        let digits =
            text.trim_matches(['"', '\'']).strip_prefix(TOKEN_PREFIX).ok_or(JoinTokenError::Prefix)?;
        let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
        let read = || {
            let bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect::<Option<_>>()?;
            let (secret, rest) = bytes.split_first_chunk()?;
            let (authority, rest) = rest.split_first_chunk()?;
            let (machine, _checksum) = rest.split_last_chunk::<CHECKSUM_BYTES>()?;
            let token =
                Self { secret: *secret, authority: *authority, machine: codec::decode_small(machine).ok() };
            (token.bytes() == bytes).then_some(token)
        };
        read().ok_or(JoinTokenError::Damaged)
    }
}

/// A request from an unauthenticated client, which awaits its response.
pub struct JoinAttempt {
    /// The client's request.
    pub request: JoinRequest,
    /// The client's address.
    pub remote: SocketAddr,
    send: quinn::SendStream,
    _slot: OwnedSemaphorePermit,
}

impl JoinAttempt {
    /// Sends the response. A client that does not receive it repeats its request.
    pub async fn respond(mut self, host: &Host, response: &JoinResponse) {
        let sending = async {
            self.send.write_all(&codec::encode(response).ok()?).await.ok()?;
            self.send.finish().ok()?;
            self.send.stopped().await.ok()
        };
        let _delivered = host.timeout(HANDSHAKE_TIMEOUT, sending).await;
    }
}

impl fmt::Debug for JoinAttempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinAttempt({} from {})", self.request.name, self.remote)
    }
}

/// Passes join requests from an endpoint's accept loop to [`crate::MeshEndpoint::accept_join`].
#[derive(Clone, Debug)]
pub(crate) struct JoinQueue {
    slots: Arc<Semaphore>,
    attempts: mpsc::Sender<JoinAttempt>,
}

impl JoinQueue {
    pub(crate) fn new() -> (Self, mpsc::Receiver<JoinAttempt>) {
        let (attempts, receiver) = mpsc::channel(MAX_JOINS);
        (Self { slots: Arc::new(Semaphore::new(MAX_JOINS)), attempts }, receiver)
    }

    /// Reads and queues a connection's request. On `None` the connection is dropped, which closes it.
    pub(crate) async fn read(&self, connection: quinn::Connection) -> Option<()> {
        let (send, mut receive) = connection.accept_bi().await.ok()?;
        let request = codec::decode_small(&receive.read_to_end(MAX_REQUEST_BYTES).await.ok()?).ok()?;
        let slot = Arc::clone(&self.slots).try_acquire_owned().ok()?;
        self.attempts
            .try_send(JoinAttempt { request, remote: connection.remote_address(), send, _slot: slot })
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_survives_copying_and_any_damage_is_detected() {
        let token = JoinToken { secret: [7; SECRET_BYTES], authority: [9; 32], machine: None };
        assert_eq!(token.to_string().len(), TOKEN_PREFIX.len() + 120, "the released form");
        check_copies(&token);
        let members = vec![("10.0.0.1".to_owned(), 7400), ("eu.example.com".to_owned(), 1)];
        check_copies(&token.for_machine(MachineInvitation {
            region: "us".parse().unwrap(),
            is_member: true,
            members,
        }));
    }

    fn check_copies(token: &JoinToken) {
        let text = token.to_string();
        let (head, tail) = text.split_at(80);
        for copy in [text.clone(), format!("\"{text}\"\r\n"), format!(" {head}\n{tail}\n")] {
            assert_eq!(copy.parse(), Ok(token.clone()));
        }
        for at in TOKEN_PREFIX.len()..text.len() {
            let mut altered = text.clone();
            altered.replace_range(at..=at, if &text[at..=at] == "1" { "2" } else { "1" });
            for damaged in [altered.as_str(), &text[..at], &format!("{}é", &text[..at])] {
                assert_eq!(damaged.parse::<JoinToken>(), Err(JoinTokenError::Damaged), "{damaged}");
            }
        }
        assert_eq!("".parse::<JoinToken>(), Err(JoinTokenError::Prefix));
    }
}
