//! Resolves the paths in a node's configuration: `~`, variables and relative paths.
//!
//! A path that exists as it is written, from the working directory, always keeps that meaning. So a node never leaves
//! its data directory for an empty one.

use std::path::{Path, PathBuf};

use central::config::CentralConfig;
use central::secret_source::SecretSource;
use central::vault::VaultAuth;
use commands::failure::{CliError, ExitReason};
use commands::{files, sources};
use edge::config::TlsSource;
use edge::config::placement::{KubernetesConfig, PlacementDriver};
use settings::{CollectorConfig, SettingError, SettingValue, ValueKind};
use telemetry::record::RecordSink;

/// The paths of a configuration, each with the name of its field.
pub(crate) type PathFields<'a> = Vec<(String, &'a mut PathBuf)>;

/// The surroundings in which paths are resolved.
struct PathContext<'a> {
    working_dir: &'a Path,
    /// The absolute directory of the configuration file.
    file_dir: &'a Path,
    variable: &'a dyn Fn(&str) -> Option<String>,
}

/// The outcome of resolving a file's paths.
#[derive(Debug, Default)]
pub(crate) struct ResolvedPaths {
    /// The fields whose absolute path differs from their text.
    pub(crate) changed: Vec<(String, PathBuf)>,
    pub(crate) warnings: Vec<String>,
}

/// Makes absolute those `fields` that `text`, the content of `file`, sets.
pub(crate) fn resolve(
    file: &Path,
    text: &str,
    mut fields: PathFields<'_>,
) -> Result<ResolvedPaths, CliError> {
    let Ok(root) = settings::toml(text) else { return Ok(ResolvedPaths::default()) };
    fields.retain(|(field, _path)| is_set(&root, field));
    if fields.is_empty() {
        return Ok(ResolvedPaths::default());
    }
    // Absolute paths need no working directory, which may have been removed.
    let working_dir = std::path::absolute(".").unwrap_or_default();
    let file_dir = working_dir.join(file).with_file_name("");
    let context =
        PathContext { working_dir: &working_dir, file_dir: &file_dir, variable: &sources::variable };
    context.resolve(fields).map_err(|faults| {
        let placed = |(field, what): (String, String)| {
            let at = root.position_of(&field);
            SettingError { file: file.display().to_string(), line: at.line, column: at.column, field, what }
        };
        let faults: Vec<_> = faults.into_iter().map(placed).collect();
        let message = format!("the configuration cannot be used:\n{}", settings::list_faults(&faults));
        CliError::new(ExitReason::Invalid, message)
    })
}

/// Whether the file has the top-level key of `field`.
fn is_set(root: &SettingValue, field: &str) -> bool {
    let top = field.split(['.', '[']).next().unwrap_or_default();
    matches!(&root.kind, ValueKind::Map(keys) if keys.iter().any(|(key, _value)| key.name == top))
}

