//! Gives each model one name in reports.
//!
//! A wildcard's model is `openai/gpt-5` in receipts, but `gpt-5` while the configuration defines it under that name.

use std::collections::{BTreeMap, BTreeSet};

use usage_store::{Totals, UsageStoreError};
use wire::catalog::Catalog;
use wire::catalog::names::ModelNames;

/// The names of the models under one configuration.
#[derive(Debug)]
pub struct ReportedModels(ModelNames);

impl ReportedModels {
    pub fn of(catalog: &Catalog) -> Self {
        Self(ModelNames::of(catalog))
    }

    /// The name that a receipt would have now, instead of `recorded`.
    pub fn name(&self, recorded: &str) -> String {
        let served = self.0.locate_reference(recorded).filter(|_found| self.0.configured(recorded).is_none());
        let present = served.and_then(|(wildcard, upstream)| {
            let own = self.0.refinements(wildcard, &upstream).next();
            own.map(|model| model.name.clone()).or_else(|| wildcard.full_name(&upstream))
        });
        present.map_or_else(|| recorded.to_owned(), |name| name.to_string())
    }

    /// The names that receipts can have for the model of this name.
    pub fn spellings(&self, name: &str) -> BTreeSet<String> {
        let present = self.name(name);
        let served = match self.0.configured(&present) {
            Some(model) => self.0.wildcard_for(model).map(|of| (of, model.upstream_name().to_owned())),
            None => self.0.locate_reference(&present),
        };
        let mut names = BTreeSet::from([name.to_owned(), present.clone()]);
        if let Some((wildcard, upstream)) = served {
            names.extend(wildcard.full_name(&upstream).map(|full| full.to_string()));
            names.insert(upstream);
        }
        names.retain(|one| self.name(one) == present);
        names
    }

    /// Renames the value at `position` of each group, and sums the groups that become equal.
    pub(super) fn rename(&self, mut totals: Totals, position: usize) -> Result<Totals, UsageStoreError> {
        let mut known = BTreeMap::new();
        for value in totals.groups.iter_mut().filter_map(|group| group.values.get_mut(position)) {
            let recorded = std::mem::take(value);
            value.clone_from(
                known.entry(recorded).or_insert_with_key(|recorded: &String| self.name(recorded)),
            );
        }
        Totals::new(totals.groups, totals.kept_from)
    }
}
