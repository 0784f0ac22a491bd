//! Calls with a client's own credential. A provider's refusal of such a call concerns that client alone.

use base::Code;
use http::HeaderMap;
use upstream::{FailureVerdict, HealthSignal};
use wire::call::CallHead;
use wire::catalog::Auth;
use wire::client_credential::{ACCOUNT_HEADERS, ClientCredential, CredentialHeader};

use crate::call::headers;
use crate::{Credential, Upstream};

/// Prefixes of the response headers from which Claude Code and Codex show the limits of a subscription.
const QUOTA_PREFIXES: [&str; 2] = ["anthropic-ratelimit-unified-", "x-codex-"];

/// The credential that the call's client has sent.
pub(crate) fn of_call(call: &CallHead) -> Option<Credential> {
    let ClientCredential { header, secret, .. } = &call.credential.as_ref()?.credential;
    let auth = match header {
        CredentialHeader::Dialect => Auth::Dialect,
        CredentialHeader::Bearer => Auth::Bearer,
        CredentialHeader::Azure => Auth::Header { name: "api-key".to_owned(), prefix: String::new() },
    };
    Some(Credential::new(auth, secret))
}

/// Whether the call and the upstream agree on whose credential is used. The edge may have another configuration, under
/// which the model has another provider, or no budget pays for the call.
pub(crate) fn matches_upstream(call: &CallHead, upstream: &Upstream) -> bool {
    let is_expected = upstream.credential.as_ref().is_some_and(|own| own.0.auth.is_client());
    call.credential.as_ref().map(|sent| &sent.provider) == is_expected.then_some(&upstream.name)
}

/// Adds the headers that go with the credential; `None` if one is invalid.
pub(crate) fn add_account_headers(credential: &ClientCredential, to: &mut HeaderMap) -> Option<()> {
    let mut allowed =
        credential.account.iter().filter(|(name, _value)| ACCOUNT_HEADERS.contains(&name.as_str()));
    allowed.try_for_each(|(name, value)| headers::set_secret(to, name, value.clone()))
}

pub(crate) fn copy_quota_headers(from: &HeaderMap, to: &mut HeaderMap) {
    for (name, value) in from {
        if QUOTA_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix)) {
            to.insert(name, value.clone());
        }
    }
}

/// Makes a failure that is specific to the credential an error of the client, without any effect on health.
pub(crate) const fn blame_client(verdict: FailureVerdict) -> FailureVerdict {
    let code = match (verdict.code, verdict.health) {
        (Code::UpstreamRateLimited, _) | (_, HealthSignal::AccountLimited(_)) => {
            Code::ClientCredentialLimited
        }
        (Code::UpstreamAuth, _) => Code::InvalidClientCredential,
        (_, HealthSignal::ModelMissing) => Code::ModelNotFound,
        (code, HealthSignal::ModelForbidden) => code,
        _ => return verdict,
    };
    FailureVerdict { code, health: HealthSignal::Unknown, elsewhere: code.elsewhere() }
}
