//! `portolan models`: presets, and fixtures played through the conversions that nodes use. Nothing is called.

mod fixture;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base::KeyHash;
use central_core::yaml::{self as config, Source};
use settings::{Fault, Fields, Node};
use wire::catalog::{Catalog, Change};

use crate::args::Models;
use crate::failure::{Exit, Failure, Outcome};
use crate::{files, out};
use fixture::Fixture;

pub(crate) fn run(command: &Models) -> Outcome {
    match command {
        Models::Presets => {
            out::raw(config::PRESETS);
            Ok(())
        }
        Models::Test { files, fixtures: file } => test(&fixtures(file, &catalog(files)?)?),
    }
}

fn test(fixtures: &[Fixture]) -> Outcome {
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
        Err(Failure::new(Exit::Unsound, format!("{failed} of {} fixtures failed", fixtures.len())))
    }
}

fn catalog(paths: &[PathBuf]) -> Result<Catalog, Failure> {
    let source = |path: &PathBuf| Ok(Source { name: path.display().to_string(), text: files::read(path)? });
    let sources: Vec<_> = paths.iter().map(source).collect::<Result<_, Failure>>()?;
    let mut catalog = Catalog::default();
    // Callers' keys play no part.
    let parsed = config::read(&sources, &catalog, &BTreeSet::new(), &|_secret| KeyHash([0; 32]))
        .map_err(|faults| invalid(&faults))?;
    parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
    Ok(catalog)
}

fn fixtures(path: &Path, catalog: &Catalog) -> Result<Vec<Fixture>, Failure> {
    let file = path.display().to_string();
    let value = settings::yaml(&files::read(path)?).map_err(|broken| {
        Failure::new(
            Exit::Invalid,
            format!("{file}:{}:{}: {}", broken.at.line, broken.at.column, broken.what),
        )
    })?;
    let mut faults = Vec::new();
    let fixtures = Fields::open(&Node { file: &file, path: String::new(), value: &value }, &mut faults)
        .and_then(|mut fields| {
            let fixtures = fields.mappings("fixtures", |fixture| Fixture::read(fixture, catalog));
            if fixtures.as_ref().is_some_and(Vec::is_empty) {
                fields.missing("fixtures", "must list at least one");
            }
            fields.finish();
            fixtures
        });
    fixtures.filter(|_all| faults.is_empty()).ok_or_else(|| invalid(&faults))
}

fn invalid(faults: &[Fault]) -> Failure {
    Failure::new(Exit::Invalid, settings::list_faults(faults))
}
