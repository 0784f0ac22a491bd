//! The layout of the data directory of `portolan serve`, and its JSON files.

use std::path::{Path, PathBuf};

use base::{Name, Role};
use runtime::Host;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::failure::{CliError, CliResult};
use crate::files::{self, ReadAccess};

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
        self.data(Role::Central).join(central::api::APPLIED_FILE)
    }

    /// Whether a central node has run here, or was restored here.
    pub(super) fn has_state(&self) -> bool {
        files::exists(&self.data(Role::Central))
    }

    /// Makes the files that were written into the directory itself survive a power failure.
    pub(super) async fn sync(&self, host: &Host) -> CliResult {
        files::sync_dir(host, &self.0).await
    }
}

/// The name in the first machine's certificate for `role`.
pub(crate) fn node_name(role: Role) -> Result<Name, CliError> {
    format!("serve-{}", role.as_str()).parse().map_err(CliError::local)
}

/// Reads one of the directory's JSON files; `None` if it does not exist.
pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, CliError> {
    if !files::exists(path) {
        return Ok(None);
    }
    serde_json::from_str(&files::read(path)?).map(Some).map_err(|error| {
        CliError::local(format!("{} is damaged: {error}", path.display()))
            .hint("restore the file, or remove it and start with the same --region and --advertise as before")
    })
}

pub(super) fn write_json(path: &Path, value: &impl Serialize) -> CliResult {
    let text = format!("{}\n", serde_json::to_string_pretty(value).map_err(CliError::local)?);
    if files::read(path).is_ok_and(|before| before == text) {
        return Ok(());
    }
    files::write(path, &text, ReadAccess::Owner)
}
