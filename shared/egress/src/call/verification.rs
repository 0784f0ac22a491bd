//! Passes an upstream's announced rate limits to model verification. Clients never see them, because they describe the
//! operator's account.

use http::{HeaderMap, HeaderName, HeaderValue};
use upstream::ProviderQuota;

/// The header with the upstream's limit on requests.
pub const UPSTREAM_REQUEST_LIMIT: HeaderName = HeaderName::from_static("x-portolan-upstream-request-limit");
/// The header with the upstream's limit on tokens.
pub const UPSTREAM_TOKEN_LIMIT: HeaderName = HeaderName::from_static("x-portolan-upstream-token-limit");

/// Adds the limits in the `upstream`'s headers to those for the `caller`.
pub(crate) fn add_announced_limits(upstream: &HeaderMap, caller: &mut HeaderMap, now: base::WallMs) {
    let quota = ProviderQuota::read(|name| upstream.get(name)?.to_str().ok(), now);
    for (name, quota) in [(UPSTREAM_REQUEST_LIMIT, quota.requests), (UPSTREAM_TOKEN_LIMIT, quota.tokens)] {
        if let Some(limit) = quota.and_then(|quota| quota.limit) {
            caller.insert(name, HeaderValue::from(limit));
        }
    }
}
