//! The endpoints at which model servers register, send heartbeats and deregister (`docs/design/models.md`). A server
//! authenticates with a registration token, and becomes a replica in this edge's region.
//!
//! A heartbeat ends here. Central learns only of those that are missing, from the edge's periodic report.

mod announcement;

use std::time::Duration;

use base::{Code, Epoch, ModelName, Name};
use edge_front::ingress::{BodyLimits, ContentCoding, PathError, RequestBody};
use edge_front::rejection::{HandlerResult, Rejection};
use edge_pipeline::services::Edge;
use edge_route::convert::probe;
use egress::{Credential, Origin, Upstream};
use http::header::CONTENT_LENGTH;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use upstream::registration::{allowed_addresses, check_host};
use wire::catalog::policy::registration::{RegistrationToken, ReplicaRegistration};
use wire::catalog::schema::TensorSpec;
use wire::catalog::{Auth, Model, Replica};
use wire::exchange;
use wire::registration::{RegistrationId, RegistrationRefusal, RegistrationRequest, ServerCredential};

use crate::{EndpointRequest, info};
use announcement::Announcement;

const MAX_BODY_BYTES: usize = 64 * 1024;
/// Time for all of a server's probes together.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// A server is asked for this many heartbeats per timeout, so that it survives the loss of two in a row.
const HEARTBEATS_PER_TIMEOUT: u64 = 4;
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Timeout of the request to one central node, which may wait for an election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum wait for the committed epoch to reach this edge.
const EPOCH_TIMEOUT: Duration = Duration::from_secs(2);

/// An authenticated request: the token that it presented, and that token's model.
#[derive(Clone, Copy)]
struct Registrant<'a> {
    edge: &'a Edge,
    model: &'a Model,
    token: &'a RegistrationToken,
}

/// The body of a heartbeat or a deregistration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `name`")]
struct ReplicaReference {
    name: Name,
    model: Option<ModelName>,
    /// If given, a later registration under the same name is not affected.
    id: Option<String>,
}

pub(super) async fn handle(endpoint: &EndpointRequest, body: RequestBody) -> HandlerResult {
    let edge = &*endpoint.edge;
    let path = endpoint.head.uri.path();
    let action = path
        .strip_prefix("/v1/replicas/")
        .filter(|action| ["register", "heartbeat", "deregister"].contains(action));
    let action = action.ok_or(PathError::NotFound)?;
    endpoint.require_method(&Method::POST)?;
    let hash = endpoint.key.map_err(|_missing| {
        Rejection::new(Code::MissingKey, "Send the registration token as `Authorization: Bearer TOKEN`.")
    })?;
    if edge.snapshots.age(edge.host.now()) == Duration::MAX {
        return Err(Rejection::new(Code::ConfigStale, "This edge has no configuration yet. Retry shortly.")
            .retry_after(RETRY_AFTER));
    }
    let snapshot = edge.snapshots.load();
    let found =
        snapshot.catalog().models.values().find_map(|model| Some((model, model.registration_token(&hash)?)));
    let (model, token) = found.ok_or_else(RegistrationRefusal::unknown_token)?;
    let registrant = Registrant { edge, model, token };
    match action {
        "register" => registrant.register(read(endpoint, body).await?).await,
        "heartbeat" => registrant.heartbeat(&read(endpoint, body).await?),
        _deregister => registrant.deregister(&read(endpoint, body).await?).await,
    }
}

async fn read<T: DeserializeOwned>(endpoint: &EndpointRequest, body: RequestBody) -> Result<T, Rejection> {
    let edge = &endpoint.edge;
    let headers = &endpoint.head.headers;
    let announced = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let limits = BodyLimits {
        limit: MAX_BODY_BYTES,
        timeout: edge.node.limits.body_timeout,
        memory: &edge.node.body_memory,
    };
    let body = body.read(&edge.host, announced, &ContentCoding::of(headers)?, limits).await?;
    serde_json::from_slice(&body)
        .map_err(|error| Rejection::new(Code::InvalidRequest, format!("The body is invalid: {error}.")))
}

