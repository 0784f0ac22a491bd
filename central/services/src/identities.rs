//! Central as the issuer of node certificates: it answers joins and renewals, and deregisters edges.
//!
//! Any member signs, with the CA key that is sealed in the replicated state. A join is committed before its certificate is
//! signed. A renewal needs no log entry: it keeps the identity, the key and the time of issue, so any revocation covers it.

mod machines;

use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, Stamp, WallMs};
use central_consensus::Consensus;
use central_core::identities::{IdentityCommand, IdentityRejection};
use central_core::{Command, CommandRejection, CommandReply, CredentialId};
use mesh::join::{JoinAttempt, hash, token_id};
use mesh::pki::{self, IssuedCertificate};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshEndpoint, MeshError, NodeIdentity};
use runtime::{Host, Lock};
use tokio::sync::watch;
use wire::exchange;
use wire::identity::{IdentityRequest, JoinRequest, JoinResponse};

use crate::seal::SealKeys;
pub use machines::member_hosts;

/// How long a refused request for a name shows that new edges can reach this node.
const NAME_REQUEST_TTL: Duration = Duration::from_secs(30);

/// The name under which the CA key is sealed.
pub fn issuer_key_id() -> CredentialId {
    CredentialId::of_provider(Name::mesh(), Name::mesh())
}

/// Signs node certificates. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NodeIssuer {
    pub host: Host,
    pub consensus: Consensus,
    pub endpoint: MeshEndpoint,
    keys: Option<Arc<SealKeys>>,
    /// When the holder of a valid token last asked for a name that was taken.
    name_requested: Arc<Lock<Option<Mono>>>,
}

/// The CA with its key unsealed.
struct Signer {
    authority: IssuedCertificate,
    /// The expiry of a certificate that is signed now.
    expires: WallMs,
}

impl Signer {
    fn sign(&self, identity: &NodeIdentity, public_key: &[u8], issued: WallMs) -> Result<String, String> {
        pki::certify(&self.authority, identity, public_key, issued, self.expires)
            .map_err(|error| error.to_string())
    }
}

impl NodeIssuer {
    pub fn new(
        host: &Host,
        consensus: &Consensus,
        endpoint: &MeshEndpoint,
        keys: Option<Arc<SealKeys>>,
    ) -> Self {
        consensus.set_seal_fingerprints(keys.as_deref().map(SealKeys::fingerprints).unwrap_or_default());
        Self {
            host: host.clone(),
            consensus: consensus.clone(),
            endpoint: endpoint.clone(),
            keys,
            name_requested: Arc::default(),
        }
    }

    /// Whether a node with a valid token has recently asked for a name that was taken.
    pub fn was_name_requested(&self) -> bool {
        self.name_requested.lock().is_some_and(|at| self.host.now().since(at) < NAME_REQUEST_TTL)
    }

    /// Answers requests to join until the endpoint closes.
    pub async fn serve_joins(self) {
        while let Some(attempt) = self.endpoint.accept_join().await {
            drop(self.host.spawn("join", self.clone().answer_join(attempt)));
        }
    }

    async fn answer_join(self, attempt: JoinAttempt) {
        let remote = attempt.remote;
        let response = match &attempt.request.machine {
            Some(machine) => self.join_machine(&attempt.request, machine, remote).await,
            None => self.join(&attempt.request).await,
        };
        let response = response.unwrap_or_else(JoinResponse::Unavailable);
        let node =
            if let JoinResponse::Machine(grant) = &response { &grant.machine } else { &attempt.request.name };
        let token = token_id(&hash(&attempt.request.secret));
        match &response {
            JoinResponse::Granted { .. } | JoinResponse::Machine(_) => {
                tracing::info!(target: "audit", action = "join", %node, token, %remote, "done");
            }
            JoinResponse::Refused(why) | JoinResponse::Unavailable(why) => {
                tracing::warn!(target: "audit", action = "join", %node, token, %remote, why, "refused");
            }
        }
        attempt.respond(&self.host, &response).await;
    }

