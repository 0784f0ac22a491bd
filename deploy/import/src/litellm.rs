//! `portolan config import litellm`: converts `LiteLLM`'s configuration and database exports, and grades every field.

mod access;
mod affinity;
mod guardrails;
mod input;
mod models;
mod output;
mod parameters;
mod prefixes;
mod pricing;
mod proxy_wide;
mod report;
mod routes;
mod sections;
mod summary;
mod terms;
#[cfg(test)]
mod tests;
mod upstream;
mod vault;
mod wildcards;

use std::path::{Path, PathBuf};

use commands::args::{ImportCommand, ImportLitellmArgs};
use commands::failure::{CliError, CliResult, ExitReason};
use commands::files::{self, ReadAccess};
use commands::{out, sources, validate};
use serde_json::{Value, json};

use super::prices::source::PriceSource;
use input::{InputFile, ProxyConfig};
use output::ImportedConfig;
use report::{FieldGrades, Grade, ReportRow};

/// The inputs of a conversion besides `LiteLLM`'s files.
#[derive(Clone, Copy)]
struct ImportOptions<'a> {
    prices: &'a [PriceSource],
    /// The restrictions that do not keep a key from being imported.
    waived: &'a [String],
    /// RFC 3339.
    now: &'a str,
    /// The directory for literal secrets, relative to the written file.
    secrets_dir: &'a str,
    region: &'a str,
    /// The secret of the key that a configuration without any gets.
    new_key: &'a str,
    variable: &'a dyn Fn(&str) -> Option<String>,
}

/// The state that all steps of a conversion share.
struct Conversion<'a> {
    options: ImportOptions<'a>,
    config: ProxyConfig<'a>,
    grades: FieldGrades,
    guardrails: guardrails::GuardrailNames,
    output: ImportedConfig,
}

pub fn run(command: &ImportCommand) -> CliResult {
    let ImportCommand::Litellm(arguments) = command;
    let inputs = input::read_all(&arguments.files)?;
    let stem = arguments.out.file_stem().unwrap_or_default().to_string_lossy();
    let random =
        commands::process::block_on(async { Ok(commands::pki::random_hex(&runtime::Host::real())) })?;
    let options = ImportOptions {
        region: &arguments.region,
        new_key: &format!("sk-portolan-{random}"),
        prices: &PriceSource::load_all(&arguments.prices)?,
        waived: &arguments.waive,
        now: &super::prices::now(),
        secrets_dir: &format!("{stem}.secrets"),
        variable: &sources::variable,
    };
    let (output, rows) = convert(&inputs, options)?;
    let text = output.to_yaml(options.prices);
    // Keys that are imported alone refer to the models of a mesh.
    let faults = validate::check_text(&text, !inputs.iter().any(InputFile::is_config));
    if !faults.is_empty() {
        let lines: Vec<_> =
            faults.iter().map(|fault| format!("\n  {}: {}", fault.field, fault.what)).collect();
        let message = format!("the converted configuration is not valid:{}", lines.concat());
        return Err(
            CliError::new(ExitReason::Invalid, message).hint("correct that setting; nothing was written")
        );
    }
    let secrets_dir = arguments.out.with_file_name(options.secrets_dir);
    if !arguments.dry_run {
        write(&arguments.out, &text, &secrets_dir, &output)?;
    }
    print_report(arguments, &output, &rows, secrets_dir);
    Ok(())
}

fn convert<'a>(
    inputs: &'a [InputFile],
    options: ImportOptions<'a>,
) -> Result<(ImportedConfig, Vec<ReportRow>), CliError> {
    let config = ProxyConfig::new(inputs);
    let mut conversion = Conversion {
        options,
        config,
        grades: FieldGrades::default(),
        guardrails: guardrails::GuardrailNames::default(),
        output: ImportedConfig::default(),
    };
    sections::grade_settings(&conversion, inputs);
    guardrails::convert(&mut conversion);
    let deployments = models::convert(&mut conversion);
    let names = routes::convert(&mut conversion, deployments);
    access::convert(&mut conversion, inputs, &names)?;
    proxy_wide::convert(&mut conversion);
    vault::convert(&mut conversion);
    let rows = conversion.grades.rows(inputs);
    Ok((conversion.output, rows))
}

