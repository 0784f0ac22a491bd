//! Selects the mesh that an operator command talks to.
//!
//! The admin addresses and the credentials each come from the first source that has them: the flags, the environment,
//! then the context. `--context` is a flag, so it also disables the environment.

mod command;
mod file;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::args::AdminArgs;
use crate::failure::{CliError, ExitReason};
use crate::files::MESH_INFO_FILE;
use crate::{environment, files};
pub(crate) use command::run;
use file::{Connection, ContextFile};

const MESH: &str = "PORTOLAN_MESH";
const ADMIN: &str = "PORTOLAN_ADMIN";
const CREDENTIALS: &str = "PORTOLAN_CREDENTIALS";
const CONTEXT: &str = "PORTOLAN_CONTEXT";
const VARIABLES: [&str; 4] = [MESH, ADMIN, CREDENTIALS, CONTEXT];

/// Looks up an environment variable that is set and not empty.
type Variables<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// The admin addresses and the directory of the operator's credentials.
type MeshAccess = (Vec<String>, PathBuf);

/// The fields of `mesh.json` that are needed to reach the admin API.
#[derive(Deserialize)]
struct MeshInfo {
    admin: Vec<String>,
    operator: PathBuf,
}

/// Finds the selected mesh, and fails if there is none.
pub(crate) fn resolve(reach: &AdminArgs) -> Result<MeshAccess, CliError> {
    select(reach, &environment::variable)?.ok_or_else(|| {
        CliError::local("no mesh was specified").hint(
            "add --mesh DIR for the data directory of `portolan serve` or `portolan up`, or --admin HOST:PORT,… and \
             --credentials DIR; `portolan context add` saves them",
        )
    })
}

/// The data directory by which the mesh is selected, if it is; its process need not be running.
pub(crate) fn mesh_directory(reach: &AdminArgs) -> Result<Option<PathBuf>, CliError> {
    Ok(merge(reach, &environment::variable)?.mesh)
}

/// Merges the sources until one completes the settings or names a data directory, which supplies the rest.
fn merge(reach: &AdminArgs, variables: Variables<'_>) -> Result<Connection, CliError> {
    let AdminArgs { mesh, admin, credentials, context } = reach;
    let mut found = Connection { mesh: mesh.clone(), admin: admin.clone(), credentials: credentials.clone() };
    if !found.is_complete() && context.is_none() {
        found.fill(from_environment(variables, &found)?);
    }
    if !found.is_complete() {
        let named = context.clone().or_else(|| Some(variables(CONTEXT)?.to_string_lossy().into_owned()));
        let file = file_path(variables).map(|path| ContextFile::read(&path)).transpose()?.unwrap_or_default();
        if let Some(name) = named.as_ref().or(file.current.as_ref()) {
            found.fill(file.get(name)?.clone());
        }
    }
    Ok(found)
}

/// Finds the selected mesh; `None` if no flag, variable or context names one.
fn select(reach: &AdminArgs, variables: Variables<'_>) -> Result<Option<MeshAccess>, CliError> {
    let mut found = merge(reach, variables)?;
    if let Some(dir) = found.mesh.take() {
        let MeshInfo { admin, operator } = read_mesh_info(&dir)?;
        found.fill(Connection { mesh: None, admin, credentials: Some(operator) });
    }
    let missing = |message: &str, hint: String| Err(CliError::new(ExitReason::Usage, message).hint(hint));
    match (found.admin.is_empty(), found.credentials) {
        (false, Some(credentials)) => Ok(Some((found.admin, credentials))),
        (true, None) => Ok(None),
        (false, None) => missing(
            "admin addresses need credentials",
            format!("add --credentials DIR, or set {CREDENTIALS}"),
        ),
        (true, Some(_credentials)) => {
            missing("credentials need admin addresses", format!("add --admin HOST:PORT,…, or set {ADMIN}"))
        }
    }
}

fn from_environment(variables: Variables<'_>, flags: &Connection) -> Result<Connection, CliError> {
    let list = variables(ADMIN).unwrap_or_default();
    let list = list.to_string_lossy();
    let admin: Vec<_> =
        list.split(',').map(str::trim).filter(|one| !one.is_empty()).map(str::to_owned).collect();
    let mesh = variables(MESH).map(PathBuf::from);
    if mesh.is_some() && !admin.is_empty() && flags.admin.is_empty() {
        let message = format!("{MESH} and {ADMIN} are both set and may name different meshes");
        return Err(CliError::new(ExitReason::Usage, message).hint("unset one, or choose with a flag"));
    }
    Ok(Connection { mesh, admin, credentials: variables(CREDENTIALS).map(PathBuf::from) })
}

