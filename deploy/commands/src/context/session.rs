//! Sessions of `portolan auth login` in the file of contexts, and their renewal.

use std::path::PathBuf;

use base::Name;
use runtime::Host;

use super::file::{Connection, ContextFile};
use super::{CONTEXT, Variables};
use crate::args::AdminArgs;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::oauth::{PublicClient, Session, failure};

/// The name of the context if `portolan auth login` is given none.
const DEFAULT_NAME: &str = "default";
const LOGIN_HINT: &str = "sign in again with `portolan auth login`";

/// A mesh to sign in to, and the context that will hold the session.
#[derive(Debug)]
pub(crate) struct LoginTarget {
    path: PathBuf,
    pub name: String,
    pub admin: Vec<String>,
    pub ca: Option<PathBuf>,
}

impl LoginTarget {
    /// Finds the mesh as other commands do, except that `name` also selects a context that exists.
    pub(crate) fn select(
        name: Option<&Name>,
        reach: &AdminArgs,
        variables: Variables<'_>,
    ) -> Result<Self, CliError> {
        let path = super::required_file_path(variables)?;
        let file = ContextFile::read(&path)?;
        let mut name = name.map(ToString::to_string);
        let mut context = reach.context.clone();
        if reach.mesh.is_some() || !reach.admin.is_empty() {
            (name, context) = (name.or(context), None);
        } else if context.is_none() {
            context = name.clone().filter(|name| file.contexts.contains_key(name));
        }
        let mesh = reach.mesh.clone();
        let admin = reach.admin.clone();
        let credentials = reach.credentials.clone();
        let ca = reach.ca.clone();
        let (found, source) =
            super::locate(&AdminArgs { mesh, admin, credentials, ca, context }, variables, false)?;
        if found.admin.is_empty() {
            return Err(
                CliError::new(ExitReason::Usage, "no mesh was specified").hint("add --admin HOST:PORT,…")
            );
        }
        found.admin.iter().try_for_each(|address| super::command::check_address(address))?;
        let is_named = name.is_some();
        let name = name.or(source).unwrap_or_else(|| DEFAULT_NAME.to_owned());
        let old = file.contexts.get(&name);
        let of_mesh = old.filter(|old| old.admin == found.admin);
        // A certificate is the way in when the issuer is down, so its context is never replaced.
        if old.is_some_and(|old| old.is_complete() || (!is_named && of_mesh.is_none())) {
            let message = format!("context {name} has a certificate, or is of another mesh");
            return Err(CliError::new(ExitReason::Usage, message)
                .hint("name a new context: `portolan auth login NAME`"));
        }
        let ca = found.authorities().or_else(|| of_mesh?.ca.clone());
        let ca = ca
            .map(std::path::absolute)
            .transpose()
            .map_err(|error| CliError::local(format!("--ca: {error}")))?;
        Ok(Self { path, name, admin: found.admin, ca })
    }

    /// Saves the context and makes it the current one.
    pub(crate) fn store(self, session: Session) -> CliResult {
        let Self { path, name, admin, ca } = self;
        let connection = Connection { admin, ca, session: Some(session), ..Connection::default() };
        let stored = ContextFile::update(&path, |file| {
            file.current = Some(name.clone());
            file.contexts.insert(name, connection);
            Ok(())
        });
        stored.map(drop)
    }
}

/// Takes the session out of the selected context. Returns the context's mesh, and the session if it had one.
pub(crate) fn remove(
    named: Option<String>,
    variables: Variables<'_>,
) -> Result<(LoginTarget, Option<Session>), CliError> {
    let path = super::required_file_path(variables)?;
    let named = named.or_else(|| Some(variables(CONTEXT)?.to_string_lossy().into_owned()));
    let mut removed =
        (LoginTarget { path: path.clone(), name: String::new(), admin: Vec::new(), ca: None }, None);
    ContextFile::update(&path, |file| {
        let name = named.or_else(|| file.current.clone());
        let name = name.ok_or_else(|| {
            CliError::new(ExitReason::Usage, "no context is current").hint("add --context NAME")
        })?;
        let context = file.get(&name)?;
        let admin = context.admin.clone();
        let ca = context.ca.clone();
        let session = file.contexts.get_mut(&name).and_then(|context| context.session.take());
        removed = (LoginTarget { path: path.clone(), name, admin, ca }, session);
        Ok(())
    })?;
    Ok(removed)
}

