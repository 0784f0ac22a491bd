//! File access for certificates, keys and configuration. Writes are atomic, and secrets are readable only by their
//! owner.

#![expect(
    clippy::disallowed_methods,
    reason = "the command line uses the real file system, outside any node's runtime"
)]

use std::fmt::Display;
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use crate::failure::{CliError, ExitReason};
use crate::out;

/// Maximum size of a text file without a limit of its own, in bytes.
const MAX_TEXT_BYTES: u64 = 1 << 30;

/// File that describes the running mesh to programs.
pub const MESH_INFO_FILE: &str = "mesh.json";

/// Read permissions of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAccess {
    All,
    /// For secrets.
    Owner,
}

/// Replaces a file atomically.
pub fn write(path: &Path, text: &str, access: ReadAccess) -> Result<(), CliError> {
    let failed = |error: io::Error| unwritable(path, &error);
    let mut file = create_temp(path, access).map_err(failed)?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)?;
    fs::rename(temp_path(path), path).map_err(failed)
}

/// Checks that [`write()`] can create its file, and leaves `path` as it is.
pub(crate) fn check_writable(path: &Path) -> Result<(), CliError> {
    let created = create_temp(path, ReadAccess::Owner).and_then(|_file| fs::remove_file(temp_path(path)));
    created.map_err(|error| unwritable(path, &error))
}

fn unwritable(path: &Path, error: &io::Error) -> CliError {
    let hint = "check that the directory exists, is writable and has free space";
    CliError::local(format!("cannot write {}: {error}", path.display())).hint(hint)
}

/// Creates the temporary file that will replace `path`.
fn create_temp(path: &Path, access: ReadAccess) -> io::Result<fs::File> {
    let beside = temp_path(path);
    // Remove a temporary file left by an interrupted run.
    drop(fs::remove_file(&beside));
    let mode = match access {
        ReadAccess::All => 0o644,
        ReadAccess::Owner => 0o600,
    };
    OpenOptions::new().write(true).create_new(true).mode(mode).open(&beside)
}

/// Replaces a user's file atomically. It may hold secrets, so it keeps its owner and mode; a symbolic link stays one.
pub fn rewrite(path: &Path, text: &str) -> Result<(), CliError> {
    let replace = || -> io::Result<()> {
        let target = fs::canonicalize(path)?;
        let old = fs::metadata(&target)?;
        let mut new = tempfile::NamedTempFile::new_in(target.parent().unwrap_or(&target))?;
        fchown(new.as_file(), Some(old.uid()), Some(old.gid()))?;
        new.as_file().set_permissions(old.permissions())?;
        new.write_all(text.as_bytes())?;
        new.as_file().sync_all()?;
        new.persist(&target).map(drop).map_err(|failed| failed.error)
    };
    replace().map_err(|error| CliError::local(format!("cannot write {}: {error}", path.display())))
}

/// Creates a file that is readable by all. An existing file is an error, and stays as it is.
pub fn create(path: &Path, text: &str) -> Result<(), CliError> {
    let created = OpenOptions::new().write(true).create_new(true).mode(0o644).open(path);
    created.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => CliError::local(format!("{} already exists", path.display()))
            .hint("edit it, or name another file"),
        _other => CliError::local(format!("cannot write {}: {error}", path.display())),
    })
}

pub fn exists(path: &Path) -> bool {
    path.exists()
}

