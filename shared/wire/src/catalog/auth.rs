//! How a credential makes us known to a provider. No secret is here: edges hold this, too.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A scheme of authentication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Auth {
    /// In the header that the provider's dialect has for it.
    #[default]
    Dialect,
    /// As a bearer token (RFC 6750 §2.1).
    Bearer,
    /// In a header.
    Header {
        /// Its name, in lower case.
        name: String,
        /// What stands before the credential.
        prefix: String,
    },
    /// In the query.
    Query {
        /// The parameter's name.
        name: String,
    },
    /// By an access token for client credentials.
    Oauth2(Oauth2),
    /// By a signature of each request.
    Hmac(Hmac),
    /// By AWS Signature Version 4.
    Sigv4(Sigv4),
    /// By a token that we sign.
    Jwt(Jwt),
}

/// The client credentials grant (RFC 6749 §4.4). The credential is `CLIENT_ID:CLIENT_SECRET`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Oauth2 {
    /// The token endpoint.
    pub token_url: String,
    /// Further parameters of the grant, such as `scope` and `audience`.
    pub params: BTreeMap<String, String>,
    /// Where the credential goes.
    pub client_auth: ClientAuth,
}

/// How a client authenticates at a token endpoint (RFC 6749 §2.3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientAuth {
    /// By HTTP Basic.
    Basic,
    /// In the body.
    Post,
}

/// HMAC-SHA256 of a text about the request. The credential is the secret, or `KEY_ID:SECRET` where a template names `key_id`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hmac {
    /// Template of what is signed.
    pub sign: String,
    /// Templates of the headers that carry the signature, by their names in lower case.
    pub headers: BTreeMap<String, String>,
    /// How the signature is written.
    pub encoding: SignatureEncoding,
}

/// Bytes as text (RFC 4648).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SignatureEncoding {
    /// Base 16, in lower case.
    Hex,
    /// Base 64, padded.
    Base64,
}

/// The scope of AWS signatures. The credential is `ACCESS_KEY_ID:SECRET_ACCESS_KEY`, perhaps with `:SESSION_TOKEN`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sigv4 {
    /// Such as `eu-central-1`.
    pub region: String,
    /// Such as `bedrock`.
    pub service: String,
}

/// A JSON Web Token (RFC 7519).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jwt {
    /// How it is signed.
    pub algorithm: JwtAlgorithm,
    /// The `kid` of its header.
    pub key_id: Option<String>,
    /// Its claims beside `iat`, `exp` and `jti`.
    pub claims: BTreeMap<String, String>,
    /// For how many seconds it holds.
    pub lifetime_s: u32,
    /// Where it is exchanged for an access token (RFC 7523 §2.1); `None`: it is the bearer token itself.
    pub token_url: Option<String>,
}

/// How a token is signed (RFC 7518 §3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum JwtAlgorithm {
    /// The credential is a shared secret.
    Hs256,
    /// The credential is an RSA key in PEM.
    Rs256,
}
