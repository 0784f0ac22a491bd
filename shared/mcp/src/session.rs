//! Sessions of clients that use a handshake. The gateway stores none: the session id that it issues is the encrypted
//! list of the servers' session ids, so any node with the shared secret can serve any request.
//!
//! The id is the Base64 of a nonce, AES-256-GCM ciphertext and its tag. The caller's key and the endpoint are associated
//! data. An id cannot be revoked, but it is useless without the key and grants nothing by itself.

use std::fmt;
use std::sync::Arc;

use base::{KeyHash, Name, WallMs, base64};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use wire::call::SessionOwner;

use super::handshake::ServerConnection;
use super::names::{Endpoint, ServerName};
use super::signed::IdSigner;
use super::version::ProtocolVersion;

/// Maximum length of a session id, in bytes. It is half of the 8 KiB that proxies commonly allow for a header.
const MAX_ID_BYTES: usize = 4096;

const MAX_PLAINTEXT_BYTES: usize = MAX_ID_BYTES / 4 * 3 - NONCE_LEN - MAX_TAG_LEN;

/// Separates the key from other uses of the secret. A new plaintext format needs a new label.
const KEY_LABEL: &[u8] = b"portolan mcp session 1";
const SIGNING_LABEL: &[u8] = b"portolan mcp ids 1";

/// A value of `Mcp-Session-Id`: 1 to 4,096 visible ASCII characters. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct SessionId(Box<str>);

impl SessionId {
    /// Reads a header's value.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let is_valid = (1..=MAX_ID_BYTES).contains(&value.len()) && value.iter().all(u8::is_ascii_graphic);
        is_valid.then(|| str::from_utf8(value).ok()).flatten().map(|text| Self(text.into()))
    }

    /// The header's value.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionId(..)")
    }
}

/// The servers' sessions that belong to one client. The plaintext is a line with the expiry in milliseconds, and a line
/// `SERVER VERSION OWNER ID` for each server.
pub(super) struct ClientSession(String);

impl ClientSession {
    pub(super) fn new(expires: WallMs) -> Self {
        Self(expires.as_millis().to_string())
    }

    /// Adds a server's session. Returns false if there is none, or if the sealed id has no room for it.
    pub(super) fn add(&mut self, server: &ServerName, connection: &ServerConnection) -> bool {
        let Some(id) = &connection.session_id else { return false };
        let (kind, name) = match &connection.owner {
            Some(SessionOwner::Replica(replica)) => ('r', replica.as_str()),
            Some(SessionOwner::Provider(key)) => ('p', key.as_ref().map_or("", Name::as_str)),
            None => ('-', ""),
        };
        let line = format!("\n{server} {} {kind}{name} {}", connection.version.as_str(), id.as_str());
        let fits = self.0.len() + line.len() <= MAX_PLAINTEXT_BYTES;
        if fits {
            self.0.push_str(&line);
        }
        fits
    }

    pub(super) fn connection(&self, server: &ServerName) -> Option<ServerConnection> {
        let mut lines = self.0.split('\n').skip(1);
        let (version, rest) =
            lines.find_map(|line| line.strip_prefix(server.as_str())?.strip_prefix(' '))?.split_once(' ')?;
        let (owner, id) = rest.split_once(' ')?;
        let owner = match owner.split_at_checked(1)? {
            ("r", replica) => Some(SessionOwner::Replica(replica.parse().ok()?)),
            ("p", key) => Some(SessionOwner::Provider(key.parse().ok())),
            _unknown => None,
        };
        let session_id = Some(SessionId::parse(id.as_bytes())?);
        Some(ServerConnection { version: ProtocolVersion::parse(version.as_bytes())?, session_id, owner })
    }

    fn expires(&self) -> Option<WallMs> {
        self.0.split('\n').next()?.parse().ok().map(WallMs::from_millis)
    }
}

