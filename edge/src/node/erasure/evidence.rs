//! Tells a tenant that was deleted from one that a restored backup lacks.
//!
//! Within one era, only a deletion removes a tenant. So a missing tenant was deleted if the mesh was never restored, or
//! if this edge has seen it since the last restore. A later generation of its name proves the deletion in any era.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use base::{Era, TenantId, TenantName};
use runtime::Host;
use serde::{Deserialize, Serialize};
use wire::catalog::Catalog;

use crate::snapshot::ConfigSnapshot;

/// The tenants that this edge has seen in an era after the first. Losing the list only keeps content for longer.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SeenTenants {
    era: Era,
    names: BTreeSet<TenantName>,
    #[serde(skip)]
    is_unsaved: bool,
}

impl SeenTenants {
    pub(super) async fn load(host: &Host, path: &Path) -> Self {
        serde_json::from_slice(&host.disk().read(path).await.unwrap_or_default()).unwrap_or_default()
    }

    pub(super) async fn save(&mut self, host: &Host, path: &Path) -> io::Result<()> {
        if self.is_unsaved {
            let json = serde_json::to_vec(self)?;
            runtime::write_atomic(&**host.disk(), path, json.into()).await?;
            self.is_unsaved = false;
        }
        Ok(())
    }

    /// Adds the tenants of `current`, given that those of `previous` were added.
    pub(super) fn add(&mut self, previous: &ConfigSnapshot, current: &ConfigSnapshot) {
        let era = current.stamp().era;
        let catalog = current.catalog();
        if era > self.era {
            *self = Self { era, names: catalog.tenants.keys().cloned().collect(), is_unsaved: true };
        } else if era == self.era && era != Era(0) {
            for added in catalog.tenants_missing_in(previous.catalog()) {
                self.is_unsaved |= self.names.insert(added.name);
            }
        }
    }

    /// Whether `current`, which central has confirmed, proves that the tenant was deleted.
    pub(super) fn is_deleted(&self, id: &TenantId, current: &ConfigSnapshot) -> bool {
        let was_seen =
            || self.era == Era(0) || self.names.contains(&id.name) || base::mutant!(LostTenantErased);
        let is_deleted = match current.catalog().tenants.get(&id.name) {
            Some(present) => present.policy.generation.0 > id.generation,
            None => current.stamp().era == self.era && was_seen(),
        };
        is_deleted && !base::mutant!(DeletedTenantKept)
    }
}

/// Whether a tenant has gone, or one has come that had a predecessor.
pub(super) fn may_show_deletion(previous: &Catalog, current: &Catalog) -> bool {
    !previous.tenants_missing_in(current).is_empty()
        || current.tenants_missing_in(previous).iter().any(|added| added.generation != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_keeps_its_fields() {
        test_kit::golden::check_json::<SeenTenants>(3, "seen-tenants");
    }
}