/// The path of the contexts file. The XDG specification says to ignore a relative `XDG_CONFIG_HOME`.
fn file_path(variables: Variables<'_>) -> Option<PathBuf> {
    let configured = variables("XDG_CONFIG_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let dir = configured.or_else(|| Some(PathBuf::from(variables("HOME")?).join(".config")))?;
    Some(dir.join("portolan/contexts.toml"))
}

impl Connection {
    const fn is_complete(&self) -> bool {
        self.mesh.is_some() || (!self.admin.is_empty() && self.credentials.is_some())
    }

    /// Takes the settings that are still missing from `source`.
    fn fill(&mut self, source: Self) {
        if self.admin.is_empty() {
            self.admin = source.admin;
        }
        self.credentials = self.credentials.take().or(source.credentials);
        self.mesh = source.mesh.filter(|_dir| !self.is_complete());
    }
}

fn read_mesh_info(dir: &Path) -> Result<MeshInfo, CliError> {
    let path = dir.join(MESH_INFO_FILE);
    let text = files::read(&path).map_err(|failure| {
        failure.hint(format!(
            "--mesh, {MESH} or the context must name the data directory of a running `portolan serve` or `portolan up`"
        ))
    })?;
    serde_json::from_str(&text)
        .map_err(|error| CliError::new(ExitReason::Invalid, format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::files::ReadAccess;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        reach: AdminArgs,
    }

    #[test]
    fn flags_beat_the_environment_which_beats_the_context() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().to_str().unwrap();
        let write =
            |name: &str, text: &str| files::write(&home.path().join(name), text, ReadAccess::All).unwrap();
        let chosen = |flags: &[&str], set: &[(&str, &str)]| {
            let reach = Flags::parse_from([&["portolan"], flags].concat()).reach;
            let set = [set, &[("XDG_CONFIG_HOME", dir)]].concat();
            let variables =
                |name: &str| set.iter().find(|one| one.0 == name).map(|one| OsString::from(one.1));
            match select(&reach, &variables) {
                Ok(Some((admin, credentials))) => format!("{} {}", admin.join("+"), credentials.display()),
                Ok(None) => "none".to_owned(),
                Err(error) => error.message().to_owned(),
            }
        };
        assert_eq!(chosen(&[], &[]), "none");
        assert_eq!(chosen(&["--admin", "f:1"], &[]), "admin addresses need credentials");

        write(MESH_INFO_FILE, r#"{"admin": ["m:1"], "operator": "/m"}"#);
        files::make_dir(&home.path().join("portolan")).unwrap();
        write(
            "portolan/contexts.toml",
            "current = 'a'\n[contexts]\na = {admin = ['a:1'], credentials = '/a'}\nb = {admin = ['b:1'], credentials = '/b'}",
        );
        let remote = [(ADMIN, "e:1, e:2"), (CREDENTIALS, "/e")];
        assert_eq!(chosen(&[], &[]), "a:1 /a");
        assert_eq!(chosen(&[], &[(CONTEXT, "b")]), "b:1 /b");
        assert_eq!(chosen(&[], &[(CONTEXT, "c")]), "no context is named \"c\"");
        assert_eq!(chosen(&[], &[(CONTEXT, "b"), (MESH, dir)]), "m:1 /m");
        assert_eq!(chosen(&[], &remote), "e:1+e:2 /e");
        assert_eq!(chosen(&["--mesh", dir], &remote), "m:1 /m");
        assert_eq!(chosen(&["--context", "b"], &remote), "b:1 /b");
        assert_eq!(chosen(&["--context", "b"], &[(MESH, dir), (CONTEXT, "a")]), "b:1 /b");
        assert_eq!(chosen(&["--admin", "f:1"], &remote), "f:1 /e");
        assert_eq!(chosen(&["--credentials", "/f"], &[]), "a:1 /f");
        assert_eq!(chosen(&["--admin", "f:1", "--credentials", "/f"], &[(MESH, "/gone")]), "f:1 /f");
        assert!(chosen(&[], &[(MESH, dir), (ADMIN, "e:1")]).contains("both set"));
    }
}
