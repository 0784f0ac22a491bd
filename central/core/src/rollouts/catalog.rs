//! Rollouts in the catalog. Files and old epochs do not know them, so each change takes them over from the current
//! configuration.

use std::sync::Arc;

use base::ModelName;
use wire::catalog::rollout::CanaryRollout;
use wire::catalog::{Catalog, Model, ObjectId, Operation};

use super::RolloutSpec;
use crate::catalog::CatalogProblem;

/// The running and promoted rollouts, each with its baseline.
pub fn live(catalog: &Catalog) -> impl Iterator<Item = (&ModelName, &Arc<CanaryRollout>)> {
    catalog
        .models
        .values()
        .flat_map(|model| model.policy.rollouts.iter().map(|rollout| (&model.name, rollout)))
}

/// Gives `next` the rollouts of `current`, except those that cannot go on in it or that `is_kept` rejects.
pub(crate) fn carry_over(next: &mut Catalog, current: &Catalog, is_kept: impl Fn(&CanaryRollout) -> bool) {
    let has_rollouts = |model: &&Model| !model.policy.rollouts.is_empty();
    let affected = next.models.values().chain(current.models.values()).filter(has_rollouts);
    for name in affected.map(|model| model.name.clone()).collect::<Vec<_>>() {
        let before = current.models.get(&name).into_iter().flat_map(|model| &model.policy.rollouts);
        let kept = before.filter(|rollout| is_kept(rollout) && obstacle(next, &name, rollout).is_none());
        let kept = kept.cloned().collect();
        replace_all(next, &name, kept);
    }
}

/// Replaces the rollout with this `seed` by `rollout`, or adds that.
pub(crate) fn publish(
    catalog: &mut Catalog,
    baseline: &ModelName,
    seed: u64,
    rollout: Option<CanaryRollout>,
) {
    let before = catalog.models.get(baseline).into_iter().flat_map(|model| &model.policy.rollouts);
    let mut rollouts: Vec<_> =
        before.filter(|one| one.seed != seed).cloned().chain(rollout.map(Arc::new)).collect();
    rollouts.sort_by(|one, other| one.name.cmp(&other.name));
    replace_all(catalog, baseline, rollouts);
}

fn replace_all(catalog: &mut Catalog, baseline: &ModelName, rollouts: Vec<Arc<CanaryRollout>>) {
    if catalog.models.get(baseline).is_some_and(|model| model.policy.rollouts != rollouts)
        && let Some(model) = catalog.models.get_mut(baseline)
    {
        Arc::make_mut(&mut model.policy).rollouts = rollouts;
    }
}

/// The reasons to refuse a change from `current` to `next`. A promoted rollout may lose its baseline, which finishes it.
pub(crate) fn problems(current: &Catalog, next: &Catalog) -> Vec<CatalogProblem> {
    let problem = |(baseline, rollout): (&ModelName, &Arc<CanaryRollout>)| {
        let (object, what) =
            obstacle(next, baseline, rollout).filter(|_| !is_finished(next, baseline, rollout))?;
        let name = &rollout.name;
        let fix = if rollout.is_promoted || is_used(next, baseline, rollout.scope.as_ref()) {
            format!("`portolan routes rollout abort {name}`")
        } else {
            format!("`portolan routes rollout promote {name}` or `portolan routes rollout abort {name}`")
        };
        let message = format!("after this change {what}, which rollout {name} needs; first run {fix}");
        Some(CatalogProblem { object, field: "name".to_owned(), message })
    };
    live(current).filter_map(problem).collect()
}

/// One line for each rollout because of which `next` routes otherwise than its files say, or which it finishes.
pub(crate) fn notes(current: &Catalog, next: &Catalog) -> Vec<String> {
    let note = |(baseline, rollout): (&ModelName, &Arc<CanaryRollout>)| {
        let CanaryRollout { name, canary, scope, .. } = &**rollout;
        let place = scope.as_ref().map(|scope| format!(" in {scope}")).unwrap_or_default();
        if is_finished(next, baseline, rollout) {
            format!("this finishes rollout {name}: {baseline} is no longer used{place}")
        } else if rollout.is_promoted {
            format!(
                "rollout {name} is promoted: {canary} serves in place of {baseline}{place}; {}",
                finishing(baseline, rollout)
            )
        } else {
            format!("rollout {name} is running: {canary} serves some users in place of {baseline}{place}")
        }
    };
    live(current).map(note).collect()
}

/// The edit of the files that finishes a promoted rollout.
pub fn finishing(baseline: &ModelName, CanaryRollout { canary, scope, .. }: &CanaryRollout) -> String {
    match scope {
        Some(scope) => format!("to finish, replace {baseline} with {canary} in {scope} and apply"),
        None => format!("to finish, replace {baseline} with {canary} in the files and delete {baseline}"),
    }
}

/// Whether `catalog` no longer uses the baseline of a promoted rollout.
pub(crate) fn is_finished(catalog: &Catalog, baseline: &ModelName, rollout: &CanaryRollout) -> bool {
    rollout.is_promoted && !is_used(catalog, baseline, rollout.scope.as_ref())
}

