//! What makes us known to an upstream, and how it is put on a request. It shows itself neither in logs nor to callers.

mod token;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use memchr::memmem;
use runtime::Host;
use signing::{hmac, sigv4};
use wire::catalog::{Auth, Dialect};

use crate::UpstreamTls;
use crate::call::api;
pub(crate) use token::AccessTokenError;

/// A shorter secret is not looked for in what an upstream says: it would be found in any text.
const MIN_SECRET_LEN: usize = 8;

/// A secret under its scheme. Clones share their access token.
#[derive(Clone)]
pub struct Credential(Arc<CredentialInner>);

struct CredentialInner {
    auth: Auth,
    secret: String,
    token: token::TokenCache,
}

/// A credential as one request shows it.
pub(crate) struct RequestAuth {
    credential: Credential,
    /// Where the scheme has tokens.
    token: Option<Arc<str>>,
}

impl Credential {
    /// Of a secret. One that does not fit the scheme fails its calls as one that was refused.
    #[must_use]
    pub fn new(auth: Auth, secret: &str) -> Self {
        Self(Arc::new(CredentialInner {
            auth,
            secret: secret.to_owned(),
            token: token::TokenCache::default(),
        }))
    }

    /// Whether all of a body must be at hand before its request is sent.
    pub(crate) fn signs_body(&self) -> bool {
        matches!(self.0.auth, Auth::Hmac(_) | Auth::Sigv4(_))
    }

    /// Waits only where the scheme has tokens and none holds.
    pub(crate) async fn authenticate(
        &self,
        host: &Host,
        tls: Option<&UpstreamTls>,
    ) -> Result<RequestAuth, AccessTokenError> {
        let token = match &self.0.auth {
            Auth::Oauth2(_) | Auth::Jwt(_) => Some(Box::pin(token::get(&self.0, host, tls)).await?),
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
    /// What it adds to a request's query.
    pub(crate) fn query(&self) -> Option<String> {
        let CredentialInner { auth: Auth::Query { name }, secret, .. } = &*self.credential.0 else {
            return None;
        };
        Some(format!("{}={}", signing::percent_encode(name), signing::percent_encode(secret)))
    }

    /// Adds its headers; `None` when one cannot be written.
    pub(crate) fn sign(
        &self,
        host: &Host,
        dialect: Dialect,
        request: &signing::SignableRequest<'_>,
        headers: &mut HeaderMap,
    ) -> Option<()> {
        let CredentialInner { auth, secret, .. } = &*self.credential.0;
        let one = |(name, prefix)| vec![(name, [prefix, self.token.as_deref().unwrap_or(secret)].concat())];
        let added = match auth {
            Auth::Dialect => one(api::key_header(dialect)),
            Auth::Bearer | Auth::Oauth2(_) | Auth::Jwt(_) => one(api::BEARER),
            Auth::Header { name, prefix } => one((name, prefix)),
            Auth::Query { .. } => Vec::new(),
            Auth::Hmac(scheme) => hmac::sign(scheme, secret, request, host.random_u128()).ok()?,
            Auth::Sigv4(scheme) => sigv4::sign(scheme, secret, request).ok()?,
        };
        for (name, value) in added {
            let mut value = HeaderValue::try_from(value).ok()?;
            value.set_sensitive(true);
            headers.insert(name.parse::<HeaderName>().ok()?, value);
        }
        Some(())
    }

    /// The upstream did not take it. Whether another proof of the same credential may do.
    pub(crate) fn invalidate(&self) -> bool {
        self.token.as_ref().inspect(|token| self.credential.0.token.discard(token)).is_some()
    }

    /// What an upstream said, with stars where it repeats a secret.
    pub(crate) fn mask_secrets(&self, text: &[u8]) -> Bytes {
        let mut scrubbed = text.to_vec();
        for secret in self.secrets() {
            for at in memmem::find_iter(text, &secret) {
                scrubbed.iter_mut().skip(at).take(secret.len()).for_each(|byte| *byte = b'*');
            }
        }
        scrubbed.into()
    }

    /// Removes the headers of an answer that repeat a secret.
    pub(crate) fn remove_secret_headers(&self, headers: &mut HeaderMap) {
        for secret in self.secrets() {
            let finder = memmem::Finder::new(&secret);
            let leaking = headers.iter().filter(|(_name, value)| finder.find(value.as_bytes()).is_some());
            for name in leaking.map(|(name, _value)| name.clone()).collect::<Vec<_>>() {
                headers.remove(name);
            }
        }
    }

    /// As they are, as a URL has them, and as some write them in JSON.
    fn secrets(&self) -> impl Iterator<Item = String> {
        let shown = self.token.as_deref().unwrap_or(&self.credential.0.secret);
        let parts = shown.split(':').filter(move |part| *part != shown).chain([shown]);
        parts.filter(|part| part.len() >= MIN_SECRET_LEN).flat_map(|part| {
            let others = [signing::percent_encode(part), part.replace('/', "\\/")];
            others.into_iter().filter(move |other| other != part).chain([part.to_owned()])
        })
    }
}
