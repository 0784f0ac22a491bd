//! Client certificates as the credentials of keys.

use std::collections::BTreeSet;

use base::KeyHash;
use serde::{Deserialize, Serialize};

/// The certificates that a tenant's clients may present.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateTrust {
    /// The DER certificates of its CAs; never empty.
    pub authorities: Vec<Vec<u8>>,
    /// The serial numbers of refused client certificates, in lower-case hexadecimal without leading zeros. A
    /// fingerprint would not do: anyone can alter an ECDSA signature so that it stays valid.
    pub revoked: BTreeSet<String>,
}

/// The hash under which a key is known by the name in its certificates, given the SHA-256 of that name. It is the
/// complement, so that no secret has this hash, not even the name itself.
pub fn certificate_key(name_digest: KeyHash) -> KeyHash {
    KeyHash(name_digest.0.map(|byte| !byte))
}
