//! Finds out which APIs, salts and priorities the version and the options of an inference engine allow.

use std::time::Duration;

use base::{ModelName, Mono, Priority};
use serde_json::Value;
use wire::catalog::Dialect;
use wire::catalog::engine::Engine;

use super::EgressState;
use super::instance::UpstreamInstance;
use super::server::if_offered;
use crate::Egress;

/// An API is used only if it has these fields. Engines ignore unknown ones, so a salt would be lost without an error.
const REQUIRED_FIELDS: [&str; 2] = ["cache_salt", "chat_template_kwargs"];

/// How long a server's reaction to a salt is remembered. Another program may take its place.
const SALT_MEMORY: Duration = Duration::from_secs(60);

/// Whether a server gets a cache salt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SaltUse {
    Never,
    Always,
    /// The server may be an engine, and has just accepted a salt.
    Accepted,
    /// The server may be an engine, or one that refuses unknown fields.
    Trial,
}

/// The observations of a server's engine.
#[derive(Debug, Default)]
pub(super) struct EngineFacts {
    /// The engine that its list of models names.
    pub(super) listed: Option<Engine>,
    apis: Vec<Dialect>,
    /// The value that ranks below 0 at `SGLang`, if it schedules by priority.
    low_priority: Option<i8>,
    refuses_priority: bool,
    /// Whether the server took a salt, and when that was seen.
    takes_salt: Option<(bool, Mono)>,
}

impl Egress {
    /// Whether a model has replicas in service, and all of them were seen to have the API.
    pub fn has_detected_api(&self, model: &ModelName, dialect: Dialect) -> bool {
        let groups = self.shared.groups.load();
        let members = groups.get(model).into_iter().flat_map(|group| &group.instances);
        let mut serving = members.filter(|member| member.is_in_service()).peekable();
        serving.peek().is_some() && serving.all(|member| member.has_detected_api(dialect))
    }
}

impl UpstreamInstance {
    pub(crate) fn engine(&self) -> Option<Engine> {
        // Only a server with health checks is inspected, so a provider's requests take no lock here.
        let listed = self.spec.basic_check.as_ref().and_then(|_check| self.server().lock().engine.listed);
        listed.or_else(|| self.spec.profile.traits.engine())
    }

    /// A salt does not wait for the engine to be recognized, which can be slow or impossible.
    pub(crate) fn salt_use(&self, now: Mono) -> SaltUse {
        let spec = &self.spec;
        if let Some(is_salted) = spec.serving.cache_salt.or_else(|| self.engine().map(|_known| true)) {
            return if is_salted { SaltUse::Always } else { SaltUse::Never };
        }
        if spec.profile.traits.service.is_some() || !spec.may_list_models() || spec.dialect == Dialect::Ollama
        {
            return SaltUse::Never;
        }
        let server = self.server().lock();
        match server.engine.takes_salt.filter(|(_takes, seen)| now.since(*seen) < SALT_MEMORY) {
            // It is recognized as another program.
            _any if server.answers_while_busy && server.engine.listed.is_none() => SaltUse::Never,
            Some((true, _seen)) => SaltUse::Accepted,
            Some((false, _seen)) => SaltUse::Never,
            None => SaltUse::Trial,
        }
    }

    /// Records that a request succeeded with a salt, or only without one.
    pub(crate) fn note_salt(&self, is_taken: bool, now: Mono) {
        self.server().lock().engine.takes_salt = Some((is_taken, now));
    }

    pub(super) fn has_detected_api(&self, dialect: Dialect) -> bool {
        self.server().lock().engine.apis.contains(&dialect)
    }

    /// The value of `priority` at the engine; `None` if the field is left out.
    pub(crate) fn engine_priority(&self, priority: Priority) -> Option<i8> {
        let engine = self.engine()?;
        let server = self.server().lock();
        match (engine, priority) {
            _any if server.engine.refuses_priority => None,
            (Engine::Vllm, Priority::Interactive) => None,
            (Engine::Vllm, Priority::Batch) => Some(1),
            // SGLang ranks a request without a priority last.
            (Engine::Sglang, Priority::Interactive) => server.engine.low_priority.and(Some(0)),
            (Engine::Sglang, Priority::Batch) => server.engine.low_priority,
        }
    }

    /// Leaves out `priority` until the engine is inspected again.
    pub(crate) fn note_refused_priority(&self) {
        self.server().lock().engine.refuses_priority = true;
    }
}

impl EgressState {
    /// Reads an engine's description of itself. A server that fails stays as it was known.
    pub(super) async fn inspect_engine(&self, member: &UpstreamInstance) {
        let spec = &member.spec;
        member.server().lock().engine.refuses_priority = false;
        if member.engine() == Some(Engine::Sglang)
            && let Ok(options) = if_offered(self.get_json(spec, "/server_info").await)
        {
            let options = options.unwrap_or_default();
            let is_set = |name: &str| options.get(name) == Some(&Value::Bool(true));
            let low = if is_set("schedule_low_priority_values_first") { 1 } else { -1 };
            member.server().lock().engine.low_priority = is_set("enable_priority_scheduling").then_some(low);
        }
        if spec.profile.traits.engine().is_some()
            && let Ok(document) = if_offered(self.get_json(spec, "/openapi.json").await)
        {
            let document = document.unwrap_or_default();
            let offered = Engine::APIS.into_iter().filter(|(_api, path)| {
                request_fields(&document, path)
                    .is_some_and(|fields| REQUIRED_FIELDS.iter().all(|name| fields.get(name).is_some()))
            });
            member.server().lock().engine.apis = offered.map(|(api, _path)| api).collect();
        }
    }
}

/// The fields of a POST to `path` in an `OpenAPI` document.
fn request_fields<'a>(document: &'a Value, path: &str) -> Option<&'a Value> {
    let route = document.get("paths")?.get(path)?;
    let reference = route.pointer("/post/requestBody/content/application~1json/schema/$ref")?.as_str()?;
    document.pointer(reference.strip_prefix('#')?)?.get("properties")
}
