//! The quality ratings that a rule's `min_quality` is compared with.

use base::ModelName;
use wire::catalog::{Catalog, ModelRating, RouteTarget};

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
            let own = catalog.models.get(name).and_then(|model| model.policy.registry.quality);
            (name, in_group.or(own).or_else(|| scoring.map(|_scored| ModelRating::default().quality)))
        })
    })
}
