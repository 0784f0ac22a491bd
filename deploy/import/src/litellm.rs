//! `portolan config import litellm`: converts `LiteLLM`'s configuration and database exports, and grades every field.

mod access;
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
mod terms;
#[cfg(test)]
mod tests;
mod upstream;
mod vault;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base::ModelName;
use commands::args::{ImportCommand, ImportLitellmArgs};
use commands::exact_json::{entries, items};
use commands::failure::{CliError, CliResult, ExitReason};
use commands::files::{self, ReadAccess};
use commands::{out, sources, validate};
use serde_json::{Value, json};

use crate::prices::source::PriceSource;
use input::{InputFile, ProxyConfig};
use models::is_model_name;
use output::ImportedConfig;
use report::Grade::{Approximate, Exact, Unsupported};
use report::{ESTIMATED, FieldGrades, Grade, LEFT_WITH_ENTRY, NOT_ENFORCED, ReportRow};
use routes::PublicNames;

/// Maximum number of names under a cause that loses nothing.
const MAX_NAMES: usize = 6;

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
    let unenforced = rows.iter().filter(|row| row.note.starts_with(NOT_ENFORCED)).count();
    let secrets_dir = (!output.secrets.is_empty() && !arguments.dry_run).then_some(secrets_dir);
    let estimated = rows.iter().filter(|row| row.note.starts_with(ESTIMATED)).count();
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
    summary_lines(rows, arguments.all).iter().for_each(|line| out::line(settings::escape_controls(line)));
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

/// A Portolan pattern has one `*` at its end, and in a key's `models` it allows every name that it matches.
fn is_pattern(name: &str) -> bool {
    name.strip_suffix('*').is_some_and(|prefix| prefix.is_empty() || is_model_name(prefix))
}

/// The name of a deployment or pool of the public `name`. If it `is_wildcard`, it takes the part that `name` matched.
fn member_name(name: &str, suffix: &str, is_wildcard: bool) -> String {
    format!("{}@{suffix}{}", name.trim_end_matches('*'), if is_wildcard { "/*" } else { "" })
}

/// Whether `entry` allows every name that `other` does.
fn pattern_includes(entry: &str, other: &str) -> bool {
    entry == other || entry.parse::<ModelName>().is_ok_and(|entry| entry.covers(other))
}

/// The entries that allow what both lists do.
fn wildcard_intersection(own: &BTreeSet<String>, theirs: &BTreeSet<String>) -> BTreeSet<String> {
    let within =
        |list: &BTreeSet<String>, entry: &str| list.iter().any(|other| pattern_includes(other, entry));
    own.union(theirs).filter(|entry| within(own, entry) && within(theirs, entry)).cloned().collect()
}

/// Completes the public names that a key's `listed` entries allow: adds the entries that a wildcard deployment serves,
/// and removes each pattern that would also open a name which the key lacks.
fn adjust_allowed(allowed: &mut BTreeSet<String>, listed: &[&str], names: &PublicNames) {
    let is_group =
        |entry: &str| entry.ends_with("-models") || names.values().any(|grants| grants.contains(entry));
    let is_served = |entry: &str| names.keys().any(|name| pattern_includes(name, entry));
    let served = listed
        .iter()
        .filter(|entry| (is_model_name(entry) || is_pattern(entry)) && !is_group(entry) && is_served(entry));
    allowed.extend(served.map(|entry| (*entry).to_owned()));
    let denied: Vec<_> = names.keys().filter(|name| !allowed.contains(*name)).collect();
    allowed.retain(|entry| !denied.iter().any(|name| pattern_includes(entry, name)));
}

