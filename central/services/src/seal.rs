//! Encrypts ("seals") provider credentials at rest with AES-256-GCM. The keys are in a file on the node and never in
//! the log.
//!
//! The provider's and the key's names are authenticated as associated data, so a sealed credential cannot be moved to
//! another provider or key. Each seal uses a random nonce. The file's first key encrypts and all keys decrypt. For key
//! rotation, put the new key first on every node, apply the credentials again, then remove the old key.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use base::KeyHash;
use central_core::{CredentialId, SealedSecret};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use runtime::Host;

/// The newest key and one more, so that MCP sessions outlast a rotation.
const MAX_MCP_SECRETS: usize = 2;

/// The keys that encrypt and decrypt credentials.
pub struct SealKeys {
    first: u32,
    keys: BTreeMap<u32, LessSafeKey>,
    /// Derived from the first keys of the file, in their order.
    mcp_secrets: Vec<String>,
    /// The lines of the file, without comments.
    lines: Vec<String>,
}

/// The key file is unusable, or encryption or decryption failed.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// The file cannot be read.
    #[error("cannot read the sealing keys {path}: {source}")]
    Read { path: String, source: std::io::Error },
    /// The file is malformed.
    #[error("{path}:{line}: a sealing key is a number, a space and 64 hexadecimal digits, one per line")]
    Form { path: String, line: usize },
    /// The credential was sealed with a key that is not in the file.
    #[error("the credential of {of} is sealed under sealing key {key}, which this node does not have")]
    UnknownKey {
        /// The credential's owner.
        of: Box<CredentialId>,
        /// The id of the missing key.
        key: u32,
    },
    /// The ciphertext is corrupt, or was sealed for another provider or key.
    #[error("the sealed credential of {0} cannot be decrypted")]
    Broken(Box<CredentialId>),
    /// The cipher failed, which indicates a bug.
    #[error("the credential of {0} cannot be sealed")]
    Cipher(Box<CredentialId>),
}

impl SealKeys {
    /// Whether `sealed` is encrypted under the key that new seals use.
    pub const fn is_newest(&self, sealed: &SealedSecret) -> bool {
        sealed.key == self.first
    }

    /// The secrets with which edges seal MCP session ids, newest first. They do not reveal the sealing keys.
    pub(crate) fn mcp_secrets(&self) -> &[String] {
        &self.mcp_secrets
    }

    /// The content of a key file with these keys, for a member that joins.
    pub(crate) fn to_file(&self) -> String {
        self.lines.concat()
    }

    /// A digest of each key with its id, newest first, by which members compare their keys.
    pub(crate) fn fingerprints(&self) -> Vec<KeyHash> {
        let sign = |line: &String| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, line.as_bytes()), b"portolan key fingerprint")
        };
        self.lines.iter().map(|line| KeyHash::of_digest(sign(line).as_ref())).collect()
    }

    /// Loads a key file.
    ///
    /// # Errors
    /// [`SealError::Read`] or [`SealError::Form`].
    pub async fn load(host: &Host, path: &Path) -> Result<Self, SealError> {
        let shown = path.display().to_string();
        let read = runtime::read_text(host, path).await;
        let bytes = read.map_err(|source| SealError::Read { path: shown.clone(), source })?;
        Self::parse(&String::from_utf8_lossy(&bytes)).map_err(|line| SealError::Form { path: shown, line })
    }

    /// Parses one key per line. The error is the number of the invalid line.
    fn parse(text: &str) -> Result<Self, usize> {
        let mut first = None;
        let mut keys = BTreeMap::new();
        let mut mcp_secrets = Vec::new();
        let mut lines = Vec::new();
        for (at, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (id, bytes) = key(line).ok_or(at + 1)?;
            let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &bytes).ok().ok_or(at + 1)?);
            if mcp_secrets.len() < MAX_MCP_SECRETS {
                let derived =
                    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &bytes), b"portolan mcp sessions");
                mcp_secrets.push(hex(derived.as_ref()));
            }
            lines.push(format!("{id} {}\n", hex(&bytes)));
            first.get_or_insert(id);
            if keys.insert(id, key).is_some() {
                return Err(at + 1);
            }
        }
        first.map(|first| Self { first, keys, mcp_secrets, lines }).ok_or(1)
    }

    /// Encrypts the credential of a provider key.
    ///
    /// # Errors
    /// [`SealError::Cipher`], which indicates a bug.
    pub fn seal(&self, host: &Host, of: &CredentialId, secret: &str) -> Result<SealedSecret, SealError> {
        let failed = || SealError::Cipher(Box::new(of.clone()));
        let key = self.keys.get(&self.first).ok_or_else(failed)?;
        let mut nonce = [0; NONCE_LEN];
        host.fill_random(&mut nonce);
        let mut sealed = secret.as_bytes().to_vec();
        let aad = associated_data(of);
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut sealed)
            .map_err(|_unspecified| failed())?;
        Ok(SealedSecret { key: self.first, nonce, ciphertext: sealed, vault: None })
    }

    /// Decrypts the credential of a provider key.
    ///
    /// # Errors
    /// [`SealError::UnknownKey`] or [`SealError::Broken`].
    pub fn open(&self, of: &CredentialId, sealed: &SealedSecret) -> Result<String, SealError> {
        let broken = || SealError::Broken(Box::new(of.clone()));
        let unknown = || SealError::UnknownKey { of: Box::new(of.clone()), key: sealed.key };
        let key = self.keys.get(&sealed.key).ok_or_else(unknown)?;
        let mut text = sealed.ciphertext.clone();
        let aad = associated_data(of);
        let opened = key
            .open_in_place(Nonce::assume_unique_for_key(sealed.nonce), aad, &mut text)
            .map_err(|_unspecified| broken())?;
        std::str::from_utf8(opened).map(str::to_owned).map_err(|_not_text| broken())
    }
}

