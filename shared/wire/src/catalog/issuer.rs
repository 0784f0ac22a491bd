//! OpenID Connect issuers, whose tokens identify clients at edges and users at the admin API.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Name, Since, TenantName, WallMs};
use serde::{Deserialize, Serialize};

use super::Catalog;

/// A trusted issuer of JWTs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// Unique in the mesh; safe to log.
    pub name: Name,
    /// The exact value of the claim `iss`; unique in the mesh.
    pub url: String,
    /// The origin of its signing keys.
    pub key_source: KeySource,
    /// Whether keys may be fetched without TLS from a host that is not loopback.
    pub allows_http: bool,
    /// The accepted algorithms; never empty.
    pub algorithms: Vec<SignatureAlgorithm>,
    /// Seconds between two fetches of its keys.
    pub refresh_s: u32,
    /// Seconds after the last successful fetch for which its keys stay valid.
    pub max_stale_s: u32,
    /// A client's token must have one of these in `aud`.
    pub audiences: Vec<String>,
    /// Whether a client's token must have the type `at+jwt` (RFC 9068).
    pub requires_at_jwt: bool,
    /// The mappings of clients' tokens. The first whose claims match decides.
    pub clients: Arc<Vec<ClientMapping>>,
    /// Set if operators may sign in at the issuer.
    pub sign_in: Option<SignIn>,
    /// Tokens that are refused although they are valid.
    pub deny: Arc<DenyList>,
    /// The keys that central fetched. They are in no file, and change outside epochs.
    pub fetched: Option<Arc<FetchedKeys>>,
    /// The claim of a client's token that `audiences` are compared with, if it is not `aud`.
    #[serde(default, with = "Since::<3>")]
    pub audience_claim: Option<String>,
    /// Whether a client's token may have the marks of an ID token.
    #[serde(with = "Since::<3>")]
    pub accepts_id_tokens: bool,
    /// The scopes that MCP clients are told to request; if empty, those that the mappings require.
    #[serde(with = "Since::<3>")]
    pub client_scopes: Vec<String>,
}

impl Issuer {
    /// Five minutes.
    pub const DEFAULT_REFRESH_S: u32 = 300;
    /// One day.
    pub const DEFAULT_MAX_STALE_S: u32 = 86_400;
    /// The one algorithm that OpenID Connect requires of every provider.
    pub const DEFAULT_ALGORITHMS: [SignatureAlgorithm; 1] = [SignatureAlgorithm::Rs256];

    /// An issuer with discovery and all defaults, which accepts no token yet.
    pub fn new(name: Name, url: String) -> Self {
        Self {
            name,
            url,
            key_source: KeySource::Discovery,
            allows_http: false,
            algorithms: Self::DEFAULT_ALGORITHMS.to_vec(),
            refresh_s: Self::DEFAULT_REFRESH_S,
            max_stale_s: Self::DEFAULT_MAX_STALE_S,
            audiences: Vec::new(),
            requires_at_jwt: false,
            clients: Arc::default(),
            sign_in: None,
            deny: Arc::default(),
            fetched: None,
            audience_claim: None,
            accepts_id_tokens: false,
            client_scopes: Vec::new(),
        }
    }

    /// Whether central fetches its keys.
    pub const fn has_remote_keys(&self) -> bool {
        !matches!(self.key_source, KeySource::Inline(_))
    }

    /// Whether both get their keys from the same place.
    pub fn has_same_source(&self, other: &Self) -> bool {
        self.url == other.url && self.key_source == other.key_source
    }

    /// The known signing keys, however old they are.
    pub fn keys(&self) -> &[PublicKey] {
        match (&self.key_source, &self.fetched) {
            (KeySource::Inline(keys), _) => keys,
            (_remote, Some(fetched)) => &fetched.keys,
            (_remote, None) => &[],
        }
    }

    /// The time from which [`Self::keys`] are too old to be trusted.
    pub fn keys_valid_until(&self) -> WallMs {
        match (&self.key_source, &self.fetched) {
            (KeySource::Inline(_), _) => WallMs::from_millis(u64::MAX),
            (_remote, Some(fetched)) => fetched.at.plus(Duration::from_secs(self.max_stale_s.into())),
            (_remote, None) => WallMs::default(),
        }
    }

    /// The name that stands for a key in the receipts and logs of its clients; `None` if it would be too long.
    pub fn key_name(&self) -> Option<Name> {
        format!("jwt.{}", self.name).parse().ok()
    }
}

/// The origin of an issuer's signing keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeySource {
    /// The `jwks_uri` of the issuer's discovery document.
    Discovery,
    /// The URL of a JWK Set.
    Url(String),
    /// Keys in the configuration.
    Inline(Vec<PublicKey>),
}

