//! The keys most recently claimed at this edge. They resolve local retries without central, and are the only check
//! while central is unavailable.

use std::collections::{BTreeMap, BTreeSet};

use base::{Mono, Name};
use wire::idempotency::{ClaimConclusion, ClaimHolder, IdempotencyKey, KEY_LIFETIME, KeyClaim};

/// The oldest key is evicted first. Each takes about 300 bytes.
const MAX_KEYS: usize = 65_536;

/// Keys with their holders and claim times.
#[derive(Debug, Default)]
pub(super) struct RecentKeys {
    by_key: BTreeMap<IdempotencyKey, (Mono, ClaimHolder)>,
    by_age: BTreeSet<(Mono, IdempotencyKey)>,
}

impl RecentKeys {
    /// The call at this edge that has a key.
    pub(super) fn holder(&self, key: &IdempotencyKey, now: Mono) -> Option<ClaimHolder> {
        let (since, holder) = self.by_key.get(key)?;
        (now.since(*since) < KEY_LIFETIME).then(|| holder.clone())
    }

    /// Assigns a key to a call at this `edge`.
    ///
    /// # Errors
    /// The call that already holds the key.
    pub(super) fn claim(&mut self, claim: &KeyClaim, edge: &Name, now: Mono) -> Result<(), ClaimHolder> {
        let KeyClaim { key, fingerprint, request } = claim.clone();
        if let Some(first) = self.holder(&key, now) {
            return Err(first);
        }
        self.remove(&key);
        if self.by_key.len() >= MAX_KEYS
            && let Some((_since, oldest)) = self.by_age.pop_first()
        {
            self.by_key.remove(&oldest);
        }
        self.by_age.insert((now, key.clone()));
        self.by_key
            .insert(key, (now, ClaimHolder { request, fingerprint, edge: edge.clone(), outcome: None }));
        Ok(())
    }

    /// Records the end of a call. Does nothing unless the call holds its key.
    pub(super) fn conclude(&mut self, claim: &KeyClaim, conclusion: ClaimConclusion) {
        let own = self.by_key.get_mut(&claim.key).filter(|(_since, holder)| holder.request == claim.request);
        let Some((_since, holder)) = own else { return };
        match conclusion {
            ClaimConclusion::Keep(outcome) => holder.outcome = Some(outcome),
            ClaimConclusion::Release => self.remove(&claim.key),
        }
    }

    fn remove(&mut self, key: &IdempotencyKey) {
        if let Some((since, _holder)) = self.by_key.remove(key) {
            self.by_age.remove(&(since, key.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use base::RequestId;
    use wire::idempotency::ShortDigest;

    use super::*;

    #[test]
    fn other_tenants_keys_do_not_evict_a_key() {
        let mut keys = RecentKeys::default();
        let edge = "edge".parse().unwrap();
        keys.claim(&claim("quiet", 0), &edge, Mono::ZERO).unwrap();
        for (number, tenant) in (1..=MAX_KEYS as u128 + 2).zip(["loud", "louder"].into_iter().cycle()) {
            keys.claim(&claim(tenant, number), &edge, Mono::ZERO).unwrap();
        }
        let holder =
            |tenant, number, now| keys.holder(&claim(tenant, number).key, now).map(|one| one.request);
        assert_eq!(holder("quiet", 0, Mono::ZERO), Some(RequestId(0)));
        assert_eq!(holder("loud", 1, Mono::ZERO), None);
        assert_eq!(holder("quiet", 0, Mono::ZERO + KEY_LIFETIME), None);
    }

    fn claim(tenant: &str, number: u128) -> KeyClaim {
        let hash = ShortDigest(number.to_be_bytes());
        let key = IdempotencyKey { hash, tenant: tenant.parse().unwrap() };
        KeyClaim { key, fingerprint: hash, request: RequestId(number) }
    }
}
