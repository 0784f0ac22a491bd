//! Requests to a replica's server other than inferences, what they reveal about it, and their failures.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{ModelName, Tokens};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, StatusCode};
use serde_json::Value;
use wire::catalog::engine::Engine;
use wire::catalog::{Dialect, Transport};
use wire::regions::{ReplicaProblem, ReplicaProblemKind};

use crate::call::{api, redact_message};
use crate::pool::EgressState;
use crate::pool::adapters::AdapterStates;
use crate::pool::instance::UpstreamInstance;
use crate::{Egress, HttpClient, Origin, Upstream};

/// The timeout of a request that makes the server do no work.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// The `owned_by` of the models of llama-swap and of LM Studio.
const ON_DEMAND_OWNERS: [&str; 2] = ["llama-swap", "organization_owner"];
const RESIDENT_OWNERS: [&str; 3] = ["vllm", "sglang", "llamacpp"];

/// The places where servers state the context that they run with.
const CONTEXT_POINTERS: [&str; 4] = ["/max_model_len", "/meta/n_ctx", "/context_length", "/context_window"];

/// What is known of a replica's server. No other lock is taken under its lock.
#[derive(Debug, Default)]
pub(crate) struct ServerFacts {
    pub(super) kind: Option<ServerKind>,
    /// Whether it is a program whose HTTP server does not wait for its engine.
    pub(super) answers_while_busy: bool,
    /// The context that its list of models states.
    context: Option<Tokens>,
    pub(super) coverage: upstream::ReportCoverage,
    pub(super) adapters: AdapterStates,
    pub(super) engine: super::engine::EngineFacts,
    pub(super) check: upstream::CheckTracker,
    pub(super) problems: BTreeMap<ReplicaProblemKind, String>,
}

/// How a server keeps its models.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerKind {
    /// It loads a model when a request names it, and may unload another for that.
    OnDemand,
    /// It keeps its models loaded.
    Resident,
    /// It has no list of models.
    Unknown,
}

/// A request failed.
#[derive(Debug)]
pub(super) struct ServerError {
    /// `None` if there was no response.
    pub(super) status: Option<StatusCode>,
    /// For operators; secrets are masked.
    pub(super) message: String,
}

impl ServerError {
    pub(super) fn without_response(why: &dyn std::fmt::Display) -> Self {
        Self { status: None, message: why.to_string() }
    }

    /// Whether the server runs, but does not offer the request to this client.
    pub(super) fn is_refusal(&self) -> bool {
        self.status.is_some_and(|status| !status.is_server_error() || status == StatusCode::NOT_IMPLEMENTED)
    }
}

/// The context in an entry of a server's list of models.
pub fn listed_context(entry: &Value) -> Option<Tokens> {
    CONTEXT_POINTERS
        .iter()
        .find_map(|pointer| entry.pointer(pointer)?.as_u64())
        .filter(|tokens| *tokens > 0)
        .map(Tokens)
}

impl Egress {
    /// The largest context that the replicas of a model list; `None` if one of those that have answered lists none.
    pub fn context_of(&self, model: &ModelName) -> Option<Tokens> {
        let mut largest = None;
        for member in &self.shared.groups.load().get(model)?.instances {
            let server = member.server().lock();
            if server.kind.is_some() {
                largest = largest.max(Some(server.context?));
            }
        }
        largest
    }

    /// Returns what currently fails at each replica.
    pub fn problems(&self) -> Vec<ReplicaProblem> {
        let mut all = Vec::new();
        for member in self.shared.groups.load().values().flat_map(|group| &group.instances) {
            all.extend(member.server().lock().problems.iter().map(|(kind, message)| ReplicaProblem {
                kind: *kind,
                model: member.spec.model.clone(),
                replica: member.spec.name.clone(),
                message: message.clone(),
            }));
        }
        all
    }
}

impl Upstream {
    /// Whether the server may have a list of models in OpenAI's format.
    pub(super) fn may_list_models(&self) -> bool {
        self.origin.transport() == Transport::Http
            && matches!(
                self.dialect,
                Dialect::Openai | Dialect::Responses | Dialect::Anthropic | Dialect::Ollama
            )
    }
}

impl UpstreamInstance {
    pub(super) fn loads_on_demand(&self) -> bool {
        let is_detected = || {
            self.spec.dialect == Dialect::Ollama || self.server().lock().kind == Some(ServerKind::OnDemand)
        };
        self.spec.serving.on_demand.unwrap_or_else(is_detected)
    }

    /// Whether a one-token inference, rather than clients' calls, decides on the instance's health.
    pub(super) fn has_probe(&self) -> bool {
        self.spec.probe.is_some() && self.spec.serving.health_path.is_none() && !self.loads_on_demand()
    }

    /// Sets or clears a problem, and logs its start and its end.
    pub(super) fn set_problem(&self, kind: ReplicaProblemKind, message: Option<&str>) {
        let model = &self.spec.model;
        let replica = &self.spec.name;
        let what = kind.describe();
        let Some(why) = message.map(|message| message.replace(char::is_control, " ")) else {
            if self.server().lock().problems.remove(&kind).is_some() {
                tracing::info!(%model, %replica, ?kind, "a replica's problem has ended");
            }
            return;
        };
        if self.server().lock().problems.insert(kind, why.clone()).is_none() {
            tracing::warn!(%model, %replica, why, fix = kind.fix(), "a replica {what}");
        }
    }
}

