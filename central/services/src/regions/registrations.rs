//! Central's part of self-registration: commits the additions and removals that edges request, and, at the leader,
//! removes the replicas whose heartbeats the edges have missed.
//!
//! Every node receives the edges' reports, so a new leader starts with the same evidence as the old one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Epoch, Mono, Name, RegionName};
use central_consensus::ProposeError;
use central_core::registration::RegistrationCommand;
use central_core::{Command, CommandRejection, CommandReply, CredentialId, NodeRegistry, SealedSecret};
use mesh::{FrameReceiver, FrameSender, MeshError, NodeIdentity};
use upstream::registration::{ExpiryTracker, HeartbeatEvidence};
use wire::catalog::Catalog;
use wire::exchange;
use wire::registration::{RegistrationId, RegistrationRefusal, RegistrationRequest, ServerCredential};

use super::RegionScheduler;
use super::observations::MeshObservations;

const MAX_ATTEMPTS: u32 = 16;
/// By then the edge has turned to another node, so requests do not pile up during an outage.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(4);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// An edge that shut down gracefully is expected back for this long, so that its restart removes no server.
const RESTART_GRACE: Duration = Duration::from_secs(120);

/// The edges that may be receiving heartbeats.
#[derive(Debug, Default)]
struct ExpectedEdges {
    by_region: BTreeMap<RegionName, Vec<Name>>,
    /// The time at which this node first saw that an edge had shut down.
    left: BTreeMap<Name, Mono>,
}

impl RegionScheduler {
    /// Answers one request of an edge.
    pub async fn serve_registration(
        &self,
        edge: &NodeIdentity,
        sender: FrameSender,
        receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        let handle = |request| async move { Some(self.apply_registration(edge, request).await) };
        mesh::serve(&exchange::REGISTRATION, sender, receiver, handle).await
    }

    async fn apply_registration(
        &self,
        edge: &NodeIdentity,
        request: RegistrationRequest,
    ) -> Result<Epoch, RegistrationRefusal> {
        let (action, command) = match request {
            RegistrationRequest::Add { model, token, mut replica, credential } => {
                (replica.region, replica.authenticated) = (edge.region.clone(), credential.is_some());
                let of = CredentialId::of_replica(&model, &replica);
                let sealed = credential.map(|secret| self.seal_credential(&of, &secret)).transpose();
                (
                    format!("register replica {} of {model}", replica.name),
                    sealed.map(|credential| RegistrationCommand::Add { model, token, replica, credential }),
                )
            }
            RegistrationRequest::Remove(one) => (
                format!("deregister replica {} of {}", one.replica, one.model),
                Ok(RegistrationCommand::Remove {
                    region: edge.region.clone(),
                    replicas: vec![one],
                    is_expired: false,
                }),
            ),
        };
        let late =
            || RegistrationRefusal::new(Code::MeshUnreachable, "The request was not committed in time.");
        let committing = Box::pin(async { self.commit_registration(command?).await });
        let committed =
            self.host.timeout(COMMIT_TIMEOUT, committing).await.unwrap_or_else(|_elapsed| Err(late()));
        match &committed {
            Ok(_epoch) => tracing::info!(target: "audit", by = %edge.node, action, "done"),
            Err(why) => tracing::warn!(target: "audit", by = %edge.node, action, %why, "refused"),
        }
        committed
    }

    fn seal_credential(
        &self,
        of: &CredentialId,
        secret: &ServerCredential,
    ) -> Result<SealedSecret, RegistrationRefusal> {
        let keys = self.keys.as_ref().ok_or_else(|| {
            let message = "Central has no sealing keys (`seal_keys`), so it cannot store a `credential`. Ask your operator to add them.";
            RegistrationRefusal::new(Code::InvalidRequest, message)
        })?;
        keys.seal(&self.host, of, &secret.0)
            .map_err(|error| RegistrationRefusal::new(Code::Internal, error.to_string()))
    }

    /// Proposes one command at a time, and again if another change of configuration shared its log entry.
    pub async fn propose_registration(
        &self,
        command: RegistrationCommand,
    ) -> Result<CommandReply, ProposeError> {
        let command = Command::ServerRegistration(Box::new(command));
        let mut attempts = 1;
        let _turn = self.registration_turn.lock().await;
        loop {
            match self.consensus.propose(command.clone()).await {
                Ok(CommandReply::Refused(CommandRejection::Conflict { .. })) if attempts < MAX_ATTEMPTS => {
                    attempts += 1;
                }
                outcome => return outcome,
            }
        }
    }

