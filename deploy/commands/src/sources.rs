//! Finds the configuration files that `-f` names, and resolves their references to variables and files.

use std::path::{Path, PathBuf};

use central_core::yaml::{self, ResolvedSecrets, SourceFile};
use settings::{SecretReference, SettingError};

use crate::failure::{CliError, ExitReason};
use crate::{environment, files};

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// Maximum nesting of directories. It also ends a cycle of symbolic links.
const MAX_DEPTH: usize = 8;

/// Maximum number of files and directories that one directory argument may hold, at all levels.
const MAX_ENTRIES: usize = 100_000;

/// Maximum size of a file with a secret, in bytes. A 4096-bit RSA key in PEM has about 3,300.
pub const MAX_SECRET_BYTES: u64 = 64 * 1024;

/// Replaces each directory by the configuration files below it, sorted by name.
pub fn expand(paths: &[PathBuf]) -> Result<Vec<PathBuf>, CliError> {
    let mut expanded = Vec::new();
    for path in paths {
        let before = expanded.len();
        if path == Path::new("-") || !files::is_dir(path) {
            expanded.push(path.clone());
            continue;
        }
        collect(path, 0, &mut 0, &mut expanded)?;
        if expanded.len() == before {
            let message = format!("{} holds no .yaml, .yml or .json file", path.display());
            return Err(CliError::new(ExitReason::Invalid, message));
        }
    }
    Ok(expanded)
}

fn collect(dir: &Path, depth: usize, entries: &mut usize, found: &mut Vec<PathBuf>) -> Result<(), CliError> {
    let mut names = files::list(dir)?;
    *entries += names.len();
    if depth > MAX_DEPTH || *entries > MAX_ENTRIES {
        let message = format!("{} is beyond {MAX_DEPTH} levels or {MAX_ENTRIES} entries", dir.display());
        return Err(CliError::new(ExitReason::Invalid, message)
            .hint("name the directory of the configuration itself"));
    }
    names.sort_unstable();
    // Hidden entries include `.git`, editors' lock files, and the second copy in a mounted Kubernetes ConfigMap.
    for path in names.iter().filter(|name| !name.starts_with('.')).map(|name| dir.join(name)) {
        if files::is_dir(&path) {
            collect(&path, depth + 1, entries, found)?;
        } else if path
            .extension()
            .is_some_and(|own| EXTENSIONS.iter().any(|known| own.eq_ignore_ascii_case(known)))
        {
            found.push(path);
        }
    }
    Ok(())
}

/// Reports the first remnant of copying from a web page, for which a parser's own error misses the cause.
pub fn paste_warning(name: &str, text: &str) -> Option<String> {
    text.lines().zip(1_usize..).find_map(|(line, number)| {
        let is_syntax = |before: &&str| {
            before.trim_start_matches([' ', '-']).is_empty() || before.trim_end().ends_with([':', '='])
        };
        let (before, what) = match line.split_once('\u{a0}').map(|(before, _after)| before).filter(is_syntax)
        {
            Some(before) => (before, "a no-break space does not count as a space; replace it"),
            None if line.starts_with("```") => {
                ("", "a Markdown code fence is no part of the configuration; remove it")
            }
            None => return None,
        };
        Some(format!("{name}:{number}:{}: {what}", before.chars().count() + 1))
    })
}

/// A variable of this process. Bytes that are not UTF-8 are replaced, and then fail the check of the secret's format.
pub fn variable(name: &str) -> Option<String> {
    environment::variable(name).map(|value| value.to_string_lossy().into_owned())
}

/// Reads the variables and files that `sources` refer to. Central reads Vault.
pub(crate) fn resolve_secrets(
    sources: &[SourceFile],
    variable: &impl Fn(&str) -> Option<String>,
) -> (ResolvedSecrets, Vec<SettingError>) {
    let mut secrets = ResolvedSecrets::default();
    let mut faults = Vec::new();
    for found in sources.iter().flat_map(yaml::references) {
        let value = match &found.reference {
            SecretReference::Variables(text) => text.expand(variable),
            SecretReference::File(path) => path
                .expand(variable)
                .and_then(|path| read_secret(&secret_path(found.file(), &path, variable))),
            SecretReference::Vault(_) => continue,
        };
        match value {
            Ok(value) => secrets.insert(&found, value),
            Err(message) => faults.push(found.error(&message)),
        }
    }
    (secrets, faults)
}

