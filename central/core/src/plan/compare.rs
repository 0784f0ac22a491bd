//! The difference between two configurations that were or could be in force, for an epoch's history.

use serde::{Deserialize, Serialize};
use wire::catalog::{Catalog, Change};

use super::{PlanAction, PlanStep, fields, owners};

/// The most objects that a [`CatalogDiff`] lists.
const MAX_STEPS: usize = 200;

/// The objects that differ between two configurations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CatalogDiff {
    /// The first 200 objects, removals first, without warnings. A change without fields concerns what no file sets,
    /// such as a rollout or a placed replica.
    pub steps: Vec<PlanStep>,
    /// The number of further objects.
    pub omitted: usize,
}

impl CatalogDiff {
    /// The changes that lead from `before` to `after`.
    pub fn between(before: &Catalog, after: &Catalog) -> Self {
        let mut changes = before.changes_to(after);
        changes.retain(|change| owners::has_step(change, before, after));
        let step = |change: &Change| {
            let id = change.id();
            let old = before.object(&id);
            let new = after.object(&id);
            let mut changed = fields(old.as_ref(), new.as_ref());
            changed.extend(owners::field(&id, before, after).filter(|_owner| new.is_some()));
            let action = match (old, new) {
                (None, _) => PlanAction::Add,
                (Some(_), Some(_)) => PlanAction::Change,
                (Some(_), None) => PlanAction::Remove,
            };
            PlanStep { action, object: id.to_string(), fields: changed, warnings: Vec::new() }
        };
        Self {
            steps: changes.iter().take(MAX_STEPS).map(step).collect(),
            omitted: changes.len().saturating_sub(MAX_STEPS),
        }
    }
}
