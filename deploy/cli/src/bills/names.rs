//! One name for each of a provider's models: the provider's own.

use std::collections::{BTreeMap, BTreeSet};

use super::bill::{Bill, LineKey};

/// How models are called here, by the provider, and on its bill.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ModelNameMap {
    /// The provider's, by ours.
    upstream_names: BTreeMap<String, String>,
    known: BTreeSet<String>,
    /// Ours or the provider's, by the bill's.
    aliases: BTreeMap<String, String>,
}

impl ModelNameMap {
    /// From the provider's name of each of our models, and what the operator says of names on the bill.
    pub(crate) fn new(upstream_names: BTreeMap<String, String>, aliases: BTreeMap<String, String>) -> Self {
        let known = upstream_names.values().cloned().collect();
        Self { upstream_names, known, aliases }
    }

    /// The provider's name of a model of ours; of one that is not in the catalog any more, ours.
    pub(crate) fn for_catalog_model(&self, model: &str) -> String {
        self.upstream_names.get(model).cloned().unwrap_or_else(|| model.to_owned())
    }

    /// The provider's name of what a bill calls a model: it may be ours, too, where the provider has none of that name.
    pub(crate) fn for_billed_model(&self, model: &str) -> String {
        let model = self.aliases.get(model).map_or(model, String::as_str);
        if self.known.contains(model) { model.to_owned() } else { self.for_catalog_model(model) }
    }
}

impl Bill {
    /// The bill with the provider's names; lines that come to one subject are summed.
    pub(crate) fn with_provider_names(self, names: &ModelNameMap) -> Self {
        let mut lines = BTreeMap::new();
        for (subject, billed) in self.lines {
            let subject = LineKey { model: names.for_billed_model(&subject.model), ..subject };
            let sum: &mut super::bill::BilledLine = lines.entry(subject).or_default();
            sum.lines.extend(billed.lines);
            for (figure, value) in billed.quantities {
                sum.quantities.entry(figure).or_default().add(value);
            }
        }
        Self { lines, ..self }
    }
}
