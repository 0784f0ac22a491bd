//! Warnings about external guards and content logs that would not work as configured.

use std::collections::BTreeSet;

use base::RegionName;
use wire::catalog::guardrail::{GuardApi, GuardEndpoint};
use wire::catalog::{Catalog, CatalogObject, Guardrail};

use super::warnings::list_names;

/// The categories of OpenAI's moderation models, without their subcategories.
const CATEGORIES: [&str; 6] = ["harassment", "hate", "illicit", "self-harm", "sexual", "violence"];

/// The warnings for a new or changed object. `regions` are those with an edge.
pub(super) fn warnings(
    object: &CatalogObject,
    next: &Catalog,
    regions: &BTreeSet<RegionName>,
) -> Vec<String> {
    match object {
        CatalogObject::Guardrail(guardrail) => {
            unreachable(guardrail, next, regions).into_iter().chain(moderation(guardrail, next)).collect()
        }
        CatalogObject::Provider(provider) => {
            let endpoint = GuardEndpoint::Provider(provider.name.clone());
            let uses_it =
                |one: &&Guardrail| one.external().is_some_and(|guard| guard.endpoints.contains(&endpoint));
            next.guardrails
                .values()
                .filter(uses_it)
                .filter_map(|one| unreachable(one, next, regions))
                .collect()
        }
        CatalogObject::Tenant(tenant) if !regions.is_empty() => {
            let named = tenant.policy.content_log.iter().flat_map(|log| &log.regions);
            let absent = named.filter(|region| !regions.contains(*region));
            absent.map(|region| format!("`content_log` names {region}, where no edge runs")).collect()
        }
        _other => Vec::new(),
    }
}

fn unreachable(guardrail: &Guardrail, next: &Catalog, regions: &BTreeSet<RegionName>) -> Option<String> {
    let endpoints = &guardrail.external().filter(|guard| !guard.endpoints.is_empty())?.endpoints;
    let can_call = |region: &RegionName| {
        endpoints.iter().any(|endpoint| match endpoint {
            GuardEndpoint::Url { .. } => true,
            GuardEndpoint::Provider(name) => {
                next.providers.get(name).is_some_and(|one| one.direct.contains(region))
            }
        })
    };
    let mut excluded = regions.iter().filter(|region| !can_call(region)).map(RegionName::as_str).peekable();
    excluded.peek()?;
    let excluded = list_names("region", excluded);
    let name = &guardrail.name;
    Some(format!("edges in {excluded} cannot call guardrail {name}; add them to its provider's `direct`"))
}

fn moderation(guardrail: &Guardrail, next: &Catalog) -> Vec<String> {
    let Some(GuardApi::Moderation { model, thresholds_per_mille }) =
        guardrail.external().map(|guard| &guard.api)
    else {
        return Vec::new();
    };
    let unpriced = next.models.get(model).filter(|model| model.price.is_none()).map(|_unpriced| {
        format!("model {model} has no `price`, so every check fails under a strict budget in usd; a price of 0 suffices")
    });
    let is_unknown = |name: &&String| !CATEGORIES.contains(&name.split('/').next().unwrap_or_default());
    let unknown = thresholds_per_mille.keys().filter(is_unknown).map(|name| {
        format!("`thresholds` names {name}, which is not a category of OpenAI; every check fails unless the model scores it")
    });
    unpriced.into_iter().chain(unknown).collect()
}
