//! Reads a client's own credential for a provider. A request has one only if its key for the gateway is in [`GATEWAY_KEY`].

use base::WallMs;
use dialect::ClientApi;
use http::HeaderMap;
use jwt::{Purpose, TokenErrorKind};
use wire::client_credential::{ACCOUNT_HEADERS, ClientCredential, CredentialHeader};

use crate::ingress::headers::{AZURE_KEY_HEADER, GATEWAY_KEY, KEY_HEADERS};
use crate::snapshot::ConfigSnapshot;

/// The beginnings of the keys and tokens that a mesh generates, by which deleted keys and admin tokens are recognized.
const OWN_PREFIXES: [&str; 2] = ["sk-portolan-", "portolan-"];

/// The first secret in the usual headers that is not one of the gateway's.
pub fn read(headers: &HeaderMap, api: ClientApi, snapshot: &ConfigSnapshot) -> Option<ClientCredential> {
    headers.get(GATEWAY_KEY)?;
    let text = |name: &str| Some(headers.get(name)?.to_str().ok()?.trim());
    // OpenAI's clients send API keys as bearer tokens. Other clients send only OAuth tokens that way.
    let of_bearer = match api {
        ClientApi::Openai | ClientApi::Responses => CredentialHeader::Dialect,
        ClientApi::Anthropic | ClientApi::Gemini => CredentialHeader::Bearer,
    };
    let bearer = super::bearer(headers).ok().flatten().and_then(|token| str::from_utf8(token).ok());
    let (header, secret) = std::iter::once((of_bearer, bearer))
        .chain(KEY_HEADERS.map(|name| (CredentialHeader::Dialect, text(name))))
        .chain([(CredentialHeader::Azure, text(AZURE_KEY_HEADER))])
        .filter_map(|(header, secret)| Some((header, secret?)))
        .find(|(_header, secret)| is_well_formed(secret) && !is_for_gateway(secret, snapshot))?;
    let account =
        ACCOUNT_HEADERS.into_iter().filter_map(|name| Some((name.to_owned(), text(name)?.to_owned())));
    Some(ClientCredential { header, secret: secret.to_owned(), account: account.collect() })
}

fn is_well_formed(secret: &str) -> bool {
    !secret.is_empty() && secret.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Whether `secret` is a key of the mesh or a token of one of its issuers, valid or not.
fn is_for_gateway(secret: &str, snapshot: &ConfigSnapshot) -> bool {
    // Only the issuer matters, so any time will do.
    let token = jwt::verify(
        secret.as_bytes(),
        snapshot.catalog().issuers.values(),
        Purpose::Client,
        WallMs::default(),
    );
    let is_foreign = token.is_err_and(|error| {
        matches!(error.kind(), TokenErrorKind::TooLong | TokenErrorKind::Malformed | TokenErrorKind::Issuer)
    });
    !is_foreign
        || OWN_PREFIXES.iter().any(|prefix| secret.starts_with(prefix))
        || snapshot.principal(&super::hash(secret.as_bytes())).is_some()
}
