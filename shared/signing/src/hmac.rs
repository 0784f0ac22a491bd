//! Request signatures for private APIs: HMAC-SHA256 (RFC 2104) over an operator-defined template.

use base::{base64, template};
use data_encoding::HEXLOWER;
use wire::catalog::{Hmac, SignatureEncoding};

use crate::{CredentialFormatError, SignableRequest, mac, sha256_hex, split_credential};

/// Placeholders allowed in both the signed text and the headers. The text may also use `body`, and the headers
/// `signature`.
pub const PLACEHOLDERS: [&str; 9] =
    ["method", "host", "path", "body_sha256", "timestamp", "timestamp_ms", "date", "nonce", "key_id"];

/// Returns the headers that sign `request`. `nonce` must be a fresh random number.
///
/// # Errors
/// [`CredentialFormatError`] if the credential lacks the key id.
pub fn sign<'a>(
    scheme: &'a Hmac,
    credential: &str,
    request: &SignableRequest<'_>,
    nonce: u128,
) -> Result<Vec<(&'a str, String)>, CredentialFormatError> {
    let (id, secret) = key(scheme, credential)?;
    let value = |name: &str| match name {
        "method" => request.method.to_owned(),
        "host" => request.host.to_owned(),
        "path" => request.target.to_owned(),
        "body" => String::from_utf8_lossy(request.body).into_owned(),
        "body_sha256" => sha256_hex(request.body),
        "timestamp" => (request.at.as_millis() / 1_000).to_string(),
        "timestamp_ms" => request.at.as_millis().to_string(),
        "date" => request.at.timestamp().strftime("%a, %d %b %Y %T GMT").to_string(),
        "nonce" => format!("{nonce:032x}"),
        "key_id" => id.to_owned(),
        _unknown => String::new(),
    };
    let tag = mac(secret.as_bytes(), &template::fill(&scheme.sign, value));
    let signature = match scheme.encoding {
        SignatureEncoding::Hex => HEXLOWER.encode(&tag),
        SignatureEncoding::Base64 => base64::encode(&tag),
    };
    let signed = |name: &str| if name == "signature" { signature.clone() } else { value(name) };
    Ok(scheme.headers.iter().map(|(name, text)| (name.as_str(), template::fill(text, signed))).collect())
}

pub(crate) fn key<'a>(
    scheme: &Hmac,
    credential: &'a str,
) -> Result<(&'a str, &'a str), CredentialFormatError> {
    let mut names = scheme.headers.values().chain([&scheme.sign]).flat_map(|text| template::names(text));
    if names.any(|name| name == "key_id") {
        split_credential(credential, "KEY_ID:SECRET")
    } else {
        Ok(("", credential))
    }
}