impl PathContext<'_> {
    /// The error lists fields with their problems.
    fn resolve(&self, mut fields: PathFields<'_>) -> Result<ResolvedPaths, Vec<(String, String)>> {
        let mut resolved = ResolvedPaths::default();
        let mut faults = Vec::new();
        let written: Vec<PathBuf> = fields.iter().map(|(_field, path)| path.to_path_buf()).collect();
        for (field, path) in &mut fields {
            match self.expand(&path.to_string_lossy()) {
                Ok(expanded) if expanded == **path => {}
                Ok(_) | Err(_) if self.exists_as_written(path) => resolved.warnings.push(format!(
                    "{field}: {} exists under this very name, so it is not expanded; rename it to have it expanded",
                    path.display()
                )),
                Ok(expanded) => **path = expanded,
                Err(why) => faults.push((field.clone(), why)),
            }
        }
        let relative = || fields.iter().filter(|(_field, path)| path.is_relative());
        let is_used_from =
            |dir: &Path| relative().any(|(_field, path)| files::has_content(&dir.join(&**path)));
        let is_beside_file = !is_used_from(self.working_dir) && is_used_from(self.file_dir);
        let base = if is_beside_file { self.file_dir } else { self.working_dir };
        if let Some((field, data)) = relative().find(|(field, _path)| field == "data") {
            match self.check_data(&base.join(&**data), &self.file_dir.join(&**data)) {
                Ok(warning) => resolved.warnings.extend(warning),
                Err(why) => faults.push((field.clone(), why)),
            }
        }
        for ((field, path), written) in fields.into_iter().zip(written) {
            *path = base.join(&*path);
            resolved.changed.extend((*path != written).then(|| (field, path.clone())));
        }
        if faults.is_empty() { Ok(resolved) } else { Err(faults) }
    }

    /// Checks a relative data directory against the other place that it could mean, and returns a warning.
    fn check_data(&self, chosen: &Path, beside_file: &Path) -> Result<Option<String>, String> {
        let shown = chosen.display();
        let fix = "write an absolute path";
        match (files::has_content(chosen), files::has_content(beside_file)) {
            (false, true) => Err(format!("{shown} is empty, but {} has data; {fix}", beside_file.display())),
            _same if chosen == beside_file => Ok(None),
            (is_used, _) => Ok(Some(format!(
                "data: {shown} {} depends on the working directory, {}; {fix}",
                if is_used { "holds the node's state, but" } else { "is a new, empty directory that" },
                self.working_dir.display()
            ))),
        }
    }

    fn exists_as_written(&self, path: &Path) -> bool {
        // In an absolute path, it is enough that the directory with the `$` exists.
        let has_dollar =
            |part: &&Path| part.file_name().is_some_and(|name| name.to_string_lossy().contains('$'));
        match path.ancestors().find(has_dollar).filter(|_part| path.is_absolute()) {
            Some(part) => files::exists(part),
            None => [self.working_dir, self.file_dir].iter().any(|dir| files::has_content(&dir.join(path))),
        }
    }

    /// Substitutes a leading `~`, `$NAME`, `${NAME}`, `${NAME:-default}` and `$(NAME)`.
    fn expand(&self, written: &str) -> Result<PathBuf, String> {
        const FORMS: &str = "write ~/, $NAME, ${NAME} or ${NAME:-default}, or the path itself";
        let text = match written.strip_prefix('~') {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => format!("${{HOME}}{rest}"),
            Some(_user) => return Err(format!("names another user's home directory; {FORMS}")),
            None if written.starts_with('%') || written.contains("{{") => {
                return Err(format!("has a placeholder of another program; {FORMS}"));
            }
            None => written.to_owned(),
        };
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let mut expanded = String::new();
        let mut rest = text.as_str();
        while let Some((before, after)) = rest.split_once('$') {
            let parts = match after.split_at_checked(1) {
                Some(("{", inside)) => inside.split_once('}'),
                Some(("(", inside)) => inside.split_once(')'),
                Some(_) | None => Some(after.split_at(after.find(|c| !is_name(c)).unwrap_or(after.len()))),
            };
            let (inside, tail) = parts.unwrap_or_default();
            let (name, default) = inside.split_once(":-").unwrap_or((inside, ""));
            if name.is_empty() || !name.chars().all(is_name) {
                return Err(format!("has a `$` that names no variable; {FORMS}"));
            }
            let default = || (!default.is_empty()).then(|| self.expand(default)).transpose();
            let value = match (self.variable)(name) {
                Some(value) => Some(value),
                None => default()?.map(|path| path.to_string_lossy().into_owned()),
            };
            let value = value.ok_or_else(|| {
                format!(
                    "the environment variable {name} is not set or is empty; set it, or write the path itself"
                )
            })?;
            expanded.extend([before, &value]);
            rest = tail;
        }
        Ok((expanded + rest).into())
    }
}

