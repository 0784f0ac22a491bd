//! Plans the rollback of one epoch's change or of one object. Everything else keeps its current version.

use base::Epoch;
use serde_json::{Map, Value};
use wire::catalog::{Catalog, Change, ObjectId, ObjectKind};

use super::{PlanContext, edit, minimal, owners, resolve};
use crate::collect::CollectOrdered as _;
use crate::yaml::export_item;
use crate::{CredentialId, EpochHistory};

/// The part of the configuration that a rollback restores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RollbackScope {
    /// The fields that the following epoch changed.
    Change,
    Object(ObjectId),
}

impl RollbackScope {
    /// Whether the rollback to epoch `to` restores the webhook's URL `of`, which a later epoch has replaced.
    ///
    /// # Errors
    /// If the change to undo replaced it, and so did a later one.
    pub fn restores_url(
        &self,
        history: &EpochHistory,
        to: Epoch,
        of: &CredentialId,
    ) -> Result<bool, RevertError> {
        let id = webhook(of);
        if let Self::Object(own) = self {
            return Ok(*own == id);
        }
        let change = Epoch(to.0.saturating_add(1));
        match [to, change].map(|epoch| history.urls_of(epoch).get(of).copied()) {
            [before, after] if before == after => Ok(false),
            [_before, None] => Ok(true),
            _again => Err(RevertError::Conflict(format!(
                "{id}: webhook.url was changed again after epoch {change}; restore the whole object with \
                 --object integration/{} --to {to}",
                of.key
            ))),
        }
    }
}

fn webhook(url: &CredentialId) -> ObjectId {
    ObjectId::Integration(url.key.clone())
}

/// A partial rollback is not possible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RevertError {
    #[error("epoch {0} is not retained; `portolan config history` lists those that are")]
    NotRetained(Epoch),
    #[error("{0}")]
    Conflict(String),
}

/// The newest retained epoch in which an object had other settings than now, or did not exist.
pub fn previous_epoch(history: &EpochHistory, current: &Catalog, id: &ObjectId) -> Option<Epoch> {
    let now = form(current, id);
    let mut earlier = current.clone();
    for record in history.records().rev() {
        record.back.iter().cloned().for_each(|change| earlier.apply(change));
        if form(&earlier, id) != now || record.replaced_urls.iter().any(|(of, _url)| webhook(of) == *id) {
            return Some(Epoch(record.epoch.0.saturating_sub(1)));
        }
    }
    None
}

/// The configuration in which `scope` is as in epoch `to`. It has that epoch's number.
///
/// # Errors
/// If an epoch is not retained, or a later one has changed the same field.
pub fn reverted(
    history: &EpochHistory,
    current: &Catalog,
    (scope, to): (&RollbackScope, Epoch),
    context: &PlanContext,
) -> Result<Catalog, RevertError> {
    let content = |epoch| history.content(current, epoch).ok_or(RevertError::NotRetained(epoch));
    let mut next = match scope {
        RollbackScope::Change => {
            let after = content(Epoch(to.0.saturating_add(1)))?;
            without_change(current, &content(to)?, &after, context).map_err(RevertError::Conflict)?
        }
        RollbackScope::Object(id) => {
            let before = content(to)?;
            let mut next = current.clone();
            owners::with_parts(id).iter().for_each(|part| copy_object(&mut next, &before, part));
            next
        }
    };
    let restored = next.clone();
    super::inherit_audiences(
        &mut next,
        current,
        |id| restored.object(id) != current.object(id),
        context.level,
    );
    Ok(Catalog { epoch: to, ..next })
}

/// Gives an object of `next` the version and the owner that it has in `source`, or removes it.
pub(crate) fn copy_object(next: &mut Catalog, source: &Catalog, id: &ObjectId) {
    next.apply(source.object(id).map_or_else(|| Change::Remove(id.clone()), Change::Put));
    next.apply(Change::set_owner(id.clone(), source.owner(id)));
}

fn without_change(
    current: &Catalog,
    before: &Catalog,
    after: &Catalog,
    context: &PlanContext,
) -> Result<Catalog, String> {
    let mut next = current.clone();
    let mut files = Vec::new();
    for id in before.changes_to(after).iter().map(Change::id).collect_set() {
        let [old, new, now] = [before, after, current].map(|catalog| form(catalog, &id));
        if now == new {
            copy_object(&mut next, before, &id);
            continue;
        }
        let conflict = |field: String| {
            let object = id.to_string().replacen(' ', "/", 1);
            format!(
                "{id}{field} was changed again after epoch {}; roll back that change first, or restore the whole \
                 object with --object {object} --to {}",
                after.epoch, before.epoch
            )
        };
        let fields = merge(&old, &new, &now).map_err(conflict)?;
        // A file cannot restore the catalogue's entries.
        if fields.get("catalogue_date") != now.get("catalogue_date") {
            return Err(conflict(String::new()));
        }
        if let Some(object) = current.object(&id).filter(|_object| fields != now) {
            files.push(minimal::file(object.kind(), &id, &fields));
        }
    }
    if files.is_empty() {
        return Ok(next);
    }
    let faults = match minimal::parse(&files, &next) {
        Ok(parsed) => match resolve(&next, parsed, false, context) {
            resolved if resolved.faults.is_empty() => return Ok(Catalog::clone(&resolved.next)),
            resolved => resolved.faults,
        },
        Err(faults) => faults,
    };
    let faults: Vec<_> = faults.into_iter().map(edit::without_position).collect();
    Err(format!("later changes depend on epoch {}:\n{}", after.epoch, settings::list_faults(&faults)))
}

/// An object's fields with its owner; null if it does not exist. No rollback changes a key's secret.
fn form(catalog: &Catalog, id: &ObjectId) -> Value {
    let Some(object) = catalog.object(id) else { return Value::Null };
    let mut form = export_item(catalog, &object);
    if let Value::Object(fields) = &mut form {
        fields.insert("owner".to_owned(), catalog.owner(id).as_str().into());
        fields.retain(|name, _value| object.kind() != ObjectKind::Key || name != "hash");
    }
    form
}

/// A three-way merge that takes the change from `old` to `new` out of `now`. A list is one value, and null is an absent
/// one. The error is the path of a field that has changed again.
fn merge(old: &Value, new: &Value, now: &Value) -> Result<Value, String> {
    if now == new {
        return Ok(old.clone());
    }
    if old == new || old == now {
        return Ok(now.clone());
    }
    let (Value::Object(old), Value::Object(new), Value::Object(now)) = (old, new, now) else {
        return Err(String::new());
    };
    let mut merged = Map::new();
    for name in now.keys().chain(old.keys().filter(|name| !now.contains_key(name.as_str()))) {
        let [mut old, new, now] = [old, new, now].map(|fields| fields.get(name).cloned().unwrap_or_default());
        // A section that the change began keeps the fields that were added later.
        if old.is_null() && new.is_object() && now.is_object() && now != new {
            old = Value::Object(Map::new());
        }
        let value =
            merge(&old, &new, &now).map_err(|path| format!(": {name}{}", path.replacen(": ", ".", 1)))?;
        if !value.is_null() {
            merged.insert(name.clone(), value);
        }
    }
    Ok(Value::Object(merged))
}
