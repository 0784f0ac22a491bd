//! Brings an inference engine's own fields to it: in the client's API if the engine has that, or else beside the
//! translated request.

use base::Priority;
use dialect::ClientApi;
use edge_core::plan::ResolvedRoute;
use edge_front::ingress::CallKind;
use json::{IndexedJson, RawObject};
use wire::call::CallPurpose;
use wire::catalog::{Dialect, Model};

use super::ParsedCall;
use super::write::SerializedCall;
use crate::context::NodeContext;

/// The fields that engines add to several APIs with the same meaning. None lifts the output cap.
const OWN_FIELDS: [&str; 18] = [
    "cache_salt",
    "chat_template_kwargs",
    "frequency_penalty",
    "ignore_eos",
    "include_stop_str_in_output",
    "min_p",
    "min_tokens",
    "presence_penalty",
    "priority",
    "repetition_penalty",
    "seed",
    "skip_special_tokens",
    "stop",
    "stop_token_ids",
    "structured_outputs",
    "thinking_token_budget",
    "top_k",
    "vllm_xargs",
];

/// The fields of an engine that can turn reasoning on.
pub(super) const REASONING_FIELDS: [&str; 2] = ["chat_template_kwargs", "thinking_token_budget"];

impl ParsedCall {
    /// Notes the models whose replicas have the client's API. An edge observes only the replicas of its region.
    pub(crate) fn detect_apis(&mut self, node: &NodeContext, route: &ResolvedRoute, priority: Priority) {
        let dialect = match self.form.api {
            ClientApi::Responses if !self.is_compaction() => Dialect::Responses,
            // The engines' Messages API has no priority.
            ClientApi::Anthropic
                if priority == Priority::Interactive && self.json.get("priority").is_none() =>
            {
                Dialect::Anthropic
            }
            _translated => return,
        };
        let detected = route.candidates().filter(|candidate| {
            !candidate.other_apis.is_empty()
                && candidate.model.profile.traits.engine().is_some()
                && candidate.regions.is_empty()
                && node
                    .server_contexts
                    .egress()
                    .is_some_and(|egress| egress.has_detected_api(candidate.pool_name(), dialect))
        });
        self.detected_apis = detected.map(|candidate| candidate.model.name.clone()).collect();
    }
}

/// The name and the JSON of each of the engine's fields in a request; none unless `model` runs on an engine.
pub(super) fn own_fields<'a>(request: &'a IndexedJson, model: &Model) -> Vec<(&'static str, &'a str)> {
    if model.profile.traits.engine().is_none() {
        return Vec::new();
    }
    OWN_FIELDS.into_iter().filter_map(|name| Some((name, request.get(name)?.raw()))).collect()
}

impl SerializedCall {
    /// Adds those of the `fields` that the translation has left out.
    pub(super) fn with_fields(mut self, fields: &[(&str, &str)]) -> Self {
        let translated = (!fields.is_empty()).then(|| self.body.as_bytes().cloned()).flatten();
        let Some(mut members) = translated.as_deref().and_then(RawObject::parse) else { return self };
        for (name, value) in fields {
            if members.get(name).is_none() {
                members.set(name, *value);
                self.losses.retract(name);
            }
        }
        self.body = members.write().into();
        self
    }
}

/// The purpose of a client's call, which carries the path of an extension.
pub(super) fn purpose(kind: CallKind) -> CallPurpose {
    match kind {
        CallKind::Extension(path) => CallPurpose::Extension(path.as_str().to_owned()),
        _other => CallPurpose::Request,
    }
}
