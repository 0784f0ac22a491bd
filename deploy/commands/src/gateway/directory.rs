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
pub struct ServeDirectory(PathBuf);

impl ServeDirectory {
    pub fn at(path: &Path) -> Result<Self, CliError> {
        let absolute = std::path::absolute(path);
        absolute.map(Self).map_err(|error| CliError::local(format!("{}: {error}", path.display())))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The data directory of the central node or the edge.
    pub fn data(&self, role: Role) -> PathBuf {
        self.0.join(role.as_str())
    }

    pub fn credentials(&self, role: Role) -> PathBuf {
        self.0.join("credentials").join(role.as_str())
    }

    pub fn ca(&self) -> PathBuf {
        self.0.join("pki")
    }

    pub fn seal_keys(&self) -> PathBuf {
        self.0.join("seal.keys")
    }

    pub fn lock(&self) -> PathBuf {
        self.0.join("lock")
    }

    pub fn state(&self) -> PathBuf {
        self.0.join("serve.json")
    }

    pub fn running_info(&self) -> PathBuf {
        self.0.join(files::MESH_INFO_FILE)
    }

    /// The file whose presence asks the gateway to reload.
    pub fn reload_request(&self) -> PathBuf {
        self.0.join("reload")
    }

    /// The key of a join that has not finished.
    pub fn pending_join(&self) -> PathBuf {
        self.0.join("join.json")
    }

    /// The record of the objects that were created without files.
    pub fn setup(&self) -> PathBuf {
        self.0.join("setup.json")
    }

    /// The file with the names of the objects that the configuration files defined when they were last applied.
    pub fn applied(&self) -> PathBuf {
        self.data(Role::Central).join(central_api::APPLIED_FILE)
    }

    /// Whether a central node has run here, or was restored here.
    pub fn has_state(&self) -> bool {
        files::exists(&self.data(Role::Central))
    }

    /// Makes the files that were written into the directory itself survive a power failure.
    pub async fn sync(&self, host: &Host) -> CliResult {
        files::sync_dir(host, &self.0).await
    }
}

/// The name in the first machine's certificate for `role`.
pub fn node_name(role: Role) -> Result<Name, CliError> {
    format!("serve-{}", role.as_str()).parse().map_err(CliError::local)
}

/// Reads one of the directory's JSON files; `None` if it does not exist.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, CliError> {
    if !files::exists(path) {
        return Ok(None);
    }
    serde_json::from_str(&files::read(path)?).map(Some).map_err(|error| {
        CliError::local(format!("{} is damaged: {error}", path.display()))
            .hint("restore the file, or remove it and start with the same --region and --advertise as before")
    })
}

pub fn write_json(path: &Path, value: &impl Serialize) -> CliResult {
    let text = format!("{}\n", serde_json::to_string_pretty(value).map_err(CliError::local)?);
    if files::read(path).is_ok_and(|before| before == text) {
        return Ok(());
    }
    files::write(path, &text, ReadAccess::Owner)
}
