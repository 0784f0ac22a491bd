//! Turns credentials into what is sent to upstreams: request signatures, signed tokens and access token requests.
//!
//! The caller supplies the time and random numbers. Nothing here does I/O or stores a token, and no error reveals a
//! credential.

pub mod hmac;
pub mod identity;
pub mod jwt;
pub mod oauth2;
pub mod sigv4;

use base::WallMs;
use data_encoding::HEXLOWER;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use wire::catalog::{Auth, JwtAlgorithm};

/// All but the unreserved characters of RFC 3986 §2.3.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A credential has the wrong format for its scheme.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be {0}")]
pub struct CredentialFormatError(&'static str);

/// A request to be signed.
#[derive(Clone, Copy, Debug)]
pub struct SignableRequest<'a> {
    /// The HTTP method, in upper case.
    pub method: &'a str,
    /// The value of the `host` header.
    pub host: &'a str,
    /// Path and query, as on the wire.
    pub target: &'a str,
    /// The body, as on the wire.
    pub body: &'a [u8],
    /// The time of sending.
    pub at: WallMs,
}

/// Checks that `auth` can use `credential`.
///
/// # Errors
/// [`CredentialFormatError`] describes the expected format.
pub fn check(auth: &Auth, credential: &str) -> Result<(), CredentialFormatError> {
    let visible = !credential.is_empty() && credential.bytes().all(|byte| byte.is_ascii_graphic());
    match auth {
        Auth::Jwt(jwt) if jwt.algorithm == JwtAlgorithm::Rs256 => jwt::rsa_key(credential).map(drop),
        Auth::Identity(_) => {
            Err(CredentialFormatError("left out, because this scheme uses the node's cloud identity"))
        }
        Auth::Client(()) => Err(CredentialFormatError("left out, because each client sends its own")),
        _any if !visible => {
            Err(CredentialFormatError("visible ASCII characters without spaces, as a header can carry"))
        }
        Auth::Oauth2(_) => oauth2::client(credential).map(drop),
        Auth::Hmac(scheme) => hmac::key(scheme, credential).map(drop),
        Auth::Sigv4(_) => sigv4::key(credential).map(drop),
        Auth::Dialect | Auth::Bearer | Auth::Header { .. } | Auth::Query { .. } | Auth::Jwt(_) => Ok(()),
    }
}

/// Percent-encodes `text` for a path segment, query or form.
pub fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn split_credential<'a>(
    credential: &'a str,
    form: &'static str,
) -> Result<(&'a str, &'a str), CredentialFormatError> {
    credential
        .split_once(':')
        .filter(|(id, secret)| !id.is_empty() && !secret.is_empty())
        .ok_or(CredentialFormatError(form))
}

fn sha256_hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref())
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests;
