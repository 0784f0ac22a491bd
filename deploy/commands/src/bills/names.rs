//! Normalizes model names to the provider's own names.

use std::collections::{BTreeMap, BTreeSet};

use super::bill::{Bill, BilledLine, LineKey};
use super::exports::Export;
use super::spelling::{ModelSpelling, split_date};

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
        let of_wildcard = || {
            let matching = self
                .upstream_names
                .iter()
                .filter_map(|(ours, theirs)| Some((model.strip_prefix(ours.strip_suffix('*')?)?, theirs)));
            let (rest, theirs) = matching.min_by_key(|(rest, _theirs)| rest.len())?;
            base::wildcard::fill(theirs, rest)
        };
        self.upstream_names.get(model).cloned().or_else(of_wildcard).unwrap_or_else(|| model.to_owned())
    }

    /// The same map with the provider's names that have usage, since a wildcard does not list those that it served.
    pub(crate) fn with_used<'a>(&self, models: impl Iterator<Item = &'a str>) -> Self {
        let mut all = self.clone();
        for model in models {
            if all.known.insert(model.to_owned()) {
                all.upstream_names.entry(model.to_owned()).or_insert_with(|| model.to_owned());
            }
        }
        all
    }

    /// The provider's name for a charge on the bill. The operator's aliases come first, then exact names, then names
    /// without their date, then other spellings.
    fn for_charge(&self, charge: &str, export: Option<Export>) -> String {
        let model = export.map_or_else(|| charge.to_owned(), |export| export.model(charge));
        let names = [charge, model.as_str(), split_date(&model).map_or(model.as_str(), |(base, _day)| base)];
        let resolve = |name: &str| match self.aliases.get(name) {
            Some(alias) => Some(self.exact(alias).unwrap_or(alias)),
            None => self.exact(name),
        };
        let found = names.into_iter().find_map(resolve).or_else(|| self.spelled_differently(&model));
        found.cloned().unwrap_or(model)
    }

    /// A name that the provider does not use is looked up as a catalog name.
    fn exact(&self, model: &str) -> Option<&String> {
        self.known.get(model).or_else(|| self.upstream_names.get(model))
    }

    /// The one model that `name` is another spelling of. A model of the same snapshot is preferred.
    fn spelled_differently(&self, name: &str) -> Option<&String> {
        let billed = ModelSpelling::of(name);
        let mut candidates = Vec::new();
        for (ours, theirs) in &self.upstream_names {
            let by_ours = ModelSpelling::of(ours);
            let by_theirs = ModelSpelling::of(theirs);
            // The provider's name decides the snapshot, even where only the catalog's name is recognizable.
            let both_are_dated = billed.snapshot.is_some() && by_theirs.snapshot.is_some();
            if billed.matches(&by_theirs) || (billed.matches(&by_ours) && !both_are_dated) {
                candidates.push((theirs, by_theirs.snapshot == billed.snapshot));
            }
        }
        let has_best = candidates.iter().any(|(_name, is_best)| *is_best);
        candidates.retain(|(_name, is_best)| *is_best == has_best);
        let (first, _is_best) = *candidates.first()?;
        candidates.iter().all(|(name, _is_best)| *name == first).then_some(first)
    }
}

impl Bill {
    /// Converts model names to the provider's, and sums lines that then have the same key.
    pub(crate) fn with_provider_names(self, names: &ModelNameMap) -> Self {
        let mut lines = BTreeMap::<LineKey, BilledLine>::new();
        let mut resolved = BTreeMap::new();
        for (subject, billed) in self.lines {
            let model = resolved
                .entry(subject.model)
                .or_insert_with_key(|charge| names.for_charge(charge, self.export));
            lines.entry(LineKey { model: model.clone(), ..subject }).or_default().add(billed);
        }
        lines.values_mut().for_each(|billed| billed.lines.sort_unstable());
        Self { lines, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_that_a_wildcard_served_matches_its_dated_name_on_the_bill() {
        let models = [("openai/*", "*"), ("openai/tuned-*", "ft:*")];
        let models = models.map(|(ours, theirs)| (ours.to_owned(), theirs.to_owned()));
        let names = ModelNameMap::new(models.into(), BTreeMap::new());
        assert_eq!(
            ["openai/gpt-5", "openai/tuned-a"].map(|one| names.for_catalog_model(one)),
            ["gpt-5", "ft:a"]
        );
        assert_eq!(names.with_used(std::iter::once("gpt-5")).for_charge("gpt-5-2025-08-07", None), "gpt-5");
    }
}
