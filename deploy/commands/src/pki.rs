//! `portolan nodes pki`: manages the files of the mesh's CAs and the certificates that they issue.
//!
//! A CA directory holds `ca.pem` (all trusted node CAs, with the signing CA first), `ca.key`, `listeners-ca.pem` and
//! `listeners-ca.key`. A node's directory holds the files that `mesh::NodeCredentials` reads.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base::Name;
use mesh::pki::{self, IssuedCertificate, PkiError};
use mesh::{CA_FILE, CERTIFICATE_FILE, KEY_FILE, NodeIdentity};
use runtime::Host;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::{Value, json};

use crate::admin::operator;
use crate::args::Pki;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::files::{self, ReadAccess};
use crate::out::utc;
use crate::{out, process};

const CA_KEY: &str = "ca.key";
const LISTENERS_CA: &str = "listeners-ca.pem";
const LISTENERS_CA_KEY: &str = "listeners-ca.key";
pub const LISTENER: &str = "listener.pem";
pub const LISTENER_KEY: &str = "listener.key";

pub fn run(command: Pki, as_json: bool) -> CliResult {
    match &command {
        Pki::Delegate(options) => return crate::admin::identities::run_delegate(options),
        Pki::Operator { name, out, days, report } => return operator::issue(name, out, *days, report),
        Pki::Renew { days, report } => return operator::renew(*days, report),
        _offline => {}
    }
    let written = written_files(&command).filter(|_files| as_json);
    process::block_on(async { perform(&Host::real(), command, as_json) })?;
    if let Some(files) = written {
        out::json(&json!({ "files": files.iter().map(|file| file.to_string_lossy()).collect::<Vec<_>>() }));
    }
    Ok(())
}

/// The certificates and keys that a command writes; `None` if it writes none.
fn written_files(command: &Pki) -> Option<Vec<PathBuf>> {
    let within = |dir: &Path, names: &[&str]| names.iter().map(|name| dir.join(name)).collect::<Vec<_>>();
    let node_files = [CERTIFICATE_FILE, KEY_FILE, CA_FILE];
    Some(match command {
        Pki::Init { dir, .. } => within(dir, &[CA_FILE, CA_KEY, LISTENERS_CA, LISTENERS_CA_KEY]),
        Pki::Issue { out, .. } => within(out, &node_files),
        Pki::Listener { out, .. } => within(out, &[LISTENER, LISTENER_KEY]),
        Pki::Rotate { dir, authority: true, .. } => within(dir, &[CA_FILE, CA_KEY]),
        Pki::Rotate { credentials, trust_only, .. } => {
            let names: &[&str] = if *trust_only { &[CA_FILE] } else { &node_files };
            credentials.iter().flat_map(|dir| within(dir, names)).collect()
        }
        Pki::SealKey { out } => vec![out.clone()],
        Pki::Delegate(_) | Pki::Operator { .. } | Pki::Renew { .. } | Pki::Show { .. } => return None,
    })
}

fn perform(host: &Host, command: Pki, as_json: bool) -> CliResult {
    match command {
        Pki::Init { dir, mesh, days } => init(host, &dir, &mesh, days_to_duration(days)),
        Pki::Issue { dir, role, region, node, out, days } => {
            let mesh = read_mesh_name(&dir)?;
            issue(host, &dir, &NodeIdentity { mesh, role, region, node }, &out, days_to_duration(days))
        }
        Pki::Listener { dir, names, out, days } => listener(host, &dir, &names, &out, days_to_duration(days)),
        Pki::Rotate { dir, authority: true, .. } => rotate_ca(host, &dir),
        Pki::Rotate { dir, credentials, trust_only, days, .. } => {
            // Check every directory first: a partly applied rotation is hard to distinguish from a complete one.
            credentials.iter().try_for_each(|node_dir| check_rotation(host, &dir, node_dir, trust_only))?;
            credentials
                .iter()
                .try_for_each(|node_dir| rotate(host, &dir, node_dir, trust_only, days_to_duration(days)))
        }
        // Handled by `run`, because each starts a runtime of its own.
        Pki::Delegate(_) | Pki::Operator { .. } | Pki::Renew { .. } => Ok(()),
        Pki::SealKey { out } => seal_key(host, &out),
        Pki::Show { paths } => show(host, &paths, as_json),
    }
}

