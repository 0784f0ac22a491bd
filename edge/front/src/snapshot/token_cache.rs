//! Resolves clients' JWTs by a configuration snapshot, and remembers those that were verified.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{GenerationCache, KeyHash, Mono, Name, WallMs};
use jwt::{Purpose, TokenError};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::digest;
use runtime::Lock;
use wire::catalog::{Catalog, Issuer};

use super::ConfigSnapshot;
use super::external::{BindingId, ExternalCaller, subject_hash};
use crate::ingress::headers::user_hash;

const SHARDS: usize = 32;

/// Tokens in one shard. The cache holds at most 65,536.
const SHARD_CAPACITY: usize = 2_048;

/// The least time between two requests to central for one issuer's keys.
const REQUEST_INTERVAL: Duration = Duration::from_secs(5);

/// Verified tokens by fingerprint. It holds neither tokens nor failures.
#[derive(Debug)]
pub struct TokenCache {
    fingerprint_key: Option<LessSafeKey>,
    shards: [Lock<Shard>; SHARDS],
}

type Shard = GenerationCache<u128, CachedToken>;

#[derive(Clone, Copy, Debug)]
struct CachedToken {
    caller: KeyHash,
    /// The token's expiry, or the time at which its issuer's keys become stale.
    valid_until: WallMs,
    issuers_version: u64,
}

impl TokenCache {
    /// `secret` must be random, and must not leave the process.
    pub fn new(secret: &[u8; 32]) -> Self {
        Self {
            fingerprint_key: UnboundKey::new(&AES_256_GCM, secret).ok().map(LessSafeKey::new),
            shards: std::array::from_fn(|_shard| Lock::new(Shard::with_capacity(SHARD_CAPACITY))),
        }
    }

    /// The caller of a token that was verified under the same issuers as those of `snapshot`, and is still valid.
    pub fn find(&self, token: &[u8], snapshot: &ConfigSnapshot, now: WallMs) -> Option<KeyHash> {
        let (shard, fingerprint) = self.locate(token)?;
        let cached = shard.lock().get(&fingerprint)?;
        let is_valid = now < cached.valid_until || base::mutant!(CachedTokenNeverExpires);
        let is_current =
            cached.issuers_version == snapshot.issuers_version() || base::mutant!(IssuerChangeIgnored);
        (is_valid && is_current).then_some(cached.caller)
    }

    /// Verifies a token, remembers it, and returns the hash under which `snapshot` has its principal.
    ///
    /// # Errors
    /// [`TokenError`] if the token is not valid, or leads to no app.
    pub fn verify(
        &self,
        token: &[u8],
        snapshot: &ConfigSnapshot,
        now: WallMs,
    ) -> Result<KeyHash, TokenError> {
        let verified = jwt::verify(token, snapshot.catalog().issuers.values(), Purpose::Client, now)?;
        let issuer = verified.issuer;
        let client = jwt::map_client(&verified)?;
        let tenant = snapshot.catalog().tenants.get(client.tenant).ok_or(TokenError::Unmapped)?.id();
        let caller = ExternalCaller {
            binding: BindingId::of_mapping(issuer, client.mapping, &tenant, client.app),
            subject: subject_hash(&issuer.url, &verified.subject),
            user: client.user.and_then(|user| user_hash(user.as_bytes())),
        };
        let caller = caller.key_hash();
        snapshot.principal(&caller).ok_or(TokenError::Unmapped)?;
        if let Some((shard, fingerprint)) = self.locate(token) {
            let valid_until = verified.expires.min(issuer.keys_valid_until());
            let issuers_version = snapshot.issuers_version();
            shard.lock().insert(fingerprint, CachedToken { caller, valid_until, issuers_version });
        }
        Ok(caller)
    }

    /// A token's shard and fingerprint. SHA-256 of a whole token takes microseconds on processors without instructions
    /// for it, so GMAC under a secret key, a universal hash, first reduces the token to one block. The nonce can be fixed,
    /// because the tag is never revealed: lookup timing depends only on its SHA-256.
    fn locate(&self, token: &[u8]) -> Option<(&Lock<Shard>, u128)> {
        let key = self.fingerprint_key.as_ref()?;
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(token), &mut []).ok()?;
        let hash = digest::digest(&digest::SHA256, tag.as_ref());
        let (fingerprint, rest) = hash.as_ref().split_first_chunk::<16>()?;
        Some((self.shards.get(usize::from(*rest.first()?) % SHARDS)?, u128::from_be_bytes(*fingerprint)))
    }
}

/// Whether a token may have another result under `new`. A fetch that found the same keys makes no difference.
pub(super) fn have_issuers_changed(old: &Catalog, new: &Catalog) -> bool {
    let settings = |issuer: &Issuer| Issuer { fetched: None, ..issuer.clone() };
    let is_same = |(old, new): (&Issuer, &Issuer)| old.keys() == new.keys() && settings(old) == settings(new);
    old.issuers.diff(&new.issuers).any(|issuer| !issuer.old.zip(issuer.new).is_some_and(is_same))
        || old.tenants_missing_in(new).iter().any(|former| new.tenants.contains_key(&former.name))
}

/// This edge's requests to central to fetch an issuer's keys: the time of each, and whether it was sent.
#[derive(Debug, Default)]
pub struct KeyRequests(Lock<BTreeMap<Name, (Mono, bool)>>);

impl KeyRequests {
    /// Adds a request, unless there is a recent one. Returns the time of the newest.
    pub fn add(&self, issuer: &Name, now: Mono) -> Mono {
        let mut requests = self.0.lock();
        requests.retain(|_issuer, (at, _is_sent)| now.since(*at) < REQUEST_INTERVAL);
        requests.entry(issuer.clone()).or_insert((now, false)).0
    }

    /// The issuers of the requests that were not sent yet.
    pub fn take_unsent(&self) -> Vec<Name> {
        let mut unsent = Vec::new();
        for (issuer, (_at, is_sent)) in self.0.lock().iter_mut() {
            if !std::mem::replace(is_sent, true) {
                unsent.push(issuer.clone());
            }
        }
        unsent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_bounded_and_keeps_the_tokens_that_are_in_use() {
        let cached =
            CachedToken { caller: KeyHash([1; 32]), valid_until: WallMs::default(), issuers_version: 0 };
        let mut shard = Shard::with_capacity(SHARD_CAPACITY);
        for fingerprint in 0..5_000 {
            shard.insert(fingerprint, cached);
            assert!(shard.get(&0).is_some() && shard.len() <= SHARD_CAPACITY);
        }
        assert!(shard.get(&1).is_none());
    }

    #[test]
    fn an_issuers_keys_are_requested_once_in_five_seconds() {
        let requests = KeyRequests::default();
        let sent = [0, 1, 4, 5, 6].map(|second| {
            requests.add(&Name::mesh(), Mono::ZERO + Duration::from_secs(second));
            requests.take_unsent().len()
        });
        assert_eq!(sent, [1, 0, 0, 1, 0]);
    }
}
