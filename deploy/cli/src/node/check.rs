//! `portolan config check`: loads the files that a node's configuration references, as its start would.

use std::path::{Path, PathBuf};

use base::Role;
use central::config::CentralConfig;
use central::seal::SealKeys;
use commands::failure::{CliError, CliResult, ExitReason};
use commands::{files, out};
use mesh::NodeCredentials;
use runtime::Host;
use serde_json::json;
use settings::{SettingError, ValueKind};

use super::paths::{self, PathFields, ResolvedPaths};
use super::{block_on, failed, load_central, load_edge};

/// The problems of a node's files. A fault stops the node's start, and a warning does not.
#[derive(Default)]
struct FileFindings {
    faults: Vec<String>,
    warnings: Vec<String>,
}

/// Validates a node's configuration file and the files that it references, and reports all errors.
pub(crate) fn check(role: Role, file: &Path, as_json: bool) -> CliResult {
    let mut found = FileFindings::default();
    let partial = PartialFile::detect(file)?;
    let resolved = block_on(async {
        let host = Host::real();
        match role {
            Role::Edge => {
                let (mut config, resolved) =
                    partial.as_ref().map_or_else(|| load_edge(file), PartialFile::edge)?;
                for tls in config.ingress.iter().filter_map(|ingress| ingress.tls.as_ref()?.files()) {
                    // The start stops at the first unreadable file, but the check names each.
                    let unreadable: Vec<_> = [&tls.certificate, &tls.key]
                        .into_iter()
                        .filter_map(|path| files::check_readable(path).err())
                        .collect();
                    if unreadable.is_empty() {
                        found.fault(edge::node::check_tls_files(&host, tls).await.err());
                    }
                    found.faults.extend(unreadable.iter().map(|error| error.message().to_owned()));
                }
                if partial.is_none() {
                    found.credentials(&host, role, &config.mesh.credentials, &config.data).await;
                }
                found.other_files(&host, paths::of_edge(&mut config)).await;
                Ok(resolved)
            }
            Role::Central => {
                let (mut config, resolved) =
                    partial.as_ref().map_or_else(|| load_central(file), PartialFile::central)?;
                if let Some(path) = &config.seal_keys {
                    found.fault(SealKeys::load(&host, path).await.err());
                }
                if partial.is_none() {
                    found.credentials(&host, role, &config.mesh.credentials, &config.data).await;
                }
                for webhook in &config.webhooks {
                    found.warnings.extend(webhook.file_problems(&host).await);
                }
                found.other_files(&host, paths::of_central(&mut config)).await;
                Ok(resolved)
            }
            Role::Operator => Err(CliError::new(
                ExitReason::Invalid,
                "operators have no configuration file; use edge or central",
            )),
        }
    })?;
    let warnings = [resolved.warnings, found.warnings].concat();
    warnings.iter().for_each(|warning| out::stderr_line(format_args!("warning: {warning}")));
    if !found.faults.is_empty() {
        let faults = found.faults.join("\n  ");
        let message = format!("{} references files that cannot be used\n  {faults}", file.display());
        let hint = "create certificates with `portolan nodes pki issue` and `portolan nodes pki listener`, and seal keys with `portolan nodes pki seal-key`";
        return Err(CliError::new(ExitReason::Invalid, message).hint(hint));
    }
    if as_json {
        let shown = |(field, path): (String, PathBuf)| (field, json!(path.to_string_lossy()));
        let paths: serde_json::Map<_, _> = resolved.changed.into_iter().map(shown).collect();
        out::json(
            &json!({"file": file.to_string_lossy(), "valid": true, "only_for_serve": partial.is_some(), "paths": paths, "warnings": warnings}),
        );
    } else {
        resolved
            .changed
            .iter()
            .for_each(|(field, path)| out::line(format_args!("{field}: {}", path.display())));
        let purpose =
            partial.map(|_file| format!(" for `portolan serve --{role}-config`")).unwrap_or_default();
        out::line(format_args!("{} and the files that it references are valid{purpose}", file.display()));
    }
    Ok(())
}

/// A file for `portolan serve`, which has none of the settings that `serve` supplies.
struct PartialFile<'a> {
    path: &'a Path,
    text: String,
    keys: Vec<String>,
}

impl<'a> PartialFile<'a> {
    /// Stand-ins for the settings that `serve` gives both nodes.
    const SUPPLIED: &'static str = "data = '/'\nmesh = { listen = '127.0.0.1:0', credentials = '/' }\n";

    fn detect(path: &'a Path) -> Result<Option<Self>, CliError> {
        let text = files::read(path)?;
        let Ok(ValueKind::Map(fields)) = settings::toml(&text).map(|root| root.kind) else { return Ok(None) };
        let file = Self { path, text, keys: fields.into_iter().map(|(key, _value)| key.name).collect() };
        let is_whole = ["data", "mesh", "central", "id", "members"].into_iter().any(|key| file.has(key));
        Ok((!is_whole && !file.keys.is_empty()).then_some(file))
    }

    fn has(&self, key: &str) -> bool {
        self.keys.iter().any(|own| own == key)
    }

