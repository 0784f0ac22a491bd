//! The source of a service's secret.

use std::fmt;
use std::path::PathBuf;

use runtime::Host;
use settings::SettingValue;

/// A secret of an outside service. Neither `Debug` nor `Display` shows it.
#[derive(Clone, PartialEq, Eq)]
pub enum SecretSource {
    /// A file of this node. It is read at each use, so that it can be rotated.
    File(PathBuf),
    /// The unsealed secret of an integration.
    Stored(String),
}

impl SecretSource {
    /// Parses the path of a file.
    pub fn parse_file(value: &SettingValue) -> Result<Self, String> {
        settings::path(value).map(Self::File)
    }

    /// The path, if the secret is in a file.
    pub const fn path_mut(&mut self) -> Option<&mut PathBuf> {
        match self {
            Self::File(path) => Some(path),
            Self::Stored(_) => None,
        }
    }

    /// Returns the secret, without the white space around a file's text. The error names the file.
    pub async fn read(&self, host: &Host) -> Result<String, String> {
        match self {
            Self::File(path) => egress::secret_file::read(host, path).await,
            Self::Stored(secret) => Ok(secret.clone()),
        }
    }
}

impl fmt::Display for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Stored(_) => f.write_str("the integration's secret"),
        }
    }
}

impl fmt::Debug for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretSource({self})")
    }
}