impl ServerConnection {
    /// The session in a form for another node; `None` if there is none.
    pub fn export(&self, server: &ServerName) -> Option<String> {
        let mut session = ClientSession(String::new());
        session.add(server, self).then_some(session.0)
    }

    /// Reads the result of [`Self::export`].
    pub fn import(server: &ServerName, text: String) -> Option<Self> {
        ClientSession(text).connection(server)
    }
}

/// The keys that seal and open session ids. The default has none.
#[derive(Default)]
pub struct SessionKeys {
    current: Option<LessSafeKey>,
    previous: Option<LessSafeKey>,
    signing: Arc<[hmac::Key]>,
}

impl SessionKeys {
    /// Derives the keys from random secrets that all nodes share. `previous` only opens ids, for rotation. Nonces are
    /// random, so a secret should seal fewer than 2³² ids (NIST SP 800-38D §8.3).
    pub fn new(current: &[u8; 32], previous: Option<&[u8; 32]>) -> Self {
        let signing = [current].into_iter().chain(previous).filter_map(derive_signing_key).collect();
        Self { current: derive_key(current), previous: previous.and_then(derive_key), signing }
    }

    pub(super) fn signer(&self, caller: &KeyHash) -> IdSigner {
        IdSigner { keys: Arc::clone(&self.signing), caller: *caller }
    }

    /// Whether there is no key.
    pub const fn is_empty(&self) -> bool {
        self.current.is_none()
    }

    /// `None` without a key, or if the cipher fails.
    pub(super) fn seal(
        &self,
        session: ClientSession,
        caller: &KeyHash,
        endpoint: &Endpoint,
        nonce: [u8; NONCE_LEN],
    ) -> Option<SessionId> {
        let key = self.current.as_ref()?;
        let mut sealed = session.0.into_bytes();
        key.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            binding(caller, endpoint),
            &mut sealed,
        )
        .ok()?;
        Some(SessionId(base64::encode_url([nonce.as_slice(), &sealed].concat()).into()))
    }

    /// `None` unless `id` was sealed for this caller and endpoint and has not expired.
    pub(super) fn open(
        &self,
        id: &[u8],
        caller: &KeyHash,
        endpoint: &Endpoint,
        now: WallMs,
    ) -> Option<ClientSession> {
        (id.len() <= MAX_ID_BYTES).then_some(())?;
        let decoded = base64::decode_url(id).ok()?;
        let (nonce, sealed) = decoded.split_first_chunk()?;
        let plaintext = [&self.current, &self.previous].into_iter().flatten().find_map(|key| {
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let mut text = sealed.to_vec();
            let length = key.open_in_place(nonce, binding(caller, endpoint), &mut text).ok()?.len();
            text.truncate(length);
            Some(text)
        })?;
        let session = ClientSession(String::from_utf8(plaintext).ok()?);
        (now < session.expires()?).then_some(session)
    }
}

impl fmt::Debug for SessionKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionKeys").finish_non_exhaustive()
    }
}

/// `None` only if HKDF cannot produce 32 bytes.
fn derive_key(secret: &[u8; 32]) -> Option<LessSafeKey> {
    let extracted = Salt::new(HKDF_SHA256, &[]).extract(secret);
    extracted.expand(&[KEY_LABEL], &AES_256_GCM).ok().map(|key| LessSafeKey::new(UnboundKey::from(key)))
}

fn derive_signing_key(secret: &[u8; 32]) -> Option<hmac::Key> {
    let extracted = Salt::new(HKDF_SHA256, &[]).extract(secret);
    extracted.expand(&[SIGNING_LABEL], hmac::HMAC_SHA256).ok().map(hmac::Key::from)
}

fn binding(caller: &KeyHash, endpoint: &Endpoint) -> Aad<Vec<u8>> {
    let server = match endpoint {
        Endpoint::Joined => "",
        Endpoint::Single(server) => server.as_str(),
    };
    Aad::from([caller.0.as_slice(), server.as_bytes()].concat())
}
