//! Finished claims in eight bytes each: enough to refuse a retry, but not to replay its response.
//!
//! A key is known by 63 bits of a hash. Ten select a sorted bucket, and 53 share a word with one byte of the request's
//! fingerprint and its outcome. With nine million keys, one new key in 10¹² is mistaken for a used one. Claims are grouped
//! by the hour in which they were made, and an hour is dropped as a whole.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::TenantName;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use wire::idempotency::{ArchivedClaim, IdempotencyKey, KEY_LIFETIME, KeyClaim, ShortDigest};
use wire::ledger::Outcome;

use crate::LogMs;

/// Maximum number of keys per tenant: a day of 220 a second.
const MAX_TENANT_KEYS: usize = 20_000_000;
/// Maximum number of keys of all tenants: 270 MB of a snapshot.
const MAX_TOTAL_KEYS: usize = 30_000_000;
const HOUR_MS: u64 = 3_600_000;
const BUCKETS: u16 = 1_024;
/// A bucket grows by this many words, because doubling would waste a quarter of the memory.
const BUCKET_GROWTH: usize = 32;
const OUTCOME_BITS: u32 = 3;
/// The bits of a word below the hash.
const DETAIL_BITS: u32 = OUTCOME_BITS + u8::BITS;
/// The outcomes by their stored numbers.
const OUTCOMES: [Outcome; 5] =
    [Outcome::Complete, Outcome::CallerGone, Outcome::Cut, Outcome::Failed, Outcome::Lost];

/// The archived claims. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClaimArchive {
    /// By the log clock at the end of the hour.
    hours: BTreeMap<LogMs, Arc<ArchivedHour>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ArchivedHour {
    buckets: BTreeMap<u16, Arc<Vec<u64>>>,
    per_tenant: BTreeMap<TenantName, usize>,
    len: usize,
}

impl ClaimArchive {
    pub(super) fn add(
        &mut self,
        since: LogMs,
        key: &IdempotencyKey,
        fingerprint: ShortDigest,
        outcome: Outcome,
    ) {
        let end = LogMs((since.0 / HOUR_MS + 1).saturating_mul(HOUR_MS));
        let hour = Arc::make_mut(self.hours.entry(end).or_default());
        let (bucket, hash) = locate(key);
        let number = OUTCOMES.iter().position(|known| *known == outcome).unwrap_or_default() as u64;
        let word = (hash << DETAIL_BITS) | (first_byte(fingerprint) << OUTCOME_BITS) | number;
        let words = Arc::make_mut(hour.buckets.entry(bucket).or_default());
        if words.len() == words.capacity() {
            words.reserve_exact(BUCKET_GROWTH);
        }
        words.insert(words.partition_point(|other| *other < word), word);
        *hour.per_tenant.entry(key.tenant.clone()).or_default() += 1;
        hour.len += 1;
    }

    /// The earlier claim to the same key.
    pub(super) fn find(&self, claim: &KeyClaim) -> Option<ArchivedClaim> {
        let (bucket, hash) = locate(&claim.key);
        let word = *self.hours.values().find_map(|hour| {
            let words = hour.buckets.get(&bucket)?;
            words.get(words.binary_search_by_key(&hash, |word| word >> DETAIL_BITS).ok()?)
        })?;
        let outcome = OUTCOMES.get(usize::try_from(word % (1 << OUTCOME_BITS)).ok()?).copied();
        Some(ArchivedClaim {
            is_mismatch: (word >> OUTCOME_BITS) & 0xFF != first_byte(claim.fingerprint),
            outcome: outcome.unwrap_or(Outcome::Lost),
        })
    }

    pub(super) fn has_room(&self, tenant: &TenantName) -> bool {
        let own = self.hours.values().filter_map(|hour| hour.per_tenant.get(tenant)).sum();
        super::has_room(own, self.hours.values().map(|hour| hour.len).sum(), MAX_TENANT_KEYS, MAX_TOTAL_KEYS)
    }

    /// Drops the hours whose claims have all expired.
    pub(super) fn sweep(&mut self, now: LogMs) {
        self.hours.retain(|end, _hour| super::age(*end, now) < KEY_LIFETIME);
    }
}

/// A key's bucket, and its hash within that.
fn locate(key: &IdempotencyKey) -> (u16, u64) {
    let mut context = Context::new(&SHA256);
    context.update(&key.hash.0);
    context.update(key.tenant.as_str().as_bytes());
    let digest = context.finish();
    let bucket = u16::from_be_bytes(digest.as_ref().first_chunk().copied().unwrap_or_default());
    let hash = u64::from_be_bytes(digest.as_ref().last_chunk().copied().unwrap_or_default());
    (bucket % BUCKETS, hash >> DETAIL_BITS)
}

fn first_byte(ShortDigest([first, ..]): ShortDigest) -> u64 {
    first.into()
}