/// Whether `dir` contains a CA.
pub fn exists(dir: &Path) -> bool {
    files::exists(&dir.join(CA_KEY))
}

/// Reads the CA for nodes in `dir`.
pub fn node_authority(dir: &Path) -> Result<IssuedCertificate, CliError> {
    load(dir, CA_FILE, CA_KEY)
}

/// Whether [`init`] has finished in `dir`. It writes the mesh's name last.
pub fn is_complete(dir: &Path) -> bool {
    files::exists(&dir.join("mesh"))
}

/// Lets [`init`] run again after it was interrupted.
pub fn discard_incomplete(dir: &Path) -> CliResult {
    files::remove(&dir.join(CA_KEY))
}

/// Creates the CAs of a mesh in `dir`.
pub fn init(host: &Host, dir: &Path, mesh: &Name, validity: Duration) -> CliResult {
    if exists(dir) {
        let hint = "choose another --dir, or rotate this CA with `portolan nodes pki rotate --authority`";
        return Err(CliError::local(format!("{} already contains a CA", dir.display())).hint(hint));
    }
    files::make_dir(dir)?;
    let authority = pki::create_authority(host, mesh, validity).map_err(pki_error)?;
    let listeners = pki::create_listener_authority(host, mesh, validity).map_err(pki_error)?;
    store(dir, &authority, CA_FILE, CA_KEY)?;
    store(dir, &listeners, LISTENERS_CA, LISTENERS_CA_KEY)?;
    // Record the mesh name, which `issue` puts into certificates.
    files::write(&dir.join("mesh"), &format!("{mesh}\n"), ReadAccess::All)
}

/// Issues credentials for a node or an operator into `to`.
pub fn issue(host: &Host, dir: &Path, identity: &NodeIdentity, to: &Path, validity: Duration) -> CliResult {
    let authority = load(dir, CA_FILE, CA_KEY)?;
    files::make_dir(to)?;
    let issued = pki::issue(host, &authority, identity, validity).map_err(pki_error)?;
    files::write(&to.join(CA_FILE), &authority.certificate, ReadAccess::All)?;
    store(to, &issued, CERTIFICATE_FILE, KEY_FILE)
}

/// Issues a listener certificate into `to`.
pub fn listener(host: &Host, dir: &Path, names: &[String], to: &Path, validity: Duration) -> CliResult {
    let authority = load(dir, LISTENERS_CA, LISTENERS_CA_KEY)?;
    files::make_dir(to)?;
    let issued = pki::issue_listener(host, &authority, names, validity).map_err(pki_error)?;
    store(to, &issued, LISTENER, LISTENER_KEY)
}

/// Prepends a new key to the seal key file. The first key encrypts provider credentials; any key can decrypt.
pub fn seal_key(host: &Host, path: &Path) -> CliResult {
    let existing = if files::exists(path) { files::read(path)? } else { String::new() };
    let numbers = existing.lines().filter_map(|line| line.split_whitespace().next()?.parse::<u32>().ok());
    let number = numbers.max().map_or(1, |highest| highest.saturating_add(1));
    files::write(path, &format!("{number} {}\n{existing}", random_hex(host)), ReadAccess::Owner)
}

/// 256 random bits in hexadecimal.
pub fn random_hex(host: &Host) -> String {
    format!("{:032x}{:032x}", host.random_u128(), host.random_u128())
}

/// Path of the listener CA certificate, which clients must trust.
pub fn listener_ca_path(dir: &Path) -> PathBuf {
    dir.join(LISTENERS_CA)
}

/// Checks that after this rotation step the node would still trust its own certificate and be trusted.
fn check_rotation(host: &Host, dir: &Path, node_dir: &Path, trust_only: bool) -> CliResult {
    let refused = |message: String, hint: &str| Err(CliError::new(ExitReason::Refused, message).hint(hint));
    let new = files::read(&dir.join(CA_FILE))?;
    if trust_only {
        let read = |name: &str| files::read(&node_dir.join(name));
        if mesh::NodeCredentials::from_pem(host, &read(CERTIFICATE_FILE)?, &read(KEY_FILE)?, &new).is_err() {
            let message = format!(
                "no CA in {} validates the certificate in {}: the node would stop trusting peers with certificates from the same CA",
                dir.join(CA_FILE).display(),
                node_dir.display()
            );
            return refused(message, "renew it first: `portolan nodes pki rotate --credentials DIR`");
        }
        return Ok(());
    }
    let signing_ca = first_certificate(&dir.join(CA_FILE))?;
    if !certificates(&node_dir.join(CA_FILE))?.contains(&signing_ca) {
        let message = format!("{} does not trust the current signing CA", node_dir.display());
        let hint =
            "first add the CA to every node: `portolan nodes pki rotate --trust-only --credentials DIR…`";
        return refused(message, hint);
    }
    Ok(())
}