    async fn commit_registration(&self, command: RegistrationCommand) -> Result<Epoch, RegistrationRefusal> {
        if let RegistrationCommand::Add { replica, .. } = &command {
            let refusal = |why| RegistrationRefusal::new(Code::Forbidden, format!("The URL {why}."));
            self.allowed_hosts.check_url(&replica.url).map_err(refusal)?;
        }
        match self.propose_registration(command).await {
            Ok(CommandReply::Changed(epoch) | CommandReply::Unchanged(epoch)) => Ok(epoch),
            Ok(CommandReply::Refused(CommandRejection::Registration(refusal))) => Err(refusal),
            Ok(CommandReply::Refused(busy @ CommandRejection::Conflict { .. })) => {
                Err(RegistrationRefusal::new(Code::MeshUnreachable, busy.to_string()))
            }
            Ok(_other) => Err(RegistrationRefusal::new(
                Code::Internal,
                "The log returned a reply of an unexpected type.",
            )),
            Err(error) => Err(RegistrationRefusal::new(Code::MeshUnreachable, error.to_string())),
        }
    }

    pub(super) async fn expiry_loop(self: Arc<Self>) {
        let mut tracker = ExpiryTracker::default();
        let mut expected = ExpectedEdges::default();
        loop {
            self.host.sleep(CHECK_INTERVAL).await;
            let now = self.host.now();
            let catalog = self.consensus.read(|state| {
                expected.update(state.registry(), now);
                state.shared_catalog()
            });
            // A node without a quorum may be the one that is cut off, so its time without reports does not count.
            if !self.consensus.is_leader() || !self.sessions.has_quorum() {
                tracker = ExpiryTracker::default();
                continue;
            }
            let expired =
                self.observations.lock().expired_registrations(&catalog, &expected, &mut tracker, now);
            for (region, replicas) in expired {
                let command = RegistrationCommand::Remove {
                    region: region.clone(),
                    replicas: replicas.clone(),
                    is_expired: true,
                };
                match self.commit_registration(command).await {
                    Ok(_epoch) => {
                        for RegistrationId { model, replica, .. } in replicas {
                            tracing::warn!(%model, %replica, %region, "removed a registered replica whose heartbeats stopped");
                        }
                    }
                    Err(why) => tracing::info!(%why, "failed to remove registered replicas; retrying"),
                }
            }
        }
    }
}

impl ExpectedEdges {
    fn update(&mut self, registry: &NodeRegistry, now: Mono) {
        let before = std::mem::take(self).left;
        let expected: Vec<&Name> = registry.expected_edges().map(|(name, _edge)| name).collect();
        for (name, edge) in &registry.edges {
            let left =
                (edge.left && !expected.contains(&name)).then(|| before.get(name).copied().unwrap_or(now));
            self.left.extend(left.map(|at| (name.clone(), at)));
            if left.is_none_or(|at| now < at + RESTART_GRACE) {
                self.by_region.entry(edge.region.clone()).or_default().push(name.clone());
            }
        }
    }
}

impl MeshObservations {
    fn expired_registrations(
        &self,
        catalog: &Catalog,
        expected: &ExpectedEdges,
        tracker: &mut ExpiryTracker,
        now: Mono,
    ) -> BTreeMap<RegionName, Vec<RegistrationId>> {
        let mut all = Vec::new();
        for model in catalog.models.values().filter(|model| model.policy.registration.is_some()) {
            all.extend(model.replicas.iter().filter_map(|replica| {
                let id = replica.policy.registration.as_ref()?.id;
                Some((
                    &replica.region,
                    RegistrationId { model: model.name.clone(), replica: replica.name.clone(), id },
                ))
            }));
        }
        let edges = |region: &RegionName| expected.by_region.get(region).map_or(&[][..], Vec::as_slice);
        let ids =
            tracker.expired(all.iter().map(|(region, one)| (one.id, self.evidence(edges(region), one))), now);
        let mut expired: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (region, one) in all.into_iter().filter(|(_region, one)| ids.contains(&one.id)) {
            expired.entry(region.clone()).or_default().push(one);
        }
        expired
    }

    fn evidence(&self, edges: &[Name], of: &RegistrationId) -> HeartbeatEvidence {
        let mut evidence = HeartbeatEvidence::default();
        for edge in edges {
            match self.edges.get(edge).map(|observed| &observed.digest) {
                None => evidence.unreachable += 1,
                Some(digest) if digest.missed_heartbeats.contains(&of.id) => {
                    evidence.missing += 1;
                    evidence.is_failing |= digest
                        .outages
                        .iter()
                        .any(|outage| outage.replica == of.replica && outage.model == of.model);
                }
                Some(_digest) => evidence.confirming += 1,
            }
        }
        evidence
    }
}