impl Registrant<'_> {
    async fn register(self, announcement: Announcement) -> HandlerResult {
        let Self { edge, model, token } = self;
        self.check_model(announcement.model.as_ref())?;
        let id = edge.host.random_u64();
        let credential = announcement.credential()?;
        let (replica, inputs) = announcement.into_replica(model, &edge.node.region, (token, id))?;
        model.check_registration(token, &replica)?;
        let origin = self.check_url(&replica.url)?;
        let registrations = &edge.dispatcher.regions().registrations;
        let _permit = registrations.begin_probe(&model.name).ok_or_else(|| {
            Rejection::new(
                Code::ConcurrencyLimited,
                "Too many servers of this model are registering. Retry shortly.",
            )
            .retry_after(RETRY_AFTER)
        })?;
        self.check_addresses(&origin).await?;
        let started = edge.host.now();
        let probing = Box::pin(self.probe(&replica, credential.as_ref(), &inputs));
        let probed = edge.host.timeout(PROBE_TIMEOUT, probing).await;
        probed
            .unwrap_or_else(|_late| Err(format!("no response within {} s", PROBE_TIMEOUT.as_secs())))
            .map_err(|why| {
                Rejection::new(
                    Code::ProbeFailed,
                    format!(
                        "The server failed its probe from {}, and was not registered: {why}",
                        edge.node.name
                    ),
                )
            })?;
        let probe_ms = u64::try_from(edge.host.now().since(started).as_millis()).ok();
        // The probe took time, so the configuration may have changed.
        let snapshot = edge.snapshots.load();
        let mut current =
            snapshot.catalog().models.get(&model.name).into_iter().flat_map(|model| &model.replicas);
        // The configuration does not show whether a credential is new, so one is always committed.
        let known = current.find_map(|known| id_if_same(known, &replica)).filter(|_| credential.is_none());
        let name = replica.name.clone();
        if known.is_none() {
            send_registration(
                edge,
                &RegistrationRequest::Add {
                    model: model.name.clone(),
                    token: token.hash,
                    replica,
                    credential,
                },
            )
            .await?;
        }
        let mut response = info::json(self.accept(&name, known.unwrap_or(id), probe_ms).to_string().into());
        *response.status_mut() = if known.is_some() { StatusCode::OK } else { StatusCode::CREATED };
        Ok(response)
    }

    fn heartbeat(self, reference: &ReplicaReference) -> HandlerResult {
        let id = self.find(reference)?.ok_or_else(|| {
            Rejection::new(
                Code::NotRegistered,
                format!("Replica {} is not registered. Register it again.", reference.name),
            )
        })?;
        Ok(info::json(self.accept(&reference.name, id, None).to_string().into()))
    }

    async fn deregister(self, reference: &ReplicaReference) -> HandlerResult {
        let found = self.find(reference)?;
        if let Some(id) = found {
            self.edge.dispatcher.regions().registrations.heartbeats.lock().withdraw(id);
            let registration =
                RegistrationId { model: self.model.name.clone(), replica: reference.name.clone(), id };
            send_registration(self.edge, &RegistrationRequest::Remove(registration)).await?;
        }
        let removed = json!({"model": self.model.name, "name": reference.name, "removed": found.is_some()});
        Ok(info::json(removed.to_string().into()))
    }

    /// Records a sign of life, and returns the body of the response.
    fn accept(self, name: &Name, id: u64, probe_ms: Option<u64>) -> serde_json::Value {
        let Self { edge, model, .. } = self;
        edge.dispatcher.regions().registrations.heartbeats.lock().record(id, edge.host.now());
        let timeout_ms =
            model.policy.registration.as_ref().map_or(0, |terms| u64::from(terms.timeout_s) * 1_000);
        json!({
            "model": model.name,
            "name": name,
            "region": edge.node.region,
            "id": format_id(id),
            "heartbeat_ms": timeout_ms / HEARTBEATS_PER_TIMEOUT,
            "timeout_ms": timeout_ms,
            "probe_ms": probe_ms,
        })
    }

    /// The ID of the referenced registration; `None` if no replica has its name.
    fn find(self, reference: &ReplicaReference) -> Result<Option<u64>, Rejection> {
        let ReplicaReference { name, model, id } = reference;
        self.check_model(model.as_ref())?;
        let Some(replica) = self.model.replicas.iter().find(|replica| replica.name == *name) else {
            return Ok(None);
        };
        let message =
            match replica.policy.registration.as_ref().filter(|record| record.token == self.token.name) {
                None => format!("Replica {name} was not registered with this token. Choose another `name`."),
                Some(_) if replica.region != self.edge.node.region => format!(
                    "Replica {name} is registered in region {}. Use an edge of that region.",
                    replica.region
                ),
                Some(record) if id.as_ref().is_some_and(|id| *id != format_id(record.id)) => {
                    format!("Another server has registered as {name}. Give each server its own `name`.")
                }
                Some(record) => return Ok(Some(record.id)),
            };
        Err(Rejection::new(Code::RegistrationConflict, message))
    }

    fn check_model(self, named: Option<&ModelName>) -> Result<(), Rejection> {
        match named.filter(|named| **named != self.model.name) {
            None => Ok(()),
            Some(other) => Err(Rejection::new(
                Code::Forbidden,
                format!(
                    "The token is for model {}, not {other}. Use a token of that model.",
                    self.model.name
                ),
            )
            .with_param("model")),
        }
    }

    /// Runs before any connection is made. Errors do not repeat the URL, which may hold a password.
    fn check_url(self, url: &str) -> Result<Origin, Rejection> {
        let invalid = |why: &dyn std::fmt::Display| {
            Rejection::new(Code::InvalidRequest, format!("`url` {why}.")).with_param("url")
        };
        let origin: Origin = url.parse().map_err(|error| invalid(&error))?;
        if url.trim_end_matches('/').ends_with("/v1") {
            return Err(invalid(&"ends with /v1, which the gateway adds itself; leave it out"));
        }
        if !self.model.dialect.supports_transport(origin.transport()) {
            return Err(invalid(&format_args!(
                "has a scheme that the model's dialect, {}, cannot use",
                self.model.dialect.as_str()
            )));
        }
        check_host(origin.host(), &self.token.networks, &self.token.domains).map_err(|why| {
            Rejection::new(Code::Forbidden, format!("The host {} {why}.", origin.host())).with_param("url")
        })?;
        Ok(origin)
    }

    /// Tells the server why its name cannot be used. Every connection repeats the check, so a name that does not resolve
    /// now is left to the probe.
    async fn check_addresses(self, origin: &Origin) -> Result<(), Rejection> {
        let host = &self.edge.host;
        let lookup = host.timeout(LOOKUP_TIMEOUT, host.lookup(origin.host(), origin.port()));
        let Ok(Ok(resolved)) = lookup.await else { return Ok(()) };
        allowed_addresses(resolved, &self.token.networks).map(drop).map_err(|why| {
            let message = format!("The address of the host {} {why}.", origin.host());
            Rejection::new(Code::Forbidden, message).with_param("url")
        })
    }

    /// Sends one request for each operation that has a probe. If none has, the server must accept a connection.
    async fn probe(
        self,
        replica: &Replica,
        secret: Option<&ServerCredential>,
        inputs: &[TensorSpec],
    ) -> Result<(), String> {
        let model = self.model;
        let egress = self.edge.dispatcher.egress();
        let upstream = |probe| {
            let credential = secret.map(|secret| Credential::new(Auth::Dialect, &secret.0));
            egress::replica_upstream(model, replica, probe)
                .map(|upstream| Upstream { credential, ..upstream })
                .map_err(|error| format!("its URL {error}"))
        };
        let mut is_probed = false;
        for operation in model.operations.iter().filter(|_| model.serving.probe) {
            let failed = |why: String| format!("{}: {why}", operation.as_str());
            let generated = probe::generate(model, *operation, inputs)
                .await
                .map_err(|why| failed(format!("no request can be generated: {why}")))?;
            let Some((probe, headers)) = generated else { continue };
            egress.verify_with_headers(upstream(Some(probe))?, headers).await.map_err(failed)?;
            is_probed = true;
        }
        if is_probed { Ok(()) } else { egress.verify(upstream(None)?).await }
    }
}

