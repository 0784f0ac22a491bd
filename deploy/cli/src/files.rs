//! File access for certificates, keys and configuration. Writes are atomic, and secrets are readable only by their
//! owner.

#![expect(
    clippy::disallowed_methods,
    reason = "the command line uses the real file system, outside any node's runtime"
)]

use std::fs::{self, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::failure::{CliError, ExitReason};

/// File that describes the running mesh to programs.
pub(crate) const MESH_INFO_FILE: &str = "mesh.json";

/// Read permissions of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadAccess {
    All,
    /// For secrets.
    Owner,
}

/// Replaces a file atomically.
pub(crate) fn write(path: &Path, text: &str, access: ReadAccess) -> Result<(), CliError> {
    let failed = |error: io::Error| {
        let hint = "check that the directory exists, is writable and has free space";
        CliError::local(format!("cannot write {}: {error}", path.display())).hint(hint)
    };
    let beside = temp_path(path);
    // Remove a temporary file left by an interrupted run.
    drop(fs::remove_file(&beside));
    let mode = match access {
        ReadAccess::All => 0o644,
        ReadAccess::Owner => 0o600,
    };
    let mut file =
        OpenOptions::new().write(true).create_new(true).mode(mode).open(&beside).map_err(failed)?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)?;
    fs::rename(&beside, path).map_err(failed)
}

/// Creates a file that is readable by all. An existing file is an error, and stays as it is.
pub(crate) fn create(path: &Path, text: &str) -> Result<(), CliError> {
    let created = OpenOptions::new().write(true).create_new(true).mode(0o644).open(path);
    created.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => CliError::local(format!("{} already exists", path.display()))
            .hint("edit it, or name another file"),
        _other => CliError::local(format!("cannot write {}: {error}", path.display())),
    })
}

pub(crate) fn exists(path: &Path) -> bool {
    path.exists()
}

pub(crate) fn is_dir(path: &Path) -> bool {
    path.is_dir()
}

/// The permission bits of a file.
#[cfg(test)]
pub(crate) fn mode(path: &Path) -> u32 {
    use std::os::unix::fs::PermissionsExt as _;
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// Reads a text file.
pub(crate) fn read(path: &Path) -> Result<String, CliError> {
    fs::read_to_string(path)
        .map_err(|error| CliError::local(format!("cannot read {}: {error}", path.display())))
}

/// Reads a text file of at most `max_bytes`.
pub(crate) fn read_limited(path: &Path, max_bytes: u64) -> Result<String, CliError> {
    let failed = |error: io::Error| CliError::local(format!("cannot read {}: {error}", path.display()));
    let mut text = String::new();
    fs::File::open(path)
        .and_then(|file| file.take(max_bytes.saturating_add(1)).read_to_string(&mut text))
        .map_err(failed)?;
    if text.len() as u64 > max_bytes {
        let message = format!("{} is larger than {max_bytes} bytes", path.display());
        return Err(CliError::new(ExitReason::Invalid, message).hint("split it into smaller files"));
    }
    Ok(text)
}

/// Removes a file; succeeds if it does not exist.
pub(crate) fn remove(path: &Path) -> Result<(), CliError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(CliError::local(format!("cannot remove {}: {error}", path.display())))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Removes a directory if it is empty, and otherwise leaves it.
pub(crate) fn remove_empty_dir(path: &Path) {
    drop(fs::remove_dir(path));
}

/// Creates a directory and its parents.
pub(crate) fn make_dir(path: &Path) -> Result<(), CliError> {
    fs::create_dir_all(path)
        .map_err(|error| CliError::local(format!("cannot create directory {}: {error}", path.display())))
}

/// Creates a directory and its parents with owner-only access.
pub(crate) fn make_private_dir(path: &Path) -> Result<(), CliError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|error| CliError::local(format!("cannot create directory {}: {error}", path.display())))
}

/// Lists the names in a directory; empty if it does not exist.
pub(crate) fn list(dir: &Path) -> Result<Vec<String>, CliError> {
    let failed = |error: io::Error| CliError::local(format!("cannot list {}: {error}", dir.display()));
    match fs::read_dir(dir) {
        Ok(entries) => entries
            .map(|entry| Ok(entry.map_err(failed)?.file_name().to_string_lossy().into_owned()))
            .collect(),
        Err(absent) if absent.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(failed(error)),
    }
}

/// Opens a log file for appending.
pub(crate) fn append(path: &Path) -> Result<fs::File, CliError> {
    OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
        .map_err(|error| CliError::local(format!("cannot open {}: {error}", path.display())))
}

fn temp_path(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".new");
    path.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_secret_is_its_owners_alone_even_when_it_replaces_an_open_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.key");
        write(&path, "old", ReadAccess::All).unwrap();
        write(&path, "secret", ReadAccess::Owner).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(read(&path).unwrap(), "secret");
        assert_eq!(list(dir.path()).unwrap(), ["node.key"]);
        assert!(list(&dir.path().join("absent")).unwrap().is_empty());
    }
}
