//! Claims the data directory of `portolan serve`, and creates the certificates and keys in it.

use std::io;
use std::time::Duration;

use base::{RegionName, Role};
use central::config::CentralConfig;
use commands::args::Serve;
use commands::failure::{CliError, CliResult};
use commands::gateway::directory::{ServeDirectory, node_name};
use commands::{files, pki};
use mesh::{NodeCredentials, NodeIdentity};
use runtime::{DiskLock, Host};

use super::state::ServeState;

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

/// Creates the directory if necessary, locks it and makes it private. A directory with other files is refused,
/// unless they are hidden or are the command's own inputs.
pub(crate) async fn claim(
    dir: &ServeDirectory,
    host: &Host,
    arguments: &Serve,
) -> Result<Box<dyn DiskLock>, CliError> {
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
            && !inputs.iter().any(|input| input.starts_with(dir.path().join(name)))
    };
    let entries = files::list(dir.path()).map_err(|failure| failure.hint(hint))?;
    let is_known = files::exists(&dir.state()) || dir.has_state();
    if let Some(name) = entries.into_iter().filter(|_name| !is_known).find(is_foreign) {
        let message = format!("{shown} is not a data directory of `portolan serve`: it contains {name}");
        return Err(CliError::local(message).hint(hint));
    }
    let unwritable = |error: io::Error| {
        CliError::local(format!("cannot write to {shown}: {error}"))
            .hint("choose a writable directory with --data")
    };
    host.disk().create_dir_all(dir.path()).await.map_err(unwritable)?;
    let lock = host.disk().lock(&dir.lock()).await.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                CliError::local(format!("another `portolan serve` is running in {shown}"))
                    .hint("stop it, or choose another directory with --data, and add --setup unless you have a configuration file")
            }
            _other => unwritable(error),
        })?;
    host.disk().restrict(dir.path()).await;
    // A killed process leaves this file behind.
    files::remove(&dir.running_info())?;
    Ok(lock)
}

/// Creates whatever is missing of the CA, the seal key and the certificates. An interrupted run is completed.
/// A machine that joined got them from central.
pub(crate) async fn prepare_secrets(
    dir: &ServeDirectory,
    host: &Host,
    state: &ServeState,
    central: &CentralConfig,
) -> CliResult {
    if state.joined.is_some() {
        return Ok(());
    }
    let holder = commands::join::holder(&dir.credentials(Role::Edge));
    let own = node_name(Role::Edge)?;
    if let Some(holder) = holder.filter(|holder| holder.node != own && !pki::is_complete(&dir.ca())) {
        return Err(CliError::local(format!("{} of a machine that joined a mesh is missing", dir.state().display()))
                .hint(format!("restore the file, or run `portolan nodes replace {}` on the mesh and join with an empty directory", holder.node)));
    }
    let mut changed = Vec::new();
    let seal_keys = dir.seal_keys();
    if central.seal_keys.as_ref() == Some(&seal_keys) && !files::exists(&seal_keys) {
        if dir.has_state() {
            let shown = seal_keys.display();
            return Err(CliError::local(format!("{shown} is missing, and provider credentials are encrypted with it"))
                    .hint(format!("restore the file; if it is lost, run `portolan nodes pki seal-key --out {shown}` and apply every credential again")));
        }
        pki::seal_key(host, &seal_keys)?;
        changed.push(dir.path().to_owned());
    }
    let ca = dir.ca();
    if !pki::is_complete(&ca) {
        files::make_private_dir(&ca)?;
        pki::discard_incomplete(&ca)?;
        pki::init(host, &ca, &MESH.parse().map_err(CliError::local)?, VALIDITY)?;
        changed.extend([ca.clone(), dir.path().to_owned()]);
    }
    // Unlike a certificate, a key that is lost in a power failure cannot be made again.
    for path in changed {
        files::sync_dir(host, &path).await?;
    }
    prepare_certificates(dir, host, &state.region).await
}

/// Issues those of the first machine's certificates that are unusable, or name another region.
pub(crate) async fn prepare_certificates(
    dir: &ServeDirectory,
    host: &Host,
    region: &RegionName,
) -> CliResult {
    let ca = dir.ca();
    let mesh = pki::read_mesh_name(&ca)?;
    let trusted = files::read(&ca.join(mesh::CA_FILE))?;
    for role in [Role::Central, Role::Edge, Role::Operator] {
        let own = dir.credentials(role);
        let identity =
            NodeIdentity { mesh: mesh.clone(), role, region: region.clone(), node: node_name(role)? };
        let trusts_ca = files::read(&own.join(mesh::CA_FILE)).is_ok_and(|known| known.contains(&trusted));
        let usable = NodeCredentials::load(host, &own).await.ok().filter(|credentials| {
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
                    &own.join(mesh::CERTIFICATE_FILE),
                    &signed.map_err(CliError::local)?,
                    files::ReadAccess::All,
                )?;
            }
            None => {
                files::make_private_dir(&own)?;
                pki::issue(host, &ca, &identity, &own, VALIDITY)?;
            }
        }
    }
    Ok(())
}
