//! Authentication by what a client's connection proves: its certificate and its address.

use base::{KeyHash, Mono, WallMs};

use super::{AuthError, hash};
use crate::ingress::{ClientCertificate, ClientPeer};
use crate::snapshot::{Principal, SnapshotStore};

/// The API key of clients that authenticate by certificate, but whose SDK must send a key.
const CERTIFICATE_PLACEHOLDER: &[u8] = b"certificate";

/// The key that `certificate` authenticates, unless the request has a credential of its own.
///
/// # Errors
/// The error of that credential, or the reason why the certificate is refused.
pub fn key_or_certificate(
    sent: Result<KeyHash, AuthError>,
    certificate: &ClientCertificate,
    snapshots: &SnapshotStore,
    (now, wall): (Mono, WallMs),
) -> Result<KeyHash, AuthError> {
    if sent != Err(AuthError::Missing) && sent != Ok(hash(CERTIFICATE_PLACEHOLDER)) {
        return sent;
    }
    if snapshots.age(now) == std::time::Duration::MAX {
        return Err(AuthError::NoConfiguration);
    }
    let snapshot = snapshots.load();
    let found = certificate.keys.iter().find_map(|key| Some((*key, snapshot.principal(key)?)));
    let policy = found.map(|(_key, principal)| &principal.tenant_policy);
    certificate.verify(policy, wall).map_err(AuthError::Certificate)?;
    found.map(|(key, _principal)| key).ok_or(AuthError::NoSuchKey)
}

/// Checks the allow-lists, and the certificate if `key` came from it: a socket outlives the request that opened it.
///
/// # Errors
/// [`AuthError`] if the client may not use the key.
pub fn check(
    peer: &ClientPeer,
    (key, principal): (&KeyHash, &Principal),
    wall: impl FnOnce() -> WallMs,
) -> Result<(), AuthError> {
    if let Some(certificate) = peer.certificate.as_ref().filter(|certificate| certificate.keys.contains(key))
    {
        certificate.verify(Some(&principal.tenant_policy), wall()).map_err(AuthError::Certificate)?;
    }
    if principal.allows_address(peer.address) { Ok(()) } else { Err(AuthError::AddressDenied(peer.address)) }
}
