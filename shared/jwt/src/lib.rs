//! Verifies JSON Web Tokens (RFC 7519, RFC 8725) against the configured issuers, and reads their key sets.
//!
//! The caller supplies the time. A token chooses neither its algorithm nor its key: `jku`, `x5u`, `x5c` and `jwk` are
//! ignored. No error holds any part of a token.

mod claims;
mod discovery;
mod key_set;
mod mapping;
mod signature;
pub mod testing;
mod verify;

use base::Name;

pub use claims::Claims;
pub use discovery::{Discovery, check_url, discovery_url, resource_indicator};
pub use key_set::{MAX_KEYS, read_key_set, write_key_set};
pub use mapping::{ClientIdentity, map_client};
pub use verify::{Purpose, VerifiedToken, looks_like_token, signed_subject, unverified_expiry, verify};

/// Longer tokens are refused without being decoded.
pub const MAX_TOKEN_BYTES: usize = 16 * 1024;

/// The reason why a token is refused. It is for the operator: a client must not learn it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the token is too long")]
    TooLong,
    #[error("the token is not a signed JWT")]
    Malformed,
    #[error("no issuer accepts tokens with this `iss`")]
    Issuer,
    #[error("the algorithm is not among the issuer's `algorithms`")]
    Algorithm,
    #[error("the token is of another type, such as an ID token in place of an access token")]
    Type,
    #[error("the token is for another audience")]
    Audience,
    #[error("`sub` or `exp` is missing, or a registered claim is malformed")]
    Claims,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
    #[error("the token is on the issuer's deny-list")]
    Denied,
    /// `refresh` is the issuer, unless its keys are inline.
    #[error("the issuer has no such signing key")]
    UnknownKey { refresh: Option<Name> },
    #[error("the signing keys of issuer {0} were never fetched, or too long ago")]
    StaleKeys(Name),
    #[error("the signature is wrong")]
    Signature,
    #[error("no mapping gives the token a tenant, an app and an end user")]
    Unmapped,
}

/// A [`TokenError`] without its details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum TokenErrorKind {
    TooLong,
    Malformed,
    Issuer,
    Algorithm,
    Type,
    Audience,
    Claims,
    Expired,
    NotYetValid,
    Denied,
    UnknownKey,
    StaleKeys,
    Signature,
    Unmapped,
}

impl TokenErrorKind {
    /// A word for metrics and logs.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

impl TokenError {
    /// The error without its details.
    pub const fn kind(&self) -> TokenErrorKind {
        match self {
            Self::TooLong => TokenErrorKind::TooLong,
            Self::Malformed => TokenErrorKind::Malformed,
            Self::Issuer => TokenErrorKind::Issuer,
            Self::Algorithm => TokenErrorKind::Algorithm,
            Self::Type => TokenErrorKind::Type,
            Self::Audience => TokenErrorKind::Audience,
            Self::Claims => TokenErrorKind::Claims,
            Self::Expired => TokenErrorKind::Expired,
            Self::NotYetValid => TokenErrorKind::NotYetValid,
            Self::Denied => TokenErrorKind::Denied,
            Self::UnknownKey { .. } => TokenErrorKind::UnknownKey,
            Self::StaleKeys(_) => TokenErrorKind::StaleKeys,
            Self::Signature => TokenErrorKind::Signature,
            Self::Unmapped => TokenErrorKind::Unmapped,
        }
    }

    /// A word for metrics and logs.
    pub const fn as_str(&self) -> &'static str {
        self.kind().as_str()
    }

    /// The issuer whose current keys may verify the token.
    pub const fn issuer_to_refresh(&self) -> Option<&Name> {
        match self {
            Self::UnknownKey { refresh } => refresh.as_ref(),
            Self::StaleKeys(issuer) => Some(issuer),
            _other => None,
        }
    }
}

#[cfg(test)]
mod tests;
