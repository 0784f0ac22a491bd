//! Builds the upstreams of a provider, for both central's relay and edges that call a provider directly.

use std::sync::Arc;

use base::Name;
use dialect::ApiAdapter;
use upstream::{KeySettings, UpstreamLimits};
use wire::call::ServeAt;
use wire::catalog::{Catalog, DEFAULT_KEY, Model, Provider, ProviderKey, ServingPolicy};

use crate::call::mcp;
use crate::{Credential, Origin, Upstream, UpstreamKey};

/// Returns one upstream per model of `provider`. `secret` looks up a key's secret; keys without one are skipped.
pub fn provider_upstreams(
    catalog: &Catalog,
    provider: &Provider,
    secret: impl Fn(&Name) -> Option<String>,
) -> Vec<Upstream> {
    let origin = match mcp::split_query(&provider.base_url).0.parse::<Origin>() {
        Ok(origin) => origin.with_proxy(provider.network.proxy.clone()),
        Err(error) => {
            tracing::error!(provider = %provider.name, %error, "ignoring a provider with an invalid base URL");
            return Vec::new();
        }
    };
    // A credential without a secret marks the upstreams that take their clients' own.
    let credential = provider.auth.is_client().then(|| Credential::new(provider.auth.clone(), ""));
    let keys = if credential.is_some() { Vec::new() } else { keys(provider, secret) };
    let served = catalog.models.values().filter(|model| model.provider.as_ref() == Some(&provider.name));
    served
        .map(|model| Upstream {
            at: ServeAt::Provider,
            model: model.name.clone(),
            name: provider.name.clone(),
            dialect: model.dialect,
            adapter: ApiAdapter::for_dialect(model.dialect, model.mapping.as_ref()),
            request: mcp::keep_whole_url(
                model.request.merged_over(&provider.request),
                model.dialect,
                &provider.base_url,
            ),
            schema: Arc::clone(&model.schema),
            tokens_per_s: crate::replica::audio_tokens_per_s(model),
            upstream_model: model.upstream_name().to_owned(),
            origin: origin.clone(),
            keys: keys.clone(),
            credential: credential.clone(),
            limits: UpstreamLimits::default(),
            region: provider.region.clone(),
            // A health check would cost money that no budget covers.
            probe: None,
            basic_check: None,
            lora_adapters: Arc::default(),
            serving: Arc::new(serving(catalog, model, provider)),
            policy: Arc::default(),
            queue: model.policy.queue,
            profile: model.profile_at(provider),
        })
        .collect()
}

/// Only the salt is set. A provider that is no hosted service of the model catalogue may be an engine. A single tenant
/// needs no salt there: what it leaves in the cache matches no later request with one.
fn serving(catalog: &Catalog, model: &Model, provider: &Provider) -> ServingPolicy {
    let is_hosted = !matches!(provider.policy.catalogue.as_deref(), None | Some("none" | "self-hosted"));
    let is_engine = model.resolved_traits(Some(provider)).engine().is_some();
    let needs_salt = is_engine || (!is_hosted && catalog.has_several_tenants());
    let cache_salt = model.serving.cache_salt.or_else(|| (!needs_salt).then_some(false));
    ServingPolicy { cache_salt, ..ServingPolicy::default() }
}

/// The provider's keys that have a secret. A single unnamed credential, or a cloud identity, is one key
/// without limits.
fn keys(provider: &Provider, secret: impl Fn(&Name) -> Option<String>) -> Vec<UpstreamKey> {
    let key = |settings: KeySettings| {
        let secret = if provider.auth.is_identity() { String::new() } else { secret(&settings.name)? };
        let credential = Credential::new(provider.auth.clone(), &secret);
        Some(UpstreamKey { settings, credential })
    };
    if provider.keys.is_empty() {
        let name = DEFAULT_KEY.parse().ok();
        return name
            .and_then(|name| key(KeySettings { name, weight: 1, limits: UpstreamLimits::default() }))
            .into_iter()
            .collect();
    }
    let settings = |config: &ProviderKey| KeySettings {
        name: config.name.clone(),
        weight: config.weight,
        limits: config.limits(),
    };
    provider.keys.iter().filter_map(|config| key(settings(config))).collect()
}
