//! Selects the mesh that an operator command talks to.
//!
//! The admin addresses and the credentials each come from the first source that has them: the flags, the environment,
//! the context, then the data directory that `portolan serve` would use here.
//! `--context` is a flag, so it also disables the environment. The exception is `PORTOLAN_TOKEN`,
//! which yields only to `--credentials`: a job that was given a token must not act as whoever has files on its machine.

mod command;
mod file;
pub(crate) mod session;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::args::{AdminArgs, DEFAULT_DATA};
use crate::client::{Bearer, MemberCache};
use crate::failure::{CliError, ExitReason};
use crate::files::MESH_INFO_FILE;
use crate::gateway::directory::ServeDirectory;
use crate::{environment, files};
pub use command::run;
use file::{Connection, ContextFile};
use session::StoredSession;

const MESH: &str = "PORTOLAN_MESH";
const ADMIN: &str = "PORTOLAN_ADMIN";
const CREDENTIALS: &str = "PORTOLAN_CREDENTIALS";
const CONTEXT: &str = "PORTOLAN_CONTEXT";
const CA: &str = "PORTOLAN_CA";
pub(crate) const TOKEN: &str = "PORTOLAN_TOKEN";
pub const DATA: &str = "PORTOLAN_DATA";
const VARIABLES: [&str; 6] = [MESH, ADMIN, CREDENTIALS, CONTEXT, CA, TOKEN];

/// The file of learned members in a data directory.
const MEMBERS_FILE: &str = "members.json";

/// Looks up an environment variable. Only a token may be empty.
pub type Variables<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// The admin addresses of a mesh, and the way to authenticate there.
pub struct MeshAccess {
    pub admin: Vec<String>,
    pub identity: Identity,
    /// `None` if a flag or a variable gave the addresses, which are then the only ones used.
    pub members: Option<MemberCache>,
}

/// An operator's credentials.
pub enum Identity {
    /// The directory of a certificate.
    Certificate(PathBuf),
    /// A token, and the file of the CAs that verify central.
    Bearer(Bearer, Option<PathBuf>),
}

/// The fields of `mesh.json` that are needed to reach the admin API.
#[derive(Deserialize)]
struct MeshInfo {
    admin: Vec<String>,
    operator: PathBuf,
}

/// Finds the selected mesh, and fails if there is none.
pub fn resolve(reach: &AdminArgs) -> Result<MeshAccess, CliError> {
    select(reach, &variable)?.ok_or_else(|| {
        CliError::local("no gateway runs in this directory, and no mesh was specified").hint(
            "run `portolan serve` here, or add --mesh DIR for the data directory of `serve` or `up`, or --admin HOST:PORT,… and \
             --credentials DIR; `portolan auth context add` saves them, and `portolan auth login` needs no credentials",
        )
    })
}

/// The data directory by which the mesh is selected, if it is; its process need not be running.
pub fn mesh_directory(reach: &AdminArgs) -> Result<Option<PathBuf>, CliError> {
    Ok(merge(reach, &variable, token(reach, &variable).is_none())?.0.mesh)
}

/// An empty token counts as given, because a job whose secret is missing must not fall back to a certificate.
fn variable(name: &str) -> Option<OsString> {
    if name == TOKEN { environment::variable_or_empty(name) } else { environment::variable(name) }
}

fn token(reach: &AdminArgs, variables: Variables<'_>) -> Option<String> {
    let given = variables(TOKEN).filter(|_token| reach.credentials.is_none())?;
    Some(given.to_string_lossy().trim().to_owned())
}

/// Merges the sources until one completes the settings or names a data directory, which supplies the rest. Also returns
/// the name of the context, if one was used.
fn merge(
    reach: &AdminArgs,
    variables: Variables<'_>,
    needs_credentials: bool,
) -> Result<(Connection, Option<String>), CliError> {
    let AdminArgs { mesh, admin, credentials, ca, context } = reach;
    let ca = ca.clone().or_else(|| variables(CA).filter(|_path| context.is_none()).map(PathBuf::from));
    let mut found = Connection {
        mesh: mesh.clone(),
        admin: admin.clone(),
        credentials: credentials.clone(),
        ca,
        session: None,
        members_file: None,
    };
    if !found.is_complete() && context.is_none() {
        found.fill(from_environment(variables, &found)?);
    }
    let named = context.clone().or_else(|| Some(variables(CONTEXT)?.to_string_lossy().into_owned()));
    if found.is_complete() || !(needs_credentials || found.admin.is_empty() || named.is_some()) {
        return Ok((found, None));
    }
    let file = file_path(variables).map(|path| ContextFile::read(&path)).transpose()?.unwrap_or_default();
    let name = named.or_else(|| file.current.clone());
    if let Some(name) = &name {
        let members_file = file_path(variables).map(|path| context_members(&path, name));
        found.fill(Connection { members_file, ..file.get(name)?.clone() });
    } else if needs_credentials && found.admin.is_empty() && found.credentials.is_none() {
        let local = default_directory(variables);
        found.mesh = files::is_dir(&local).then_some(local);
    }
    Ok((found, name))
}

