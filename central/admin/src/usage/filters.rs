//! Finds the mistyped names among the filters of a query that matched nothing.

use std::collections::BTreeSet;

use central_api::UnknownFilter;
use central_core::ReplicatedState;
use central_core::access::{self, Reach};
use central_services::usage::{Freshness, UsageError};
use settings::redact;
use usage_store::Dimension;
use wire::catalog::Catalog;

use super::UsageParams;
use crate::AdminState;
use crate::http::error::AdminError;

/// Returns the filters whose value is neither configured nor recorded. A deleted object's name stays valid while its
/// usage is retained. Only names within `reach` count as known, and are suggested.
pub(super) async fn unknown(
    admin: &AdminState,
    reach: &Reach,
    filters: Vec<(Dimension, String)>,
) -> Result<Vec<UnknownFilter>, AdminError> {
    let mut unknown = Vec::new();
    for (dimension, value) in filters.into_iter().filter(|(_dimension, value)| !value.is_empty()) {
        let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
        let reach = reach.clone();
        let visible = UsageParams::default().within(&reach, &catalog).filter;
        let listing = admin.host.compute(move || configured(&access::view(&reach, &catalog), dimension));
        let Some(mut known) = listing.await.map_err(|_gone| UsageError::Stopping)? else { continue };
        if !known.contains(&value) {
            let usage = admin.usage.queries(&admin.consensus, Freshness::Partial);
            known.append(&mut usage.values(dimension, visible).await?);
        }
        let checking = admin.host.compute(move || check(&known, dimension, &value));
        unknown.extend(checking.await.map_err(|_gone| UsageError::Stopping)?);
    }
    Ok(unknown)
}

fn check(known: &BTreeSet<String>, dimension: Dimension, value: &str) -> Option<UnknownFilter> {
    (!known.contains(value)).then(|| {
        let known: Vec<_> = known.iter().map(String::as_str).collect();
        let suggestion = settings::nearest(value, &known).map(str::to_owned);
        // A key's secret is easily given in place of its name.
        UnknownFilter { dimension, value: redact(value), suggestion }
    })
}

/// The values that a dimension can have without any usage; `None` if they are not a known set.
fn configured(catalog: &Catalog, dimension: Dimension) -> Option<BTreeSet<String>> {
    let models = || catalog.models.values().map(|model| model.name.to_string());
    Some(match dimension {
        Dimension::Tenant => {
            let tenants = catalog.tenants.values().map(|tenant| tenant.name.to_string());
            tenants.chain([base::TenantName::mesh().to_string()]).collect()
        }
        Dimension::App => catalog.apps.values().map(|app| app.name.to_string()).collect(),
        Dimension::Key => catalog.keys.values().map(|key| key.name.to_string()).collect(),
        Dimension::Provider => catalog.providers.values().map(|provider| provider.name.to_string()).collect(),
        Dimension::Model => models().collect(),
        Dimension::RequestedModel => {
            let routes = catalog.routes.values().flat_map(|route| route.aliases.iter().chain([&route.name]));
            let others = routes.chain(catalog.groups.values().map(|group| &group.name));
            models().chain(others.map(ToString::to_string)).collect()
        }
        Dimension::Rollout => {
            let rollouts = catalog.models.values().flat_map(|model| &model.policy.rollouts);
            rollouts.map(|rollout| rollout.name.to_string()).collect()
        }
        other => other.fixed_values()?.into_iter().map(str::to_owned).collect(),
    })
}
