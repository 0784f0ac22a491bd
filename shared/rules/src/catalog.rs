//! The settings outside a route that its rules depend on. Edges and `plan` must read them alike.

use std::borrow::Cow;

use base::ModelName;
use wire::catalog::policy::CallerPolicy;
use wire::catalog::{Catalog, Key, Model, ModelRating, Route, RouteTarget};

/// The policies of a key, its app and its tenant. The first that sets a label or the environment decides.
pub fn caller_policies<'a>(catalog: &'a Catalog, key: &'a Key) -> [Option<&'a CallerPolicy>; 3] {
    let app = catalog.apps.get(&(key.tenant.clone(), key.app.clone()));
    [
        key.policy.as_deref(),
        app.and_then(|app| app.policy.as_deref()),
        catalog.tenants.get(&key.tenant).map(|tenant| &tenant.policy.caller),
    ]
}

/// Each model of `targets`, in order, with its quality: its rating in the scored group that contains it, or else its
/// own. `None` if it has neither.
pub fn rated_models<'a>(
    catalog: &'a Catalog,
    targets: &'a [RouteTarget],
) -> impl Iterator<Item = (&'a ModelName, Option<u8>)> {
    targets.iter().flat_map(move |target| {
        let group = catalog.groups.get(&target.model);
        let scoring = group.and_then(|group| group.scoring.as_deref());
        let models = group.map_or_else(|| std::slice::from_ref(&target.model), |group| &group.models);
        models.iter().map(move |name| {
            let in_group = scoring.and_then(|scoring| scoring.ratings.get(name)).map(|rating| rating.quality);
            let own = catalog.find_model(name.as_str()).and_then(|model| model.policy.registry.quality);
            (name, in_group.or(own).or_else(|| scoring.map(|_scored| ModelRating::default().quality)))
        })
    })
}

/// The model that `route` wraps: it has the route's name and is among its targets, so clients know it only by the route.
pub fn wrapped_model<'a>(catalog: &'a Catalog, route: &Route) -> Option<Cow<'a, Model>> {
    let is_target = || rated_models(catalog, &route.targets).any(|(name, _quality)| *name == route.name);
    is_target().then(|| catalog.find_model(route.name.as_str())).flatten()
}
