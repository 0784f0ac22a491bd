//! `portolan models prices import`: decides which fields each model gets from the catalogues.

use std::collections::BTreeMap;
use std::path::Path;

use central_core::yaml::SourceFile;
use commands::args::PricesImportArgs;
use commands::exact_json::{entries, text, whole};
use commands::failure::{CliError, CliResult, ExitReason};
use commands::out;
use serde_json::{Map, Value, json};

use super::configured::{self, ConfiguredModel};
use super::listing::{AcceptedPrice, Listing, PriceConsent};
use super::source::PriceSource;
use super::{check, edit, plausible};
use crate::yaml_text;

#[derive(Clone, Copy, Debug)]
pub(super) struct ImportRules<'a> {
    pub(super) sources: &'a [PriceSource],
    /// RFC 3339.
    pub(super) now: &'a str,
    pub(super) update: bool,
    pub(super) consent: PriceConsent,
}

/// The result for one model.
#[derive(Debug, Default)]
pub(super) struct ModelImport {
    /// The fields to set.
    pub(super) fields: Map<String, Value>,
    /// The entries and catalogues that the fields come from.
    pub(super) origins: Vec<String>,
    pub(super) notes: Vec<String>,
    /// The reason why the model did not get the price that it needs.
    pub(super) problem: Option<String>,
}

pub(super) fn run(options: &PricesImportArgs) -> CliResult {
    if options.write && options.chosen.files.iter().any(|path| path == Path::new("-")) {
        return Err(CliError::new(ExitReason::Usage, "--write cannot change standard input; leave it out"));
    }
    let (files, mut models) = configured::load(&options.chosen)?;
    for wildcard in models.extract_if(.., |model| model.is_wildcard()) {
        out::stderr_line(format_args!(
            "{}: `portolan models prices update --from SOURCE` gives a wildcard new prices",
            wildcard.name
        ));
    }
    let sources = PriceSource::load_all(&options.chosen.from)?;
    let now = super::now();
    let consent = PriceConsent { zero: options.allow_zero, partial: options.allow_partial };
    let rules = ImportRules { sources: &sources, now: &now, update: options.update, consent };
    let imports: BTreeMap<_, _> =
        models.iter().map(|model| (model.name.as_str(), rules.import_plausible(model))).collect();
    let edited =
        files.iter().map(|file| Ok(SourceFile { text: edit::set_fields(file, &imports)?, ..file.clone() }));
    let edited: Vec<_> = edited.collect::<Result<_, CliError>>()?;
    configured::export(&edited)?;
    if options.write {
        let mut changed = edited.iter().zip(&files).filter(|(new, old)| new != old);
        changed.try_for_each(|(new, _old)| commands::files::rewrite(Path::new(&new.name), &new.text))?;
    }
    if options.chosen.report.json {
        let row = |(name, one): (&&str, &ModelImport)| json!({"name": name, "set": one.fields, "from": one.origins, "notes": one.notes, "problem": one.problem});
        let sources: Value = sources.iter().map(PriceSource::to_json).collect();
        out::json(&json!({"sources": sources, "models": imports.iter().map(row).collect::<Value>()}));
    } else {
        if files.is_empty() {
            out::document(&changed_models(&models, &imports));
        } else if !options.write {
            let texts: Vec<_> = edited.iter().map(|file| format!("{}\n", file.text.trim_end())).collect();
            out::document(&texts.join("---\n"));
        }
        summarize(&sources, &imports);
    }
    match imports.values().filter(|one| one.problem.is_some()).count() {
        0 => Ok(()),
        count => Err(CliError::new(ExitReason::CheckFailed, format!("models that got no price: {count}"))
            .hint("try another --from, name the entry as MODEL=PROVIDER/ID, or write `price` yourself")),
    }
}

/// The mesh's changed models as a configuration file.
fn changed_models(models: &[ConfiguredModel], imports: &BTreeMap<&str, ModelImport>) -> String {
    let mut lines = Vec::new();
    let mut changed = Vec::new();
    for model in models {
        let Some(import) = imports.get(model.name.as_str()).filter(|one| !one.fields.is_empty()) else {
            continue;
        };
        lines.extend(import.origins.iter().map(|origin| format!("# {}: {origin}", model.name)));
        let own = entries(Some(&model.fields)).map(|(name, value)| (name.to_owned(), value.clone()));
        changed.push(Value::Object(own.chain(import.fields.clone()).collect()));
    }
    lines.extend(yaml_text::field_lines("models", &changed.into()));
    lines.join("\n") + "\n"
}

fn summarize(sources: &[PriceSource], imports: &BTreeMap<&str, ModelImport>) {
    sources.iter().for_each(|source| out::stderr_line(format_args!("source: {source}")));
    for (name, import) in imports {
        if !import.fields.is_empty() {
            let fields: Vec<_> = import.fields.keys().map(String::as_str).collect();
            out::stderr_line(format_args!("{name}: set {}", fields.join(", ")));
        }
        for note in import.notes.iter().chain(&import.problem) {
            out::stderr_line(format_args!("warning: {name}: {}", settings::escape_controls(note)));
        }
    }
    if imports.values().all(|one| one.fields.is_empty()) {
        out::stderr_line("nothing to import");
    }
}

