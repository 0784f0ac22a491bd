//! `portolan audit`: lists, exports and verifies the audit log, and prints its checkpoints.

mod verify;

use std::io;
use std::path::Path;

use central_api::routes;
use central_core::audit::AuditRecord;
use runtime::{DiskFile, Host, OpenMode};
use serde::Serialize;
use serde_json::json;

use super::print_json;
use super::usage::QueryString;
use crate::args::audit::{AuditCommand, ListAuditArgs};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult};
use crate::out::{self, Table, utc};

/// The largest page that central returns.
const PAGE_LIMIT: usize = 1_000;
/// Objects that one row of the table names.
const MAX_NAMED_OBJECTS: usize = 3;

pub fn run(command: &AuditCommand) -> CliResult {
    match command {
        AuditCommand::List(options) => {
            options.report.run(async |admin| { list(admin, options).await })
        }
        AuditCommand::Export { file, format, report } => {
            report.run(async |admin| { export(admin, file, format, report.json).await })
        }
        AuditCommand::Checkpoint { report } => report.run(async |admin| {
            let checkpoint = admin.call(routes::GET_AUDIT_CHECKPOINT).await?;
            if checkpoint.signature.is_none() {
                out::stderr_line(
                    "warning: the checkpoint is unsigned, because the node has no sealing key that opens the signing key",
                );
            }
            print_json(&checkpoint)
        }),
        AuditCommand::Verify(options) => verify::run(options),
    }
}

async fn list(admin: &AdminClient, options: &ListAuditArgs) -> CliResult {
    let filters = [
        ("tenant", &options.tenant),
        ("actor", &options.actor),
        ("action", &options.action),
        ("object", &options.object),
        ("category", &options.category),
        ("result", &options.result),
        ("since", &options.since),
        ("until", &options.until),
    ];
    let wanted = usize::try_from(options.limit).unwrap_or(usize::MAX);
    let mut records = Vec::<AuditRecord>::new();
    let mut cursor = None;
    let missing = loop {
        let mut query = QueryString::default();
        let limit = Some(wanted.saturating_sub(records.len()).min(PAGE_LIMIT).to_string());
        for (name, value) in filters.into_iter().chain([("limit", &limit), ("cursor", &cursor)]) {
            if let Some(value) = value {
                query.put(name, value);
            }
        }
        let page = admin.call(routes::LIST_AUDIT_RECORDS.query(&query)).await?;
        records.extend(page.items);
        cursor = page.next;
        if cursor.is_none() || records.len() >= wanted {
            break page.missing;
        }
    };
    if missing > 0 {
        out::stderr_line(format_args!("warning: this central node lacks {missing} audit records"));
    }
    if cursor.is_some() {
        out::stderr_line(format_args!("note: older records may match too; raise --limit, which is {wanted}"));
    }
    out::report(options.report.json, &records, || {
        if records.is_empty() {
            out::line("no audit records match");
        } else if options.diff {
            records.iter().flat_map(detailed).for_each(out::line);
        } else {
            let mut table =
                Table::new(&["seq", "time", "actor", "from", "action", "tenant", "result", "what"]);
            for record in &records {
                table.row(cells(record));
            }
            table.print(0);
        }
    })
}

fn cells(record: &AuditRecord) -> Vec<String> {
    let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
    let actor = &record.actor;
    let times = if record.count > 1 { format!(" {} times", record.count) } else { String::new() };
    vec![
        record.seq.to_string(),
        utc(base::WallMs::from_millis(record.time)),
        match actor.display_name.as_deref() {
            Some(readable) => format!("{readable} ({})", actor.name),
            None if actor.name.is_empty() => actor.method.clone(),
            None => actor.name.clone(),
        },
        or_dash(&actor.address),
        record.action.clone(),
        or_dash(&record.tenant),
        format!("{}{times}", word(&record.result)),
        summary(record),
    ]
}

