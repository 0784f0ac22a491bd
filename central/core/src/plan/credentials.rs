//! A sealed credential is bound to the origin and the authentication scheme that it was set for. Otherwise anyone who
//! may change a provider's address could read its credential.

use std::collections::BTreeMap;

use wire::catalog::{Auth, Catalog, DEFAULT_KEY, Provider, ProxyChoice, Transport};

use crate::CredentialId;
use crate::catalog::CatalogProblem;

/// For each sealed credential, the newest version of its provider that had the key.
pub type CredentialBindings = BTreeMap<CredentialId, Provider>;

/// Whether a credential that was set for `given` may be used by `now`.
pub(super) fn is_reusable(given: &Provider, now: &Provider) -> bool {
    given.auth == now.auth
        && origin(&given.base_url) == origin(&now.base_url)
        && !is_shown_to_new_proxy(given, now)
}

/// Whether `now` names a proxy that `given` did not, and that could read the credential because TLS is not used.
fn is_shown_to_new_proxy(given: &Provider, now: &Provider) -> bool {
    let token_url = match &now.auth {
        Auth::Oauth2(scheme) => Some(&scheme.token_url),
        Auth::Jwt(scheme) => scheme.token_url.as_ref(),
        _without_endpoint => None,
    };
    let is_cleartext = |url: &String| !Transport::from_url(url).is_some_and(|(_transport, tls)| tls);
    matches!(now.network.proxy, ProxyChoice::Url(_))
        && given.network.proxy != now.network.proxy
        && token_url.into_iter().chain([&now.base_url]).any(is_cleartext)
}

/// The sealed credentials that `catalog` would use at another origin or with another scheme.
pub fn misdirected<'a>(
    bindings: &'a CredentialBindings,
    catalog: &'a Catalog,
) -> impl Iterator<Item = &'a CredentialId> {
    bindings.iter().filter_map(|(of, given)| {
        let now = catalog.providers.get(&of.provider).filter(|now| now.has_key(&of.key))?;
        (!is_reusable(given, now)).then_some(of)
    })
}

/// Reports providers with a single unnamed key that need a credential and have no usable one. `sealed` returns whether
/// a key has any credential, and `usable` whether that credential may be used in `next`.
pub(super) fn missing_default_keys(
    current: &Catalog,
    next: &Catalog,
    sealed: impl Fn(&CredentialId) -> bool,
    usable: impl Fn(&CredentialId) -> bool,
) -> Vec<CatalogProblem> {
    let problem_for = |provider: &Provider| {
        let of = CredentialId::of_provider(provider.name.clone(), DEFAULT_KEY.parse().ok()?);
        let mut versions = current.providers.get(&provider.name).into_iter().chain([provider]);
        let has_scheme =
            |version: &Provider| version.auth != Auth::Dialect && version.auth.takes_credential();
        let needs_one = provider.auth.takes_credential() && (sealed(&of) || versions.any(has_scheme));
        (provider.keys.is_empty() && needs_one && !usable(&of)).then(|| CatalogProblem {
            object: wire::catalog::ObjectId::Provider(provider.name.clone()),
            field: "credential".to_owned(),
            message: "is required where `auth` is new or changes, or where `base_url` has another scheme, host or port, \
                   or where a new `network.proxy` would see it without TLS; give it, or `keys`"
                .to_owned(),
        })
    };
    next.providers.values().filter_map(problem_for).collect()
}

/// The scheme, host and port of a URL (RFC 6454), in lower case and without a default port.
pub(crate) fn origin(url: &str) -> String {
    let url = url.to_ascii_lowercase();
    let (scheme, rest) = url.split_once("://").unwrap_or(("", &url));
    let authority = rest.split('/').next().unwrap_or(rest);
    let host = match scheme {
        "http" | "ws" => authority.strip_suffix(":80"),
        "https" | "wss" => authority.strip_suffix(":443"),
        _other => None,
    };
    format!("{scheme}://{}", host.unwrap_or(authority))
}
