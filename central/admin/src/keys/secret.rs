//! Generates the secrets of minted keys: a prefix, 256 random bits and a checksum, by which a scanner recognizes them.

use base::{KeyHash, TenantName};
use central_core::keys::NewSecret;
use ring::digest::{SHA256, digest};
use runtime::Host;
use wire::catalog::RequestDigest;

use crate::http::error::AdminError;

const PREFIX: &str = "sk-portolan-";
/// Maximum length of an idempotency ID, in characters.
const MAX_ID_CHARS: usize = 128;

/// A new secret. It has no `Debug`, so that it reaches no log.
pub(crate) struct GeneratedSecret {
    text: String,
    stored: NewSecret,
}

impl GeneratedSecret {
    pub(crate) fn new(host: &Host) -> Self {
        Self::of_bits(host.random_u128(), host.random_u128())
    }

    fn of_bits(high: u128, low: u128) -> Self {
        let body = format!("{PREFIX}{high:032x}{low:032x}");
        let checksum = crc32c::crc32c(body.as_bytes());
        let text = format!("{body}{checksum:08x}");
        let hash = KeyHash::of_digest(digest(&SHA256, text.as_bytes()).as_ref());
        Self { text, stored: NewSecret { hash, hint: format!("{:04x}", checksum & 0xffff) } }
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The parts that central keeps.
    pub(crate) const fn stored(&self) -> &NewSecret {
        &self.stored
    }
}

/// The stored form of an idempotency ID. It includes the tenant, so that tenants cannot take each other's IDs.
pub(super) fn request_digest(tenant: &TenantName, id: &str) -> Result<RequestDigest, AdminError> {
    if !(1..=MAX_ID_CHARS).contains(&id.chars().count()) {
        return Err(AdminError::bad_request(format!("id: must have 1 to {MAX_ID_CHARS} characters")));
    }
    let hash = digest(&SHA256, format!("{tenant}/{id}").as_bytes());
    Ok(RequestDigest(hash.as_ref().first_chunk().copied().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_has_the_prefix_all_bits_and_their_checksum_and_messages_hide_it() {
        let secret = GeneratedSecret::of_bits(1, u128::MAX);
        let (body, checksum) = secret.text().split_at(PREFIX.len() + 64);
        assert_eq!(body, format!("sk-portolan-{}1{}", "0".repeat(31), "f".repeat(32)));
        assert_eq!(u32::from_str_radix(checksum, 16), Ok(crc32c::crc32c(body.as_bytes())));
        assert_eq!(secret.stored().hint, checksum[4..]);
        assert_eq!(settings::redact(secret.text()), "***");
    }

    #[test]
    fn an_id_is_bounded_and_belongs_to_one_tenant() {
        let of = |tenant: &str, id: &str| request_digest(&tenant.parse().unwrap(), id).ok();
        assert!(of("a", "1").is_some() && of("a", "1") != of("b", "1") && of("a", "1") != of("a", "2"));
        assert_eq!([of("a", ""), of("a", &"1".repeat(129))], [None, None]);
    }
}
