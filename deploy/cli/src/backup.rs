//! `portolan backup`: downloads a backup from central, and verifies backup files.

pub(crate) mod restore;

use std::io;
use std::path::{Path, PathBuf};

use central::backup::{BackupError, BackupSummary, VerifiedBackup};
use central_api::routes;
use commands::args::backup::{BackupArgs, BackupCommand, CreateArgs};
use commands::client::AdminClient;
use commands::failure::{CliError, CliResult, ExitReason};
use commands::out::progress::{ProgressLine, mebibytes};
use commands::{out, process};
use runtime::{Host, OpenMode};

pub(crate) fn run(arguments: &BackupArgs) -> CliResult {
    match &arguments.command {
        None => create(&arguments.create),
        Some(BackupCommand::Create(options)) => create(options),
        Some(BackupCommand::Verify { file, seal_keys, json }) => {
            process::block_on(check(file, seal_keys.as_deref(), *json))
        }
        Some(BackupCommand::Restore(options)) => restore::run(options),
    }
}

fn create(CreateArgs { file, local, report }: &CreateArgs) -> CliResult {
    let file = file.as_ref().ok_or_else(|| CliError::new(ExitReason::Usage, "name the file to write"))?;
    check_destination(file)?;
    report.run(async |admin| {
        refuse_other_file(file).await?;
        let summary = save(admin, file, *local).await?;
        show(&format!("wrote and verified {}", file.display()), &summary, report.json)
    })
}

async fn check(file: &Path, seal_keys: Option<&Path>, as_json: bool) -> CliResult {
    let host = Host::real();
    let backup = verified(&host, file).await?;
    let mut heading = format!("{} is complete and unaltered", file.display());
    if let Some(keys) = seal_keys {
        backup.check_seal_keys(&host, keys).await.map_err(|error| failure(file, &error))?;
        heading = format!("{heading}, and {} opens its credentials", keys.display());
    }
    show(&heading, &backup.summary, as_json)
}

/// The backup is renamed to its destination, which would replace a device or a pipe.
#[expect(clippy::disallowed_methods, reason = "the command line uses the real file system")]
fn check_destination(file: &Path) -> CliResult {
    if file == Path::new("-") || file.file_name().is_none() || (file.exists() && !file.is_file()) {
        return Err(CliError::new(ExitReason::Usage, format!("{} is not a regular file", file.display()))
            .hint("name the file to write; a backup is read back and verified before it gets that name"));
    }
    Ok(())
}

/// Only a backup is replaced, so that a mistaken name cannot destroy a configuration or a key.
async fn refuse_other_file(file: &Path) -> CliResult {
    if !central::backup::is_other_file(&Host::real(), file).await {
        return Ok(());
    }
    Err(CliError::new(ExitReason::Usage, format!("{} exists and is not a backup", file.display()))
        .hint("name a new file, or remove this one first"))
}

/// Downloads a backup beside `file`, verifies it, and only then renames it.
async fn save(admin: &AdminClient, file: &Path, local: bool) -> Result<BackupSummary, CliError> {
    let host = Host::real();
    let mut partial = file.as_os_str().to_owned();
    partial.push(format!(".{:08x}.partial", host.random_u64() >> 32));
    let partial = PathBuf::from(partial);
    let stop = process::signals(&host, false)?.stop;
    let saving = async {
        download(admin, &host, (file, &partial), local).await?;
        let backup = verify_with_progress(&host, &partial).await.map_err(|error| {
            CliError::local(format!("central sent an unusable backup: {error}"))
                .hint(format!("{} is unchanged; the node's log output has the reason", file.display()))
        })?;
        let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
        host.disk().rename(&partial, file).await.map_err(|error| write_failure(file, &error))?;
        host.disk().sync_dir(dir).await.map_err(|error| write_failure(file, &error))?;
        Ok(backup.summary)
    };
    let saved = tokio::select! {
        biased;
        saved = Box::pin(saving) => saved,
        () = stop.requested() => Err(CliError::local("interrupted")),
    };
    if saved.is_err() {
        drop(host.disk().remove(&partial).await);
    }
    saved
}

async fn download(
    admin: &AdminClient,
    host: &Host,
    (file, partial): (&Path, &Path),
    local: bool,
) -> CliResult {
    let failed = |error: io::Error| write_failure(file, &error);
    let written = host.disk().open(partial, OpenMode::Create).await.map_err(failed)?;
    let mut body =
        admin.download(routes::DOWNLOAD_BACKUP.query(if local { "local=true" } else { "" })).await?;
    let mut size = 0;
    let mut progress = ProgressLine::new(host, "downloading");
    while let Some(chunk) = body.chunk().await? {
        let length = chunk.len() as u64;
        written.write_at(size, chunk).await.map_err(failed)?;
        size += length;
        progress.update(size, None);
    }
    written.sync_data().await.map_err(failed)
}

fn write_failure(file: &Path, error: &io::Error) -> CliError {
    CliError::local(format!("cannot write {}: {error}", file.display()))
        .hint("check that the directory exists, is writable and has free space")
}

async fn verify_with_progress(host: &Host, file: &Path) -> Result<VerifiedBackup, BackupError> {
    let mut progress = ProgressLine::new(host, "verifying");
    central::backup::verify(host, file, &mut |done, size| progress.update(done, Some(size))).await
}

async fn verified(host: &Host, file: &Path) -> Result<VerifiedBackup, CliError> {
    verify_with_progress(host, file).await.map_err(|error| failure(file, &error))
}

/// Converts an error about the backup in `file`.
fn failure(file: &Path, error: &BackupError) -> CliError {
    let hint = match error {
        BackupError::Io { .. } => return CliError::local(error),
        BackupError::InUse(_) => {
            return CliError::local(error).hint("stop the node first; nothing was changed");
        }
        BackupError::NotABackup => "if the file is compressed or encrypted, unpack it first",
        BackupError::Truncated(_) | BackupError::Damaged { .. } => {
            "copy the file again, or use another backup"
        }
        BackupError::Newer(_) => "use the release that wrote the backup, or a newer one",
        BackupError::Seal(_) => "use the sealing keys that central had when the backup was taken",
    };
    CliError::new(ExitReason::Invalid, format!("cannot use {}: {error}", file.display())).hint(hint)
}

fn show(heading: &str, summary: &BackupSummary, as_json: bool) -> CliResult {
    if as_json {
        return commands::admin::print_json(summary);
    }
    out::line(heading);
    describe(summary);
    Ok(())
}

fn describe(summary: &BackupSummary) {
    let BackupSummary { manifest, bytes, keys, receipts, missing_entries, audit_records, seal_keys } =
        summary;
    let taken = out::utc(manifest.created);
    out::line(format_args!("  taken {taken} from {} of mesh {}", manifest.node, manifest.mesh));
    out::line(format_args!(
        "  era {}, epoch {}, log index {}, level {}",
        manifest.era, manifest.epoch, manifest.revision, manifest.level
    ));
    out::line(format_args!("  {keys} keys, {receipts} receipts, {}", mebibytes(*bytes)));
    out::line(format_args!("  {audit_records} audit records"));
    if !seal_keys.is_empty() {
        let ids: Vec<String> = seal_keys.iter().map(u32::to_string).collect();
        out::line(format_args!(
            "  its credentials need sealing key {}, which it does not contain",
            ids.join(" and ")
        ));
    }
    if !manifest.confirmed {
        out::line("  taken with --local: other nodes may have had later changes");
    }
    if *missing_entries > 0 {
        out::line(format_args!("  lacks the receipts of {missing_entries} log entries"));
    }
}
