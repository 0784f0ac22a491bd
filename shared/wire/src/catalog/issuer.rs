//! OpenID Connect issuers, whose tokens identify clients at edges and users at the admin API.

use base::Name;
use serde::{Deserialize, Serialize};

/// A trusted issuer of JWTs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// Unique in the mesh; safe to log.
    pub name: Name,
}
