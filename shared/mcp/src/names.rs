//! Server names, endpoints, and the prefixes that route a name or a URI to its server.
//!
//! At the joined endpoint, the tool or prompt `search` of the server `docs` is `docs__search`. The resource `file:///a`
//! is `docs+file:///a`, which is again a URI, and a template with that prefix expands to such URIs. A prefix depends only
//! on the server's name, so routing needs no table and works for resources that no list has.
//!
//! A URI keeps its scheme if clients act on that. The page `ui://a` of an MCP App becomes `ui://docs+a`, and a URL that
//! a client may fetch itself gets the fragment `#mcp-server=docs`.

use std::borrow::{Borrow, Cow};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use super::access::ItemKind;

/// Maximum length of a server's name, in bytes.
const MAX_SERVER_NAME_BYTES: usize = 32;

pub(super) const APP_SCHEME: &str = "ui://";
const FETCHED_SCHEMES: [&str; 3] = ["https://", "http://", "data:"];
const SERVER_FRAGMENT: &str = "mcp-server=";

/// The name of an MCP server. It is valid at the start of a URI scheme, and has neither separator of a prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServerName(Arc<str>);

/// A text is not a [`ServerName`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a server's name is a lower-case letter and at most 31 more lower-case letters, digits or '-'")]
pub struct ServerNameError;

impl ServerName {
    /// The name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for ServerName {
    type Err = ServerNameError;

    fn from_str(text: &str) -> Result<Self, ServerNameError> {
        let is_valid = text.len() <= MAX_SERVER_NAME_BYTES
            && text.starts_with(|first: char| first.is_ascii_lowercase())
            && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        is_valid.then(|| Self(text.into())).ok_or(ServerNameError)
    }
}

impl Borrow<str> for ServerName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ServerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The URL that a client uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// `/mcp`: all servers, with prefixed names.
    Joined,
    /// `/mcp/NAME`: one server, with its own names.
    Single(ServerName),
}

impl Endpoint {
    /// The endpoint at a URL's path, with or without a final slash.
    pub fn from_path(path: &str) -> Option<Self> {
        match path.trim_suffix('/').strip_prefix("/mcp")? {
            "" => Some(Self::Joined),
            rest => rest.strip_prefix('/')?.parse().ok().map(Self::Single),
        }
    }

    pub(super) fn includes(&self, server: &ServerName) -> bool {
        match self {
            Self::Joined => true,
            Self::Single(only) => only == server,
        }
    }

    /// The name under which a client sees the server's `own` name or URI.
    pub(super) fn public_name(&self, kind: ItemKind, server: &ServerName, own: &str) -> String {
        match self {
            Self::Joined if kind == ItemKind::Resource => public_uri(server, own),
            Self::Joined => [server.as_str(), "__", own].concat(),
            Self::Single(_) => own.to_owned(),
        }
    }

    /// The inverse of [`Self::public_name`]: the server's name and its own name of the item.
    pub(super) fn resolve<'a>(&'a self, kind: ItemKind, public: &'a str) -> Option<(&'a str, Cow<'a, str>)> {
        match self {
            Self::Joined if kind == ItemKind::Resource => resolve_uri(public),
            Self::Joined => public.split_once("__").map(|(server, own)| (server, own.into())),
            Self::Single(server) => Some((server.as_str(), public.into())),
        }
    }
}

fn public_uri(server: &ServerName, own: &str) -> String {
    if let Some(rest) = own.strip_prefix(APP_SCHEME) {
        format!("{APP_SCHEME}{server}+{rest}")
    } else if is_fetched(own) {
        format!("{own}{}{SERVER_FRAGMENT}{server}", if own.contains('#') { '&' } else { '#' })
    } else {
        format!("{server}+{own}")
    }
}

fn resolve_uri(public: &str) -> Option<(&str, Cow<'_, str>)> {
    if let Some(rest) = public.strip_prefix(APP_SCHEME) {
        rest.split_once('+').map(|(server, rest)| (server, [APP_SCHEME, rest].concat().into()))
    } else if is_fetched(public) {
        let (own, server) = public.rsplit_once(SERVER_FRAGMENT)?;
        Some((server, own.strip_suffix(['#', '&'])?.into()))
    } else {
        public.split_once('+').map(|(server, own)| (server, own.into()))
    }
}

fn is_fetched(uri: &str) -> bool {
    FETCHED_SCHEMES.into_iter().any(|scheme| uri.starts_with(scheme))
}