impl fmt::Debug for SealKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealKeys({:?})", self.keys.keys().collect::<Vec<_>>())
    }
}

/// Generates the contents of a key file with one new key.
pub fn new_key_file(host: &Host, id: u32) -> String {
    let mut key = [0_u8; 32];
    host.fill_random(&mut key);
    format!("{id} {}\n", hex(&key))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The associated data of a seal. No name can contain the NUL separator.
fn associated_data(of: &CredentialId) -> Aad<Vec<u8>> {
    let replica = of.replica.as_ref().map(|at| format!("\0{}\0{}", at.model, at.origin));
    let place = replica.or_else(|| of.issuer_url.as_ref().map(|url| format!("\0{url}")));
    let place = place.or_else(|| {
        of.integration.as_ref().map(|used| format!("\0\0{}\0{}", used.field.path(), used.destination))
    });
    Aad::from(format!("{}\0{}{}", of.provider, of.key, place.unwrap_or_default()).into_bytes())
}

fn key(line: &str) -> Option<(u32, [u8; 32])> {
    let (id, digits) = line.split_once(' ')?;
    let digits = digits.trim();
    if digits.len() != 64 || !digits.is_ascii() {
        return None;
    }
    let mut key = [0_u8; 32];
    for (at, byte) in key.iter_mut().enumerate() {
        *byte = u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    Some((id.parse().ok()?, key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_credential_opens_for_its_provider_and_key_alone_and_under_an_older_sealing_key() {
        let host = Host::real();
        let of = |provider: &str, key: &str| {
            CredentialId::of_provider(provider.parse().unwrap(), key.parse().unwrap())
        };
        let one = of("one", "a");
        let old = new_key_file(&host, 1);
        let keys = SealKeys::parse(&old).unwrap();
        let sealed = keys.seal(&host, &one, "sk-secret").unwrap();
        assert_eq!(keys.open(&one, &sealed).unwrap(), "sk-secret");
        for other in [of("two", "a"), of("one", "b"), of("on", "ea")] {
            assert!(matches!(keys.open(&other, &sealed), Err(SealError::Broken(_))));
        }
        let rotated = SealKeys::parse(&format!("{}{old}", new_key_file(&host, 2))).unwrap();
        assert_eq!(rotated.open(&one, &sealed).unwrap(), "sk-secret");
        assert_eq!(rotated.seal(&host, &one, "x").unwrap().key, 2);
        let lost = SealKeys::parse(&new_key_file(&host, 2)).unwrap();
        assert!(matches!(lost.open(&one, &sealed), Err(SealError::UnknownKey { key: 1, .. })));
    }

    #[test]
    fn mcp_secrets_follow_a_rotation_and_differ_from_the_keys() {
        let line = |id: u32| format!("{id} {}\n", id.to_string().repeat(64));
        let secrets = |ids: &[u32]| {
            SealKeys::parse(&ids.iter().copied().map(line).collect::<String>()).unwrap().mcp_secrets
        };
        assert_eq!(secrets(&[3, 2, 1]), [secrets(&[3]), secrets(&[2])].concat());
        assert_ne!(secrets(&[3]), secrets(&[2]));
        assert!(!line(1).contains(&secrets(&[1])[0]));
    }

    #[test]
    fn a_file_that_holds_no_keys_says_where() {
        assert!(matches!(SealKeys::parse("# nothing\n"), Err(1)));
        assert!(matches!(SealKeys::parse("1 abc\n"), Err(1)));
        let digits = "0".repeat(64);
        assert!(matches!(SealKeys::parse(&format!("1 {digits}\n1 {digits}\n")), Err(2)));
    }
}
