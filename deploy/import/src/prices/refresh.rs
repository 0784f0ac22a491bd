//! Derives the new catalogue entries of a model from public catalogues, and refuses implausible ones.

use std::collections::BTreeMap;

use central_core::model_facts::{KnownModel, likely_operation};
use commands::exact_json::{items, text};
use serde_json::{Value, json};

use super::configured::ConfiguredModel;
use super::import::ImportRules;
use super::listing::{ListedPrice, Listing, PriceConsent};
use super::plausible;
use super::rates::RateKey;
use super::source::PriceSource;

/// The comparison of some models' entries with catalogues.
#[derive(Debug)]
pub(super) struct CatalogueRefresh<'a> {
    pub(super) sources: &'a [PriceSource],
    /// RFC 3339.
    pub(super) now: &'a str,
    pub(super) allows_large_changes: bool,
    /// The number of entries that a source has listed.
    pub(super) listed: usize,
    /// The reasons to refuse the sources.
    pub(super) faults: Vec<String>,
    /// The known models whose listed price cannot be used, each with the reason.
    pub(super) skipped: Vec<String>,
}

impl CatalogueRefresh<'_> {
    /// The model's entries that are new or have changed, as items of `catalogue_entries`.
    pub(super) fn changed_entries(&mut self, model: &ConfiguredModel) -> Vec<Value> {
        let Some(stored) = &model.entries else { return Vec::new() };
        if model.query.surcharge.is_some() && !self.sources.iter().all(PriceSource::lists_surcharges) {
            self.skipped.push(format!(
                "{}: only LiteLLM's cost map has the surcharge of its regional endpoint",
                model.name
            ));
            return Vec::new();
        }
        let mut entries: BTreeMap<&str, KnownModel> =
            stored.iter().map(|one| (one.name.as_str(), one.clone())).collect();
        if entries.get("*").is_some_and(|own_server| own_server.operations.is_empty()) {
            return Vec::new();
        }
        let listed = self.sources.iter().flat_map(|source| source.names(&model.query));
        let names = if model.is_wildcard() {
            listed.filter(|name| base::wildcard::is_safe_match(name)).collect()
        } else {
            vec!["*"]
        };
        for name in names {
            entries.entry(name).or_insert_with(|| KnownModel {
                name: name.to_owned(),
                operations: vec![likely_operation(name).as_str().to_owned()],
                context: None,
                output_cap: None,
                capabilities: Vec::new(),
                price: Value::Null,
            });
        }
        entries.values().filter_map(|entry| self.changed_entry(&model.of_entry(entry)?)).collect()
    }

    fn changed_entry(&mut self, entry: &ConfiguredModel) -> Option<Value> {
        let listings: Vec<_> =
            self.sources.iter().filter_map(|source| source.find(&entry.query, self.now)).collect();
        listings.first()?;
        self.listed += 1;
        let fault = listings.iter().find_map(|listing| self.fault(entry, listing));
        self.faults.extend(fault.map(|fault| format!("{}: {fault}", entry.name)));
        let rules = ImportRules {
            sources: self.sources,
            now: self.now,
            update: true,
            consent: PriceConsent::default(),
        };
        let mut import = rules.import(entry);
        let is_paid =
            entry.rates_at(self.now).and_then(|rates| rates.listed(RateKey::base("input"))) > Some(0);
        if let Some(problem) = import.problem.filter(|_problem| is_paid) {
            self.skipped.push(format!("{}: {}", entry.name, problem.split(';').next().unwrap_or_default()));
        }
        let mut fields = entry.fields.as_object()?.clone();
        let price = import.fields.shift_remove("price").map(|price| self.without_history(price, entry));
        // The provider rejects a cap above its own.
        let lower_cap = listings.iter().filter_map(|listing| listing.output_cap).max();
        let lower_cap = lower_cap.filter(|cap| fields.get("output_cap").and_then(Value::as_u64) > Some(*cap));
        if price.is_none() && lower_cap.is_none() {
            return None;
        }
        fields.extend(import.fields);
        // The limit of an embedding model applies to each input, and not to the request.
        let embeds = fields.get("operations") == Some(&json!(["embeddings"]));
        fields.retain(|name, value| !(value.is_null() || (embeds && name == "context")));
        fields.extend(price.map(|price| ("price".to_owned(), price)));
        fields.extend(lower_cap.map(|cap| ("output_cap".to_owned(), cap.into())));
        Some(fields.into())
    }

    fn fault(&self, entry: &ConfiguredModel, listing: &Listing) -> Option<String> {
        let mut prices = listing.scheduled.iter().map(|(_from, price)| price).chain([&listing.price]);
        if let Some(field) = prices.find_map(ListedPrice::invalid_field) {
            return Some(format!("the value of {field} is not valid"));
        }
        let stored = entry.rates_at(self.now).unwrap_or_default();
        plausible::fault(listing, entry, Some(&stored)).filter(|_fault| !self.allows_large_changes)
    }

    /// An imported price without the versions that it replaces. The fees of tools stay, because no source lists them.
    fn without_history(&self, price: Value, entry: &ConfiguredModel) -> Value {
        let mut versions = items(Some(&price)).to_vec();
        let Some(first) = versions.iter().position(|one| text(one, "from") == Some(self.now)) else {
            return price;
        };
        versions.drain(..first);
        let tools = entry.versions().first().and_then(|old| old.get("tools"));
        for version in versions.iter_mut().filter_map(Value::as_object_mut) {
            version.retain(|name, value| name != "from" || value != self.now);
            version.extend(tools.map(|tools| ("tools".to_owned(), tools.clone())));
            if tools.is_some_and(|tools| tools.get("grounded_prompt").is_some()) {
                version.insert("web_search".to_owned(), json!("0"));
            }
        }
        versions.into()
    }
}
