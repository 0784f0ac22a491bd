//! Minted keys: API keys that the admin API owns, and their budgets.
//!
//! They are objects of the configuration, but a change that concerns nothing else begins no epoch. It is a
//! compare-and-swap of the objects that it touches, so it conflicts neither with changes of other keys nor with a planned
//! `apply`. A rollback leaves minted objects as they are.

mod mint;
mod owners;
pub mod personal;
mod records;

use std::collections::{BTreeMap, BTreeSet};

use base::{KeyHash, Name, Stamp, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::{App, Budget, BudgetScope, Catalog, CatalogObject, Change, Key, ObjectId, Owner};

use crate::collect::CollectOrdered as _;
use crate::recovery::RECOVERY_AUTHOR;
use crate::{Command, EpochHistory};

pub use mint::{KeyDefinition, NewSecret, Rotation, mint, rotate};
pub use owners::{TenantDefinition, with_owners};
pub(crate) use owners::{stamp_new_secrets, tenant_parts};
pub use records::KeyRecords;

/// A larger change begins an epoch, whatever it concerns.
const MAX_CHANGES: usize = 256;

/// A change of minted objects only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    /// The touched objects as the change was planned against them. A touched object that is not listed must be absent.
    pub expected: Vec<CatalogObject>,
    /// Changes, in order. Budget IDs and the stamps of new secrets are assigned when they are applied.
    pub changes: Vec<Change>,
}

impl KeyChange {
    pub(crate) fn touched(&self) -> BTreeSet<ObjectId> {
        self.changes.iter().map(Change::id).collect_set()
    }

    /// The result of the change; `None` if `current` has other versions than the expected ones.
    pub(crate) fn applied_to(&self, current: &Catalog) -> Option<Catalog> {
        let is_expected = |id: &ObjectId| {
            current.object(id).as_ref() == self.expected.iter().find(|object| object.id() == *id)
        };
        let next = applied(current, &self.changes);
        let touched = self.touched();
        (touched.iter().all(is_expected) && are_minted(&touched, current, &next)).then_some(next)
    }
}

/// Turns a change that was planned against `current` into a [`KeyChange`], if it concerns only minted objects. Other
/// commands are returned as they are.
pub fn without_epoch(command: Command, current: &Catalog) -> Command {
    let Command::ChangeCatalog(change) = command else { return command };
    if !change.credentials.is_empty() || !(1..=MAX_CHANGES).contains(&change.changes.len()) {
        return Command::ChangeCatalog(change);
    }
    let touched = change.changes.iter().map(Change::id).collect_set();
    if !are_minted(&touched, current, &applied(current, &change.changes)) {
        return Command::ChangeCatalog(change);
    }
    let expected = touched.iter().filter_map(|id| current.object(id)).collect();
    Command::ChangeKeys(Box::new(KeyChange { expected, changes: change.changes }))
}

/// The configuration after `changes`, unchecked.
pub fn applied(current: &Catalog, changes: &[Change]) -> Catalog {
    let mut next = current.clone();
    changes.iter().cloned().for_each(|change| next.apply(change));
    next
}

/// Whether each object is minted wherever it exists, and exists before or after.
fn are_minted(ids: &BTreeSet<ObjectId>, old: &Catalog, new: &Catalog) -> bool {
    ids.iter().all(|id| match (old.is_minted(id), new.is_minted(id)) {
        (true, true) => true,
        (true, false) => new.object(id).is_none(),
        (false, true) => old.object(id).is_none(),
        (false, false) => false,
    })
}

/// `wanted`, or that with a number if it is taken. Keys and budgets have one namespace in the mesh, and no tenant may
/// block a name that central chooses for another.
pub fn free_name(wanted: &str, is_taken: impl Fn(&Name) -> bool) -> Option<Name> {
    let numbered = (2..u32::MAX).map_while(|number| format!("{wanted:.50}-{number}").parse::<Name>().ok());
    wanted.parse::<Name>().into_iter().chain(numbered).find(|name| !is_taken(name))
}

/// The name of the budget that is minted with a key.
fn budget_name(key: &str) -> String {
    format!("{key}.budget")
}

/// The budget that was minted with a key.
pub fn budget_of<'a>(catalog: &'a Catalog, key: &Name) -> Option<&'a Budget> {
    let budget = catalog.budgets.get(budget_name(key.as_str()).as_str())?;
    let is_own = matches!(&budget.scope, BudgetScope::Key(scope) if scope == key);
    (is_own && catalog.is_minted(&ObjectId::Budget(budget.name.clone()))).then_some(budget)
}