impl EgressState {
    /// Finds out how the server keeps its models. A server that fails stays as it was known.
    pub(super) async fn identify(&self, member: &UpstreamInstance) {
        if member.spec.may_list_models()
            && member.spec.basic_check.is_some()
            && let Ok(Ok(kind)) = self.host.timeout(IDENTIFY_TIMEOUT, self.server_kind(member)).await
        {
            member.server().lock().kind = Some(kind);
        }
    }

    async fn server_kind(&self, member: &UpstreamInstance) -> Result<ServerKind, ServerError> {
        let spec = &member.spec;
        let Some(models) = if_offered(self.list_models(spec).await)?.flatten() else {
            return Ok(ServerKind::Unknown);
        };
        // A server of one model may list it under another name.
        let own = models.iter().find(|model| text(model, "id") == spec.upstream_model);
        member.server().lock().context = own.and_then(listed_context).or_else(|| {
            let bases = models.iter().filter(|model| text(model, "parent").is_empty());
            bases.map(listed_context).reduce(|one, other| Some(one?.max(other?)))?
        });
        member.server().lock().engine.listed =
            own.or_else(|| models.first()).and_then(|model| Engine::named(text(model, "owned_by")));
        let has_owner =
            |owners: &[&str]| models.iter().any(|model| owners.contains(&text(model, "owned_by")));
        member.server().lock().answers_while_busy = has_owner(&RESIDENT_OWNERS);
        if has_owner(&ON_DEMAND_OWNERS) || models.iter().any(is_of_llama_router) {
            return Ok(ServerKind::OnDemand);
        }
        // Ollama names a model's publisher as its owner, so its list of loaded models identifies it.
        let is_ollama = !has_owner(&RESIDENT_OWNERS)
            && if_offered(self.get_json(spec, "/api/ps").await)?
                .is_some_and(|loaded| loaded.get("models").is_some());
        Ok(if is_ollama { ServerKind::OnDemand } else { ServerKind::Resident })
    }

    /// The server's models; `None` if its response is no list.
    pub(super) async fn list_models(&self, spec: &Upstream) -> Result<Option<Vec<Value>>, ServerError> {
        let list = self.get_json(spec, "/v1/models").await?;
        Ok(list.get("data").map(|models| models.as_array().cloned().unwrap_or_default()))
    }

    pub(super) async fn get_json(&self, spec: &Upstream, path: &str) -> Result<Value, ServerError> {
        let body = self.ask_server(spec, (&spec.origin, path), None, QUERY_TIMEOUT).await?;
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Sends a POST if there is a `body`, else a GET, and returns the body of a success.
    pub(super) async fn ask_server(
        &self,
        spec: &Upstream,
        (origin, path): (&Origin, &str),
        body: Option<Value>,
        timeout: Duration,
    ) -> Result<Bytes, ServerError> {
        let host = &self.host;
        let tls = self.options.tls.as_ref();
        let failed = |why: &dyn std::fmt::Display| ServerError::without_response(&format!("{path}: {why}"));
        // A credential is stored for one port, and reaches no other.
        let is_own_port = origin.is_same_server(&spec.origin);
        let auth = match spec.credential.as_ref().filter(|_| is_own_port) {
            Some(credential) => {
                Some(credential.authenticate(host, tls, origin).await.map_err(|why| failed(&why))?)
            }
            None => None,
        };
        let (method, body) =
            body.map_or_else(|| ("GET", Bytes::new()), |json| ("POST", json.to_string().into()));
        let mut head = Request::builder().method(method).uri(path).header(CONTENT_TYPE, "application/json");
        for (name, value) in spec.request.headers.iter().filter(|_| is_own_port) {
            head = head.header(name, value.as_bytes());
        }
        let mut request = head.body(body.clone()).map_err(|why| failed(&why))?;
        api::add_required_headers(spec.dialect, request.headers_mut());
        if let Some(auth) = &auth {
            let signed = signing::SignableRequest {
                method,
                host: origin.host(),
                target: path,
                body: &body,
                at: host.wall(),
            };
            let dialect = api::key_dialect(spec.dialect, || spec.profile.traits.engine());
            auth.sign(host, dialect, &signed, request.headers_mut());
        }
        let call = HttpClient::new(host, tls.cloned()).request(origin, request);
        let response = call.timeout(timeout).max_bytes(MAX_RESPONSE_BYTES).send().await;
        let (head, body) = response.map_err(|why| failed(&why.kind))?.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let said = error_text(&auth.map_or_else(|| body.clone(), |auth| auth.mask_secrets(&body)));
        let message = format!("{path}: status {}: {said}", head.status.as_u16());
        Err(ServerError {
            status: Some(head.status),
            message: message.trim_end_matches([':', ' ']).to_owned(),
        })
    }
}

/// Turns a refusal into `None`.
pub(super) fn if_offered<T>(result: Result<T, ServerError>) -> Result<Option<T>, ServerError> {
    result.map(Some).or_else(|error| if error.is_refusal() { Ok(None) } else { Err(error) })
}

/// Whether an entry of a model list comes from llama.cpp in router mode.
pub(super) fn is_of_llama_router(model: &Value) -> bool {
    text(model, "owned_by") == "llamacpp" && model.get("status").is_some()
}

/// A string member, or the empty string.
pub(super) fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    object.get(name).and_then(Value::as_str).unwrap_or_default()
}

fn error_text(body: &[u8]) -> Box<str> {
    let json = serde_json::from_slice::<Value>(body).unwrap_or_default();
    let raw = String::from_utf8_lossy(body);
    let places = ["/error/message", "/error", "/message", "/error_message", "/detail"];
    redact_message(places.iter().find_map(|at| json.pointer(at)?.as_str()).unwrap_or(&raw).trim())
}