/// The result of the last successful fetch of an issuer's keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchedKeys {
    /// The cluster clock when the fetch was committed.
    pub at: WallMs,
    /// Sorted, and never empty.
    pub keys: Vec<PublicKey>,
}

/// A key that verifies signatures.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublicKey {
    /// The JWK's `kid`.
    pub id: Option<String>,
    /// The only algorithm that the key is for, if its JWK names one.
    pub algorithm: Option<SignatureAlgorithm>,
    /// The key itself.
    pub material: KeyMaterial,
}

/// The numbers of a public key. Integers are big-endian.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeyMaterial {
    /// An RSA key.
    Rsa {
        /// Without leading zeros.
        modulus: Vec<u8>,
        /// Without leading zeros.
        exponent: Vec<u8>,
    },
    /// An uncompressed point (SEC 1, section 2.3.3).
    P256(Vec<u8>),
    /// An uncompressed point.
    P384(Vec<u8>),
    /// The 32 bytes of RFC 8032.
    Ed25519(Vec<u8>),
}

/// An asymmetric JWS algorithm (RFC 7518, RFC 8037). A shared secret would let every edge issue tokens.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "UPPERCASE", const_into_str)]
pub enum SignatureAlgorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    #[strum(serialize = "EdDSA")]
    EdDsa,
}

impl SignatureAlgorithm {
    /// Every algorithm.
    pub const ALL: [Self; 9] = base::variants();

    /// The value of `alg`.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// Reads a value of `alg`. `Ed25519` is the newer name of `EdDSA` on the one supported curve.
    pub fn from_name(name: &str) -> Option<Self> {
        let name = if name == "Ed25519" { "EdDSA" } else { name };
        Self::ALL.into_iter().find(|algorithm| algorithm.as_str() == name)
    }
}

/// Maps a client's token to a tenant, an app and an end user. A claim's name that begins with `/` is a JSON Pointer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientMapping {
    /// Unique within the issuer.
    pub name: Name,
    /// The value that each of these claims must have or contain.
    pub claims: BTreeMap<String, String>,
    /// The only tenants that the mapping can reach; exactly one without `tenant_claim`.
    pub tenants: BTreeSet<TenantName>,
    /// The claim that names one of `tenants`.
    pub tenant_claim: Option<String>,
    /// The app within the tenant.
    pub app: AppChoice,
    /// The claim that names the end user. With `None`, the client may name one as with an API key.
    pub user_claim: Option<String>,
    /// The model names that the client may request; `None` allows all.
    pub models: Option<Vec<ModelName>>,
}

/// The way in which a [`ClientMapping`] chooses the app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppChoice {
    /// Always this app.
    Fixed(Name),
    /// The app that this claim names.
    Claim(String),
}

/// The settings of operators' sign-in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignIn {
    /// The ID of the OAuth client that operators sign in with.
    pub client_id: String,
    /// The `aud` of access tokens for the admin API; never `client_id`. Empty with `uses_id_token`.
    pub audience: String,
    /// The claim that lists a user's groups.
    pub groups_claim: String,
    /// The scopes that a sign-in asks for. With `uses_id_token`, an empty list stands for those that the issuer offers.
    pub scopes: Vec<String>,
    /// Whether the ID token identifies the user. Otherwise an access token for `audience` does.
    #[serde(with = "Since::<3>")]
    pub uses_id_token: bool,
    /// Whether the client has a secret, which central keeps sealed.
    #[serde(with = "Since::<3>")]
    pub is_confidential: bool,
    /// The claim with a user's readable name, if it is not one of the standard ones.
    #[serde(default, with = "Since::<3>")]
    pub name_claim: Option<String>,
}

/// Values of claims whose tokens are refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DenyList {
    /// Values of `sub` or `email`.
    pub subjects: BTreeSet<String>,
    /// Values of `jti`.
    pub token_ids: BTreeSet<String>,
}

impl DenyList {
    /// Whether the list names a user, by its subject or its email address.
    pub fn has_user(&self, subject: &str, email: Option<&str>) -> bool {
        let has_email = |email: &str| self.subjects.iter().any(|denied| denied.eq_ignore_ascii_case(email));
        self.subjects.contains(subject) || email.is_some_and(has_email)
    }
}

impl Catalog {
    /// Gives each issuer the keys that were fetched for it in `current`, or none if their source has changed.
    pub fn keep_fetched_keys(&mut self, current: &Self) {
        let changed: Vec<Name> =
            current.issuers.diff(&self.issuers).map(|issuer| issuer.key.clone()).collect();
        for name in changed {
            if let Some(issuer) = self.issuers.get_mut(&name) {
                let before = current.issuers.get(&name).filter(|before| before.has_same_source(issuer));
                issuer.fetched = before.and_then(|before| before.fetched.clone());
            }
        }
    }
}
