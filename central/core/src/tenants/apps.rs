//! Assigns the generations that keep an app from the stored objects of an earlier one of its name. A rollback of a
//! deletion brings back the earlier generation, and with it the objects, unless another app has the name now.

use base::{Name, SharedMap, TenantName, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::Catalog;

/// For each name of which an app has been deleted, the generation of its next app. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletedApps(SharedMap<(TenantName, Name), u64>);

impl DeletedApps {
    /// Gives their generations to the apps that `next` adds to `current`.
    pub(crate) fn assign(&self, next: &mut Catalog, current: &Catalog) {
        let apps = next.apps.clone();
        for added in current.apps.diff(&apps).filter(|app| app.old.is_none()) {
            set_generation(next, added.key, self.0.get(added.key).copied().unwrap_or(0));
        }
    }

    /// Notes the apps that `new` lacks. Those of a deleted tenant need a record only if tenants `can_return` without them.
    pub(crate) fn record(&mut self, old: &Catalog, new: &Catalog, at: WallMs, can_return: bool) {
        for app in old.apps.diff(&new.apps) {
            if app.new.is_none() && (can_return || new.tenants.contains_key(&app.key.0)) {
                let last = self.0.get(app.key).copied().unwrap_or(0);
                self.0.insert(app.key.clone(), at.as_millis().max(last.saturating_add(1)));
            }
        }
    }
}

pub(super) fn carry_over(next: &mut Catalog, current: &Catalog) {
    let apps = next.apps.clone();
    for app in current.apps.diff(&apps) {
        if let Some(old) = app.old {
            set_generation(next, app.key, old.generation);
        }
    }
}

pub(super) fn set_generation(catalog: &mut Catalog, id: &(TenantName, Name), generation: u64) {
    if let Some(app) = catalog.apps.get_mut(id) {
        app.generation = generation;
    }
}
