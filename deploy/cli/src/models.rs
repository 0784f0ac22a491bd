//! `portolan models`: prints presets and traits, and runs fixtures through the same conversions that nodes use. Works
//! offline.

mod fixture;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base::KeyHash;
use central_core::yaml::{self as config, SourceFile};
use settings::{FieldReader, SettingError, SettingNode};
use wire::catalog::traits::TraitKind;
use wire::catalog::{Catalog, Change};

use crate::args::ModelsCommand;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::{files, out};
use fixture::MappingFixture;

pub(crate) fn run(command: &ModelsCommand) -> CliResult {
    match command {
        ModelsCommand::Presets => {
            out::raw(config::PRESETS);
            Ok(())
        }
        ModelsCommand::Traits { files } => {
            print_traits(&catalog(files)?);
            Ok(())
        }
        ModelsCommand::Test { files, fixtures: file } => test(&fixtures(file, &catalog(files)?)?),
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

fn test(fixtures: &[MappingFixture]) -> CliResult {
    let mut failed = 0;
    for fixture in fixtures {
        let differences = fixture.differences();
        out::line(format_args!("{} {}", if differences.is_empty() { "PASS" } else { "FAIL" }, fixture.name));
        differences.iter().for_each(|difference| out::line(format_args!("  {difference}")));
        failed += usize::from(!differences.is_empty());
    }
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
    // API keys are irrelevant here, so their hashes are placeholders.
    let parsed = config::read(&sources, &catalog, &BTreeSet::new(), &|_secret| KeyHash([0; 32]))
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