fn default_directory(variables: Variables<'_>) -> PathBuf {
    variables(DATA).unwrap_or_else(|| DEFAULT_DATA.into()).into()
}

/// The gateway of the default directory, for a token. A download or another user may have put that directory there, so it
/// must be this user's, and only its loopback addresses count.
fn own_gateway(variables: Variables<'_>) -> Option<Connection> {
    let dir = default_directory(variables);
    let is_own = rustix::fs::stat(&dir).ok()?.st_uid == rustix::process::geteuid().as_raw();
    let MeshInfo { mut admin, operator } = read_mesh_info(&dir).ok().filter(|_info| is_own)?;
    admin.retain(|address| address.parse().is_ok_and(|at: SocketAddr| at.ip().is_loopback()));
    Some(Connection { admin, credentials: Some(operator), ..Connection::default() })
}

/// As [`merge`], with the settings of a data directory in place of its path.
fn locate(
    reach: &AdminArgs,
    variables: Variables<'_>,
    needs_credentials: bool,
) -> Result<(Connection, Option<String>), CliError> {
    let (mut found, context) = merge(reach, variables, needs_credentials)?;
    if let Some(dir) = found.mesh.take() {
        let MeshInfo { admin, operator } = read_mesh_info(&dir)?;
        if admin.is_empty() && found.admin.is_empty() {
            return Err(CliError::local(format!("the machine of {} is only an edge", dir.display()))
                .hint("run this command at a member of the mesh"));
        }
        let members_file = Some(dir.join(MEMBERS_FILE));
        found.fill(Connection { admin, credentials: Some(operator), members_file, ..Connection::default() });
    }
    Ok((found, context))
}

