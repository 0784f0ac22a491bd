//! Fixtures for the tests of the comparisons.

use std::collections::BTreeSet;

use base::{KeyHash, SharedMap};
use central_core::events::{Condition, ConditionChange, EventContent, Occurrence};
use central_core::yaml::{self, SourceFile};
use wire::catalog::{Budget, Catalog, CatalogObject};

use super::conditions::Comparison;

/// The recorded conditions, as the log would keep them.
#[derive(Default)]
pub(super) struct Recorded(pub(super) SharedMap<Condition, Occurrence>);

impl Recorded {
    /// Applies one comparison, and returns the texts of its events.
    pub(super) fn compare(&mut self, look: impl FnOnce(&mut Comparison<'_>)) -> Vec<String> {
        let mut comparison = Comparison::new(&self.0);
        look(&mut comparison);
        let changes = comparison.finish();
        self.apply(changes).into_iter().map(|event| event.text).collect()
    }

    pub(super) fn apply(&mut self, changes: Vec<ConditionChange>) -> Vec<EventContent> {
        let mut events = Vec::new();
        for change in changes {
            match change.occurrence {
                Some(occurrence) => self.0.insert(change.condition, occurrence),
                None => self.0.remove(&change.condition),
            };
            events.extend(change.event);
        }
        events
    }
}

/// The budget `b` of tokens, with more fields in YAML.
pub(super) fn budget(fields: &str) -> Budget {
    let text =
        format!("tenants: [{{name: acme}}]\nbudgets: [{{name: b, tenant: acme, unit: tokens, {fields}}}]");
    let file = SourceFile { name: "f".to_owned(), text };
    let parsed =
        yaml::read(&[file], &Catalog::default(), &BTreeSet::<KeyHash>::new(), &|_secret| KeyHash([0; 32]));
    let found = parsed.unwrap().objects.into_iter().find_map(|object| match object {
        CatalogObject::Budget(budget) => Some(budget),
        _other => None,
    });
    found.unwrap()
}
