//! Upstream credentials and how they are applied to requests. Secrets never appear in logs or in responses to clients.

pub(crate) mod client;
mod identity;
mod token;
mod user;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use memchr::memmem;
use runtime::Host;
use signing::{hmac, sigv4};
use wire::catalog::{Auth, CloudIdentity, Dialect};

use crate::call::{api, headers};
use crate::{Origin, UpstreamTls};
pub(crate) use token::AccessTokenError;

/// Shorter secrets are not masked in upstream responses, because they would match almost any text.
const MIN_SECRET_LEN: usize = 8;

/// The characters of Base64 that some JSON encoders escape, each also as it appears in JSON within a JSON string.
const JSON_ESCAPES: [(char, [&str; 2]); 3] =
    [('/', [r"\/", r"\\\/"]), ('+', [r"\u002B", r"\\u002B"]), ('=', [r"\u003d", r"\\u003d"])];

/// A secret and its authentication scheme. Clones share the cached access token.
#[derive(Clone)]
pub struct Credential(Arc<CredentialInner>);

/// The authentication scheme, secret and cached access token that all clones of a `Credential` share.
struct CredentialInner {
    auth: Auth,
    secret: String,
    token: token::TokenCache,
    users: user::UserGrants,
}

/// A credential resolved for one request.
#[derive(Clone)]
pub(crate) struct RequestAuth {
    credential: Credential,
    /// Set for schemes that use access tokens.
    token: Option<Arc<str>>,
}

impl fmt::Debug for RequestAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RequestAuth(..)")
    }
}

impl Credential {
    /// Creates a credential. A secret that is invalid for the scheme fails calls as a rejected credential does.
    pub fn new(auth: Auth, secret: &str) -> Self {
        Self(Arc::new(CredentialInner {
            auth,
            secret: secret.to_owned(),
            token: token::TokenCache::default(),
            users: user::UserGrants::default(),
        }))
    }

    /// The current token of a cloud identity, for a recipient that the node's own configuration names.
    ///
    /// # Errors
    /// A message for the operator, without secrets.
    pub async fn identity_token(&self, egress: &crate::Egress) -> Result<Arc<str>, String> {
        let shared = &egress.shared;
        let proxy = wire::catalog::ProxyChoice::Environment;
        let token = Box::pin(token::get(&self.0, &shared.host, shared.options.tls.as_ref(), &proxy)).await;
        token.map_err(|error| error.to_string())
    }

    /// Whether the whole body must be buffered to sign the request.
    pub(crate) fn signs_body(&self) -> bool {
        matches!(self.0.auth, Auth::Hmac(_) | Auth::Sigv4(_) | Auth::Identity(CloudIdentity::Aws(_)))
    }

    /// Resolves a valid credential whose scheme needs no access token.
    pub(crate) fn without_token(&self) -> Option<RequestAuth> {
        let CredentialInner { auth, secret, .. } = &*self.0;
        let needs_token = matches!(auth, Auth::Oauth2(_) | Auth::Jwt(_) | Auth::Identity(_));
        (!needs_token && signing::check(auth, secret).is_ok())
            .then(|| RequestAuth { credential: self.clone(), token: None })
    }

    /// Resolves the credential for a request to `origin`. Waits only if the scheme needs an access token and no valid
    /// one is cached.
    pub(crate) async fn authenticate(
        &self,
        host: &Host,
        tls: Option<&UpstreamTls>,
        origin: &Origin,
    ) -> Result<RequestAuth, AccessTokenError> {
        if let Auth::Identity(identity) = &self.0.auth {
            identity::check_recipient(host.environment(), identity, origin)?;
        }
        let token = match &self.0.auth {
            Auth::Oauth2(_) | Auth::Jwt(_) | Auth::Identity(_) => {
                Some(Box::pin(token::get(&self.0, host, tls, origin.proxy())).await?)
            }
            auth => signing::check(auth, &self.0.secret).map(|()| None)?,
        };
        Ok(RequestAuth { credential: self.clone(), token })
    }
}

impl PartialEq for Credential {
    fn eq(&self, other: &Self) -> bool {
        (&self.0.auth, &self.0.secret) == (&other.0.auth, &other.0.secret)
    }
}

impl Eq for Credential {}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credential(..)")
    }
}

impl RequestAuth {
    /// Returns the query parameter to add, for query authentication.
    pub(crate) fn query(&self) -> Option<String> {
        let CredentialInner { auth: Auth::Query { name }, secret, .. } = &*self.credential.0 else {
            return None;
        };
        Some(format!("{}={}", signing::percent_encode(name), signing::percent_encode(secret)))
    }