/// Finds the selected mesh; `None` if no flag, variable or context names one.
fn select(reach: &AdminArgs, variables: Variables<'_>) -> Result<Option<MeshAccess>, CliError> {
    let token = token(reach, variables);
    if token.as_ref().is_some_and(String::is_empty) {
        return Err(CliError::new(ExitReason::Usage, format!("{TOKEN} is empty"))
            .hint("set it to a token, or unset it to use a certificate or session"));
    }
    let (mut found, context) = locate(reach, variables, token.is_none())?;
    if token.is_some() && context.is_none() && found.admin.is_empty() {
        found.fill(own_gateway(variables).unwrap_or_default());
    }
    let ca = found.authorities();
    let admin = found.admin;
    let members = found.members_file.map(|path| {
        let seeds = if path.ends_with(MEMBERS_FILE) { Vec::new() } else { admin.clone() };
        MemberCache { path, seeds }
    });
    let identity = match (token, found.credentials, context.filter(|_name| found.session.is_some())) {
        (Some(token), _, _) => Some(Identity::Bearer(Bearer::Fixed(token), ca)),
        (None, Some(dir), _) => Some(Identity::Certificate(dir)),
        (None, None, Some(name)) => {
            let session = StoredSession::new(required_file_path(variables)?, name, admin.clone());
            Some(Identity::Bearer(Bearer::Session(session), ca))
        }
        (None, None, None) => None,
    };
    let missing = |message: &str, hint: String| Err(CliError::new(ExitReason::Usage, message).hint(hint));
    match (admin.is_empty(), identity) {
        (false, Some(identity)) => Ok(Some(MeshAccess { admin, identity, members })),
        (true, None) => Ok(None),
        (false, None) => missing(
            "admin addresses need credentials",
            format!("run `portolan auth login`, add --credentials DIR, or set {CREDENTIALS} or {TOKEN}"),
        ),
        (true, Some(_identity)) => missing(
            "credentials need admin addresses",
            format!(
                "add --admin HOST:PORT,…, or set {ADMIN}; `serve` writes its address to `admin` in mesh.json"
            ),
        ),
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
    let credentials = variables(CREDENTIALS).map(PathBuf::from);
    Ok(Connection { mesh, admin, credentials, ..Connection::default() })
}

/// The path of the contexts file. The XDG specification says to ignore a relative `XDG_CONFIG_HOME`.
fn file_path(variables: Variables<'_>) -> Option<PathBuf> {
    let configured = variables("XDG_CONFIG_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let dir = configured.or_else(|| Some(PathBuf::from(variables("HOME")?).join(".config")))?;
    Some(dir.join("portolan/contexts.toml"))
}

/// The file of the members that the context `name` has learned, beside the file of `contexts`.
fn context_members(contexts: &Path, name: &str) -> PathBuf {
    contexts.with_file_name(format!("{name}.members"))
}

fn required_file_path(variables: Variables<'_>) -> Result<PathBuf, CliError> {
    file_path(variables).ok_or_else(|| {
        CliError::local("there is no directory for contexts").hint("set XDG_CONFIG_HOME or HOME")
    })
}

impl Connection {
    /// Whether all of `addresses` are its own.
    fn lists(&self, addresses: &[String]) -> bool {
        addresses.iter().all(|address| self.admin.contains(address))
    }

    /// The file of the CAs that verify central for a client without a certificate.
    fn authorities(&self) -> Option<PathBuf> {
        self.ca.clone().or_else(|| Some(self.credentials.as_ref()?.join(mesh::CA_FILE)))
    }

    const fn is_complete(&self) -> bool {
        self.mesh.is_some() || (!self.admin.is_empty() && self.credentials.is_some())
    }

    /// Takes the settings that are still missing from `source`.
    fn fill(&mut self, source: Self) {
        // A session's token goes only to the addresses at which it was obtained.
        let is_same_mesh = source.lists(&self.admin);
        self.session = source.session.filter(|_session| is_same_mesh);
        self.ca = self.ca.take().or(source.ca);
        if self.admin.is_empty() {
            self.admin = source.admin;
            self.members_file = source.members_file;
        }
        self.credentials = self.credentials.take().or(source.credentials);
        self.mesh = source.mesh.filter(|_dir| !self.is_complete());
    }
}

fn read_mesh_info(dir: &Path) -> Result<MeshInfo, CliError> {
    let path = dir.join(MESH_INFO_FILE);
    if !files::exists(&path) && files::exists(&ServeDirectory::at(dir)?.state()) {
        let admin = MemberCache { path: dir.join(MEMBERS_FILE), seeds: Vec::new() }.read().members;
        if admin.len() > 1 {
            return Ok(MeshInfo {
                admin,
                operator: ServeDirectory::at(dir)?.credentials(base::Role::Operator),
            });
        }
        return Err(CliError::local(format!("the gateway of {} is not running", dir.display()))
            .hint("start it with `portolan serve`"));
    }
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
    #[expect(clippy::cognitive_complexity, reason = "a flat list of assertions")]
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
                Ok(Some(MeshAccess { admin, identity, .. })) => match identity {
                    Identity::Certificate(dir) => format!("{} {}", admin.join("+"), dir.display()),
                    Identity::Bearer(bearer, ca) => {
                        let token =
                            if let Bearer::Fixed(token) = &bearer { token.as_str() } else { "session" };
                        format!("{} {token} {}", admin.join("+"), ca.unwrap_or_default().display())
                    }
                },
                Ok(None) => "none".to_owned(),
                Err(error) => error.message().to_owned(),
            }
        };
        assert_eq!(chosen(&[], &[]), "none");
        assert_eq!(chosen(&["--admin", "f:1"], &[]), "admin addresses need credentials");

        write(MESH_INFO_FILE, r#"{"admin": ["192.0.2.1:1", "127.0.0.1:1"], "operator": "/m"}"#);
        assert_eq!(chosen(&[], &[(DATA, dir), (TOKEN, "t")]), "127.0.0.1:1 t /m/ca.pem");
        assert_eq!(chosen(&[], &[(DATA, dir), (TOKEN, "\n")]), "PORTOLAN_TOKEN is empty");

        write(MESH_INFO_FILE, r#"{"admin": ["m:1"], "operator": "/m"}"#);
        assert_eq!(chosen(&[], &[(DATA, dir)]), "m:1 /m");
        assert_eq!(chosen(&[], &[(DATA, dir), (TOKEN, "t")]), "credentials need admin addresses");
        files::make_dir(&home.path().join("portolan")).unwrap();
        write(
            "portolan/contexts.toml",
            "current = 'a'\n[contexts]\na = {admin = ['a:1'], credentials = '/a'}\nb = {admin = ['b:1'], credentials = '/b'}",
        );
        let remote = [(ADMIN, "e:1, e:2"), (CREDENTIALS, "/e")];
        assert_eq!([chosen(&[], &[]), chosen(&[], &[(DATA, dir)])], ["a:1 /a"; 2]);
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

        let token = (TOKEN, "t\n");
        assert_eq!(chosen(&[], &[token]), "a:1 t /a/ca.pem");
        assert_eq!(chosen(&["--mesh", dir], &[token]), "m:1 t /m/ca.pem");
        assert_eq!(chosen(&["--admin", "f:1"], &[token]), "f:1 t ");
        assert_eq!(chosen(&["--admin", "f:1"], &[token, (CA, "/c")]), "f:1 t /c");
        assert_eq!(chosen(&["--credentials", "/f"], &[token]), "a:1 /f");

        let session = "client_id = '', token_endpoint = '', access_token = '', renew_at = 0, expires = 0";
        let context = format!("admin = ['s:1', 's:2'], ca = '/s', session = {{{session}}}");
        write("portolan/contexts.toml", &format!("current = 's'\n[contexts]\ns = {{{context}}}"));
        assert_eq!(chosen(&["--admin", "s:2"], &[]), "s:2 session /s");
        assert_eq!(chosen(&["--admin", "f:1"], &[]), "admin addresses need credentials");
    }
}