/// A relative path starts at the directory of the file that holds it, and for standard input at the working directory.
fn secret_path(source: &str, path: &str, variable: &impl Fn(&str) -> Option<String>) -> PathBuf {
    match path.strip_prefix("~/").zip(variable("HOME")) {
        Some((below, home)) => Path::new(&home).join(below),
        None => Path::new(source).with_file_name("").join(path),
    }
}

fn read_secret(path: &Path) -> Result<String, String> {
    let text = files::read_secret(path, MAX_SECRET_BYTES).map_err(|error| error.message().to_owned())?;
    if text.is_empty() { Err(format!("{} is empty; put the secret in it", path.display())) } else { Ok(text) }
}

/// The error for files that cannot be applied.
pub fn invalid(faults: &[SettingError]) -> CliError {
    let lines: Vec<_> = faults.iter().map(|fault| format!("\n  {fault}")).collect();
    CliError::new(ExitReason::Invalid, format!("the configuration cannot be applied:{}", lines.concat()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::files::ReadAccess;

    #[test]
    fn remnants_of_a_web_page_are_named_at_their_place() {
        let warning = |text: &str| paste_warning("f", text);
        assert!(warning("a:\n  b:\u{a0}1").unwrap().starts_with("f:2:5: a no-break space"));
        assert!(warning("```yaml\na: 1").unwrap().starts_with("f:1:1: a Markdown code fence"));
        assert_eq!(warning("a: 5\u{a0}km"), None);
    }

    #[test]
    fn a_directory_gives_its_configuration_files_in_order_without_hidden_ones() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b.yml", "a.YAML", "teams/c.json", "README.md", ".a.yaml", "..data/a.yaml", "none/key"] {
            write(&dir.path().join(name), "");
        }
        let found = expand(&[dir.path().to_owned(), "-".into()]).unwrap();
        let expected = ["a.YAML", "b.yml", "teams/c.json"].map(|name| dir.path().join(name));
        assert_eq!(found, [&expected[..], &["-".into()]].concat());
        assert!(expand(&[dir.path().join("none")]).unwrap_err().has_reason(ExitReason::Invalid));
    }

    #[test]
    fn files_are_read_beside_their_yaml_and_every_failure_has_its_place() {
        let dir = tempfile::tempdir().unwrap();
        write(&dir.path().join("keys/a"), "\u{feff}sk-from-file\r\n");
        write(&dir.path().join("keys/empty"), "\n");
        let text = "providers:
  - {credential: {file: keys/a}}
  - keys: [{credential: {env: SET}}, {credential: {vault: secret/a#b}}]
---
keys:
  - secret: ${UNSET}
models:
  - replicas: [{credential: {file: keys/empty}}, {credential: {file: absent}}]
";
        let name = dir.path().join("mesh.yaml").display().to_string();
        let sources = [SourceFile { name: name.clone(), text: text.to_owned() }];
        let (secrets, faults) =
            resolve_secrets(&sources, &|name| (name == "SET").then(|| "sk-set".to_owned()));
        assert_eq!(json!(secrets)[&name], json!({"${SET}": "sk-set", "file:keys/a": "sk-from-file"}));
        let places: Vec<_> =
            faults.iter().map(|fault| (fault.line, fault.column, fault.field.as_str())).collect();
        let replicas = ["models[0].replicas[0].credential", "models[0].replicas[1].credential"];
        assert_eq!(places, [(6, 13, "keys[0].secret"), (8, 29, replicas[0]), (8, 63, replicas[1])]);
        assert!(faults[0].what.contains("UNSET is not set") && faults[1].what.contains("is empty"));
    }

    fn write(path: &Path, text: &str) {
        files::make_dir(path.parent().unwrap()).unwrap();
        files::write(path, text, ReadAccess::Owner).unwrap();
    }
}
