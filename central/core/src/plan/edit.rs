//! Changes to named objects without a file: deleting them, and setting single fields.

mod document;

use std::collections::{BTreeMap, BTreeSet};

use settings::{SettingError, redact};
use wire::catalog::{Catalog, Change, ObjectId, ObjectKind, Owner};

use super::{ChangePlan, PlanContext, ResolvedChange};
use crate::catalog::references;
use crate::collect::CollectOrdered as _;
use crate::rollouts;
use crate::yaml::{self, SourceFile, accounts};
pub use document::Assignment;
use document::DocumentNode;

/// Maximum number of dependents that an error lists for one object.
const MAX_LISTED_DEPENDENTS: usize = 50;

/// A kind and a name select no single object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// The kind is unknown, or the name is ambiguous.
    #[error("{0}")]
    Invalid(String),
    /// No object has the name.
    #[error("{0}")]
    NotFound(String),
}

/// Finds objects by their kind, singular or plural, and their names. An app is `TENANT/APP`, or `APP` if that is unique.
///
/// # Errors
/// [`LookupError`] for the first name that selects no single object.
pub fn find(catalog: &Catalog, kind: &str, names: &[String]) -> Result<BTreeSet<ObjectId>, LookupError> {
    let singular = kind.trim_suffix('s');
    let kinds = ObjectKind::ALL.map(ObjectKind::as_str);
    if !kinds.contains(&singular) {
        let message = format!("unknown object kind {:?}; expected one of {}", redact(kind), kinds.join(", "));
        return Err(LookupError::Invalid(message));
    }
    let prefix = format!("{singular} ");
    let named = |id: ObjectId| Some((id.to_string().strip_prefix(&prefix)?.to_owned(), id));
    let of_wildcards = catalog.wildcard_references().into_iter().filter(|name| catalog.has_target(name));
    let all = catalog
        .objects()
        .filter(|one| !accounts::is_limit(one))
        .map(|one| one.id())
        .chain(of_wildcards.map(|name| ObjectId::Model(name.clone())))
        .filter_map(named)
        .collect_map();
    names.iter().map(|name| find_one(&all, singular, name)).collect()
}

fn find_one(all: &BTreeMap<String, ObjectId>, kind: &str, name: &str) -> Result<ObjectId, LookupError> {
    if let Some(id) = all.get(name) {
        return Ok(id.clone());
    }
    let mut apps =
        all.iter().filter(|(_name, id)| matches!(id, ObjectId::App(_, app) if app.as_str() == name));
    match (apps.next(), apps.next()) {
        (Some((_name, id)), None) => Ok(id.clone()),
        (Some((first, _)), Some((second, _))) => Err(LookupError::Invalid(format!(
            "several tenants have an app {name}; name one, such as {first} or {second}"
        ))),
        (None, _) => {
            let known: Vec<_> = all.keys().map(String::as_str).collect();
            let hint = settings::nearest(name, &known).map(|near| format!("; did you mean {near:?}?"));
            Err(LookupError::NotFound(format!(
                "no {kind} is named {:?}{}",
                redact(name),
                hint.unwrap_or_default()
            )))
        }
    }
}

/// Plans removing those of `ids` that exist. Each that a remaining object refers to is a fault.
pub fn remove(current: &Catalog, ids: &BTreeSet<ObjectId>, context: &PlanContext) -> ResolvedChange {
    let mut next = current.clone();
    for id in ids {
        next.apply(Change::Remove(id.clone()));
        if let ObjectId::Provider(name) = id {
            accounts::budgets_of(name).for_each(|limit| next.apply(Change::Remove(limit)));
            // The wildcard model that commands and the console create with a provider.
            let wildcard = current.models.get(format!("{name}/*").as_str());
            let wildcard =
                wildcard.filter(|model| model.provider.as_ref() == Some(name) && model.replicas.is_empty());
            if let Some(id) = wildcard.map(|model| ObjectId::Model(model.name.clone()))
                && current.owner(&id) == Owner::Api
            {
                next.apply(Change::Remove(id));
            }
        }
        if let ObjectId::Tenant(name) = id {
            for part in crate::keys::tenant_parts(current, name) {
                next.apply(Change::Remove(part));
            }
        }
        if let ObjectId::Key(name) = id
            && let Some(budget) = crate::keys::budget_of(current, name)
        {
            next.apply(Change::Remove(ObjectId::Budget(budget.name.clone())));
        }
    }
    super::owners::unlist_retired_models(&mut next, current, &BTreeMap::new());
    rollouts::catalog::carry_over(&mut next, current, |_all| true);
    let next = context.indexed.successor(next);
    let changes = current.changes_to(&next);
    let mut faults = removal_faults(current, &next, ids);
    let broken = rollouts::catalog::problems(current, &next);
    faults.extend(broken.into_iter().map(|problem| SettingError::unplaced(problem.message)));
    let notes = if faults.is_empty() {
        [rollouts::catalog::notes(current, &next), super::names::notes(current, &next)].concat()
    } else {
        Vec::new()
    };
    let steps = super::steps(&changes, current, &next, context, true);
    let plan = ChangePlan { base: current.epoch, steps, credentials: Vec::new(), notes };
    ResolvedChange { plan, changes, credentials: Vec::new(), faults, next }
}