    /// The name and the value of the header, for a scheme that sends its secret or token in one.
    pub(crate) fn header(&self, dialect: Dialect) -> Option<(&str, String)> {
        let (name, prefix) = match &self.credential.0.auth {
            Auth::Query { .. }
            | Auth::Client(())
            | Auth::Hmac(_)
            | Auth::Sigv4(_)
            | Auth::Identity(CloudIdentity::Aws(_)) => return None,
            Auth::Dialect => api::key_header(dialect),
            Auth::Bearer | Auth::Oauth2(_) | Auth::Jwt(_) | Auth::Identity(_) => api::BEARER,
            Auth::Header { name, prefix } => (name.as_str(), prefix.as_str()),
        };
        Some((name, [prefix, self.shown()].concat()))
    }

    /// Adds the authentication headers. Returns `None` if one cannot be built.
    pub(crate) fn sign(
        &self,
        host: &Host,
        dialect: Dialect,
        request: &signing::SignableRequest<'_>,
        headers: &mut HeaderMap,
    ) -> Option<()> {
        let CredentialInner { auth, secret, .. } = &*self.credential.0;
        let added = match auth {
            Auth::Identity(CloudIdentity::Aws(scheme)) => {
                sigv4::sign(scheme, self.token.as_deref()?, request).ok()?
            }
            Auth::Hmac(scheme) => hmac::sign(scheme, secret, request, host.random_u128()).ok()?,
            Auth::Sigv4(scheme) => sigv4::sign(scheme, secret, request).ok()?,
            _unsigned => self.header(dialect).into_iter().collect(),
        };
        added.into_iter().try_for_each(|(name, value)| headers::set_secret(headers, name, value))
    }

    /// Discards the access token after the upstream rejected it. Returns whether a retry with a new token may succeed.
    pub(crate) fn invalidate(&self) -> bool {
        self.token.as_ref().inspect(|token| self.credential.0.token.discard(token)).is_some()
    }

    /// Returns `text` with every echoed secret replaced by asterisks.
    pub(crate) fn mask_secrets(&self, text: &[u8]) -> Bytes {
        let mut scrubbed = text.to_vec();
        for secret in self.secrets() {
            for at in memmem::find_iter(text, &secret) {
                scrubbed.iter_mut().skip(at).take(secret.len()).for_each(|byte| *byte = b'*');
            }
        }
        scrubbed.into()
    }

    /// Removes response headers that echo a secret.
    pub(crate) fn remove_secret_headers(&self, headers: &mut HeaderMap) {
        let leaking = headers.iter().filter(|(_name, value)| self.is_echoed_in(value.as_bytes()));
        for name in leaking.map(|(name, _value)| name.clone()).collect::<Vec<_>>() {
            headers.remove(name);
        }
    }

    /// Whether a header's value has a secret in any form.
    pub(crate) fn is_echoed_in(&self, value: &[u8]) -> bool {
        // No form is shorter than its secret or changes letters and digits, so the forms rarely need to be built.
        let may_have = |secret: &str| {
            secret.len() <= value.len()
                && secret
                    .split(|letter: char| !letter.is_ascii_alphanumeric())
                    .all(|run| memmem::find(value, run.as_bytes()).is_some())
        };
        self.raw_secrets().any(may_have)
            && self.secrets().any(|secret| memmem::find(value, secret.as_bytes()).is_some())
    }

    /// The text that the upstream gets, or that signs its requests.
    fn shown(&self) -> &str {
        self.token.as_deref().unwrap_or(&self.credential.0.secret)
    }

    fn raw_secrets(&self) -> impl Iterator<Item = &str> {
        let shown = self.shown();
        let parts = shown.split(':').filter(move |part| part.len() < shown.len()).chain([shown]);
        parts.filter(|part| part.len() >= MIN_SECRET_LEN)
    }

    /// Yields each secret in raw, URL-encoded and JSON-escaped form.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = String> {
        self.raw_secrets().flat_map(|part| {
            let escapes = JSON_ESCAPES.into_iter().filter(move |(plain, _forms)| part.contains(*plain));
            let escaped = escapes.flat_map(move |(plain, forms)| forms.map(|form| part.replace(plain, form)));
            let encoded = Some(signing::percent_encode(part)).filter(|encoded| encoded != part);
            escaped.chain(encoded).chain([part.to_owned()])
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_masked_as_json_encoders_write_it() {
        let auth = RequestAuth { credential: Credential::new(Auth::Bearer, "abcd+efgh/ijkl="), token: None };
        for echoed in [r"abcd\u002Befgh/ijkl=", r"abcd+efgh/ijkl\u003d", r"abcd+efgh\/ijkl="] {
            let nested = echoed.replace('\\', r"\\").replace(r"\\/", r"\\\/");
            for text in [echoed, &nested] {
                assert_eq!(auth.mask_secrets(text.as_bytes()), "*".repeat(text.len()));
            }
        }
    }
}
