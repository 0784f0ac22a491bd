//! Authentication schemes of providers. These types contain no secrets, because every edge holds them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The scheme by which a credential is presented to an upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Auth {
    /// The standard header of the provider's dialect.
    #[default]
    Dialect,
    /// A bearer token (RFC 6750 §2.1).
    Bearer,
    /// A custom header.
    Header {
        /// In lower case.
        name: String,
        /// Prepended to the credential.
        prefix: String,
    },
    /// A query parameter.
    Query { name: String },
    /// An access token from the client credentials grant.
    Oauth2(Oauth2),
    /// An HMAC signature of each request.
    Hmac(Hmac),
    /// AWS Signature Version 4.
    Sigv4(Sigv4),
    /// A token signed by the gateway.
    Jwt(Jwt),
    /// The identity that a cloud gives the calling node. There is no stored credential.
    Identity(#[serde(with = "base::Only::<2>")] CloudIdentity),
    /// Each client sends its own credential, and pays the provider itself. There is no stored credential.
    Client(#[serde(with = "base::Only::<4>")] ()),
}

impl Auth {
    /// Whether each client sends its own credential.
    pub const fn is_client(&self) -> bool {
        matches!(self, Self::Client(()))
    }

    /// Whether the mesh can store a credential for this scheme.
    pub const fn takes_credential(&self) -> bool {
        !self.is_identity() && !self.is_client()
    }

    /// Whether the calling node obtains the credential from its cloud.
    pub const fn is_identity(&self) -> bool {
        matches!(self, Self::Identity(_))
    }
}

/// A cloud's workload identity. The calling node's environment says where its tokens come from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CloudIdentity {
    /// Temporary credentials of an IAM role, which sign each request.
    Aws(Sigv4),
    /// A Google access token.
    Google,
    /// A Microsoft Entra access token.
    Azure {
        /// Such as `https://cognitiveservices.azure.com/.default`.
        scope: String,
    },
}

/// The client credentials grant (RFC 6749 §4.4). The credential is `CLIENT_ID:CLIENT_SECRET`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Oauth2 {
    /// The token endpoint.
    pub token_url: String,
    /// Further parameters of the grant, such as `scope` and `audience`.
    pub params: BTreeMap<String, String>,
    pub client_auth: ClientAuth,
}

/// How a client authenticates at a token endpoint (RFC 6749 §2.3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientAuth {
    /// HTTP Basic authentication.
    Basic,
    /// Parameters in the request body.
    Post,
}

/// An HMAC-SHA256 signature of the request. The credential is the secret, or `KEY_ID:SECRET` if a template uses
/// `key_id`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hmac {
    /// Template of the string to sign.
    pub sign: String,
    /// Templates of the headers that carry the signature, by their names in lower case.
    pub headers: BTreeMap<String, String>,
    pub encoding: SignatureEncoding,
}

/// The text encoding of a signature (RFC 4648).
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
    pub algorithm: JwtAlgorithm,
    /// The `kid` of its header.
    pub key_id: Option<String>,
    /// Claims other than `iat`, `exp` and `jti`.
    pub claims: BTreeMap<String, String>,
    pub lifetime_s: u32,
    /// The endpoint that exchanges the JWT for an access token (RFC 7523 §2.1). With `None`, the JWT is the bearer
    /// token.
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