/// The place of a session. The file is read for each request, because other commands renew the same session.
#[derive(Debug)]
pub struct StoredSession {
    path: PathBuf,
    name: String,
    /// The addresses that get the token. The context must still list them.
    admin: Vec<String>,
    /// Held with the file's lock, which would block a second request of this process and with it the first.
    turn: tokio::sync::Mutex<()>,
}

impl StoredSession {
    pub(super) fn new(path: PathBuf, name: String, admin: Vec<String>) -> Self {
        Self { path, name, admin, turn: tokio::sync::Mutex::default() }
    }

    /// The access token, renewed first if it is about to expire or is the one that central `refused`.
    pub(crate) async fn access_token(&self, host: &Host, refused: Option<&str>) -> Result<String, CliError> {
        let is_due = |session: &Session| {
            host.wall() >= session.renew_at || refused == Some(session.access_token.as_str())
        };
        let unlocked = self.find(&mut ContextFile::read(&self.path)?)?.clone();
        if !is_due(&unlocked) {
            return Ok(unlocked.access_token);
        }
        // An issuer may end the session if a refresh token is used twice.
        let _turn = self.turn.lock().await;
        let _lock = ContextFile::lock(&self.path)?;
        let mut file = ContextFile::read(&self.path)?;
        let session = self.find(&mut file)?;
        let renewed = match session.refresh_token.as_deref().filter(|_token| is_due(session)) {
            Some(token) => Some(PublicClient::new(host).refresh(session, token).await),
            None => None,
        };
        match renewed {
            Some(Ok(renewed)) => {
                let token = renewed.access_token.clone();
                *session = renewed;
                file.write(&self.path).map(|()| token)
            }
            Some(Err(_)) | None if host.wall() < session.expires => Ok(session.access_token.clone()),
            Some(Err(error)) => {
                Err(failure("renew the session", &error).hint(format!("{LOGIN_HINT}, or use a certificate")))
            }
            None => Err(CliError::new(ExitReason::Refused, "the session has expired").hint(LOGIN_HINT)),
        }
    }

    fn find<'a>(&self, file: &'a mut ContextFile) -> Result<&'a mut Session, CliError> {
        let context = file.contexts.get_mut(&self.name).filter(|context| context.lists(&self.admin));
        context.and_then(|context| context.session.as_mut()).ok_or_else(|| {
            CliError::new(ExitReason::Refused, format!("context {} no longer has its session", self.name))
                .hint(LOGIN_HINT)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use serde_json::json;

    use super::*;
    use crate::files;
    use crate::oauth::tests::ScriptedIssuer;

    #[tokio::test]
    async fn a_session_is_private_is_renewed_once_and_outlasts_a_failed_renewal() {
        let host = Host::real();
        let home = tempfile::tempdir().unwrap();
        let tokens =
            json!({"access_token": "a2", "refresh_token": "r2", "token_type": "Bearer", "expires_in": 600});
        let issuer =
            ScriptedIssuer::start(&host, |_url| vec![tokens, json!({"error": "invalid_grant"})]).await;
        let variables = |name: &str| (name == "XDG_CONFIG_HOME").then(|| OsString::from(home.path()));
        let at = |address: &str| AdminArgs { admin: vec![address.to_owned()], ..AdminArgs::default() };
        let target = LoginTarget::select(None, &at("a:1"), &variables).unwrap();
        let stored = StoredSession::new(target.path.clone(), target.name.clone(), target.admin.clone());
        target.store(issuer.session()).unwrap();
        assert!(
            LoginTarget::select(None, &at("b:1"), &variables).unwrap_err().message().contains("another mesh")
        );

        let (one, other) = tokio::join!(stored.access_token(&host, None), stored.access_token(&host, None));
        assert_eq!([one.unwrap(), other.unwrap()], ["a2", "a2"]);
        assert_eq!(stored.access_token(&host, Some("a2")).await.unwrap(), "a2");
        let used: Vec<_> =
            issuer.forms.lock().iter().map(|form| form.rsplit('=').next().unwrap().to_owned()).collect();
        assert_eq!(used, ["r1", "r2"]);
        assert_eq!(files::mode(&stored.path), 0o600);

        assert!(remove(None, &variables).unwrap().1.is_some());
        assert!(!files::read(&stored.path).unwrap().contains("r2"));
        assert!(stored.access_token(&host, None).await.unwrap_err().has_reason(ExitReason::Refused));
    }
}