impl ImportRules<'_> {
    /// As [`Self::import`], but a model gets nothing if a source has an implausible value for it.
    pub(super) fn import_plausible(&self, model: &ConfiguredModel) -> ModelImport {
        let import = self.import(model);
        let mut listings = self.sources.iter().filter_map(|source| source.find(&model.query, self.now));
        match listings.find_map(|listing| plausible::fault(&listing, model, None)) {
            Some(fault) if !import.fields.is_empty() => {
                ModelImport { problem: Some(fault), ..ModelImport::default() }
            }
            Some(_) | None => import,
        }
    }

    /// Each field comes from the first source that has it.
    pub(super) fn import(&self, model: &ConfiguredModel) -> ModelImport {
        let found =
            self.sources.iter().filter_map(|source| Some((source, source.find(&model.query, self.now)?)));
        let found: Vec<_> = found.collect();
        let mut import = ModelImport::default();
        let is_chat_only = model.fields.get("operations") == Some(&json!(["chat"]));
        let embeds = found.first().filter(|(_source, listing)| listing.is_embedding && is_chat_only);
        if let Some(origin) = embeds {
            self.set(&mut import, "operations", json!(["embeddings"]), origin);
        }
        let generates_text = model.generates_text() && embeds.is_none();
        let own = |name| model.fields.get(name).and_then(whole);
        let mut context = own("context");
        let with_context = found.iter().find(|(_source, listing)| listing.context.is_some());
        if let Some(origin) =
            with_context.filter(|origin| context.is_none() && origin.1.context >= own("output_cap"))
        {
            context = origin.1.context;
            self.set(&mut import, "context", json!(context), origin);
        }
        if generates_text && own("output_cap").is_none() {
            match found.iter().find_map(|origin| Some((origin, origin.1.output_cap?))) {
                Some((origin, cap)) => {
                    self.set(&mut import, "output_cap", json!(cap.min(context.unwrap_or(cap))), origin);
                }
                None if found.is_empty() => {}
                None => import.notes.push("no source lists an output cap; add a --from that does".to_owned()),
            }
        }
        if self.update || model.versions().is_empty() {
            self.price(&mut import, model, generates_text, &found);
        }
        import
    }

    fn set(&self, import: &mut ModelImport, field: &str, value: Value, origin: &(&PriceSource, Listing)) {
        import.fields.insert(field.to_owned(), value);
        let id = settings::escape_controls(&origin.1.id);
        let today = self.now.split('T').next().unwrap_or_default();
        let origin = format!("imported on {today} as {id} from {}", origin.0);
        if !import.origins.contains(&origin) {
            import.origins.push(origin);
        }
    }

    fn price(
        &self,
        import: &mut ModelImport,
        model: &ConfiguredModel,
        generates_text: bool,
        found: &[(&PriceSource, Listing)],
    ) {
        let mut reasons = Vec::new();
        for origin @ (source, listing) in found {
            let later = listing.scheduled.iter().map(|(from, price)| (from.as_str(), price));
            let accepted = [(self.now, &listing.price)].into_iter().chain(later);
            let accepted =
                accepted.map(|(from, price)| Ok((from, price.accept(generates_text, self.consent)?)));
            let accepted = match accepted.collect::<Result<Vec<_>, String>>() {
                Ok(accepted) => accepted,
                Err(reason) => {
                    reasons.push(format!("{}: {reason}", source.format_name()));
                    continue;
                }
            };
            if let Some(price) = versions(model, &accepted) {
                self.set(import, "price", price, origin);
                import
                    .notes
                    .extend(accepted.first().into_iter().flat_map(|(_from, price)| price.notes.clone()));
                if model.query.surcharge.is_some() && listing.price.factor.is_none() {
                    import.notes.push("the source lists no surcharge for this regional endpoint".to_owned());
                }
                import.notes.append(&mut reasons);
            }
            return;
        }
        if reasons.is_empty() {
            reasons.push(format!("no source lists {} at its provider", model.query.model));
        }
        import.problem = Some(reasons.join("; "));
    }
}

/// The model's `price` with the versions that it lacks; `None` if it lacks none. Existing versions stay, because
/// receipts name them.
fn versions(model: &ConfiguredModel, accepted: &[(&str, AcceptedPrice)]) -> Option<Value> {
    let mut versions = model.versions().to_vec();
    for (from, price) in accepted {
        let is_current = model.charged_at(from).is_some_and(|own| check::agrees(&own, &price.listed));
        let is_taken = versions.iter().any(|version| text(version, "from") == Some(from));
        if is_taken || is_current && versions.len() == model.versions().len() {
            continue;
        }
        // A rate that the source lacks is unknown to it, and not zero.
        let mut rates = price.complete.clone();
        let own = model.rates_at(from).unwrap_or_default().0.into_iter();
        let is_listed = |key| price.complete.0.contains_key(&key);
        rates
            .0
            .extend(own.filter(|(key, rate)| !is_listed(*key) && price.complete.listed(*key) < Some(*rate)));
        let start = (!versions.is_empty()).then(|| ("from".to_owned(), json!(from)));
        versions.push(Value::Object(start.clone().into_iter().chain(rates.to_config()).collect()));
        if let Some((hours, rates)) = &price.off_peak {
            let hours = ("hours".to_owned(), json!(hours));
            versions.push(Value::Object(start.into_iter().chain([hours]).chain(rates.to_config()).collect()));
        }
    }
    versions.sort_by(|one, other| text(one, "from").cmp(&text(other, "from")));
    match versions.as_slice() {
        all if all.len() == model.versions().len() => None,
        [only] => Some(only.clone()),
        _several => Some(versions.into()),
    }
}
