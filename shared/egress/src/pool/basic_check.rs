//! The health check of a replica that gets no one-token inference: its server loads models on demand, its model takes no
//! text, or it has a `health_path`. [`upstream::CheckTracker`] has the schedule and the effect.

use std::sync::Arc;
use std::time::Duration;

use base::{Blame, Code, Mono};
use http::StatusCode;
use serde_json::{Value, json};
use upstream::{CheckOutcome, HealthSignal};
use wire::catalog::{Dialect, Transport};
use wire::regions::ReplicaProblemKind;

use crate::call::api;
use crate::pool::EgressState;
use crate::pool::instance::{UpstreamInstance, jitter};
use crate::pool::server::{QUERY_TIMEOUT, ServerError, if_offered, is_of_llama_router, text};
use crate::{HealthProbe, Upstream};

/// A probe and the headers that describe its body.
pub type GeneratedProbe = (HealthProbe, Vec<(String, Vec<u8>)>);

/// The model's part of a basic health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BasicCheck {
    /// An inference on silence or zeros, if one can be generated.
    pub sample: Option<GeneratedProbe>,
    /// A server that does one thing at a time answers only after another edge's call, so this is the model's timeout.
    pub timeout: Duration,
}

/// A failure comes with its message.
type CheckResult = Result<(), (CheckOutcome, String)>;

impl UpstreamInstance {
    /// Tells the health checks how a client's call ended.
    pub(super) fn note_call(&self, health: HealthSignal, now: Mono) {
        match health {
            _any if self.spec.basic_check.is_none() => {}
            // A busy replica gets no probe that could end its problem.
            HealthSignal::Good if self.has_probe() => self.set_problem(ReplicaProblemKind::Probe, None),
            HealthSignal::Good => self.server().lock().check.record_served(now),
            HealthSignal::Failed | HealthSignal::ModelMissing | HealthSignal::AuthRejected => {
                self.server().lock().check.mark_suspect();
            }
            _other => {}
        }
    }
}

impl EgressState {
    pub(super) async fn run_basic_check(self: Arc<Self>, member: Arc<UpstreamInstance>) {
        let Some(check) = &member.spec.basic_check else { return };
        let failure = self.check(&member, check).await.err();
        if failure.is_some() && self.host.lacks_sockets() {
            return;
        }
        member.set_problem(ReplicaProblemKind::Probe, failure.as_ref().map(|(_outcome, why)| why.as_str()));
        let outcome = failure.map_or(CheckOutcome::Passed, |(outcome, _why)| outcome);
        let now = self.host.now();
        if let Some(breaker) = member.balancer().lock().breaker(member.index()) {
            member.server().lock().check.record(outcome, breaker, now, jitter(now));
        }
    }

    async fn check(self: &Arc<Self>, member: &UpstreamInstance, check: &BasicCheck) -> CheckResult {
        let spec = &member.spec;
        if let Some((root, path)) = spec.origin.root(None).zip(spec.serving.health_path.as_deref()) {
            return self.ask_server(spec, (&root, path), None, check.timeout).await.map(drop).map_err(down);
        }
        match self.host.timeout(QUERY_TIMEOUT, member.connect(&self.host, self.options.tls.as_ref())).await {
            Ok(Ok(_connection)) => {}
            Ok(Err(error)) => return Err((CheckOutcome::Down, error.to_string())),
            Err(_late) => return Err((CheckOutcome::Down, "cannot connect: timed out".to_owned())),
        }
        if member.server().lock().kind.is_none() {
            self.identify(member).await;
        }
        match (&check.sample, member.loads_on_demand()) {
            (_, true) if spec.may_list_models() => self.check_listed(spec).await,
            (Some((probe, headers)), false) => {
                let spec = Upstream { probe: Some(probe.clone()), ..spec.clone() };
                match Box::pin(self.probe_apart(spec, headers.clone())).await {
                    // A model may refuse silence or zeros, and a busy server any request.
                    Err((code, why))
                        if code.blame() != Blame::Caller && code != Code::UpstreamRateLimited =>
                    {
                        Err((CheckOutcome::Failed, why))
                    }
                    Ok(()) | Err(_) => Ok(()),
                }
            }
            (None, false) if spec.origin.transport() == Transport::Http => {
                self.check_ready(spec, check.timeout).await
            }
            _connection_only => Ok(()),
        }
    }

    /// Asks the usual health route of the server's API. A server without that route passes.
    async fn check_ready(&self, spec: &Upstream, timeout: Duration) -> CheckResult {
        let is_kserve = matches!(spec.dialect, Dialect::Kserve | Dialect::Triton) && !spec.model.is_pattern();
        let path =
            if is_kserve { api::kserve_path(&spec.upstream_model, "ready") } else { "/health".to_owned() };
        match self.ask_server(spec, (&spec.origin, &path), None, timeout).await {
            // Triton and MLServer answer 400 for a model that is not ready, and KServe 404 for an unknown one.
            Err(error)
                if is_kserve
                    && matches!(error.status, Some(StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND)) =>
            {
                Err(failed(error))
            }
            answered => if_offered(answered).map(drop).map_err(failed),
        }
    }

    /// Checks that a server has the model, without loading it. A list may leave out aliases, so a name that it lacks fails
    /// only at llama.cpp, which lists them, and at Ollama, which can be asked.
    async fn check_listed(&self, spec: &Upstream) -> CheckResult {
        let models = match self.list_models(spec).await {
            Err(error) if error.status == Some(StatusCode::UNAUTHORIZED) => return Err(failed(error)),
            listed => if_offered(listed).map_err(failed)?.flatten().unwrap_or_default(),
        };
        let name = spec.upstream_model.as_str();
        let has_name = |model: &Value| {
            let id = text(model, "id");
            let aliases = model.get("aliases").and_then(Value::as_array);
            id == name
                || id.strip_suffix(":latest") == Some(name)
                || aliases.into_iter().flatten().any(|one| one == name)
        };
        if spec.model.is_pattern() || models.iter().any(has_name) {
            return Ok(());
        }
        if models.iter().any(is_of_llama_router) {
            return Err((CheckOutcome::Down, format!("/v1/models does not list {name:?}")));
        }
        let names_model =
            |why: &str| ['\'', '"'].iter().any(|quote| why.contains(&format!("model {quote}{name}")));
        match self
            .ask_server(spec, (&spec.origin, "/api/show"), Some(json!({"model": name})), QUERY_TIMEOUT)
            .await
        {
            Err(error) if error.status == Some(StatusCode::NOT_FOUND) && names_model(&error.message) => {
                Err(down(error))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

fn failed(error: ServerError) -> (CheckOutcome, String) {
    (CheckOutcome::Failed, error.message)
}

fn down(error: ServerError) -> (CheckOutcome, String) {
    (CheckOutcome::Down, error.message)
}
