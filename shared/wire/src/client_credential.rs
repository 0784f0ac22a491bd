//! A client's own credential for a provider. It travels in the head of a call to that provider, and is never stored.

use std::fmt;

use base::Name;
use serde::{Deserialize, Serialize};

/// The client's headers that go with its credential. They select the account, or name the program that a subscription covers.
pub const ACCOUNT_HEADERS: [&str; 6] = [
    "chatgpt-account-id",
    "openai-organization",
    "openai-project",
    "originator",
    "x-app",
    "x-goog-user-project",
];

/// A credential that a client has sent. `Debug` shows nothing of it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCredential {
    pub header: CredentialHeader,
    pub secret: String,
    /// The names and values of the [`ACCOUNT_HEADERS`] that were sent.
    pub account: Vec<(String, String)>,
}

/// The header in which the provider gets the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CredentialHeader {
    /// The header for API keys in the provider's dialect.
    Dialect,
    /// `Authorization`, as for an OAuth token.
    Bearer,
    /// `api-key`.
    Azure,
}

/// A client's credential, and the only provider that may get it. The serving side checks the provider again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedCredential {
    pub provider: Name,
    pub credential: ClientCredential,
}

impl fmt::Debug for ClientCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientCredential(..)")
    }
}
