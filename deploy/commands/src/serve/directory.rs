//! The data directory of `portolan serve`: its layout, its lock, and the certificates and keys in it.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::{Name, RegionName, Role};
use central::config::CentralConfig;
use mesh::{NodeCredentials, NodeIdentity};
use runtime::{DiskLock, Host};

use super::state::ServeState;
use crate::args::Serve;
use crate::failure::{CliError, CliResult};
use crate::{files, pki};

/// The name of the mesh in its certificates.
const MESH: &str = "portolan";
/// Validity of the CA and of the process's own certificates. Their keys lie next to the CA's, so a shorter validity
/// would protect nothing.
const VALIDITY: Duration = pki::days_to_duration(36_500);
/// A certificate with less validity left is reissued at start.
const MIN_VALIDITY: Duration = pki::days_to_duration(1);

/// Everything that `serve` or a restore creates in the directory, and the `lost+found` of a mount point.
const OWN_ENTRIES: [&str; 10] = [
    "central",
    "credentials",
    "edge",
    "join.json",
    "lock",
    "lost+found",
    files::MESH_INFO_FILE,
    "pki",
    "seal.keys",
    "serve.json",
];

/// The paths in a data directory.
#[derive(Debug)]
pub(crate) struct ServeDirectory(PathBuf);

