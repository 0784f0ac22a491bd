//! `portolan models prices update`: gives models the facts of central's model catalogue, or of a public one, in place of their stored ones.

use central_api::{ApplyRequest, routes};
use central_core::model_facts::LATEST;
use central_core::yaml::{ResolvedSecrets, SourceFile};
use commands::args::PricesUpdateArgs;
use commands::exact_json::{items, text};
use commands::failure::{CliError, CliResult, ExitReason};
use commands::{out, process, sources};
use serde_json::{Value, json};

use super::configured::{self, ConfiguredModel};
use super::refresh::CatalogueRefresh;
use super::source::PriceSource;

/// Maximum faults in an error.
const MAX_SHOWN: usize = 20;
/// The shortest value of `--every`, in seconds.
const MIN_INTERVAL_S: u64 = 60;

pub(super) fn run(options: &PricesUpdateArgs) -> CliResult {
    let Some(seconds) = options.every else { return run_once(options) };
    if seconds < MIN_INTERVAL_S {
        return Err(CliError::new(ExitReason::Usage, "--every must be at least 1m"));
    }
    loop {
        if let Err(failure) = run_once(options) {
            out::stderr_line(format_args!(
                "{}: the prices stay as they are: {}",
                super::now(),
                failure.message()
            ));
        }
        process::block_on(async {
            runtime::Host::real().sleep(std::time::Duration::from_secs(seconds)).await;
            Ok(())
        })?;
    }
}

fn run_once(options: &PricesUpdateArgs) -> CliResult {
    let from = PriceSource::load_all(&options.from)?;
    let now = super::now();
    options.report.run(async |admin| {
        let current = admin.call(routes::GET_CATALOG).await?;
        let models = if from.is_empty() {
            with_latest(items(current.catalog.get("models")), &options.models)?
        } else {
            let mut models = configured::select(&current.catalog, &options.models)?;
            configured::read_entries(admin, &mut models).await?;
            with_entries(models, &from, &now, options.allow_large_changes)?
        };
        let origin = from.iter().map(ToString::to_string).reduce(|all, one| format!("{all}, {one}"));
        let request = ApplyRequest {
            files: vec![SourceFile {
                name: "prices update".to_owned(),
                text: format!("{:#}", json!({ "models": models })),
            }],
            prune: false,
            note: format!("update prices from {}", origin.as_deref().unwrap_or("the model catalogue")),
            base: Some(current.epoch),
            secrets: ResolvedSecrets::default(),
        };
        let (report, summary) = if options.dry_run {
            let planned = admin.send(routes::PLAN_FILES, &request).await?;
            if !planned.faults.is_empty() {
                return Err(sources::invalid(&planned.faults));
            }
            out::stderr_line("dry run: nothing was changed");
            (json!(planned), planned.text)
        } else {
            let changed = admin.send(routes::APPLY_FILES, &request).await?;
            if changed.changed {
                out::stderr_line(format_args!(
                    "applied; `portolan config rollback {}` undoes it",
                    current.epoch
                ));
            }
            (json!(changed), changed.text)
        };
        if options.report.json {
            out::json(&report);
        } else {
            summary.lines().for_each(out::line);
        }
        Ok(())
    })
}

/// The models for which `sources` have new entries, with those entries.
pub(super) fn with_entries(
    models: Vec<ConfiguredModel>,
    sources: &[PriceSource],
    now: &str,
    allows_large_changes: bool,
) -> Result<Vec<Value>, CliError> {
    let mut refresh = CatalogueRefresh {
        sources,
        now,
        allows_large_changes,
        listed: 0,
        faults: Vec::new(),
        skipped: Vec::new(),
    };
    let mut updated = Vec::new();
    for model in models {
        let entries = refresh.changed_entries(&model);
        if let (Value::Object(mut fields), false) = (model.fields, entries.is_empty()) {
            fields.insert("catalogue_date".to_owned(), now.split('T').next().into());
            fields.insert("catalogue_entries".to_owned(), entries.into());
            updated.push(fields.into());
        }
    }
    for skipped in &refresh.skipped {
        out::stderr_line(format_args!("warning: not updated: {}", settings::escape_controls(skipped)));
    }
    if !refresh.faults.is_empty() {
        let shown: String = refresh
            .faults
            .iter()
            .take(MAX_SHOWN)
            .map(|fault| format!("\n  {}", settings::escape_controls(fault)))
            .collect();
        let message = format!(
            "nothing was changed; entries that are malformed or implausible: {}{shown}",
            refresh.faults.len()
        );
        return Err(CliError::new(ExitReason::Invalid, message).hint(
            "correct the source; --allow-large-changes accepts rates and limits that you have checked",
        ));
    }
    if refresh.listed == 0 {
        return Err(CliError::new(
            ExitReason::Invalid,
            "the sources list no model that the catalogue prices here",
        )
        .hint(
            "try another --from; `portolan models prices import --update` changes prices that you have set",
        ));
    }
    Ok(updated)
}

/// The `chosen` models with `catalogue_date: latest`; without any, all that have stored facts or no price.
fn with_latest(models: &[Value], chosen: &[String]) -> Result<Vec<Value>, CliError> {
    let has_name = |model: &Value, name: &str| text(model, "name") == Some(name);
    if let Some(name) = chosen.iter().find(|name| !models.iter().any(|model| has_name(model, name))) {
        return Err(CliError::new(ExitReason::Invalid, format!("no model is named {name:?}")));
    }
    let mut updated = Vec::new();
    for model in models {
        let follows = model.get("catalogue_date").is_some() || model.get("price").is_none();
        if chosen.iter().any(|name| has_name(model, name)) || (chosen.is_empty() && follows) {
            let mut fields = model.as_object().cloned().unwrap_or_default();
            fields.insert("catalogue_date".to_owned(), LATEST.into());
            updated.push(fields.into());
        }
    }
    Ok(updated)
}
