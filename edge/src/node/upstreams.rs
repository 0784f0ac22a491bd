//! The upstreams that this edge calls itself: its region's replicas, and providers that name the region in `direct`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{ModelName, Name, RegionName};
use edge_route::convert::probe;
use egress::{Credential, LoraAdapters, ParseOriginError, Upstream};
use wire::catalog::{Auth, Catalog, DEFAULT_KEY, Model, Provider, Replica};
use wire::credentials::{CredentialSet, UpstreamId};
use wire::regions::Latch;

use super::discovery::ReplicaDiscovery;

/// The providers that edges of `home` call directly. One whose credentials have not all arrived is left to central's relay.
pub(super) fn providers(catalog: &Catalog, home: &RegionName, credentials: &CredentialSet) -> Vec<Upstream> {
    let upstreams = |provider: &Provider| {
        let id = UpstreamId::Provider(provider.name.clone());
        let issued = credentials.get(&id, &provider.base_url, &provider.auth)?;
        let is_usable = issued.keys.values().all(|key| key.secret.is_some())
            && (provider.keys.is_empty()
                || provider.keys.iter().any(|key| issued.keys.contains_key(&key.name)));
        is_usable.then(|| {
            egress::provider_upstreams(catalog, provider, |key| {
                issued.secret(key.as_str()).map(str::to_owned)
            })
        })
    };
    catalog
        .providers
        .values()
        .filter(|provider| provider.direct.contains(home))
        .filter_map(upstreams)
        .flatten()
        .collect()
}

/// Every replica of `home` that is not latched. One with an invalid URL is skipped and logged; one that needs a
/// credential is skipped until that arrives.
pub(super) fn replicas(
    catalog: &Catalog,
    home: &RegionName,
    latches: &BTreeSet<Latch>,
    credentials: &CredentialSet,
    discovery: &ReplicaDiscovery,
) -> Vec<Upstream> {
    let mut all = Vec::new();
    let mut adapters = adapters_by_base(catalog);
    for model in catalog.models.values().filter(|model| model.replicas.iter().any(|one| one.region == *home))
    {
        let check = probe::basic_check(model);
        let adapters = Arc::new(adapters.remove(&model.name).unwrap_or_default());
        let is_latched = |name: &Name| {
            latches.iter().any(|latch| latch.model == model.name && latch.replica.as_ref() == Some(name))
        };
        for replica in model.replicas.iter().filter(|one| one.region == *home && !is_latched(&one.name)) {
            let Some(upstream) = authenticated(model, replica, credentials) else { continue };
            let upstream =
                Upstream { basic_check: check.clone(), lora_adapters: Arc::clone(&adapters), ..upstream };
            let before = all.len();
            all.extend(discovery.endpoints(replica).iter().filter_map(|endpoint| {
                let Replica { name, policy, .. } =
                    replica.at_endpoint(&model.name, endpoint).filter(|one| !is_latched(&one.name))?;
                Some(Upstream {
                    name,
                    policy,
                    origin: upstream.origin.at_address(endpoint.address)?,
                    ..upstream.clone()
                })
            }));
            // A name without addresses stays as one unreachable replica, so that the region reports the model as down.
            if all.len() == before {
                all.push(upstream);
            }
        }
    }
    all
}

fn authenticated(model: &Model, replica: &Replica, credentials: &CredentialSet) -> Option<Upstream> {
    let upstream = replica_upstream(model, replica);
    if let Err(error) = &upstream {
        tracing::warn!(model = %model.name, replica = %replica.name, %error, "a replica's URL cannot be used");
    }
    with_credential(upstream.ok()?, model, replica, credentials)
}

/// Adds the replica's credential to its upstream. `None` if the replica needs one that has not arrived. A placed replica
/// need not be in the configuration yet.
pub(crate) fn with_credential(
    upstream: Upstream,
    model: &Model,
    replica: &Replica,
    credentials: &CredentialSet,
) -> Option<Upstream> {
    if !replica.authenticated {
        return Some(upstream);
    }
    let issued = if replica.is_placed() {
        credentials.get(&UpstreamId::Placement(model.name.clone()), "", &Auth::Dialect)
    } else {
        credentials.get(
            &UpstreamId::Replica(model.name.clone(), replica.name.clone()),
            &replica.url,
            &Auth::Dialect,
        )
    };
    let secret = issued?.secret(DEFAULT_KEY)?;
    Some(Upstream { credential: Some(Credential::new(Auth::Dialect, secret)), ..upstream })
}

fn adapters_by_base(catalog: &Catalog) -> BTreeMap<&ModelName, LoraAdapters> {
    let mut by_base = BTreeMap::<_, LoraAdapters>::new();
    for model in catalog.models.values() {
        if let Some(lora) = &model.policy.lora {
            by_base
                .entry(&lora.base)
                .or_default()
                .insert(model.upstream_name().to_owned(), lora.path.clone());
        }
    }
    by_base
}

pub(crate) fn replica_upstream(model: &Model, replica: &Replica) -> Result<Upstream, ParseOriginError> {
    egress::replica_upstream(model, replica, probe(model))
}
