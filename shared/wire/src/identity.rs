//! Messages about node identities: joining by token, renewal, revocation and deregistration.

use std::collections::BTreeMap;

use base::{Name, Role, WallMs};
use serde::{Deserialize, Serialize};

/// The part of central's state that every node needs to find, refuse and renew identities.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDirectory {
    /// The certificates that nodes must refuse.
    pub revoked: Vec<Revocation>,
    /// The host and port that each central node announced. A host is a DNS name or an IP address.
    pub hosts: BTreeMap<Name, (String, u16)>,
    /// `None` while central cannot sign certificates.
    pub issuer: Option<IssuerTerms>,
    /// Whether nodes share the limits that have no scope.
    #[serde(default)]
    pub shares_limits: base::Since<3, bool>,
}

/// The revoked certificates of one identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub role: Role,
    pub node: Name,
    /// The time at which another node joined under this name; certificates from then on are valid. `None` revokes all.
    pub readmitted: Option<WallMs>,
}

impl Revocation {
    /// Whether this revokes a certificate that was first issued at `issued`. A renewal keeps that time.
    #[must_use]
    pub fn covers(&self, role: Role, node: &Name, issued: WallMs) -> bool {
        self.role == role && self.node == *node && self.readmitted.is_none_or(|from| issued < from)
    }
}

/// The public settings of the CA with which central signs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuerTerms {
    /// The trusted CA certificates in PEM, the signing one first.
    pub authorities: String,
    /// The time at which central received the signing CA.
    pub since: WallMs,
    /// Validity of the certificates that central signs, in seconds.
    pub validity_s: u32,
}

/// An edge's request about its own identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityRequest {
    /// Renews the certificate that the connection presented. The response is `Result<String, String>`: PEM or an error.
    Renew,
    /// Removes a stopped edge from the registry. The response is `Result<bool, String>`: false if the edge stays listed.
    Deregister {
        /// Boot ID of the process that stopped.
        boot: u64,
    },
}

/// The request of a node that has no certificate yet. It has no `Debug`, because it holds the token's secret.
#[derive(Clone, Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "the secret must reach no log")]
pub struct JoinRequest {
    /// The name that the node asks for.
    pub name: Name,
    /// The token's secret.
    pub secret: Vec<u8>,
    /// The node's public key, as a DER `SubjectPublicKeyInfo`.
    pub public_key: Vec<u8>,
}

/// Central's response to a [`JoinRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinResponse {
    /// The node has joined.
    Granted {
        /// The node's certificate in PEM.
        certificate: String,
        /// The trusted CA certificates in PEM.
        authorities: String,
    },
    /// Nothing changed, and a repeat would fail too.
    Refused(String),
    /// The outcome is unknown. The same request may be repeated.
    Unavailable(String),
}
