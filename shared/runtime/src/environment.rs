//! What the executable read from the operating system at startup: environment variables and the system's CA store.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

/// The environment of a node's process. It is empty unless the executable supplies one, so tests and simulations do not
/// depend on the machine that runs them.
#[derive(Clone, Default)]
pub struct Environment {
    variables: BTreeMap<String, String>,
    authorities: Vec<Bytes>,
    open_files: Option<u64>,
}

impl Environment {
    /// Creates an environment from the names and values of variables.
    pub fn new(variables: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>) -> Self {
        let variables = variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        Self { variables, ..Self::default() }
    }

    /// Sets the certificates of the system's CA store, in DER.
    #[must_use]
    pub fn with_authorities(self, authorities: Vec<Bytes>) -> Self {
        Self { authorities, ..self }
    }

    /// Sets the process's limit of open files.
    #[must_use]
    pub fn with_open_files(self, limit: u64) -> Self {
        Self { open_files: Some(limit), ..self }
    }

    /// The process's limit of open files.
    pub const fn open_files(&self) -> Option<u64> {
        self.open_files
    }

    /// The value of a variable, trimmed. An empty variable counts as unset.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// The entries of a variable that holds a list separated by commas or white space.
    pub fn list<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let entries = self.get(name).unwrap_or_default().split(|c: char| c == ',' || c.is_whitespace());
        entries.filter(|entry| !entry.is_empty())
    }

    /// The certificates of the system's CA store, in DER.
    pub fn authorities(&self) -> &[Bytes] {
        &self.authorities
    }
}

/// Variables may hold secrets.
impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Environment(..)")
    }
}
