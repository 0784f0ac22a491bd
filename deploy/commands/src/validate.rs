//! `portolan config validate`: checks configuration files as a new, empty mesh would.

use std::collections::BTreeSet;

use base::KeyHash;
use central_api::ApplyRequest;
use central_core::catalog::limits::check_size;
use central_core::plan::{PlanContext, resolve};
use central_core::yaml::{self, ReadOptions, ResolvedSecrets, SourceFile};
use serde::Serialize;
use settings::SettingError;
use wire::catalog::Catalog;

use crate::args::ValidateArgs;
use crate::failure::{CliError, CliResult};
use crate::{admin, out, sources};

/// The outcome, as `--json` prints it.
#[derive(Debug, Default, Serialize)]
struct ValidationReport {
    valid: bool,
    objects: usize,
    faults: Vec<SettingError>,
    /// Each as `OBJECT: warning`.
    warnings: Vec<String>,
    /// Whether `--partial` would drop an error.
    #[serde(skip)]
    may_rely_on_mesh: bool,
}

pub fn run(options: &ValidateArgs) -> CliResult {
    let files = admin::catalog::read_sources(&options.files)?;
    let (secrets, unresolved) = if options.skip_secrets {
        (ResolvedSecrets::default(), Vec::new())
    } else {
        sources::resolve_secrets(&files, &sources::variable)
    };
    let mut report = examine(&files, &secrets, options.partial);
    report.faults.extend(unresolved);
    report.faults.sort();
    report.valid = report.faults.is_empty();
    if options.json {
        out::line(serde_json::to_string_pretty(&report).map_err(CliError::local)?);
        return if report.valid { Ok(()) } else { Err(sources::invalid(&report.faults).reported()) };
    }
    report.warnings.iter().for_each(|warning| out::line(format_args!("! {warning}")));
    if !report.valid {
        let error = sources::invalid(&report.faults);
        return Err(if report.may_rely_on_mesh {
            error.hint("if the files rely on a mesh's other objects, add --partial")
        } else {
            error
        });
    }
    out::line(format_args!(
        "the configuration is valid; objects: {}, files: {}",
        report.objects,
        files.len()
    ));
    Ok(())
}

/// The errors that an empty mesh would find in a request. Secrets in Vault are not read.
pub fn check(request: &ApplyRequest) -> Vec<SettingError> {
    examine(&request.files, &request.secrets, false).faults
}

/// The errors in generated configuration. No secret is read.
pub fn check_text(text: &str, is_partial: bool) -> Vec<SettingError> {
    let file = SourceFile { name: "generated".to_owned(), text: text.to_owned() };
    examine(&[file], &ResolvedSecrets::default(), is_partial).faults
}

fn examine(files: &[SourceFile], secrets: &ResolvedSecrets, is_partial: bool) -> ValidationReport {
    let hash =
        |secret: &[u8]| KeyHash::of_digest(ring::digest::digest(&ring::digest::SHA256, secret).as_ref());
    let empty = Catalog::default();
    let context =
        PlanContext { level: wire::LEVEL, only_region: "local".parse().ok(), ..PlanContext::default() };
    let options = ReadOptions { secrets, allow_unresolved: true };
    let parsed = match yaml::read_with(options, files, &empty, &BTreeSet::new(), &hash) {
        Ok(parsed) => parsed,
        Err(faults) => return ValidationReport { faults, ..ValidationReport::default() },
    };
    let objects = parsed.objects.len();
    let mut resolved = resolve(&empty, parsed, false, &context);
    let too_large = check_size(&context.indexed, &resolved.next).err();
    resolved.faults.extend(too_large.map(|error| SettingError::unplaced(error.to_string())));
    let steps = resolved.plan.steps.iter();
    let warnings =
        steps.flat_map(|step| step.warnings.iter().map(move |warning| format!("{}: {warning}", step.object)));
    let mut warnings: Vec<_> = warnings.collect();
    warnings.extend(
        (objects == 0).then(|| "the files hold no object, so applying them changes nothing".to_owned()),
    );
    // A wrong URL is wrong in every mesh.
    let is_of_url = |fault: &SettingError| fault.field.ends_with("url");
    let mut faults = resolved.faults;
    faults.retain(|fault| !is_partial || is_of_url(fault));
    let may_rely_on_mesh = !faults.iter().all(is_of_url);
    ValidationReport { valid: faults.is_empty(), objects, warnings, faults, may_rely_on_mesh }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_need_no_value_and_only_a_partial_check_accepts_unknown_objects() {
        let text = "providers: [{name: p, preset: bedrock, base_url: 'https://p', auth: {region: r}, credential: $AWS}]
models: [{name: m, provider: p, output_cap: 9, price: {input: 2e-6, output: 1}}]
keys: [{name: a, secret: {env: A}}, {name: b, hash: {vault: secret/b#hash}}]
";
        let report = |text: &str, is_partial| {
            let files = [SourceFile { name: "a.yaml".to_owned(), text: text.to_owned() }];
            examine(&files, &ResolvedSecrets::default(), is_partial)
        };
        let valid = report(text, false);
        assert_eq!((valid.faults, valid.objects), (Vec::new(), 4));
        assert!(
            valid.warnings[0].starts_with("model m: `price` is in dollars per million"),
            "{:?}",
            valid.warnings
        );
        let other = text.replace("provider: p", "provider: q");
        assert!(
            report(&other, false).faults[0]
                .to_string()
                .starts_with("a.yaml:2:30: models[0].provider: no provider")
        );
        assert!(report(&other, true).valid);
        assert!(!report(&other.replace("output_cap", "cap"), true).valid);
        assert!(report(&other, false).may_rely_on_mesh);
        let wrong_url = "providers: [{name: p, base_url: 'https://p/v1/chat/completions', credential: x}]";
        assert!(!report(wrong_url, true).valid && !report(wrong_url, false).may_rely_on_mesh);
        assert!(report("# nothing", false).warnings[0].contains("no object"));
    }
}
