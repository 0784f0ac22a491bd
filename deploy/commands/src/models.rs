//! `portolan models`: prints presets and traits, and runs fixtures through the same conversions that nodes use. Only
//! [`verify`] and [`list_available`] need a mesh.

mod fixture;
mod verify;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base::KeyHash;
use central_api::{ServerModelsRequest, routes};
use central_core::yaml as config;
use central_core::yaml::SourceFile;
use serde_json::{Value, json};
use settings::{FieldReader, SettingError, SettingNode, escape_controls};
use wire::catalog::traits::TraitKind;
use wire::catalog::{Catalog, Change};

use crate::admin::objects::cell;
use crate::args::{AdminArgs, ModelsCommand};
use crate::failure::{CliError, CliResult, ExitReason};
use crate::files;
use crate::out::{self, Table};
use fixture::MappingFixture;

const COLUMNS: [&str; 5] = ["name", "operations", "context", "price.input", "price.output"];

pub fn run(command: &ModelsCommand, as_json: bool) -> CliResult {
    match command {
        ModelsCommand::Available { source, reach } => list_available(source, reach, as_json),
        ModelsCommand::Verify(arguments) => verify::run(arguments, as_json),
        ModelsCommand::Presets if as_json => {
            let presets = settings::yaml(config::PRESETS).map_err(|error| CliError::local(error.message))?;
            out::json(&config::json(&presets).map_err(CliError::local)?);
            Ok(())
        }
        ModelsCommand::Traits { files } if as_json => {
            out::json(&traits_json(&catalog(files)?));
            Ok(())
        }
        ModelsCommand::Presets => {
            out::raw(config::PRESETS);
            Ok(())
        }
        ModelsCommand::Traits { files } => {
            print_traits(&catalog(files)?);
            Ok(())
        }
        ModelsCommand::Test { files, fixtures: file } => test(&fixtures(file, &catalog(files)?)?, as_json),
    }
}

fn print_traits(catalog: &Catalog) {
    for model in catalog.models.values() {
        let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
        let known = model.resolved_traits(provider);
        out::line(format_args!("{}:", model.name));
        for (name, kind, value) in known.for_dialect(model.dialect).entries() {
            let value = if kind == TraitKind::List { format!("[{value}]") } else { value };
            let is_default = known.entries().all(|(other, _kind, _value)| other != name);
            out::line(format_args!(
                "  {name}: {value}{}",
                if is_default { " # converted requests only" } else { "" }
            ));
        }
    }
}

/// Each model's traits, with values as a file would give them.
fn traits_json(catalog: &Catalog) -> Value {
    let of_model = |model: &wire::catalog::Model| {
        let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
        let known = model.resolved_traits(provider);
        let mut traits = serde_json::Map::new();
        let mut converted_only = Vec::new();
        for (name, kind, value) in known.for_dialect(model.dialect).entries() {
            let text = if kind == TraitKind::List { format!("[{value}]") } else { value };
            let typed = settings::yaml(&text).ok().and_then(|parsed| config::json(&parsed).ok());
            traits.insert(name.to_owned(), typed.unwrap_or(Value::String(text)));
            if known.entries().all(|(other, _kind, _value)| other != name) {
                converted_only.push(name.to_owned());
            }
        }
        json!({"model": model.name, "traits": traits, "converted_only": converted_only})
    };
    catalog.models.values().map(of_model).collect()
}

/// `portolan models dialects`. In JSON, each row of the table is an object with the column headings as keys.
pub fn dialects(as_json: bool) {
    let table = dialect::support_table();
    if !as_json {
        return out::raw(&table);
    }
    let mut rows = table.lines().map(|line| line.trim_matches('|').split(" | ").map(str::trim));
    let heading: Vec<_> = rows.next().into_iter().flatten().collect();
    // The second line separates the heading from the rows.
    out::json(&rows.skip(1).map(|cells| heading.iter().copied().zip(cells).collect::<Value>()).collect());
}