    fn edge(&self) -> Result<(edge::config::Config, ResolvedPaths), CliError> {
        let ingress = if self.has("ingress") { "" } else { "ingress = [{ listen = '127.0.0.1:0' }]\n" };
        let mut config = self.parse(&format!("central = ['127.0.0.1:7400']\n{ingress}"), |name, text| {
            edge::config::Config::parse(name, text).map_err(|error| error.faults)
        })?;
        let resolved = paths::resolve(self.path, &self.text, paths::of_edge(&mut config))?;
        Ok((config, resolved))
    }

    fn central(&self) -> Result<(CentralConfig, ResolvedPaths), CliError> {
        let seal_keys = if self.has("seal_keys") { "" } else { "seal_keys = '/'\n" };
        let mut config = self
            .parse(&format!("id = 1\nadmin.listen = '127.0.0.1:0'\n{seal_keys}"), |name, text| {
                CentralConfig::parse(name, text).map_err(|error| error.0)
            })?;
        config.seal_keys.take_if(|_path| !self.has("seal_keys"));
        let resolved = paths::resolve(self.path, &self.text, paths::of_central(&mut config))?;
        Ok((config, resolved))
    }

    /// Parses the file after the `supplied` lines, and reports errors at the file's own lines.
    fn parse<T>(
        &self,
        supplied: &str,
        parse: fn(&str, &str) -> Result<T, Vec<SettingError>>,
    ) -> Result<T, CliError> {
        let head = [Self::SUPPLIED, supplied].concat();
        let added = u32::try_from(head.lines().count()).unwrap_or_default();
        parse(&self.path.display().to_string(), &(head + self.text.as_str())).map_err(|mut faults| {
            faults.iter_mut().for_each(|fault| fault.line = fault.line.saturating_sub(added).max(1));
            CliError::new(ExitReason::Invalid, settings::list_faults(&faults))
        })
    }
}

impl FileFindings {
    fn fault(&mut self, error: Option<impl std::error::Error>) {
        self.faults.extend(error.map(|error| failed(&error, None).message().to_owned()));
    }

    async fn credentials(&mut self, host: &Host, role: Role, dir: &Path, data: &Path) {
        match NodeCredentials::load_node(host, dir, data).await.map(|credentials| credentials.identity()) {
            Ok(identity) if identity.role != role => self.faults.push(format!(
                "{} holds the certificate of {identity}, which does not have the role {role}",
                dir.display()
            )),
            loaded => self.fault(loaded.err()),
        }
    }

    async fn other_files(&mut self, host: &Host, fields: PathFields<'_>) {
        for (field, path) in fields {
            let unreadable =
                || files::check_readable(path).err().map(|error| format!("{field}: {}", error.message()));
            if field.ends_with("authorities") {
                match runtime::read_text(host, path).await {
                    Ok(pem) => self.authorities(host, &field, path, &pem),
                    Err(_error) => self.faults.extend(unreadable()),
                }
            } else if ["geo.", "dns.", "acme.", "traces."].into_iter().any(|table| field.starts_with(table)) {
                self.faults.extend(unreadable());
            } else if field == "bucket.credential_file" && unreadable().is_none() {
                self.faults.extend(edge::config::BucketConfig::read_key(host, path).await.err());
            } else if field.ends_with("_file") && !field.starts_with("webhooks[") {
                // Tokens and passwords are read when they are needed, and another program may write them until then.
                self.warnings.extend(unreadable());
                if runtime::read_text(host, path).await.is_ok_and(|text| text.trim_ascii().is_empty()) {
                    self.warnings.push(format!("{field}: {} is empty", path.display()));
                }
            }
        }
    }

    fn authorities(&mut self, host: &Host, field: &str, path: &Path, pem: &[u8]) {
        if let Err(error) = egress::UpstreamTls::new(host, pem) {
            self.faults.push(format!("{field}: {}: {error}", path.display()));
        } else if let Some(problem) = egress::UpstreamTls::missing_certificate(path, pem) {
            let list = if field == "traces.authorities" { &mut self.faults } else { &mut self.warnings };
            list.push(format!("{field}: {problem}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_serve_is_checked_with_the_files_that_it_names() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node.toml");
        let key = dir.path().join("key");
        let write = |path: &Path, text: &str| files::write(path, text, files::ReadAccess::Owner).unwrap();
        let checked = |role, text: &str| {
            write(&file, text);
            check(role, &file, false).map_err(|error| error.message().to_owned())
        };
        assert_eq!(checked(Role::Central, "[audit]\nkeep_days = 9"), Ok(()));
        assert!(
            checked(Role::Edge, "[guard]\ncalls = 0").unwrap_err().contains("node.toml:2:9: guard.calls")
        );
        assert!(checked(Role::Edge, "data = 'd'").unwrap_err().contains("mesh: is required"));

        let bucket = format!("[bucket]\nname = 'b'\nregion = 'r'\ncredential_file = '{}'", key.display());
        write(&key, "");
        assert!(checked(Role::Edge, &bucket).unwrap_err().contains("must hold one line"));
        write(&key, "id:secret");
        assert_eq!(checked(Role::Edge, &bucket), Ok(()));
    }
}
