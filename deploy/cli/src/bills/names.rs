//! Normalizes model names to the provider's own names.

use std::collections::{BTreeMap, BTreeSet};

use super::bill::{Bill, LineKey};

/// Maps catalog names and names on a bill to the provider's model names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ModelNameMap {
    /// Catalog name to provider name.
    upstream_names: BTreeMap<String, String>,
    known: BTreeSet<String>,
    /// Name on the bill to catalog or provider name, from `--model`.
    aliases: BTreeMap<String, String>,
}

impl ModelNameMap {
    /// Takes the provider's name of each catalog model, and the operator's aliases for names on the bill.
    pub(crate) fn new(upstream_names: BTreeMap<String, String>, aliases: BTreeMap<String, String>) -> Self {
        let known = upstream_names.values().cloned().collect();
        Self { upstream_names, known, aliases }
    }

    /// The provider's name for a catalog model. A model that has left the catalog keeps its name.
    pub(crate) fn for_catalog_model(&self, model: &str) -> String {
        self.upstream_names.get(model).cloned().unwrap_or_else(|| model.to_owned())
    }

    /// The provider's name for a model on the bill. A name that the provider does not use is looked up as a catalog
    /// name.
    pub(crate) fn for_billed_model(&self, model: &str) -> String {
        let model = self.aliases.get(model).map_or(model, String::as_str);
        if self.known.contains(model) { model.to_owned() } else { self.for_catalog_model(model) }
    }
}

impl Bill {
    /// Converts model names to the provider's, and sums lines that then have the same key.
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