fn write(path: &Path, text: &str, secrets_dir: &Path, output: &ImportedConfig) -> CliResult {
    if !output.secrets.is_empty() && files::exists(secrets_dir) {
        let message = format!("{} already exists", secrets_dir.display());
        return Err(CliError::local(message).hint("remove it, or name another file with --out"));
    }
    files::create(path, text).map_err(|error| error.hint("name a new file with --out"))?;
    let written = output.secrets.iter().try_for_each(|(name, secret)| {
        files::make_private_dir(secrets_dir)?;
        files::write(&secrets_dir.join(name), secret, ReadAccess::Owner)
    });
    written.inspect_err(|_error| drop(files::remove(path)))
}

fn print_report(
    arguments: &ImportLitellmArgs,
    output: &ImportedConfig,
    rows: &[ReportRow],
    secrets_dir: PathBuf,
) {
    let count =
        |grade: Grade| rows.iter().filter(|row| row.grade == grade).map(|row| row.count).sum::<usize>();
    let unenforced = rows.iter().filter(|row| row.note.starts_with(report::NOT_ENFORCED)).count();
    let secrets_dir = (!output.secrets.is_empty() && !arguments.dry_run).then_some(secrets_dir);
    let estimated = rows.iter().filter(|row| row.note.starts_with(report::ESTIMATED)).count();
    let new_key = output.new_key.as_ref().filter(|_key| !arguments.dry_run);
    if arguments.json {
        return out::json(&json!({
            "file": (!arguments.dry_run).then(|| arguments.out.to_string_lossy()),
            "secrets": secrets_dir.as_deref().map(Path::to_string_lossy),
            "objects": output.counts().collect::<Value>(),
            "deployments_left_out": output.deployments_left_out,
            "keys_left_out": output.keys_left_out,
            "not_enforced": unenforced,
            "estimated_prices": estimated,
            "key": new_key,
            "totals": Grade::ALL.into_iter().map(|grade| (grade.as_str(), count(grade))).collect::<Value>(),
            "fields": rows,
        }));
    }
    summary::lines(rows, arguments.all).iter().for_each(|line| out::line(settings::escape_controls(line)));
    let totals = Grade::ALL.map(|grade| format!("{} {}", count(grade), grade.as_str()));
    out::line(format_args!("fields: {}", totals.join(", ")));
    let objects: Vec<_> = output.counts().map(|(list, count)| format!("{list}: {count}")).collect();
    let verb = if arguments.dry_run { "would write" } else { "wrote" };
    out::line(format_args!("{verb} {} ({})", arguments.out.display(), objects.join(", ")));
    if let Some(dir) = secrets_dir {
        out::line(format_args!(
            "wrote the literal secrets to {}; keep it out of version control",
            dir.display()
        ));
        if output.secrets.contains_key(vault::SETTINGS_FILE) {
            let file = dir.join(vault::SETTINGS_FILE);
            out::line(format_args!("to read Vault, run `serve` with --central-config {}", file.display()));
        }
    }
    if let Some(key) = new_key {
        out::line(format_args!(
            "the files have no key, so clients need this new one, which is shown only once: {key}"
        ));
    }
    let warnings = [
        ("deployments that were left out", output.deployments_left_out),
        ("keys that were left out", output.keys_left_out),
        ("restrictions that are not enforced", unenforced),
        ("models whose `price` is an estimate", estimated),
    ];
    for (subject, count) in warnings.into_iter().filter(|(_subject, count)| *count > 0) {
        out::stderr_line(format_args!("warning: {subject}: {count}"));
    }
    if output.has_weak_key {
        out::stderr_line("warning: the master key is short enough to be guessed; replace it");
    }
    if rows.iter().any(|row| row.note.starts_with(sections::UNREAD_DATABASE)) {
        out::stderr_line(
            "warning: the keys, teams and models in LiteLLM's database are imported only from exports",
        );
    }
    let unset: Vec<_> = output
        .variables
        .iter()
        .map(String::as_str)
        .filter(|name| sources::variable(name).is_none())
        .collect();
    if !unset.is_empty() {
        out::stderr_line(format_args!(
            "warning: set these variables before you apply the file: {}",
            unset.join(", ")
        ));
    }
}
