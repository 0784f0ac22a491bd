//! Messages with which an edge adds and removes the model servers that register with it.

use base::{Code, KeyHash, ModelName, Name};
use serde::{Deserialize, Serialize};

use crate::catalog::Replica;

/// An edge's request to central. The response is `Result<base::Epoch, RegistrationRefusal>`, with an epoch that
/// contains the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistrationRequest {
    /// Adds a server that passed its probe, or replaces the one that the same token registered under its name.
    Add {
        model: ModelName,
        /// The hash of the token that the server presented. Central checks it again.
        token: KeyHash,
        replica: Replica,
        /// The key that the server requires, with which it passed its probe.
        credential: Option<ServerCredential>,
    },
    /// Removes a server that is stopping.
    Remove(RegistrationId),
}

/// The API key of a registering server. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerCredential(pub String);

impl std::fmt::Debug for ServerCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ServerCredential(..)")
    }
}

/// Identifies one registration of a replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RegistrationId {
    pub model: ModelName,
    pub replica: Name,
    /// The registration's [`crate::catalog::policy::registration::ReplicaRegistration::id`].
    pub id: u64,
}

/// The reason why a request about registration was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct RegistrationRefusal {
    pub code: Code,
    /// The cause and its fix.
    pub message: String,
}

impl RegistrationRefusal {
    /// Creates a refusal.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// The refusal of a token that no model has.
    pub fn unknown_token() -> Self {
        let message = "The registration token is unknown or revoked. Issue one with `portolan models replica-tokens create`.";
        Self::new(Code::InvalidKey, message)
    }
}