/// Whether nothing is at `path`. False for a broken link, and in a directory that cannot be read.
pub fn is_absent(path: &Path) -> bool {
    fs::symlink_metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

pub fn is_dir(path: &Path) -> bool {
    path.is_dir()
}

/// The permission bits of a file.
#[cfg(test)]
pub(crate) fn mode(path: &Path) -> u32 {
    use std::os::unix::fs::PermissionsExt as _;
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// Whether a path is a file, or a directory that is not known to be empty.
pub fn has_content(path: &Path) -> bool {
    path.exists() && !fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

/// Checks that a file can be read, without loading it.
pub fn check_readable(path: &Path) -> Result<(), CliError> {
    let first_byte = fs::File::open(path).and_then(|file| file.take(1).read_to_end(&mut Vec::new()));
    first_byte.map(drop).map_err(|error| unreadable(&path.display(), &error))
}

/// Reads a file as it is.
pub(crate) fn read_bytes(path: &Path) -> Result<Vec<u8>, CliError> {
    fs::read(path).map_err(|error| unreadable(&path.display(), &error))
}

/// Reads a text file.
pub fn read(path: &Path) -> Result<String, CliError> {
    read_limited(path, MAX_TEXT_BYTES)
}

/// Like [`read`], for a PEM file of further CAs. Warns if it has none.
pub(crate) fn read_authorities(path: &Path) -> Result<String, CliError> {
    let pem = read(path)?;
    if let Some(problem) = egress::UpstreamTls::missing_certificate(path, pem.as_bytes()) {
        out::stderr_line(format_args!("warning: {problem}"));
    }
    Ok(pem)
}

/// Like [`read`], for a file of at most `max_bytes`.
pub fn read_limited(path: &Path, max_bytes: u64) -> Result<String, CliError> {
    let file = fs::File::open(path).map_err(|error| unreadable(&path.display(), &error))?;
    read_from(&path.display(), file, max_bytes)
}

/// Like [`read_limited`], for a file that holds one secret.
pub fn read_secret(path: &Path, max_bytes: u64) -> Result<String, CliError> {
    let text = read_limited(path, max_bytes)?;
    let secret = egress::secret_file::parse(path, &text);
    secret.map(str::to_owned).map_err(|why| CliError::new(ExitReason::Invalid, why))
}

/// Like [`read`], for standard input.
pub(crate) fn read_stdin() -> Result<String, CliError> {
    read_from(&"standard input", io::stdin(), MAX_TEXT_BYTES)
}

fn read_from(name: &dyn Display, source: impl Read, max_bytes: u64) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    source
        .take(max_bytes.saturating_add(1))
        .read_to_end(&mut bytes)
        .map_err(|error| unreadable(name, &error))?;
    if bytes.len() as u64 > max_bytes {
        let message = format!("{name} is larger than {max_bytes} bytes");
        return Err(CliError::new(ExitReason::Invalid, message).hint("split it into smaller files"));
    }
    runtime::decode_text(&bytes)
        .map_err(|error| CliError::new(ExitReason::Invalid, format!("{name}:{error}")))
}

fn unreadable(name: &dyn Display, error: &io::Error) -> CliError {
    CliError::local(format!("cannot read {name}: {error}"))
}

/// Removes a file; succeeds if it does not exist.
pub fn remove(path: &Path) -> Result<(), CliError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(CliError::local(format!("cannot remove {}: {error}", path.display())))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Removes a directory with its content; succeeds if it does not exist.
pub fn remove_tree(path: &Path) -> Result<(), CliError> {
    if !path.exists() {
        return Ok(());
    }
    fs::remove_dir_all(path)
        .map_err(|error| CliError::local(format!("cannot remove {}: {error}", path.display())))
}

/// Makes the entries of a directory survive a power failure.
pub async fn sync_dir(host: &runtime::Host, dir: &Path) -> Result<(), CliError> {
    let synced = host.disk().sync_dir(dir).await;
    synced.map_err(|error| CliError::local(format!("cannot sync {}: {error}", dir.display())))
}

/// Removes a directory if it is empty, and otherwise leaves it.
pub(crate) fn remove_empty_dir(path: &Path) {
    drop(fs::remove_dir(path));
}

/// Creates a directory and its parents.
pub fn make_dir(path: &Path) -> Result<(), CliError> {
    fs::create_dir_all(path)
        .map_err(|error| CliError::local(format!("cannot create directory {}: {error}", path.display())))
}

/// Creates a directory and its parents with owner-only access.
pub fn make_private_dir(path: &Path) -> Result<(), CliError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|error| CliError::local(format!("cannot create directory {}: {error}", path.display())))
}

/// Lists the names in a directory; empty if it does not exist.
pub fn list(dir: &Path) -> Result<Vec<String>, CliError> {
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
pub fn append(path: &Path) -> Result<fs::File, CliError> {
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
    fn utf_16_is_read_and_a_damaged_file_is_invalid_at_its_place() {
        assert_eq!(read_from(&"f", &b"\xFF\xFEa\0\n\0"[..], 6).unwrap(), "a\n");
        let damaged = read_from(&"f", &b"\xFF\xFEa\0\n\0b"[..], 7).unwrap_err();
        assert!(damaged.has_reason(ExitReason::Invalid) && damaged.message().starts_with("f:2: "));
    }

    #[test]
    fn the_check_for_writing_finds_a_missing_directory_and_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        check_writable(&dir.path().join("cursor")).unwrap();
        assert!(list(dir.path()).unwrap().is_empty());
        let error = check_writable(&dir.path().join("absent/cursor")).unwrap_err();
        assert!(error.message().contains("absent/cursor: "), "{error}");
    }

    #[test]
    fn a_secret_is_its_owners_alone_even_when_it_replaces_an_open_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.key");
        write(&path, "old", ReadAccess::All).unwrap();
        write(&path, "secret", ReadAccess::Owner).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(read(&path).unwrap(), "secret");
        rewrite(&path, "edited").unwrap();
        assert_eq!((mode(&path), read(&path).unwrap().as_str()), (0o600, "edited"));
        assert_eq!(list(dir.path()).unwrap(), ["node.key"]);
        assert!(list(&dir.path().join("absent")).unwrap().is_empty());
    }
}
