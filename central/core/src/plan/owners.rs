//! The rules between files and the objects that the admin API owns.

use std::collections::BTreeMap;

use wire::catalog::{Catalog, CatalogObject, Change, ObjectId, Owner};

use super::{FieldChange, PlanAction, PlanStep};
use crate::catalog::{CatalogProblem, IndexedCatalog, is_allowable_name};
use crate::yaml::accounts;

/// Maximum number of problems that a plan reports for objects that it leaves alone. A tenant may have 100,000 keys.
const MAX_STRANDED: usize = 20;

/// The part of `current` that pruning keeps.
pub(super) fn api_owned(current: &Catalog) -> Catalog {
    let mut kept =
        Catalog { epoch: current.epoch, api_owned: current.api_owned.clone(), ..Catalog::default() };
    for object in current.api_owned.keys().flat_map(with_parts).filter_map(|id| current.object(&id)) {
        kept.apply(Change::Put(object));
    }
    kept
}

/// An object's ID, and those of the budgets that store its fields.
pub(super) fn with_parts(id: &ObjectId) -> Vec<ObjectId> {
    let mut ids = vec![id.clone()];
    if let ObjectId::Provider(name) = id {
        ids.extend(accounts::budgets_of(name));
    }
    ids
}

/// Gives objects the owners that their files state.
pub(super) fn assign(next: &mut Catalog, stated: &BTreeMap<ObjectId, Option<Owner>>) {
    for (id, owner) in stated {
        if let Some(owner) = owner {
            next.apply(Change::set_owner(id.clone(), *owner));
        }
    }
}

/// Takes the names that no longer exist out of the allow-lists of the API's keys and apps, so that no tenant can keep a model
/// from being removed.
pub(super) fn unlist_retired_models(
    next: &mut Catalog,
    current: &Catalog,
    stated: &BTreeMap<ObjectId, Option<Owner>>,
) {
    if current.has_same_serving(next) {
        return;
    }
    for id in current.api_owned.keys().filter(|id| !stated.contains_key(*id)) {
        let Some(mut object) = next.object(id) else { continue };
        let listed = match &mut object {
            CatalogObject::Key(key) => key.models.as_mut(),
            CatalogObject::App(app) => {
                app.personal_keys.as_mut().map(|terms| &mut std::sync::Arc::make_mut(terms).models)
            }
            _other => None,
        };
        let Some(listed) = listed else { continue };
        let kept: Vec<_> = listed.iter().filter(|model| is_allowable_name(next, model)).cloned().collect();
        if kept.len() < listed.len() {
            *listed = crate::access::model_list(kept);
            next.apply(Change::Put(object));
        }
    }
}

/// The problems of `next`, and the changes that the files may not make.
pub(super) fn problems(
    current: &Catalog,
    next: &IndexedCatalog,
    stated: &BTreeMap<ObjectId, Option<Owner>>,
) -> Vec<CatalogProblem> {
    let is_stranded = |problem: &CatalogProblem| {
        current.owner(&problem.object) == Owner::Api && !stated.contains_key(&problem.object)
    };
    let (mut stranded, mut problems): (Vec<CatalogProblem>, Vec<CatalogProblem>) =
        next.problems().iter().cloned().partition(is_stranded);
    let more = stranded.len().saturating_sub(MAX_STRANDED);
    stranded.truncate(MAX_STRANDED);
    for problem in &mut stranded {
        problem.message.push_str(", or first delete this object, which the API owns and pruning keeps");
    }
    if let Some(last) = stranded.last_mut().filter(|_last| more > 0) {
        last.message = format!("{} (and {more} more such problems)", last.message);
    }
    problems.append(&mut stranded);
    problems.extend(stated.iter().filter_map(|(id, owner)| overwrite_problem(current, next, id, *owner)));
    problems
}

fn overwrite_problem(
    current: &Catalog,
    next: &Catalog,
    id: &ObjectId,
    stated: Option<Owner>,
) -> Option<CatalogProblem> {
    if current.owner(id) == Owner::Files || stated == Some(Owner::Files) {
        return None;
    }
    let hash = |catalog: &Catalog| match id {
        ObjectId::Key(name) => catalog.keys.get(name).map(|key| key.hash),
        _other => None,
    };
    let (field, message) = if hash(current) != hash(next) {
        ("secret", "replace its secret with `portolan keys rotate`, or take it over with `owner: files`")
    } else if stated.is_none() && with_parts(id).iter().any(|id| current.object(id) != next.object(id)) {
        ("name", "remove it from the file, take it over with `owner: files`, or change it with `owner: api`")
    } else {
        return None;
    };
    let message = format!("the API owns {id}; {message}");
    Some(CatalogProblem { object: id.clone(), field: field.to_owned(), message })
}

/// Whether a change has a step of its own. A new owner of a changed object is a field in that object's step.
pub(super) fn has_step(change: &Change, current: &Catalog, next: &Catalog) -> bool {
    !matches!(change, Change::SetOwner(_)) || current.object(&change.id()) == next.object(&change.id())
}

/// The step of an object of which only the owner changes.
pub(super) fn step(id: &ObjectId, current: &Catalog, next: &Catalog) -> PlanStep {
    let fields = field(id, current, next).into_iter().collect();
    PlanStep { action: PlanAction::Change, object: id.to_string(), fields, warnings: Vec::new() }
}

/// The change of an object's owner, if there is one.
pub(super) fn field(id: &ObjectId, current: &Catalog, next: &Catalog) -> Option<FieldChange> {
    let before = current.owner(id);
    let after = next.owner(id);
    (before != after).then(|| FieldChange {
        field: "owner".to_owned(),
        before: current.object(id).map(|_existing| before.as_str().to_owned()),
        after: Some(after.as_str().to_owned()),
    })
}
