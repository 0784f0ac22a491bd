//! The keys most recently claimed at this edge. They resolve local retries without central, and are the only check
//! while central is unavailable.

use base::{Mono, Name, TenantLru};
use wire::idempotency::{ClaimConclusion, ClaimHolder, IdempotencyKey, KEY_LIFETIME, KeyClaim, ShortDigest};

/// Beyond this many, the tenant with the most loses its oldest. Each takes about 300 bytes.
const MAX_KEYS: usize = 65_536;

/// Keys with their holders and claim times.
#[derive(Debug)]
pub(super) struct RecentKeys(TenantLru<ShortDigest, ClaimHolder, Mono>);

impl Default for RecentKeys {
    fn default() -> Self {
        Self(TenantLru::with_capacity(MAX_KEYS))
    }
}

impl RecentKeys {
    /// The call at this edge that has a key.
    pub(super) fn holder(&self, key: &IdempotencyKey, now: Mono) -> Option<ClaimHolder> {
        let (holder, since) = self.0.peek(&key.tenant, &key.hash)?;
        (now.since(since) < KEY_LIFETIME).then(|| holder.clone())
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
        let holder = ClaimHolder { request, fingerprint, edge: edge.clone(), outcome: None };
        self.0.put(&key.tenant, key.hash, holder, 1, now);
        Ok(())
    }

    /// Records the end of a call. Does nothing unless the call holds its key.
    pub(super) fn conclude(&mut self, claim: &KeyClaim, conclusion: ClaimConclusion) {
        let IdempotencyKey { tenant, hash } = &claim.key;
        let own = self.0.peek_mut(tenant, hash).filter(|holder| holder.request == claim.request);
        let Some(holder) = own else { return };
        match conclusion {
            ClaimConclusion::Keep(outcome) => holder.outcome = Some(outcome),
            ClaimConclusion::Release => drop(self.0.remove(tenant, hash)),
        }
    }

    /// Removes expired keys, which would otherwise reduce other tenants' shares.
    pub(super) fn sweep(&mut self, now: Mono) {
        self.0.expire(now, KEY_LIFETIME);
    }
}

#[cfg(test)]
mod tests {
    use base::RequestId;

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