/// Every path of an edge. The default of `tokenizers` follows `data`, so the caller sets it again.
pub(crate) fn of_edge(config: &mut edge::config::Config) -> PathFields<'_> {
    let api = config.placement.as_mut().and_then(|placement| match &mut placement.driver {
        PlacementDriver::Kubernetes(KubernetesConfig { api, .. }) => Some(("kubernetes", api)),
        PlacementDriver::Webhook(api) => Some(("webhook", api)),
        PlacementDriver::Process { .. } => None,
    });
    let records = match &mut config.record.sink {
        RecordSink::Directory { path, .. } => Some(path),
        RecordSink::Off | RecordSink::Stdout => None,
    };
    let mut fields = named([
        ("data", Some(&mut config.data)),
        ("mesh.credentials", Some(&mut config.mesh.credentials)),
        ("upstream_authorities", config.upstream_ca_file.as_mut()),
        ("tokenizers", Some(&mut config.tokenizers)),
        ("files.directory", config.files.directory.as_mut()),
        ("bucket.credential_file", config.bucket.as_mut().and_then(|bucket| bucket.credential_file.as_mut())),
        ("record.directory", records),
        ("dns.round_trips", config.dns.as_mut().and_then(|dns| dns.round_trips.as_mut())),
    ]);
    for (at, ingress) in config.ingress.iter_mut().enumerate() {
        if let Some(TlsSource::Files(tls)) = &mut ingress.tls {
            fields.push((format!("ingress[{at}].tls.certificate"), &mut tls.certificate));
            fields.push((format!("ingress[{at}].tls.key"), &mut tls.key));
        }
    }
    fields.extend(config.traces.iter_mut().flat_map(|traces| of_collector(&mut traces.collector)));
    let databases = config.geo.iter_mut().flatten().enumerate();
    fields.extend(databases.map(|(at, path)| (format!("geo.databases[{at}]"), path)));
    if let Some((table, api)) = api {
        fields.extend(api.token_file.as_mut().map(|path| (format!("placement.{table}.token_file"), path)));
        fields.extend(api.ca_file.as_mut().map(|path| (format!("placement.{table}.authorities"), path)));
    }
    fields
}

/// Every path of a central node.
pub(crate) fn of_central(config: &mut CentralConfig) -> PathFields<'_> {
    let mut fields = named([
        ("data", Some(&mut config.data)),
        ("mesh.credentials", Some(&mut config.mesh.credentials)),
        ("seal_keys", config.seal_keys.as_mut()),
        ("upstream_authorities", config.upstream_authorities.as_mut()),
    ]);
    fields.extend(config.traces.iter_mut().flat_map(of_collector));
    if let Some(tls) = &mut config.admin_tls {
        fields.extend(named([
            ("admin.tls.certificate", Some(&mut tls.certificate)),
            ("admin.tls.key", Some(&mut tls.key)),
        ]));
    }
    if let Some(console) = &mut config.console {
        let (certificate, key) = console.tls.as_mut().map(|tls| (&mut tls.certificate, &mut tls.key)).unzip();
        fields.extend(named([
            ("console.tls.certificate", certificate),
            ("console.tls.key", key),
            ("console.directory", console.directory.as_mut()),
        ]));
    }
    if let Some(sink) = &mut config.clickhouse {
        fields.extend(named([
            ("usage.clickhouse.password_file", sink.password.as_mut().and_then(SecretSource::path_mut)),
            ("usage.clickhouse.authorities", sink.authorities.as_mut()),
        ]));
    }
    if let Some(sink) = &mut config.kafka {
        fields.extend(named([
            (
                "usage.kafka.sasl.password_file",
                sink.login.as_mut().and_then(|login| login.password.path_mut()),
            ),
            ("usage.kafka.authorities", sink.authorities.as_mut()),
        ]));
    }
    for (at, webhook) in config.webhooks.iter_mut().enumerate() {
        let files = named([
            ("url_file", webhook.url_file.as_mut()),
            ("secret_file", webhook.secret.as_mut().and_then(SecretSource::path_mut)),
        ]);
        fields.extend(files.into_iter().map(|(field, path)| (format!("webhooks[{at}].{field}"), path)));
    }
    for (at, one) in config.issuer_credentials.iter_mut().enumerate() {
        let files =
            named([("token_file", one.token_file.as_mut()), ("authorities", one.authorities.as_mut())]);
        fields.extend(
            files.into_iter().map(|(field, path)| (format!("issuer_credentials[{at}].{field}"), path)),
        );
    }
    if let Some(acme) = &mut config.acme {
        let key_file = acme.external_account.as_mut().and_then(|account| account.key.path_mut());
        fields.extend(named([
            ("acme.authorities", acme.authorities.as_mut()),
            ("acme.external_account.key_file", key_file),
        ]));
    }
    if let Some(vault) = &mut config.vault {
        fields.extend(named([("vault.authorities", vault.authorities.as_mut())]));
        fields.push(of_vault_login("vault", &mut vault.auth));
    }
    fields.extend(config.vault_login.as_mut().map(|login| of_vault_login("vault_login", &mut login.auth)));
    fields
}

