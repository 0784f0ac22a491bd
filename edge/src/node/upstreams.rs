//! The replicas of this region, as the configuration in force names them, for whatever talks to them.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::RegionName;
use egress::{Adapter, BadOrigin, Terms, Upstream};
use wire::call::ServeAt;
use wire::catalog::{Catalog, Model, Replica};
use wire::regions::Latch;

/// Every replica of `home` that is not latched. One whose URL cannot be used is left out and told.
pub(super) fn of(catalog: &Catalog, home: &RegionName, latches: &BTreeSet<Latch>) -> Vec<Upstream> {
    let replicas =
        catalog.models.values().flat_map(|model| model.replicas.iter().map(move |replica| (model, replica)));
    let is_latched = |model: &Model, replica: &Replica| {
        latches.iter().any(|latch| latch.model == model.name && latch.replica.as_ref() == Some(&replica.name))
    };
    let usable = |(model, replica): (&Model, &Replica)| {
        let upstream = one(model, replica);
        if let Err(error) = &upstream {
            tracing::warn!(model = %model.name, replica = %replica.name, %error, "a replica's URL cannot be used");
        }
        upstream.ok()
    };
    replicas
        .filter(|(model, replica)| replica.region == *home && !is_latched(model, replica))
        .filter_map(usable)
        .collect()
}

pub(crate) fn one(model: &Model, replica: &Replica) -> Result<Upstream, BadOrigin> {
    Ok(Upstream {
        at: ServeAt::Replicas,
        model: model.name.clone(),
        name: replica.name.clone(),
        dialect: model.dialect,
        adapter: Adapter::of(model.dialect, model.mapping.as_ref()),
        request: (*model.request).clone(),
        schema: Arc::clone(&model.schema),
        tokens_per_s: model.audio.and_then(|audio| audio.tokens_per_s),
        upstream_model: model.upstream_name().to_owned(),
        origin: replica.url.parse()?,
        region: Some(replica.region.clone()),
        serving: Arc::clone(&model.serving),
        probe: crate::convert::probe(model),
        keys: Vec::new(),
        terms: Terms {
            concurrency: replica.concurrency,
            requests_per_s: replica.requests_per_s,
            requests_per_min: replica.requests_per_min,
            tokens_per_min: replica.tokens_per_min,
        },
    })
}