fn rotate(host: &Host, dir: &Path, node_dir: &Path, trust_only: bool, validity: Duration) -> CliResult {
    let leaf = first_certificate(&node_dir.join(CERTIFICATE_FILE))?;
    let identity = NodeIdentity::from_certificate(&leaf).map_err(|error| {
        CliError::new(ExitReason::Invalid, format!("{}: {error}", node_dir.join(CERTIFICATE_FILE).display()))
    })?;
    let mesh = read_mesh_name(dir)?;
    if identity.mesh != mesh {
        let message = format!(
            "{} belongs to mesh {}, but the CA belongs to mesh {mesh}",
            node_dir.display(),
            identity.mesh
        );
        return Err(CliError::new(ExitReason::Invalid, message));
    }
    if trust_only {
        return files::write(&node_dir.join(CA_FILE), &files::read(&dir.join(CA_FILE))?, ReadAccess::All);
    }
    issue(host, dir, &identity, node_dir, validity)
}

fn rotate_ca(host: &Host, dir: &Path) -> CliResult {
    let mesh = read_mesh_name(dir)?;
    let trusted = files::read(&dir.join(CA_FILE))?;
    let new = pki::create_authority(host, &mesh, days_to_duration(3650)).map_err(pki_error)?;
    files::write(&dir.join(CA_KEY), &new.key, ReadAccess::Owner)?;
    files::write(&dir.join(CA_FILE), &format!("{}{trusted}", new.certificate), ReadAccess::All)?;
    out::stderr_line("Created a new signing CA. Complete each step on every node before starting the next:");
    out::stderr_line(
        "  1. portolan nodes pki rotate --trust-only --credentials DIR   (nodes trust both CAs)",
    );
    out::stderr_line(
        "  2. portolan nodes pki rotate --credentials DIR                (nodes get certificates from the new CA)",
    );
    out::stderr_line(
        "  3. remove the old CA from ca.pem (the last certificate; see `portolan nodes pki show`), then repeat step 1",
    );
    Ok(())
}

fn show(host: &Host, paths: &[PathBuf], as_json: bool) -> CliResult {
    let mut rows = as_json.then(Vec::new);
    for path in paths {
        if !files::is_dir(path) {
            show_file(host, path, &mut rows)?;
            continue;
        }
        let mut names = files::list(path)?;
        names.retain(|name| Path::new(name).extension().is_some_and(|extension| extension == "pem"));
        names.sort_unstable();
        names.iter().try_for_each(|name| show_file(host, &path.join(name), &mut rows))?;
    }
    if let Some(rows) = rows {
        out::json(&rows.into());
    }
    Ok(())
}

/// Prints a file's certificates, or adds them to `json_rows` if there are such.
fn show_file(host: &Host, path: &Path, json_rows: &mut Option<Vec<Value>>) -> CliResult {
    for leaf in certificates(path)? {
        let info = pki::describe(&leaf)
            .map_err(|error| CliError::new(ExitReason::Invalid, format!("{}: {error}", path.display())))?;
        if let Some(rows) = json_rows {
            rows.push(json!({
                "file": path.to_string_lossy(),
                "subject": info.subject,
                "issuer": info.issuer,
                "begins": info.begins,
                "expires": info.expires,
                "expired": info.expires <= host.wall(),
                "sha256": info.fingerprint,
            }));
            continue;
        }
        let left = info.expires.since(host.wall()).as_secs() / 86_400;
        let validity = match info.expires <= host.wall() {
            true => "expired".to_owned(),
            false => format!("valid for {left} days"),
        };
        let line = format!(
            "{}: {}, {validity} ({} to {}), signed by {}, sha256 {}",
            path.display(),
            info.subject,
            utc(info.begins),
            utc(info.expires),
            info.issuer,
            info.fingerprint
        );
        out::line(settings::escape_controls(&line));
    }
    Ok(())
}