fn of_vault_login<'a>(table: &str, auth: &'a mut VaultAuth) -> (String, &'a mut PathBuf) {
    match auth {
        VaultAuth::TokenFile(file) => (format!("{table}.token_file"), file),
        VaultAuth::AppRole { secret_id_file, .. } => {
            (format!("{table}.approle.secret_id_file"), secret_id_file)
        }
        VaultAuth::Kubernetes { token_file, .. } => (format!("{table}.kubernetes.token_file"), token_file),
    }
}

fn of_collector(collector: &mut CollectorConfig) -> PathFields<'_> {
    let mut fields = named([("traces.authorities", collector.authorities.as_mut())]);
    let headers = collector.header_files.iter_mut();
    fields.extend(headers.map(|(name, path)| (format!("traces.header_files.{name}"), path)));
    fields
}

fn named<'a, const N: usize>(fields: [(&str, Option<&'a mut PathBuf>); N]) -> PathFields<'a> {
    fields.into_iter().filter_map(|(name, path)| Some((name.to_owned(), path?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resolves `data` and the credentials `pki` for a file in `etc` and a process in `run`, with `existing` filled.
    #[expect(clippy::unwrap_in_result, reason = "a helper's failure is the test's failure")]
    fn resolved(data: &str, existing: &[&str]) -> Result<(String, String), String> {
        let root = tempfile::tempdir().unwrap();
        for dir in existing {
            files::make_dir(&root.path().join(dir).join("content")).unwrap();
        }
        let shown = |text: String| text.replace(&*root.path().to_string_lossy(), "");
        let variable = |name: &str| (name != "UNSET").then(|| format!("/{}", name.to_lowercase()));
        let working_dir = &root.path().join("run");
        let file_dir = &root.path().join("etc");
        let mut data = PathBuf::from(data);
        let mut pki = PathBuf::from("pki");
        let fields = named([("data", Some(&mut data)), ("mesh.credentials", Some(&mut pki))]);
        let outcome = PathContext { working_dir, file_dir, variable: &variable }.resolve(fields);
        let warnings = outcome.map_err(|faults| shown(faults[0].1.clone()))?.warnings;
        Ok((shown(data.display().to_string()), shown(warnings.join("\n"))))
    }

    #[test]
    fn the_home_directory_and_variables_are_expanded_or_refused() {
        for (written, path) in [
            ("~/portolan", "/home/portolan"),
            ("$STATE_DIRECTORY", "/state_directory"),
            ("${A}x$(B)$c/d", "/ax/b/c/d"),
            ("${UNSET:-~/d}", "/home/d"),
        ] {
            assert_eq!(resolved(written, &[]), Ok((path.to_owned(), String::new())));
        }
        assert!(resolved("/var/$UNSET/d", &[]).unwrap_err().contains("UNSET is not set"));
        for written in ["~ann/d", "${A", "$(pwd -P)", "%S/d", "/var/{{ name }}"] {
            assert!(resolved(written, &[]).unwrap_err().contains("write ~/, $NAME"), "{written}");
        }
    }

    #[test]
    fn a_node_stays_with_the_data_that_it_has() {
        for (written, existing, path, warning) in [
            ("data", &["run/data", "etc/data"][..], "/run/data", "depends on the working directory"),
            ("data", &["run/pki"], "/run/data", "is a new, empty directory"),
            ("data", &["etc/data", "etc/pki"], "/etc/data", ""),
            ("data", &["etc/pki"], "/etc/data", ""),
            ("~/d", &["run/~/d"], "/run/~/d", "is not expanded"),
            ("$UNSET", &["etc/$UNSET"], "/etc/$UNSET", "is not expanded"),
        ] {
            let (data, warnings) = resolved(written, existing).unwrap();
            assert_eq!(data, path);
            assert!(warnings.contains(warning) && warnings.is_empty() == warning.is_empty(), "{warnings}");
        }
        let ambiguous = resolved("data", &["run/pki", "etc/data"]).unwrap_err();
        assert_eq!(ambiguous, "/run/data is empty, but /etc/data has data; write an absolute path");
    }
}
