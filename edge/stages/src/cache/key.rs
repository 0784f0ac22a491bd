//! Cache keys: the BLAKE3 hash of everything that decides a response and who may see it. Without processor
//! instructions for it, SHA-256 of a large prompt would cost more than forwarding the prompt.

use std::sync::Arc;

use bytes::Bytes;
use dialect::ClientApi;
use edge_core::plan::{ModelCandidate, ResolvedRoute};
use edge_front::identity::Caller;
use edge_front::ingress::CallKind;
use edge_front::snapshot::ConfigSnapshot;
use edge_route::arrival::Arrival;
use edge_route::context::NodeContext;
use edge_route::convert::ParsedCall;
use edge_route::request::CallRequest;
use serde::Serialize;
use wire::catalog::policy::CacheScope;
use wire::idempotency::ShortDigest;
use wire::siblings::ResponseOrigin;

use super::store::Generations;
use crate::guardrails::{CallPolicy, policy_digest};

pub(super) type Digest = [u8; 32];

/// The request headers that can change a response.
const HEADERS: [&str; 5] =
    ["accept-language", "anthropic-beta", "anthropic-version", "openai-beta", "x-portolan-strategy"];

/// The members of a body that do not change the content of its response. The Responses API repeats the others.
const fn ignored_members(api: ClientApi) -> &'static [&'static str] {
    match api {
        ClientApi::Openai => &["stream", "stream_options", "user", "safety_identifier", "prompt_cache_key"],
        ClientApi::Anthropic => &["stream", "metadata"],
        ClientApi::Responses => &["stream", "stream_options"],
        ClientApi::Gemini => &[],
    }
}

/// The inputs of a request's key.
#[derive(Clone, Copy)]
pub(super) struct KeyInputs<'a> {
    pub(super) arrival: &'a Arrival,
    pub(super) caller: &'a Caller,
    pub(super) call: &'a ParsedCall,
    pub(super) policy: Option<&'a CallPolicy>,
    pub(super) generations: Generations,
}

impl KeyInputs<'_> {
    /// The key on a route with `cache`, for a request that `models` may serve. `None` if the body repeats a member.
    pub(super) async fn exact(
        self,
        node: &NodeContext,
        scope: CacheScope,
        models: &[Arc<ModelCandidate>],
    ) -> Option<Digest> {
        let Self { arrival, caller, call, .. } = self;
        let mut hasher = self.begin("exact", models.iter().map(AsRef::as_ref))?;
        let target = &arrival.target;
        match (scope, arrival.attribution.named_user()) {
            (CacheScope::Tenant, _) => hasher.add(b"tenant"),
            (CacheScope::User, Some(user)) => hasher.add_value(&("user", &caller.principal().app, user))?,
            (CacheScope::Key, _) | (CacheScope::User, None) => {
                hasher.add_value(&("key", arrival.key.ok()?))?;
            }
        }
        let kind = if target.verb == CallKind::ChatStream { CallKind::Chat } else { target.verb };
        hasher.add_value(&(
            target.form.api.as_str(),
            kind.fingerprint_byte(),
            &target.model,
            arrival.overrides.region(),
        ))?;
        for name in HEADERS {
            let values = arrival.headers.get_all(name);
            hasher.add(&values.iter().count().to_le_bytes());
            values.iter().for_each(|value| hasher.add(value.as_bytes()));
        }
        let json = call.client_json().clone();
        let ignored = ignored_members(target.form.api);
        let hashing = node.host.compute_if_large(json.body().len(), move || {
            let root = json.root().filter(|root| root.is_object() && !root.repeats_own_key())?;
            let mut kept: Vec<_> =
                root.members().filter(|(name, _value)| ignored.iter().all(|one| *name != *one)).collect();
            kept.sort_unstable_by(|one, other| one.0.cmp(&other.0));
            for (name, value) in kept {
                hasher.add(name.as_bytes());
                hasher.add(value.bytes());
            }
            Some(hasher.finish())
        });
        hashing.await.ok()?
    }

    /// The key of a response that is stored only for `stale_if_error_s`: per API key, path and exact body.
    pub(super) fn stale(self, request: ShortDigest, resolved_route: &ResolvedRoute) -> Option<Digest> {
        let mut hasher = self.begin("stale", resolved_route.candidates().map(AsRef::as_ref))?;
        hasher.add_value(&(self.arrival.key.ok()?, request))?;
        Some(hasher.finish())
    }

    /// The order of the models is left out, so that reordering a route keeps its entries.
    fn begin<'m>(self, kind: &str, models: impl Iterator<Item = &'m ModelCandidate>) -> Option<KeyHasher> {
        let mut names: Vec<_> = models.map(|candidate| &candidate.model.name).collect();
        names.sort_unstable();
        let rule =
            self.call.applied_rule().map(|rule| (&rule.parameters, &rule.replica_tags, rule.min_quality));
        let rule = rule.filter(|(parameters, tags, quality)| {
            !parameters.is_empty() || !tags.is_empty() || quality.is_some()
        });
        let Generations { tenant, route, identity } = self.generations;
        let mut hasher = KeyHasher::new();
        let owner = (!base::mutant!(CacheKeyLacksTenant)).then_some(&self.caller.principal().tenant);
        hasher.add_value(&(kind, owner, identity, tenant, route, names, rule))?;
        if let Some(rule) = self.call.applied_rule().filter(|rule| !rule.target_parameters.is_empty()) {
            hasher.add_value(&rule.target_parameters)?;
        }
        // Only the provider can tell whether a client's credential is valid, and what its account may see.
        if let Some(credential) = self.caller.credential.as_deref() {
            hasher.add_value(credential)?;
        }
        hasher.add(&policy_digest(self.policy));
        Some(hasher)
    }
}

