//! The provider's view of an account's API keys, which may be revoked or rate limited.

use std::collections::BTreeMap;
use std::time::Duration;

use base::Mono;
use http::HeaderMap;
use http::header::HeaderValue;

use crate::history::KeyDecision;
use crate::scenario::AccountKey;

/// Rate limit state of a provider's keys.
#[derive(Debug, Default)]
pub(super) struct ProviderAccount {
    /// By credential: when its span began, and its calls since.
    spans: BTreeMap<String, (Mono, u64)>,
}

impl ProviderAccount {
    /// Whether the key that has `credential` may make a call at `now`, and what the answer tells of its limits.
    pub(super) fn admit(
        &mut self,
        key: &AccountKey,
        credential: &str,
        now: Mono,
    ) -> (KeyDecision, HeaderMap) {
        let since = now.since(Mono::ZERO);
        if key.revoked_after_s.is_some_and(|after| since >= Duration::from_secs(after)) {
            return (KeyDecision::Revoked, HeaderMap::new());
        }
        let Some(most) = key.requests else { return (KeyDecision::Served, HeaderMap::new()) };
        let span = Duration::from_secs(key.per_s);
        let (began, made) = self.spans.entry(credential.to_owned()).or_insert((now, 0));
        if now.since(*began) >= span {
            (*began, *made) = (now, 0);
        }
        let left = span.saturating_sub(now.since(*began));
        if *made >= most {
            return (
                KeyDecision::Wait(left.as_millis().div_ceil(1_000).try_into().unwrap_or(1)),
                HeaderMap::new(),
            );
        }
        *made += 1;
        let told = [
            ("x-ratelimit-limit-requests", most.to_string()),
            ("x-ratelimit-remaining-requests", (most - *made).to_string()),
            ("x-ratelimit-reset-requests", format!("{}ms", left.as_millis())),
        ];
        let told = told.into_iter().filter_map(|(name, value)| {
            Some((http::HeaderName::from_static(name), HeaderValue::try_from(value).ok()?))
        });
        (KeyDecision::Served, told.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: Mono = Mono::from_nanos(10_000_000_000);

    #[test]
    fn a_key_is_refused_once_it_made_its_calls_and_once_it_is_revoked() {
        let key = AccountKey { name: "a".into(), revoked_after_s: Some(60), requests: Some(1), per_s: 6 };
        let mut account = ProviderAccount::default();
        let (pass, told) = account.admit(&key, "sk", AT);
        assert_eq!(
            (pass, told["x-ratelimit-reset-requests"].as_bytes()),
            (KeyDecision::Served, &b"6000ms"[..])
        );
        assert_eq!(account.admit(&key, "sk", AT + Duration::from_millis(500)).0, KeyDecision::Wait(6));
        assert_eq!(account.admit(&key, "sk", AT + Duration::from_secs(6)).0, KeyDecision::Served);
        assert_eq!(account.admit(&key, "sk", AT + Duration::from_secs(60)).0, KeyDecision::Revoked);
    }
}
