//! `portolan models prices check`: compares configured prices with catalogues, and the catalogues with each other.

use std::collections::BTreeSet;

use commands::args::PricedModelArgs;
use commands::exact_json::whole;
use commands::failure::{CliError, CliResult, ExitReason};
use commands::out;
use serde::Serialize;
use serde_json::{Value, json};

use super::configured::{self, ConfiguredModel};
use super::listing::PriceConsent;
use super::rates::{RateKey, RateTable, dollars};
use super::source::PriceSource;

/// The findings that fail the check.
const DRIFT: [&str; 3] = ["too low", "too high", "no price"];
const NOT_LISTED: &str = "not listed";

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct PriceFinding {
    pub(super) model: String,
    pub(super) field: String,
    pub(super) configured: Option<String>,
    /// The value in each source.
    pub(super) listed: Vec<Option<String>>,
    pub(super) finding: String,
}

pub(super) fn run(options: &PricedModelArgs) -> CliResult {
    let (_files, models) = configured::load(options)?;
    let sources = PriceSource::load_all(&options.from)?;
    let now = super::now();
    // A wildcard stands for those of its entries that a source lists.
    let expanded = |model: ConfiguredModel| {
        let entries = model.entries.iter().flatten().filter(|_entry| model.is_wildcard());
        let is_listed =
            |one: &ConfiguredModel| sources.iter().any(|source| source.find(&one.query, &now).is_some());
        let listed: Vec<_> = entries.filter_map(|entry| model.of_entry(entry)).filter(is_listed).collect();
        if listed.is_empty() { vec![model] } else { listed }
    };
    let models: Vec<_> = models.into_iter().flat_map(expanded).collect();
    let findings: Vec<_> = models.iter().flat_map(|model| compare(model, &sources, &now)).collect();
    let drifted = findings.iter().filter(|one| DRIFT.contains(&one.finding.as_str()));
    let drifted = drifted.map(|one| &one.model).collect::<BTreeSet<_>>().len();
    let unlisted = findings.iter().filter(|one| one.finding == NOT_LISTED).count();
    if unlisted > 0 {
        out::stderr_line(format_args!(
            "warning: models that no source lists were not checked: {unlisted}; name each one's entry as MODEL=PROVIDER/ID"
        ));
    }
    if options.report.json {
        let sources: Value = sources.iter().map(PriceSource::to_json).collect();
        out::json(
            &json!({"sources": sources, "models": models.len(), "drifted": drifted, "findings": findings}),
        );
    } else {
        sources.iter().for_each(|source| out::line(format_args!("source: {source}")));
        let names = sources.iter().map(PriceSource::format_name);
        let heading: Vec<_> =
            ["model", "field", "configured"].into_iter().chain(names).chain(["finding"]).collect();
        let mut table = out::Table::new(&heading);
        for one in findings {
            let values = [one.configured].into_iter().chain(one.listed);
            let values = values.map(|value| value.unwrap_or_else(|| "-".to_owned()));
            table.row([one.model, one.field].into_iter().chain(values).chain([one.finding]).collect());
        }
        if !table.is_empty() {
            table.print(0);
        }
        out::line(format_args!("hosted models: {}, with drift: {drifted}", models.len()));
    }
    if drifted == 0 {
        return Ok(());
    }
    Err(CliError::new(ExitReason::CheckFailed, "the configuration differs from the catalogues")
        .hint("`portolan models prices update --from SOURCE` replaces the catalogue's prices, and `portolan models prices import --update` adds versions to your own"))
}

/// Whether `own` charges every rate in `listed`. The gateway does not request a tier or a search that has no price.
pub(super) fn agrees(own: &RateTable, listed: &RateTable) -> bool {
    listed.0.iter().all(|(key, rate)| own.charged(*key).is_none_or(|charged| charged == *rate))
}

pub(super) fn compare(model: &ConfiguredModel, sources: &[PriceSource], now: &str) -> Vec<PriceFinding> {
    let mut findings = Vec::new();
    let mut report = |field: &str, own: Option<u64>, listed: &[Option<u64>], finding: &str| {
        let show = |value: &u64| if field == "output_cap" { value.to_string() } else { dollars(*value) };
        findings.push(PriceFinding {
            model: model.name.clone(),
            field: field.to_owned(),
            configured: own.as_ref().map(show),
            listed: listed.iter().map(|value| value.as_ref().map(show)).collect(),
            finding: finding.to_owned(),
        });
    };
    let listings: Vec<_> = sources.iter().map(|source| source.find(&model.query, now)).collect();
    let own = model.charged_at(now);
    let nothing = vec![None; sources.len()];
    let mut tables = Vec::new();
    for (source, listing) in sources.iter().zip(&listings) {
        let accepted = listing.as_ref().map(|listing| {
            let consent = PriceConsent { zero: false, partial: true };
            listing.price.accept(model.generates_text() && !listing.is_embedding, consent)
        });
        if let Some(Err(reason)) = &accepted {
            let reason = reason.split(';').next().unwrap_or_default();
            report("price", None, &nothing, &format!("not compared with {}: {reason}", source.format_name()));
        }
        tables.push(accepted.and_then(Result::ok).map(|price| price.listed).unwrap_or_default());
    }
    if listings.iter().all(Option::is_none) {
        report("price", None, &nothing, NOT_LISTED);
    }
    let keys: BTreeSet<RateKey> = tables.iter().flat_map(|table| table.0.keys().copied()).collect();
    for key in keys {
        let listed: Vec<_> = tables.iter().map(|table| table.0.get(&key).copied()).collect();
        let values: BTreeSet<_> = listed.iter().flatten().copied().collect();
        let charged = own.as_ref().and_then(|own| own.charged(key));
        let finding = match charged {
            None if own.is_none() && key == RateKey::base("input") => "no price",
            Some(rate) if values.last() < Some(&rate) => "too high",
            Some(rate) if !values.contains(&rate) => "too low",
            _agreed if values.len() > 1 => "sources differ",
            _agreed => continue,
        };
        report(&key.to_string(), charged, &listed, finding);
    }
    // A lower cap is a choice, but the provider rejects a higher one.
    let cap = model.fields.get("output_cap").and_then(whole);
    let caps: Vec<_> = listings.iter().map(|listing| listing.as_ref()?.output_cap).collect();
    if caps.iter().flatten().max().is_some_and(|highest| cap > Some(*highest)) {
        report("output_cap", cap, &caps, "too high");
    }
    findings
}
