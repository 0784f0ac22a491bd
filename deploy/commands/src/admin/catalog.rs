//! Configuration commands: `plan`, `apply`, `get`, `export`, `epochs`, `rollback`, `keys` and `level`.

use std::path::{Path, PathBuf};

use base::{Epoch, Name, RegionName};
use central_api::{
    ApplyRequest, ChangeResponse, LevelRequest, PlanResponse, RenameRequest, RollbackRequest, routes,
};
use central_core::yaml::{ResolvedSecrets, SourceFile};
use serde_json::{Value, json};

use super::edit::{confirm_prune, print_change, print_plan};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::gateway::preview::warn_of_removals;
use crate::out::utc;
use crate::{args, files, out, sources};

pub async fn plan(
    admin: &AdminClient,
    options: &args::FileArgs,
    fails_on_drift: bool,
    report: &args::ReportArgs,
) -> CliResult {
    let request = request(options, "", None)?;
    let planned = admin.send(routes::PLAN_FILES, &request).await?;
    let outcome = report_plan(&planned, report.json);
    // Also after errors: a renamed key conflicts with its old name only until a reload removes that.
    Box::pin(warn_of_removals(admin, &report.reach, &request)).await;
    outcome?;
    if fails_on_drift && !planned.plan.is_empty() {
        return Err(CliError::new(ExitReason::CheckFailed, "the mesh differs from the files").reported());
    }
    Ok(())
}

/// Prints a plan, and fails if it has errors.
fn report_plan(planned: &PlanResponse, as_json: bool) -> CliResult {
    if as_json {
        super::print_json(planned)?;
    }
    let text = if as_json { "" } else { planned.text.trim_end() };
    if planned.faults.is_empty() {
        print_plan(text);
        return Ok(());
    }
    let failure = sources::invalid(&planned.faults);
    if text.is_empty() {
        return Err(failure);
    }
    // Print the errors first, because the list of changes may be long.
    out::stderr_line(&failure);
    print_plan(text);
    Err(failure.reported())
}

pub async fn apply(
    admin: &AdminClient,
    options: &args::FileArgs,
    note: &str,
    base: Option<u64>,
    yes: bool,
    as_json: bool,
) -> CliResult {
    let mut request = request(options, note, base)?;
    confirm_prune(admin, &mut request, yes).await?;
    let changed = admin.send(routes::APPLY_FILES, &request).await?;
    print_change(&changed, as_json)
}

/// Applies generated configuration. Does nothing if it is already in effect.
pub async fn apply_text(admin: &AdminClient, name: &str, text: &str) -> CliResult {
    let source = SourceFile { name: name.to_owned(), text: text.to_owned() };
    let request = ApplyRequest {
        files: vec![source],
        prune: false,
        note: "demo".to_owned(),
        base: None,
        secrets: ResolvedSecrets::default(),
    };
    admin.send(routes::APPLY_FILES, &request).await.map(|_changed: ChangeResponse| ())
}

pub async fn get(admin: &AdminClient, kind: Option<&str>, name: Option<&str>, as_json: bool) -> CliResult {
    let mut catalog = admin.call(routes::GET_CATALOG).await?.catalog;
    if let Some(kind) = kind {
        catalog = select(&catalog, kind, name)?;
    }
    print_file(&catalog, as_json)
}

pub async fn export(admin: &AdminClient, take_over: bool, as_json: bool) -> CliResult {
    let mut catalog = admin.call(routes::EXPORT_CATALOG).await?.catalog;
    if take_over && let Value::Object(lists) = &mut catalog {
        let objects = lists.values_mut().filter_map(Value::as_array_mut).flatten();
        for fields in objects.filter_map(Value::as_object_mut) {
            fields.insert("owner".to_owned(), json!("files"));
        }
    }
    print_file(&catalog, as_json)
}

fn print_file(catalog: &Value, as_json: bool) -> CliResult {
    if as_json {
        return super::print_json(catalog);
    }
    let text = serde_saphyr::to_string(catalog).map_err(CliError::local)?;
    out::document(&text);
    Ok(())
}

/// Selects one kind of object, or one object, in the format of a configuration file.
fn select(catalog: &Value, kind: &str, name: Option<&str>) -> Result<Value, CliError> {
    let kind = if kind.ends_with('s') { kind.to_owned() } else { format!("{kind}s") };
    let kinds = wire::catalog::ObjectKind::ALL.map(wire::catalog::ObjectKind::list_name);
    if !kinds.contains(&kind.as_str()) {
        let message = format!("unknown object kind {kind:?}; expected one of {}", kinds.join(", "));
        return Err(CliError::new(ExitReason::Invalid, message));
    }
    let all = catalog.get(&kind).and_then(Value::as_array).cloned().unwrap_or_default();
    let Some(name) = name else { return Ok(json!({ kind: all })) };
    let found: Vec<_> =
        all.into_iter().filter(|object| object.get("name").and_then(Value::as_str) == Some(name)).collect();
    if found.is_empty() {
        return Err(CliError::new(ExitReason::Refused, format!("{kind}: no object is named {name}")));
    }
    Ok(json!({ kind: found }))
}