/// With `all`, exact fields are included, and each field has a line with its place.
fn summary_lines(rows: &[ReportRow], all: bool) -> Vec<String> {
    let mut causes: BTreeMap<_, Vec<(&str, &ReportRow)>> = BTreeMap::new();
    for row in rows.iter().filter(|row| all || (row.grade != Exact && row.note != LEFT_WITH_ENTRY)) {
        let (name, cause) =
            match row.note.strip_prefix("key ").and_then(|rest| rest.split_once(" is left out")) {
                Some((key, reason)) => (key, format!("the key is left out{reason}")),
                None => {
                    let field = row.field.rsplit('.').next().unwrap_or_default();
                    (row.name.as_deref().unwrap_or(field), row.note.clone())
                }
            };
        let is_grave = cause.starts_with(NOT_ENFORCED) || cause.starts_with(ESTIMATED);
        causes.entry((Reverse(row.grade), !is_grave, cause)).or_default().push((name, row));
    }
    let place =
        |row: &ReportRow| row.line.map_or_else(|| row.file.clone(), |line| format!("{}:{line}", row.file));
    let mut lines = Vec::new();
    for ((Reverse(grade), _is_mild, cause), found) in causes {
        lines.push(format!("{}: {}", grade.as_str(), if cause.is_empty() { "converted" } else { &cause }));
        if all {
            lines.extend(found.iter().map(|(name, row)| format!("  {}  {}  {name}", place(row), row.field)));
            continue;
        }
        let names: BTreeSet<&str> = found.iter().map(|(name, _row)| *name).collect();
        let limit = if grade == Approximate { MAX_NAMES } else { names.len() };
        let mut shown = Vec::from_iter(names.iter().copied().take(limit)).join(", ");
        if names.len() > limit {
            shown = format!("{shown} and {} more", names.len() - limit);
        }
        lines.extend(found.first().map(|(_name, row)| format!("  {shown} ({})", place(row))));
    }
    lines
}

const AFFINITY_CHECKS: [(&str, Grade, &str); 5] = [
    (
        "prompt_caching",
        Exact,
        "prompt_caching: a conversation stays with the deployment that has its prompt cached",
    ),
    ("session_affinity", Exact, "session_affinity: a session id keeps its deployment"),
    (
        "encrypted_content_affinity",
        Exact,
        "encrypted_content_affinity: encrypted items return to the account that issued them",
    ),
    (
        "deployment_affinity",
        Approximate,
        "deployment_affinity: each conversation keeps its deployment, but a key's conversations are spread",
    ),
    (
        "responses_api_deployment_check",
        Approximate,
        "responses_api_deployment_check: a deployment that lacks the previous response is sent its history",
    ),
];

const OTHER_CHECKS: [(&str, Grade, &str); 2] = [
    ("enforce_model_rate_limits", Approximate, "routes pass over models that are at their limit"),
    ("router_budget_limiting", Exact, "the budgets of providers and deployments are converted"),
];

fn grade_pre_call_checks(Conversion { config, grades, .. }: &Conversion<'_>) {
    let of_groups =
        entries(config.routing("model_group_affinity_config")).flat_map(|(_name, own)| items(Some(own)));
    for check in items(config.routing("optional_pre_call_checks")).iter().chain(of_groups) {
        match AFFINITY_CHECKS.iter().chain(&OTHER_CHECKS).find(|(name, ..)| check == name) {
            Some((_name, grade, note)) => grades.set(check, *grade, *note),
            None => grades.set(check, Unsupported, "no equivalent"),
        }
    }
    if let Some(ttl) = config.routing("deployment_affinity_ttl_seconds") {
        grades.set(ttl, Approximate, "a conversation is remembered for an hour after its last request");
    }
}

/// Whether the configuration asks for affinity among the deployments of a public `name`.
fn requests_affinity(Conversion { config, .. }: &Conversion<'_>, name: &str) -> bool {
    let own = config.routing("model_group_affinity_config").and_then(|groups| groups.get(name));
    let is_affinity = |check: &Value| AFFINITY_CHECKS.iter().any(|(name, ..)| check == name);
    items(config.routing("optional_pre_call_checks")).iter().chain(items(own)).any(is_affinity)
}