/// The target and the first changed objects, or else the request; then the note.
fn summary(record: &AuditRecord) -> String {
    let objects = record.changes.iter().take(MAX_NAMED_OBJECTS);
    let mut parts: Vec<String> =
        (!record.target.is_empty()).then(|| record.target.clone()).into_iter().collect();
    parts.extend(objects.map(|change| format!("{} {}", word(&change.operation), change.object)));
    if let more @ 1.. = record.changes.len().saturating_sub(MAX_NAMED_OBJECTS) {
        parts.push(format!("and {more} more"));
    }
    let what = if parts.is_empty() { record.request.clone() } else { parts.join(", ") };
    if record.note.is_empty() { what } else { format!("{what} ({})", record.note).trim_start().to_owned() }
}

/// A record's row as one line, then a line for each object and field.
fn detailed(record: &AuditRecord) -> Vec<String> {
    let mut lines = vec![cells(record).join("  ")];
    for change in &record.changes {
        let cut = if change.truncated { " (fields left out)" } else { "" };
        lines.push(format!("  {} {}{cut}", word(&change.operation), change.object));
        lines.extend(
            change.fields.iter().map(|field| format!("    {}: {} -> {}", field.field, field.old, field.new)),
        );
    }
    lines
}

/// The name of a variant in the API.
fn word(variant: &impl Serialize) -> String {
    serde_json::to_value(variant).ok().and_then(|name| name.as_str().map(str::to_owned)).unwrap_or_default()
}

/// An existing file is never replaced, since it may be the only evidence of an earlier state.
async fn export(admin: &AdminClient, path: &Path, format: &str, as_json: bool) -> CliResult {
    let host = Host::real();
    let file = host.disk().open(path, OpenMode::Create).await.map_err(|error| write_failure(path, &error))?;
    let written = download(admin, (file.as_ref(), path), format).await;
    if written.is_err() {
        drop(host.disk().remove(path).await);
    }
    let (lines, bytes) = written?;
    if as_json {
        return print_json(
            &json!({ "file": path.display().to_string(), "format": format, "lines": lines, "bytes": bytes }),
        );
    }
    out::line(format_args!("wrote {lines} lines to {}", path.display()));
    Ok(())
}

/// Returns the number of lines and of bytes.
async fn download(
    admin: &AdminClient,
    (file, path): (&dyn DiskFile, &Path),
    format: &str,
) -> Result<(usize, u64), CliError> {
    let mut body = admin.download(routes::EXPORT_AUDIT_LOG.query(format!("format={format}"))).await?;
    let mut lines = 0;
    let mut size = 0;
    while let Some(chunk) = body.chunk().await? {
        let length = chunk.len() as u64;
        lines += chunk.iter().filter(|byte| **byte == b'\n').count();
        file.write_at(size, chunk).await.map_err(|error| write_failure(path, &error))?;
        size += length;
    }
    file.sync_data().await.map_err(|error| write_failure(path, &error))?;
    Ok((lines, size))
}

fn write_failure(path: &Path, error: &io::Error) -> CliError {
    CliError::local(format!("cannot write {}: {error}", path.display()))
        .hint("name a file that does not exist yet, in a writable directory with free space")
}

#[cfg(test)]
mod tests {
    use central_core::audit::{AuditActor, DiffOperation, FieldDiff, ObjectDiff};

    use super::*;

    #[test]
    fn a_record_is_shown_with_its_objects_note_and_fields() {
        let fields = vec![FieldDiff { field: "revoked".to_owned(), old: json!(false), new: json!(true) }];
        let change = ObjectDiff {
            object: "key ci".to_owned(),
            operation: DiffOperation::Update,
            fields,
            truncated: false,
        };
        let record = AuditRecord {
            actor: AuditActor::system("recovery"),
            action: "config.change".to_owned(),
            note: "leaked".to_owned(),
            changes: vec![change],
            ..AuditRecord::default()
        };
        assert_eq!(
            detailed(&record),
            [
                "0  1970-01-01 00:00:00Z  recovery  -  config.change  -  done  update key ci (leaked)",
                "  update key ci",
                "    revoked: false -> true"
            ]
        );
    }
}