fn test(fixtures: &[MappingFixture], as_json: bool) -> CliResult {
    let results: Vec<_> = fixtures.iter().map(|fixture| (&fixture.name, fixture.differences())).collect();
    if as_json {
        let rows = results.iter().map(|(name, differences)| {
            json!({"name": name, "passed": differences.is_empty(), "differences": differences})
        });
        out::json(&rows.collect());
    } else {
        for (name, differences) in &results {
            let (verdict, style) =
                if differences.is_empty() { ("PASS", out::style::GOOD) } else { ("FAIL", out::style::BAD) };
            out::styled_line(style, &format!("{verdict} {}", escape_controls(name)));
            differences.iter().for_each(|one| out::line(format_args!("  {}", escape_controls(one))));
        }
    }
    let failed = results.iter().filter(|(_name, differences)| !differences.is_empty()).count();
    if failed == 0 {
        Ok(())
    } else {
        Err(CliError::new(ExitReason::CheckFailed, format!("{failed} of {} fixtures failed", fixtures.len())))
    }
}

fn catalog(paths: &[PathBuf]) -> Result<Catalog, CliError> {
    let source =
        |path: &PathBuf| Ok(SourceFile { name: path.display().to_string(), text: files::read(path)? });
    let sources: Vec<_> = paths.iter().map(source).collect::<Result<_, CliError>>()?;
    let mut catalog = Catalog::default();
    // Secrets are irrelevant here, so hashes and references are placeholders.
    let secrets = &config::ResolvedSecrets::default();
    let options = config::ReadOptions { secrets, allow_unresolved: true };
    let parsed =
        config::read_with(options, &sources, &catalog, &BTreeSet::new(), &|_secret| KeyHash([0; 32]))
            .map_err(|faults| invalid(&faults))?;
    parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
    Ok(catalog)
}

fn fixtures(path: &Path, catalog: &Catalog) -> Result<Vec<MappingFixture>, CliError> {
    let file = path.display().to_string();
    let value = settings::yaml(&files::read(path)?).map_err(|broken| {
        CliError::new(
            ExitReason::Invalid,
            format!("{file}:{}:{}: {}", broken.at.line, broken.at.column, broken.message),
        )
    })?;
    let mut faults = Vec::new();
    let fixtures =
        FieldReader::open(&SettingNode { file: &file, path: String::new(), value: &value }, &mut faults)
            .and_then(|mut fields| {
                let fixtures = fields.mappings("fixtures", |fixture| MappingFixture::read(fixture, catalog));
                if fixtures.as_ref().is_some_and(Vec::is_empty) {
                    fields.missing("fixtures", "must list at least one");
                }
                fields.finish();
                fixtures
            });
    fixtures.filter(|_all| faults.is_empty()).ok_or_else(|| invalid(&faults))
}

fn invalid(faults: &[SettingError]) -> CliError {
    CliError::new(ExitReason::Invalid, settings::list_faults(faults))
}

fn list_available(source: &str, reach: &AdminArgs, as_json: bool) -> CliResult {
    reach.run(async |admin| {
        let found: Value = if source.contains("://") {
            let request = ServerModelsRequest { url: source.to_owned(), preset: None, credential: None };
            admin.send(routes::LIST_SERVER_MODELS.returning(), &request).await?
        } else {
            admin.call(routes::LIST_KNOWN_MODELS.at(source).returning()).await?
        };
        let mut table = Table::new(&COLUMNS);
        for model in found.get("models").and_then(Value::as_array).into_iter().flatten() {
            table.row(COLUMNS.iter().map(|path| cell(model, path)).collect());
        }
        if as_json {
            out::json(&found);
        } else if table.is_empty() {
            out::line("no models; for your own server, give its URL");
        } else {
            table.print(0);
            if let Some(date) = found.get("date").and_then(Value::as_str) {
                out::stderr_line(format_args!("Prices are dollars per million tokens, as listed on {date}."));
            }
        }
        Ok(())
    })
}