fn removal_faults(
    current: &Catalog,
    next: &crate::catalog::IndexedCatalog,
    ids: &BTreeSet<ObjectId>,
) -> Vec<SettingError> {
    // A route may share its name with a model, which then takes over the references to that name. So does the
    // wildcard of a model.
    let is_gone = |id: &&ObjectId| match id {
        ObjectId::Route(name) => !next.models.contains_key(name),
        ObjectId::Model(name) => {
            !current.models.get(name).zip(next.find_model(name.as_str())).is_some_and(|(old, new)| {
                old.provider.is_some()
                    && (&old.provider, old.upstream_name()) == (&new.provider, new.upstream_name())
            })
        }
        _other => true,
    };
    let referrers = references::referrers(next, ids.iter().filter(is_gone).map(references::target));
    let mut faults = Vec::new();
    let mut reported = BTreeSet::new();
    for id in ids {
        let Some(users) = referrers.get(&references::target(id)).filter(|users| !users.is_empty()) else {
            continue;
        };
        let mut listed: Vec<_> = users.iter().take(MAX_LISTED_DEPENDENTS).map(ToString::to_string).collect();
        if let more @ 1.. = users.len().saturating_sub(MAX_LISTED_DEPENDENTS) {
            listed.push(format!("and {more} more"));
        }
        faults.push(fault(id.to_string(), format!("is used by {}", listed.join(", "))));
        let mut broken = super::rules::broken_by(id, next);
        if let more @ 1.. = broken.len().saturating_sub(MAX_LISTED_DEPENDENTS) {
            broken.truncate(MAX_LISTED_DEPENDENTS);
            broken.push(format!("breaks {more} more rules"));
        }
        faults.extend(broken.into_iter().map(|rule| fault(id.to_string(), format!("deleting it {rule}"))));
        reported.extend(users);
    }
    // A reference to a route's alias shows only as a problem of the referring object.
    let others = next.problems().iter().filter(|problem| !reported.contains(&problem.object));
    let others = others.take(MAX_LISTED_DEPENDENTS);
    faults.extend(others.map(|one| fault(format!("{}: {}", one.object, one.field), one.message.clone())));
    faults
}

/// Writes the file that defines object `id` as it is in `current`, with the `assignments` applied. As in any export,
/// the file has no secrets, so applying it keeps the stored ones.
///
/// # Errors
/// A message, if the object does not exist or an assignment does not fit it.
pub fn edited_file(
    current: &Catalog,
    id: &ObjectId,
    assignments: &[Assignment],
) -> Result<SourceFile, String> {
    let current = &super::with_copy(current, id);
    let object = current.object(id).ok_or_else(|| format!("{id} no longer exists"))?;
    let mut fields = yaml::export_item(current, &object);
    let rates: Vec<_> = assignments.iter().filter_map(|assignment| assignment.field_in("price")).collect();
    if !rates.is_empty() {
        super::omit_listed_rates(&mut fields, current, id, &rates);
    }
    assigned_file(object.kind(), id, fields, assignments)
}

/// Writes the file that defines object `id` by its `fields`, with the `assignments` applied.
///
/// # Errors
/// A message, if an assignment does not fit the object.
pub fn assigned_file(
    kind: ObjectKind,
    id: &ObjectId,
    fields: serde_json::Value,
    assignments: &[Assignment],
) -> Result<SourceFile, String> {
    let mut document = DocumentNode::from(fields);
    for assignment in assignments {
        let path = assignment.path();
        if assignment.sets("name") || (kind == ObjectKind::App && assignment.sets("tenant")) {
            return Err(format!("{path}: identifies the object; apply a new object, then delete this one"));
        }
        document.assign(assignment).map_err(|why| format!("{path}: {why}"))?;
    }
    Ok(SourceFile { name: id.to_string(), text: format!("{}: [{document}]\n", kind.list_name()) })
}

/// Restates an error in the result of [`edited_file`] without its position, since no user has seen that file.
pub fn without_position(error: SettingError) -> SettingError {
    match error.field.split_once("[0].").filter(|_parts| !error.file.is_empty()) {
        Some((_list, field)) => fault(format!("{}: {field}", error.file), error.what),
        None => SettingError { file: String::new(), line: 0, column: 0, ..error },
    }
}

const fn fault(field: String, what: String) -> SettingError {
    SettingError { file: String::new(), line: 0, column: 0, field, what }
}
