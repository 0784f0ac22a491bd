//! The upstreams that this edge calls itself: its region's replicas, and providers that name the region in `direct`.

use std::collections::BTreeSet;

use base::RegionName;
use egress::{Credential, ParseOriginError, Upstream};
use wire::catalog::{Auth, Catalog, DEFAULT_KEY, Model, Provider, Replica};
use wire::credentials::{CredentialSet, UpstreamId};
use wire::regions::Latch;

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
) -> Vec<Upstream> {
    let replicas =
        catalog.models.values().flat_map(|model| model.replicas.iter().map(move |replica| (model, replica)));
    let is_latched = |model: &Model, replica: &Replica| {
        latches.iter().any(|latch| latch.model == model.name && latch.replica.as_ref() == Some(&replica.name))
    };
    let usable = |(model, replica): (&Model, &Replica)| {
        let upstream = replica_upstream(model, replica);
        if let Err(error) = &upstream {
            tracing::warn!(model = %model.name, replica = %replica.name, %error, "a replica's URL cannot be used");
        }
        if !*replica.authenticated {
            return upstream.ok();
        }
        let id = UpstreamId::Replica(model.name.clone(), replica.name.clone());
        let secret = credentials.get(&id, &replica.url, &Auth::Dialect)?.secret(DEFAULT_KEY)?;
        Some(Upstream { credential: Some(Credential::new(Auth::Dialect, secret)), ..upstream.ok()? })
    };
    replicas
        .filter(|(model, replica)| replica.region == *home && !is_latched(model, replica))
        .filter_map(usable)
        .collect()
}

pub(crate) fn replica_upstream(model: &Model, replica: &Replica) -> Result<Upstream, ParseOriginError> {
    egress::replica_upstream(model, replica, crate::pipeline::convert::probe(model))
}