/// The digest of a request's parsed path and exact body, for [`KeyInputs::stale`].
///
/// `None` unless the call's route has `stale_if_error_s`. Takes `body`, so that its memory is free before the call waits.
pub async fn stale_digest(
    node: &NodeContext,
    request: &CallRequest,
    call: &ParsedCall,
    body: Bytes,
) -> Option<ShortDigest> {
    if !request.caller.snapshot().has_cached_routes() {
        return None;
    }
    request.caller.routes().find(call.model())?.stale_if_error()?;
    let target = &request.arrival.target;
    let mut hasher = KeyHasher::new();
    hasher.add(&[target.form.api as u8, target.form.framing as u8, target.verb.fingerprint_byte()]);
    hasher.add(target.model.as_bytes());
    let hash = node.host.compute_if_large(body.len(), move || {
        hasher.add(&body);
        hasher.finish()
    });
    hash.await.ok()?.first_chunk().copied().map(ShortDigest)
}

/// The digest of the settings that decide a model's responses; `None` if the model is not configured. Replicas are left
/// out, because placement and registration change them.
pub(super) fn model_version(snapshot: &ConfigSnapshot, name: &str) -> Option<Digest> {
    let catalog = snapshot.catalog();
    let model = catalog.models.get(name).or_else(|| Some(&snapshot.all_routes().model(name)?.model))?;
    let mut hasher = KeyHasher::new();
    let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
    hasher.add_value(&(
        (model.upstream_name(), &model.policy.registry.build_version, &model.policy.lora),
        (model.dialect, model.output_cap, &model.request, &model.mapping, &model.profile),
        provider.map(|provider| (&provider.base_url, &provider.request, &provider.profile)),
    ))?;
    Some(hasher.finish())
}

/// Whether the model still has the settings with which it responded.
pub(super) fn is_current(origin: &ResponseOrigin, snapshot: &ConfigSnapshot) -> bool {
    model_version(snapshot, origin.model.as_str())
        .is_some_and(|version| origin.model_version == Some(version))
}

/// Hashes each part with its length, so that no two lists of parts have the same bytes. The box keeps futures small.
struct KeyHasher(Box<blake3::Hasher>);

impl KeyHasher {
    fn new() -> Self {
        Self(Box::default())
    }

    fn add(&mut self, part: &[u8]) {
        self.0.update(&part.len().to_le_bytes());
        self.0.update(part);
    }

    fn add_value(&mut self, value: &impl Serialize) -> Option<()> {
        wire::codec::encode(value).ok().map(|bytes| self.add(&bytes))
    }

    fn finish(&self) -> Digest {
        self.0.finalize().into()
    }
}