/// Gives `old`, the content of an earlier epoch, the current state of every object that is minted in either.
pub(crate) fn carry_over(old: &mut Catalog, current: &Catalog) {
    let keys = current.keys.diff(&old.keys).map(|key| ObjectId::Key(key.key.clone()));
    let budgets = current.budgets.diff(&old.budgets).map(|budget| ObjectId::Budget(budget.key.clone()));
    let owners = current.api_owned.diff(&old.api_owned).map(|owner| owner.key.clone());
    let minted = keys
        .chain(budgets)
        .chain(owners)
        .filter(|id| current.is_minted(id) || old.is_minted(id))
        .collect_set();
    for id in minted {
        match current.object(&id) {
            Some(object) => {
                let owner = current.owner(&id);
                old.apply(Change::Put(object));
                old.apply(Change::set_owner(id, owner));
            }
            None => old.apply(Change::Remove(id)),
        }
    }
    keep_used_apps(old, current);
}

/// Keeps the API's apps that minted keys need, so that an app which a tenant added since blocks no rollback.
fn keep_used_apps(old: &mut Catalog, current: &Catalog) {
    let is_of_api =
        |app: &&App| current.owner(&ObjectId::App(app.tenant.clone(), app.name.clone())) == Owner::Api;
    let added = current.apps.diff(&old.apps).filter(|app| app.new.is_none()).filter_map(|app| app.old);
    let mut apps: Vec<App> =
        added.filter(is_of_api).filter(|app| old.tenants.contains_key(&app.tenant)).cloned().collect();
    if apps.is_empty() {
        return;
    }
    let used = old.keys.values().map(|key| (key.tenant.clone(), key.app.clone())).collect_set();
    apps.retain(|app| used.contains(&(app.tenant.clone(), app.name.clone())));
    for app in apps {
        let id = ObjectId::App(app.tenant.clone(), app.name.clone());
        if app.personal_keys.is_some() {
            // Personal keys have no budgets of their own, and would be left without a limit.
            let scope = BudgetScope::EachUser(app.tenant.clone(), Some(app.name.clone()));
            for budget in current.budgets.values().filter(|budget| budget.scope == scope) {
                crate::plan::revert::copy_object(old, current, &ObjectId::Budget(budget.name.clone()));
            }
        }
        old.apply(Change::Put(CatalogObject::App(app)));
        old.apply(Change::set_owner(id, Owner::Api));
    }
}

/// Whether a change in an epoch would overwrite an object that was minted or rotated after the change was planned. Plans
/// keep a minted key's secret, and the ID of every budget that they know.
pub(crate) fn overwrites_minted(current: &Catalog, next: &Catalog) -> bool {
    let is_minted = |id: ObjectId| current.is_minted(&id) && next.api_owned.contains_key(&id);
    let mut keys = current.keys.diff(&next.keys).filter_map(|key| key.old.zip(key.new));
    let mut budgets = current.budgets.diff(&next.budgets).filter_map(|budget| budget.old.zip(budget.new));
    keys.any(|(old, new)| old.hash != new.hash && is_minted(ObjectId::Key(old.name.clone())))
        || budgets.any(|(old, new)| old.id != new.id && is_minted(ObjectId::Budget(old.name.clone())))
}

/// The secrets that expire earlier at an edge, whose configuration has `stamp`, than in `catalog`.
///
/// A key that is known to have changed after that stamp is left out, because the edge may lack an extension. Where the
/// records no longer tell, the earlier expiry wins: an operator can extend it again.
pub fn lost_expiries(
    (stamp, reported): (Stamp, &BTreeMap<KeyHash, WallMs>),
    catalog: &Catalog,
    history: &EpochHistory,
    records: &KeyRecords,
) -> Vec<(KeyHash, WallMs)> {
    let epochs = history.records().filter(|record| record.stamp > stamp && record.by != RECOVERY_AUTHOR);
    let mut changed = epochs.flat_map(|record| record.forward.iter().map(Change::id)).collect_set();
    for ids in records.changed_since(stamp).unwrap_or_default() {
        changed.extend(ids.iter().cloned());
    }
    let lost = |key: &Key| {
        let at = *reported.get(&key.hash)?;
        let is_lost = outlives(key, at) && !changed.contains(&ObjectId::Key(key.name.clone()));
        is_lost.then_some((key.hash, at))
    };
    catalog.keys.values().filter_map(lost).collect()
}

/// The key with the expiry `at`; `None` if it has ended by then anyway.
pub(crate) fn expiring(key: &Key, at: WallMs) -> Option<Key> {
    outlives(key, at).then(|| {
        let mut key = key.clone();
        key.edit_lifecycle(|lifecycle| {
            lifecycle.expires = Some(at);
            // A later extension must not bring the replaced secret back.
            for replaced in lifecycle.previous.iter_mut().chain(&mut lifecycle.earlier) {
                replaced.until = replaced.until.min(at);
            }
        });
        key
    })
}

fn outlives(key: &Key, at: WallMs) -> bool {
    !key.revoked && key.expires().is_none_or(|expires| expires > at)
}