/// The reason why a rollout cannot begin in `catalog`, with the fix.
pub fn start_error(catalog: &Catalog, spec: &RolloutSpec) -> Option<String> {
    let RolloutSpec { baseline, canary, scope, .. } = spec;
    for (field, name) in [("baseline", baseline), ("canary", canary)] {
        let Some(model) = catalog.models.get(name).filter(|_| !name.is_pattern()) else {
            return Some(format!(
                "{field}: {name} is not a single model; `portolan config show models` lists them"
            ));
        };
        if model.policy.passthrough.is_some() {
            return Some(format!(
                "{field}: {name} is a passthrough route, and rollouts apply only to models"
            ));
        }
        if model.policy.mcp.is_some() {
            return Some(format!("{field}: {name} is an MCP server, and rollouts apply only to models"));
        }
        if let Some(why) = model.not_live() {
            return Some(format!("{field}: {name} {}, so it takes no requests", why.describe()));
        }
    }
    if baseline == canary {
        return Some("canary: must differ from the baseline".to_owned());
    }
    if let Some(tenant) = spec.tenants.iter().find(|tenant| !catalog.tenants.contains_key(*tenant)) {
        return Some(format!("tenants: there is no tenant {tenant}"));
    }
    if let Some(scope) = scope.as_ref().filter(|_| !is_used(catalog, baseline, scope.as_ref())) {
        return Some(format!("on: {scope} is not a group or route that uses {baseline}"));
    }
    let overlaps = |(other_baseline, other): &(&ModelName, &Arc<CanaryRollout>)| {
        let is_chained = other.canary == *baseline || *other_baseline == canary;
        is_chained
            || (*other_baseline == baseline && scopes_overlap(catalog, scope.as_ref(), other.scope.as_ref()))
    };
    if let Some((other_baseline, other)) = live(catalog).find(overlaps) {
        let CanaryRollout { name, canary, .. } = &**other;
        return Some(format!(
            "rollout {name} already replaces {other_baseline} with {canary}; finish or abort it first"
        ));
    }
    mismatch(catalog.models.get(baseline)?, catalog.models.get(canary)?).map(|what| format!("canary: {what}"))
}

/// The object that keeps a rollout from going on in `catalog`, and the reason.
fn obstacle(catalog: &Catalog, baseline: &ModelName, rollout: &CanaryRollout) -> Option<(ObjectId, String)> {
    let gone = |name: &ModelName| Some((ObjectId::Model(name.clone()), format!("there is no model {name}")));
    let Some(canary) = catalog.models.get(&rollout.canary) else { return gone(&rollout.canary) };
    let Some(model) = catalog.models.get(baseline) else { return gone(baseline) };
    if let Some(scope) = rollout.scope.clone().filter(|scope| !is_used(catalog, baseline, Some(scope))) {
        let what = format!("{scope} does not use {baseline}");
        let id =
            if catalog.groups.contains_key(&scope) { ObjectId::Group(scope) } else { ObjectId::Route(scope) };
        return Some((id, what));
    }
    mismatch(model, canary).map(|what| (ObjectId::Model(canary.name.clone()), what))
}

/// The reason why `canary` cannot stand in for `baseline`.
fn mismatch(baseline: &Model, canary: &Model) -> Option<String> {
    let is_common =
        |operation| baseline.operations.contains(operation) && canary.operations.contains(operation);
    let old = &baseline.name;
    let new = &canary.name;
    if !baseline.operations.iter().any(is_common) {
        return Some(format!("{new} has no operation in common with {old}"));
    }
    (is_common(&Operation::Embeddings) && baseline.embedding_space() != canary.embedding_space()).then(|| {
        format!("{new} lacks the embedding space of {old} (if their vectors are comparable, give both the same `embedding_space`)")
    })
}

/// Whether a request for `scope` can reach the model; without a scope, whether the model exists.
fn is_used(catalog: &Catalog, model: &ModelName, scope: Option<&ModelName>) -> bool {
    let has = |group: &ModelName| catalog.groups.get(group).is_some_and(|group| group.models.contains(model));
    catalog.models.contains_key(model)
        && scope.is_none_or(|scope| {
            has(scope) || targets(catalog, scope).iter().any(|one| *one == model || has(one))
        })
}

/// The targets of a route and of its rules.
fn targets<'a>(catalog: &'a Catalog, route: &ModelName) -> Vec<&'a ModelName> {
    let Some(route) = catalog.routes.get(route) else { return Vec::new() };
    let of_rules = route.policy.rules.with_paths().into_iter().flat_map(|(_path, rule)| &rule.targets);
    route.targets.iter().chain(of_rules).map(|target| &target.model).collect()
}

fn scopes_overlap(catalog: &Catalog, one: Option<&ModelName>, other: Option<&ModelName>) -> bool {
    one.zip(other).is_none_or(|(one, other)| {
        one == other || targets(catalog, one).contains(&other) || targets(catalog, other).contains(&one)
    })
}
