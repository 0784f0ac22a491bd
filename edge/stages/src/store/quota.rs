//! Bounds the lookups that one tenant causes at other edges. They happen before a request is admitted, so the tenant's
//! own rate limits do not cover them.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, RateBucket, TenantName};

/// Successful lookups per second, for each tenant at each edge.
const LOOKUPS_PER_S: u64 = 1_000;

/// A lookup that finds nothing counts this many times, because it waits for every edge and its result is not stored.
const MISS_WEIGHT: u64 = 10;

/// A lookup counts once more for each such number of ids.
const IDS_PER_LOOKUP: u64 = 64;

/// The usage of the tenants that have made lookups lately.
#[derive(Debug, Default)]
pub(super) struct LookupQuota(BTreeMap<TenantName, RateBucket>);

/// A lookup that has been counted as a miss.
#[derive(Clone, Copy, Debug)]
pub(super) struct LookupCharge {
    lookups: u64,
    refilled_at: Mono,
}

impl LookupQuota {
    /// Counts a lookup of `ids` ids.
    ///
    /// # Errors
    /// The time until the lookup is allowed.
    pub(super) fn take(
        &mut self,
        tenant: &TenantName,
        ids: usize,
        now: Mono,
    ) -> Result<LookupCharge, Duration> {
        let full = || RateBucket::new(LOOKUPS_PER_S, Duration::from_secs(1));
        let bucket = self.0.entry(tenant.clone()).or_insert_with(full);
        let lookups = 1 + ids as u64 / IDS_PER_LOOKUP;
        let allowed_at = bucket.available_at(lookups * MISS_WEIGHT, now);
        if allowed_at > now {
            return Err(allowed_at.since(now));
        }
        Ok(LookupCharge { lookups, refilled_at: bucket.take(lookups * MISS_WEIGHT, now) })
    }

    /// Counts a lookup as successful instead.
    pub(super) fn record_hit(&mut self, tenant: &TenantName, charge: LookupCharge) {
        if let Some(bucket) = self.0.get_mut(tenant) {
            bucket.settle(charge.lookups * MISS_WEIGHT, charge.lookups, charge.refilled_at);
        }
    }

    /// Removes the tenants whose whole quota is available.
    pub(super) fn sweep(&mut self, now: Mono) {
        self.0.retain(|_tenant, bucket| bucket.full_at() > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_has_its_own_quota_and_misses_use_it_ten_times_as_fast() {
        let mut quota = LookupQuota::default();
        let now = Mono::ZERO;
        let [missing, finding] = ["a", "b"].map(|name| name.parse::<TenantName>().unwrap());
        assert_eq!((0..500).filter(|_lookup| quota.take(&missing, 1, now).is_ok()).count(), 100);
        assert_eq!(quota.take(&missing, 1, now).unwrap_err(), Duration::from_millis(10));
        for _lookup in 0..900 {
            let charge = quota.take(&finding, 1, now).unwrap();
            quota.record_hit(&finding, charge);
        }
        assert_eq!(quota.take(&finding, 640, now).unwrap_err(), Duration::from_millis(10));
        quota.sweep(now + Duration::from_millis(950));
        assert_eq!(quota.0.keys().collect::<Vec<_>>(), [&missing]);
    }
}