fn store(dir: &Path, issued: &IssuedCertificate, certificate: &str, key: &str) -> CliResult {
    files::write(&dir.join(key), &issued.key, ReadAccess::Owner)?;
    files::write(&dir.join(certificate), &issued.certificate, ReadAccess::All)
}

fn load(dir: &Path, certificate: &str, key: &str) -> Result<IssuedCertificate, CliError> {
    let hint = "create a CA with `portolan nodes pki init`, or pass its directory with --dir";
    let read = |name: &str| files::read(&dir.join(name)).map_err(|failure| failure.hint(hint));
    Ok(IssuedCertificate { certificate: read(certificate)?, key: read(key)? })
}

/// Reads the name of the mesh that a CA directory belongs to.
pub fn read_mesh_name(dir: &Path) -> Result<Name, CliError> {
    let path = dir.join("mesh");
    let hint = "create a CA with `portolan nodes pki init`, or pass its directory with --dir";
    let text = files::read(&path).map_err(|failure| failure.hint(hint))?;
    text.trim()
        .parse()
        .map_err(|error| CliError::new(ExitReason::Invalid, format!("{}: {error}", path.display())))
}

pub fn first_certificate(path: &Path) -> Result<CertificateDer<'static>, CliError> {
    certificates(path)?.into_iter().next().ok_or_else(|| {
        CliError::new(ExitReason::Invalid, format!("{} contains no certificate", path.display()))
    })
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, CliError> {
    CertificateDer::pem_slice_iter(files::read(path)?.as_bytes()).collect::<Result<_, _>>().map_err(|error| {
        CliError::new(ExitReason::Invalid, format!("{} is not valid PEM: {error}", path.display()))
    })
}

fn pki_error(error: PkiError) -> CliError {
    CliError::local(error)
}

pub const fn days_to_duration(days: u32) -> Duration {
    Duration::from_secs(days as u64 * 86_400)
}

#[cfg(test)]
mod tests {
    use mesh::NodeCredentials;

    use super::*;

    #[tokio::test]
    async fn credentials_are_made_renewed_and_kept_from_others() {
        let dir = tempfile::tempdir().unwrap();
        let host = Host::real();
        let authority = dir.path().join("pki");
        let node = dir.path().join("e1");
        init(&host, &authority, &"demo".parse().unwrap(), days_to_duration(10)).unwrap();
        let twice = init(&host, &authority, &"demo".parse().unwrap(), days_to_duration(10)).unwrap_err();
        assert!(twice.to_string().contains("already contains a CA"), "{twice}");

        let identity: NodeIdentity = "portolan://demo/edge/eu/e1".parse().unwrap();
        issue(&host, &authority, &identity, &node, days_to_duration(5)).unwrap();
        let credentials = NodeCredentials::load(&host, &node).await.unwrap();
        assert_eq!(credentials.identity(), identity);
        for secret in [node.join(KEY_FILE), authority.join(CA_KEY), authority.join(LISTENERS_CA_KEY)] {
            assert_eq!(files::mode(&secret), 0o600, "{secret:?}");
        }

        let before = credentials.expires();
        rotate_ca(&host, &authority).unwrap();
        let early = check_rotation(&host, &authority, &node, false).unwrap_err().to_string();
        assert!(
            early.contains("does not trust the current signing CA") && early.contains("--trust-only"),
            "{early}"
        );
        let both = files::read(&authority.join(CA_FILE)).unwrap();
        let (new, _old) = both.split_at(both.len() / 2);
        files::write(&authority.join(CA_FILE), new, ReadAccess::All).unwrap();
        let cut_off = check_rotation(&host, &authority, &node, true).unwrap_err().to_string();
        assert!(cut_off.contains("renew it first"), "{cut_off}");
        files::write(&authority.join(CA_FILE), &both, ReadAccess::All).unwrap();
        check_rotation(&host, &authority, &node, true).unwrap();
        rotate(&host, &authority, &node, true, days_to_duration(9)).unwrap();
        assert!(credentials.reload().await.unwrap(), "the new authority is trusted");
        assert_eq!(credentials.expires(), before);
        check_rotation(&host, &authority, &node, false).unwrap();
        rotate(&host, &authority, &node, false, days_to_duration(9)).unwrap();
        assert!(credentials.reload().await.unwrap(), "the new certificate is in force");
        assert!(credentials.expires() > before);
    }
}
