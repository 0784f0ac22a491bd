//! The admin API's types for operators' certificates and the owners of credentials, and its list of the members' addresses.

use base::{Name, WallMs};
use serde::{Deserialize, Serialize};

/// The response header with the members' admin addresses, as `HOST:PORT,…`.
pub const MEMBERS_HEADER: &str = "portolan-members";
/// Maximum number of addresses in [`MEMBERS_HEADER`].
pub const MAX_LISTED_MEMBERS: usize = 16;

/// Request body of `POST /v1/operator-certificates`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OperatorRequest {
    /// The holder of a new certificate. Without it, the caller's own is renewed.
    #[serde(default)]
    pub operator: Option<NewOperator>,
    /// Validity in days, from 1 to 3650.
    pub days: u32,
}

/// The holder of a new certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewOperator {
    /// The operator has the roles of the bindings that list this name.
    pub name: Name,
    /// The bytes of a DER `SubjectPublicKeyInfo`.
    pub public_key: Vec<u8>,
}

/// Response to `POST /v1/operator-certificates`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct OperatorCertificate {
    pub name: Name,
    /// The certificate in PEM.
    pub certificate: String,
    /// The mesh's CA certificates in PEM.
    pub authorities: String,
    pub expires: WallMs,
    /// The roles that the certificate has now. Earlier releases do not report them.
    #[serde(default)]
    pub roles: Option<Vec<super::HeldRole>>,
}

/// Request body of `POST /v1/credentials/transfer`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CredentialTransfer {
    /// The present source: a certificate's name, `token:NAME` or `user:ISSUER:SUBJECT`.
    pub from: String,
    /// The credentials, such as `admin-token/ci`. By default, all of that source.
    #[serde(default)]
    pub only: Vec<String>,
    /// Only lists them.
    #[serde(default)]
    pub dry_run: bool,
}

/// Response to `POST /v1/credentials/transfer`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct TransferredCredentials {
    /// Each as `certificate/NAME`, `admin-token/NAME`, `join-token/ID` or `replica-token/MODEL/NAME`.
    pub credentials: Vec<String>,
}
