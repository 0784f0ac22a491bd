//! Assembles the next configuration from central's messages and installs it.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Epoch, Mono, Stamp};
use edge_front::snapshot::{ConfigSnapshot, SnapshotStore};
use runtime::Lock;
use wire::catalog::{Catalog, CatalogObject, Change};
use wire::control::CatalogPart;

use crate::budget::Budgets;

/// Limit for a configuration that arrives in parts: four times what central accepts.
const MAX_OBJECTS: usize = 2_000_000;

/// Budgets updated per acquisition of the wallet's lock, which blocks requests.
const BUDGETS_PER_UPDATE: usize = 1_024;

/// Assembles a configuration from one session's messages.
#[derive(Debug, Default)]
pub(super) struct ConfigAssembler {
    /// The result of the parts so far, and whether they are parts of a snapshot.
    partial: Option<(Catalog, bool)>,
}

impl ConfigAssembler {
    /// Adds a part.
    ///
    /// # Errors
    /// The reason for ending the session.
    pub(super) fn add_part(&mut self, current: &ConfigSnapshot, part: CatalogPart) -> Result<(), String> {
        let catalog = self.extended(current, part.is_snapshot, part.changes)?;
        if catalog.object_count() > MAX_OBJECTS {
            return Err(format!("central sends a configuration of more than {MAX_OBJECTS} objects"));
        }
        self.partial = Some((catalog, part.is_snapshot));
        Ok(())
    }

    /// Completes a snapshot.
    ///
    /// # Errors
    /// The reason for ending the session.
    pub(super) fn snapshot(
        &mut self,
        current: &ConfigSnapshot,
        epoch: Epoch,
        objects: Vec<CatalogObject>,
    ) -> Result<Catalog, String> {
        Ok(Catalog { epoch, ..self.extended(current, true, objects.into_iter().map(Change::Put))? })
    }

    /// Completes the changes from epoch `from` to `epoch`.
    ///
    /// # Errors
    /// The reason for ending the session.
    pub(super) fn delta(
        &mut self,
        current: &ConfigSnapshot,
        from: Epoch,
        epoch: Epoch,
        changes: Vec<Change>,
    ) -> Result<Catalog, String> {
        let catalog = self.extended(current, false, changes)?;
        if catalog.epoch != from {
            return Err(format!("a change builds on epoch {from}, but this edge is at {}", catalog.epoch));
        }
        Ok(Catalog { epoch, ..catalog })
    }

    fn extended(
        &mut self,
        current: &ConfigSnapshot,
        is_snapshot: bool,
        changes: impl IntoIterator<Item = Change>,
    ) -> Result<Catalog, String> {
        let mut catalog = match self.partial.take() {
            Some((catalog, began_as_snapshot)) if began_as_snapshot == is_snapshot => catalog,
            Some(_other_kind) => return Err("central mixes parts of a snapshot and of a change".to_owned()),
            None if is_snapshot => Catalog::default(),
            None => current.catalog().clone(),
        };
        changes.into_iter().for_each(|change| catalog.apply(change));
        Ok(catalog)
    }
}

/// Installs configurations in the snapshot store and the wallet. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct ConfigInstaller {
    snapshots: SnapshotStore,
    budgets: Budgets,
    /// An installation can outlive its session, and the next must start from its result.
    turn: Arc<Lock<()>>,
}

impl ConfigInstaller {
    pub(super) fn new(snapshots: &SnapshotStore, budgets: &Budgets) -> Self {
        Self { snapshots: snapshots.clone(), budgets: budgets.clone(), turn: Arc::default() }
    }

    /// Installs a configuration that central sent at `now`, unless a newer one is in force.
    pub(super) fn install(&self, stamp: Stamp, catalog: &Catalog, now: Mono) {
        let _turn = self.turn.lock();
        let before = self.snapshots.load();
        if !self.snapshots.accepts(stamp) {
            return;
        }
        // The wallet must know a budget for as long as the current snapshot names it.
        add_budgets(&self.budgets, before.catalog(), catalog);
        self.snapshots.install(stamp, catalog.clone(), now);
        remove_budgets(&self.budgets, before.catalog(), catalog);
        // Minted keys change up to a hundred times a second, within one epoch.
        if catalog.epoch != before.epoch() || stamp.era != before.stamp().era || catalog.epoch == Epoch(0) {
            tracing::info!(epoch = %catalog.epoch, "configuration in force");
        }
    }
}

/// Gives the wallet the budgets that are new or changed in `new`.
pub(super) fn add_budgets(budgets: &Budgets, old: &Catalog, new: &Catalog) {
    let changed: Vec<_> = old.budgets.diff(&new.budgets).filter_map(|budget| budget.new).collect();
    for batch in changed.chunks(BUDGETS_PER_UPDATE) {
        budgets.update_budgets(batch.iter().copied(), []);
    }
}

fn remove_budgets(budgets: &Budgets, old: &Catalog, new: &Catalog) {
    let changed = || old.budgets.diff(&new.budgets);
    let kept: BTreeSet<_> = changed().filter_map(|budget| Some(budget.new?.id)).collect();
    let removed: Vec<_> =
        changed().filter_map(|budget| Some(budget.old?.id)).filter(|id| !kept.contains(id)).collect();
    for ids in removed.chunks(BUDGETS_PER_UPDATE) {
        budgets.update_budgets([], ids.iter().copied());
    }
}

#[cfg(test)]
mod tests {
    use test_kit::fixtures;
    use wire::catalog::ObjectId;

    use super::*;

    #[test]
    fn parts_build_on_nothing_for_a_snapshot_and_on_the_configuration_in_force_for_a_delta() {
        let whole = fixtures::catalog();
        let snapshots = SnapshotStore::new("eu".parse().unwrap());
        snapshots.install(Stamp::default(), whole.clone(), Mono::ZERO);
        let current = snapshots.load();
        let mut assembly = ConfigAssembler::default();
        let part = |is_snapshot, change| CatalogPart { is_snapshot, changes: vec![change] };
        let mut objects: Vec<_> = whole.objects().collect();
        let last = objects.pop().unwrap();

        assembly.add_part(&current, part(true, Change::Put(last.clone()))).unwrap();
        assert_eq!(assembly.snapshot(&current, whole.epoch, objects.clone()), Ok(whole.clone()));
        assert_eq!(assembly.snapshot(&current, whole.epoch, Vec::new()).unwrap().object_count(), 0);

        let gone: ObjectId = last.id();
        assembly.add_part(&current, part(false, Change::Remove(gone.clone()))).unwrap();
        let next = assembly.delta(&current, whole.epoch, Epoch(99), Vec::new()).unwrap();
        assert_eq!((next.epoch, next.objects().collect::<Vec<_>>()), (Epoch(99), objects));
        assert!(assembly.delta(&current, Epoch(98), Epoch(99), Vec::new()).is_err());

        assembly.add_part(&current, part(false, Change::Remove(gone))).unwrap();
        assert!(assembly.snapshot(&current, whole.epoch, Vec::new()).is_err());
    }
}