    /// An error means that the client should try again, here or at another member.
    async fn join(&self, request: &JoinRequest) -> Result<JoinResponse, String> {
        let token = hash(&request.secret);
        let name = request.name.clone();
        let refused = |why: &dyn std::fmt::Display| Ok(JoinResponse::Refused(why.to_string()));
        self.consensus.read_index().await.map_err(|error| error.to_string())?;
        // Checked here too, so that a client without a valid token cannot write to the log.
        let now = self.consensus.wall();
        let key = hash(&request.public_key);
        if let Err(why) = self.consensus.read(|state| state.check_join(now, token, &name, key)) {
            if matches!(why, IdentityRejection::NameTaken(_)) {
                *self.name_requested.lock() = Some(self.host.now());
            }
            return refused(&why);
        }
        if self.consensus.read(|state| state.identities().issuer.is_none()) {
            return refused(&IdentityRejection::NoIssuer);
        }
        if let Err(error) = pki::check_public_key(&request.public_key) {
            return refused(&error);
        }
        let signer = self.signer()?;
        if let Err(why) = self.propose(IdentityCommand::Join { token, name: name.clone(), key }).await? {
            return refused(&why);
        }
        self.consensus.read_index().await.map_err(|error| error.to_string())?;
        let record = self.consensus.read(|state| state.identities().names.get(&name).cloned());
        let own = record.and_then(|record| Some((record.joined.filter(|joined| joined.key == key)?, record)));
        let Some((joined, record)) = own else { return refused(&IdentityRejection::NameTaken(name)) };
        let identity = NodeIdentity {
            mesh: self.endpoint.identity().mesh,
            role: record.role,
            region: record.region,
            node: name,
        };
        let certificate = signer.sign(&identity, &request.public_key, joined.issued)?;
        Ok(JoinResponse::Granted { certificate, authorities: signer.authority.certificate })
    }

    /// Renews a certificate whose key the requester has proved to hold.
    pub async fn renew(&self, certificate: &[u8]) -> Result<String, String> {
        self.consensus.read_index().await.map_err(|error| error.to_string())?;
        self.install_directory();
        self.endpoint.directory().check_certificate(certificate).map_err(|error| error.to_string())?;
        let identity = NodeIdentity::from_certificate(certificate).map_err(|error| error.to_string())?;
        let old = pki::describe(certificate).map_err(|error| error.to_string())?;
        let renewed = self.signer()?.sign(&identity, &old.public_key, old.issued())?;
        tracing::info!(target: "audit", action = "renew certificate", node = %identity, "done");
        Ok(renewed)
    }

    /// Serves an edge's request about its own identity.
    pub async fn serve(
        &self,
        connection: &MeshConnection,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        // Both exchanges have the same purpose and type of request.
        match receiver.receive_request(&exchange::RENEWAL).await? {
            IdentityRequest::Renew => {
                let certificate = connection.peer_certificate().map(|der| der.to_vec()).unwrap_or_default();
                sender.send_reply(&exchange::RENEWAL, &self.renew(&certificate).await).await?;
            }
            IdentityRequest::Deregister { boot, has_bucket } => {
                let NodeIdentity { node, region, .. } = connection.peer();
                let mut edges = self.consensus.read(|state| state.registry().edges.clone()).into_iter();
                let is_last = edges.all(|(name, edge)| name == *node || edge.left || edge.region != *region);
                let removed = if has_bucket && is_last {
                    Ok(false)
                } else {
                    let command = IdentityCommand::Deregister { edge: node.clone(), boot };
                    self.propose(command).await.map(|applied| applied.is_ok())
                };
                sender.send_reply(&exchange::DEREGISTRATION, &removed).await?;
            }
        }
        sender.finish()
    }

    /// Keeps the endpoint's directory equal to the state's. `published` changes after each change of either.
    pub async fn follow_directory(&self, mut published: watch::Receiver<Stamp>) {
        self.install_directory();
        while published.changed().await.is_ok() {
            self.install_directory();
        }
    }

    fn install_directory(&self) {
        let (stamp, directory) =
            self.consensus.read(|state| (state.nodes_stamp(), state.identities().directory()));
        self.endpoint.directory().install(stamp, directory);
    }

    /// The outer error means that the command may be repeated; the inner one, that the state rejected it.
    async fn propose(&self, command: IdentityCommand) -> Result<Result<(), CommandRejection>, String> {
        match self.consensus.propose(Command::Identity(command)).await {
            Ok(CommandReply::Refused(why)) => Ok(Err(why)),
            Ok(_done) => Ok(Ok(())),
            Err(error) => Err(error.to_string()),
        }
    }

    fn signer(&self) -> Result<Signer, String> {
        let issuer = self.consensus.read(|state| state.identities().issuer.clone());
        let (terms, sealed) = issuer.ok_or_else(|| IdentityRejection::NoIssuer.to_string())?;
        let key = self.keys.as_ref().and_then(|keys| keys.open(&issuer_key_id(), &sealed).ok()).ok_or_else(
            || {
                format!(
                    "{} cannot decrypt the CA key; give it sealing key {}, or repeat `portolan nodes pki delegate`",
                    self.endpoint.identity().node,
                    sealed.key
                )
            },
        )?;
        let expires = self.consensus.wall().plus(Duration::from_secs(terms.validity_s.into()));
        Ok(Signer { authority: IssuedCertificate { certificate: terms.authorities, key }, expires })
    }
}