impl ServeDirectory {
    pub(crate) fn at(path: &Path) -> Result<Self, CliError> {
        let absolute = std::path::absolute(path);
        absolute.map(Self).map_err(|error| CliError::local(format!("{}: {error}", path.display())))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// The data directory of the central node or the edge.
    pub(crate) fn data(&self, role: Role) -> PathBuf {
        self.0.join(role.as_str())
    }

    pub(crate) fn credentials(&self, role: Role) -> PathBuf {
        self.0.join("credentials").join(role.as_str())
    }

    pub(crate) fn ca(&self) -> PathBuf {
        self.0.join("pki")
    }

    pub(crate) fn seal_keys(&self) -> PathBuf {
        self.0.join("seal.keys")
    }

    pub(crate) fn lock(&self) -> PathBuf {
        self.0.join("lock")
    }

    pub(crate) fn state(&self) -> PathBuf {
        self.0.join("serve.json")
    }

    pub(crate) fn running_info(&self) -> PathBuf {
        self.0.join(files::MESH_INFO_FILE)
    }

    /// The file whose presence asks the gateway to reload.
    pub(super) fn reload_request(&self) -> PathBuf {
        self.0.join("reload")
    }

    /// The key of a join that has not finished.
    pub(super) fn pending_join(&self) -> PathBuf {
        self.0.join("join.json")
    }

    /// The record of the objects that were created without files.
    pub(super) fn setup(&self) -> PathBuf {
        self.0.join("setup.json")
    }

    /// The file with the names of the objects that the configuration files defined when they were last applied.
    pub(super) fn applied(&self) -> PathBuf {
        self.data(Role::Central).join(central::backup::APPLIED_FILE)
    }

    /// Whether a central node has run here, or was restored here.
    pub(super) fn has_state(&self) -> bool {
        files::exists(&self.data(Role::Central))
    }

    /// Creates the directory if necessary, locks it and makes it private. A directory with other files is refused,
    /// unless they are hidden or are the command's own inputs.
    pub(super) async fn claim(&self, host: &Host, arguments: &Serve) -> Result<Box<dyn DiskLock>, CliError> {
        let shown = arguments.data().display();
        let hint = "choose an empty or new directory with --data";
        let Serve { tls_cert, tls_key, edge_config, central_config, join_file, .. } = arguments;
        let inputs = [tls_cert, tls_key, edge_config, central_config, join_file]
            .into_iter()
            .flatten()
            .chain(&arguments.files);
        let inputs: Vec<_> = inputs.filter_map(|path| std::path::absolute(path).ok()).collect();
        let is_foreign = |name: &String| {
            !OWN_ENTRIES.contains(&name.trim_end_matches(".new"))
                && !name.starts_with('.')
                && !inputs.iter().any(|input| input.starts_with(self.0.join(name)))
        };
        let entries = files::list(&self.0).map_err(|failure| failure.hint(hint))?;
        let is_known = files::exists(&self.state()) || self.has_state();
        if let Some(name) = entries.into_iter().filter(|_name| !is_known).find(is_foreign) {
            let message = format!("{shown} is not a data directory of `portolan serve`: it contains {name}");
            return Err(CliError::local(message).hint(hint));
        }
        let unwritable = |error: io::Error| {
            CliError::local(format!("cannot write to {shown}: {error}"))
                .hint("choose a writable directory with --data")
        };
        host.disk().create_dir_all(&self.0).await.map_err(unwritable)?;
        let lock = host.disk().lock(&self.lock()).await.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                CliError::local(format!("another `portolan serve` is running in {shown}"))
                    .hint("stop it, or choose another directory with --data, and add --setup unless you have a configuration file")
            }
            _other => unwritable(error),
        })?;
        host.disk().restrict(&self.0).await;
        // A killed process leaves this file behind.
        files::remove(&self.running_info())?;
        Ok(lock)
    }

    /// Makes the files that were written into the directory itself survive a power failure.
    pub(super) async fn sync(&self, host: &Host) -> CliResult {
        files::sync_dir(host, &self.0).await
    }

    /// Creates whatever is missing of the CA, the seal key and the certificates. An interrupted run is completed.
    /// A machine that joined got them from central.
    pub(super) async fn prepare_secrets(
        &self,
        host: &Host,
        state: &ServeState,
        central: &CentralConfig,
    ) -> CliResult {
        if state.joined.is_some() {
            return Ok(());
        }
        let holder = crate::join::holder(&self.credentials(Role::Edge));
        let own = node_name(Role::Edge)?;
        if let Some(holder) = holder.filter(|holder| holder.node != own && !pki::is_complete(&self.ca())) {
            return Err(CliError::local(format!("{} of a machine that joined a mesh is missing", self.state().display()))
                .hint(format!("restore the file, or run `portolan nodes replace {}` on the mesh and join with an empty directory", holder.node)));
        }
        let mut changed = Vec::new();
        let seal_keys = self.seal_keys();
        if central.seal_keys.as_ref() == Some(&seal_keys) && !files::exists(&seal_keys) {
            if self.has_state() {
                let shown = seal_keys.display();
                return Err(CliError::local(format!("{shown} is missing, and provider credentials are encrypted with it"))
                    .hint(format!("restore the file; if it is lost, run `portolan nodes pki seal-key --out {shown}` and apply every credential again")));
            }
            pki::seal_key(host, &seal_keys)?;
            changed.push(self.0.clone());
        }
        let ca = self.ca();
        if !pki::is_complete(&ca) {
            files::make_private_dir(&ca)?;
            pki::discard_incomplete(&ca)?;
            pki::init(host, &ca, &MESH.parse().map_err(CliError::local)?, VALIDITY)?;
            changed.extend([ca.clone(), self.0.clone()]);
        }
        // Unlike a certificate, a key that is lost in a power failure cannot be made again.
        for dir in changed {
            files::sync_dir(host, &dir).await?;
        }
        self.prepare_certificates(host, &state.region).await
    }

    /// Issues those of the first machine's certificates that are unusable, or name another region.
    pub(super) async fn prepare_certificates(&self, host: &Host, region: &RegionName) -> CliResult {
        let ca = self.ca();
        let mesh = pki::read_mesh_name(&ca)?;
        let trusted = files::read(&ca.join(mesh::CA_FILE))?;
        for role in [Role::Central, Role::Edge, Role::Operator] {
            let dir = self.credentials(role);
            let identity =
                NodeIdentity { mesh: mesh.clone(), role, region: region.clone(), node: node_name(role)? };
            let trusts_ca = files::read(&dir.join(mesh::CA_FILE)).is_ok_and(|known| known.contains(&trusted));
            let usable = NodeCredentials::load(host, &dir).await.ok().filter(|credentials| {
                let moved = NodeIdentity { region: region.clone(), ..credentials.identity() };
                trusts_ca && moved == identity && credentials.expires().since(host.wall()) > MIN_VALIDITY
            });
            match usable {
                Some(credentials) if credentials.identity() == identity => {}
                // The key stays, because the edge encrypts its saved secrets with it.
                Some(credentials) => {
                    let old = mesh::pki::describe(&credentials.certificate()).map_err(CliError::local)?;
                    let authority = pki::node_authority(&ca)?;
                    let signed =
                        mesh::pki::certify(&authority, &identity, &old.public_key, old.issued(), old.expires);
                    files::write(
                        &dir.join(mesh::CERTIFICATE_FILE),
                        &signed.map_err(CliError::local)?,
                        files::ReadAccess::All,
                    )?;
                }
                None => {
                    files::make_private_dir(&dir)?;
                    pki::issue(host, &ca, &identity, &dir, VALIDITY)?;
                }
            }
        }
        Ok(())
    }
}

/// The name in the first machine's certificate for `role`.
pub(crate) fn node_name(role: Role) -> Result<Name, CliError> {
    format!("serve-{}", role.as_str()).parse().map_err(CliError::local)
}