pub async fn epochs(admin: &AdminClient, as_json: bool) -> CliResult {
    let rows = admin.call(routes::LIST_EPOCHS).await?;
    out::report(as_json, &rows, || {
        out::Table::of(&rows)
            .column("epoch", |row| &row.epoch)
            .column("at", |row| utc(row.at))
            .column("changes", |row| &row.changes)
            .column("by", |row| &row.by)
            .column("note", |row| &row.note)
            .build()
            .print(0);
    })
}

pub async fn rollback(admin: &AdminClient, options: &args::RollbackArgs) -> CliResult {
    let mesh = admin.address();
    let question = match (&options.object, options.change) {
        (Some(object), _) => format!("Restore an earlier version of {object} in the mesh at {mesh}?"),
        (None, Some(epoch)) => format!("Undo the change of epoch {epoch} in the mesh at {mesh}?"),
        (None, None) => {
            let epoch = options.epoch.unwrap_or_default();
            format!("Replace the configuration of the mesh at {mesh} with that of epoch {epoch}?")
        }
    };
    confirm(&question, options.confirm.yes)?;
    let request = RollbackRequest {
        to: options.epoch.or(options.to).map(Epoch),
        change: options.change.map(Epoch),
        object: options.object.clone(),
        restore_access: options.restore_access,
        base: None,
    };
    let changed = admin.send(routes::ROLL_BACK, &request).await?;
    print_change(&changed, options.report.json)
}

/// Renames a region in the configuration and in reports. Repeating it changes nothing.
pub async fn rename_region(admin: &AdminClient, from: &RegionName, to: &RegionName) -> CliResult {
    admin.send(routes::RENAME_REGION.at(from), &RenameRequest { to: to.clone() }).await.map(drop)
}

/// Revokes a key. Central retries if a concurrent change intervenes.
pub async fn revoke(admin: &AdminClient, name: &Name, as_json: bool) -> CliResult {
    let changed = admin.call(routes::REVOKE_KEY.at(name)).await?;
    print_change(&changed, as_json)
}

/// Raises the protocol and storage level.
pub async fn raise_level(admin: &AdminClient, to: u16, as_json: bool) -> CliResult {
    let changed = admin.send(routes::RAISE_LEVEL, &LevelRequest { to }).await?;
    out::report(as_json, &changed, || out::line(&changed.text))
}

/// Reads the files, and the variables and files that their secret fields refer to.
pub fn request(options: &args::FileArgs, note: &str, base: Option<u64>) -> Result<ApplyRequest, CliError> {
    let files = read_sources(&options.files)?;
    let (secrets, unresolved) = sources::resolve_secrets(&files, &sources::variable);
    if !unresolved.is_empty() {
        return Err(sources::invalid(&unresolved));
    }
    Ok(ApplyRequest { files, prune: options.prune, note: note.to_owned(), base: base.map(Epoch), secrets })
}

/// Reads files, directories and standard input.
pub fn read_sources(paths: &[PathBuf]) -> Result<Vec<SourceFile>, CliError> {
    let read: Vec<_> = sources::expand(paths)?.iter().map(|path| source(path)).collect();
    let missing: Vec<_> = read.iter().filter_map(|read| Some(read.as_ref().err()?.message())).collect();
    if missing.len() > 1 {
        let is_invalid =
            read.iter().any(|read| read.as_ref().is_err_and(|error| error.has_reason(ExitReason::Invalid)));
        let reason = if is_invalid { ExitReason::Invalid } else { ExitReason::Failed };
        return Err(CliError::new(reason, missing.join("\n  ")));
    }
    read.into_iter().collect()
}

fn source(path: &Path) -> Result<SourceFile, CliError> {
    let source = if path == Path::new("-") {
        SourceFile { name: "standard input".to_owned(), text: files::read_stdin()? }
    } else {
        SourceFile { name: path.display().to_string(), text: files::read(path)? }
    };
    if let Some(warning) = sources::paste_warning(&source.name, &source.text) {
        out::stderr_line(format_args!("warning: {warning}"));
    }
    Ok(source)
}