fn format_id(id: u64) -> String {
    format!("{id:016x}")
}

/// The ID of `known`, if `announced` differs from it only in its ID and time.
fn id_if_same(known: &Replica, announced: &Replica) -> Option<u64> {
    let before = known.policy.registration.as_ref().filter(|_| known.name == announced.name)?;
    let mut announced = announced.clone();
    let record = &mut std::sync::Arc::make_mut(&mut announced.policy).registration;
    *record =
        record.take().map(|record| ReplicaRegistration { id: before.id, since: before.since, ..record });
    (announced == *known).then_some(before.id)
}

/// Tries the connected central nodes, nearest first. The request may be repeated, so an unknown outcome does no harm.
///
/// # Errors
/// Central's refusal, or `mesh_unreachable` if no node committed the request.
async fn send_registration(edge: &Edge, request: &RegistrationRequest) -> Result<(), Rejection> {
    let links = edge.dispatcher.links();
    for link in links.central().iter().filter(|link| link.rtt.is_some()) {
        let node = link.address();
        match edge.dispatcher.mesh().request(&node, &exchange::REGISTRATION, request, REQUEST_TIMEOUT).await {
            Ok(Ok(epoch)) => {
                wait_for(edge, epoch).await;
                return Ok(());
            }
            Ok(Err(refusal)) if refusal.code != Code::MeshUnreachable => return Err(refusal.into()),
            failed => tracing::debug!(node = %link.node, ?failed, "failed to commit a registration"),
        }
    }
    let message = "Central is unavailable, so the change may not have taken effect. Retry shortly.";
    Err(Rejection::new(Code::MeshUnreachable, message).retry_after(RETRY_AFTER))
}

async fn wait_for(edge: &Edge, epoch: Epoch) {
    let mut changes = edge.snapshots.watch();
    let arrived = async {
        while edge.snapshots.load().epoch() < epoch {
            changes.next().await;
        }
        edge.dispatcher.pool_sync().wait().await;
    };
    if edge.host.timeout(EPOCH_TIMEOUT, arrived).await.is_err() {
        tracing::debug!(%epoch, "a committed registration has not reached this edge yet");
    }
}
