//! The replicated table of idempotency keys. A key belongs to the first request that claimed it, until that request
//! releases it or a day has passed on the log clock. Nothing else frees a key, because a call whose edge disappeared
//! may have been charged.
//!
//! Messages may be duplicated and reordered. A repeated claim is granted again. A release is remembered for a while, so
//! that a claim that it overtook does not take the key. A charged call takes its key even if its claim never arrived.
//! Each step visits a bounded number of keys.
//!
//! From level 3 on, a table that is nearly full moves its oldest finished claims to the `archive`.

mod archive;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use base::{Name, RequestId, SharedMap, Since, TenantName};
use serde::{Deserialize, Serialize};
use wire::idempotency::{
    ClaimConclusion, ClaimHolder, ClaimRequest, ClaimResponse, IdempotencyKey, KEY_LIFETIME, KeyClaim,
};
use wire::ledger::Outcome;

use crate::LogMs;
use archive::ClaimArchive;

/// Maximum number of keys per tenant, without an archive.
const MAX_TENANT_KEYS: usize = 100_000;
/// Maximum number of keys of all tenants, outside the archive. Each adds about 120 bytes to every snapshot.
const MAX_TOTAL_KEYS: usize = 250_000;
/// Maximum number of remembered releases. Early eviction is safe: at worst a late claim takes an unused key.
const MAX_RELEASES: usize = 65_536;
/// Retention of a release: far longer than a claim can be in flight.
const RELEASE_LIFETIME: Duration = Duration::from_secs(600);
/// A call without an outcome after this long is reported as lost instead of in progress.
const LOST_AFTER: Duration = Duration::from_secs(3_600);
/// Maximum number of expired keys, and of expired releases, removed in one step.
const SWEEP_BATCH: usize = 256;
/// Maximum number of claims examined to find a batch for the archive.
const ARCHIVE_SCAN: usize = 8_192;

/// The claimed idempotency keys: at most `TENANT` per tenant and `ALL` in total.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimTable<const TENANT: usize = MAX_TENANT_KEYS, const ALL: usize = MAX_TOTAL_KEYS> {
    /// The log clock at the last request. Never decreases.
    clock: LogMs,
    taken: SharedMap<IdempotencyKey, ClaimEntry>,
    taken_by_age: SharedMap<(LogMs, IdempotencyKey), ()>,
    per_tenant: BTreeMap<TenantName, usize>,
    released: SharedMap<RequestId, ()>,
    released_by_age: VecDeque<(LogMs, RequestId)>,
    #[serde(default, with = "Since::<3>")]
    archive: Option<ClaimArchive>,
}

/// The request that holds an idempotency key, and the log time of its claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClaimEntry {
    holder: ClaimHolder,
    since: LogMs,
    /// Boot ID of the process that was registered for the holder's edge at the time of the claim.
    boot: Option<u64>,
}

impl ClaimEntry {
    /// `None` while the call is in progress.
    fn outcome(&self, now: LogMs, boot: &impl Fn(&Name) -> Option<u64>) -> Option<Outcome> {
        let is_lost = || boot(&self.holder.edge) != self.boot || age(self.since, now) >= LOST_AFTER;
        self.holder.outcome.or_else(|| is_lost().then_some(Outcome::Lost))
    }
}

impl<const TENANT: usize, const ALL: usize> ClaimTable<TENANT, ALL> {
    /// Applies a request from `edge`. `boot` returns the boot ID that is currently registered for an edge.
    pub(crate) fn apply(
        &mut self,
        now: LogMs,
        edge: &Name,
        request: &ClaimRequest,
        boot: impl Fn(&Name) -> Option<u64>,
    ) -> ClaimResponse {
        self.clock = self.clock.max(now);
        self.sweep(self.clock);
        match request {
            ClaimRequest::Claim(claim) => self.claim(edge, claim, &boot),
            ClaimRequest::Conclude(conclusions) => {
                for (claim, conclusion) in conclusions {
                    match conclusion {
                        ClaimConclusion::Release => self.release(claim),
                        ClaimConclusion::Keep(outcome) => self.record_outcome(edge, claim, *outcome, &boot),
                    }
                }
                ClaimResponse::Concluded
            }
        }
    }

    /// Removes a batch of the entries that have expired by `now`, oldest first.
    pub(crate) fn sweep(&mut self, now: LogMs) {
        let expired = self.taken_by_age.keys().take_while(|(since, _)| age(*since, now) >= KEY_LIFETIME);
        let expired: Vec<IdempotencyKey> = expired.take(SWEEP_BATCH).map(|(_, key)| key.clone()).collect();
        for key in &expired {
            self.remove(key);
        }
        let old = self.released_by_age.iter().take_while(|(since, _)| age(*since, now) >= RELEASE_LIFETIME);
        self.evict_releases(old.take(SWEEP_BATCH).count());
        if let Some(archive) = &mut self.archive {
            archive.sweep(now);
        }
    }

    pub(crate) fn start_archive(&mut self) {
        self.archive.get_or_insert_default();
    }

    /// The log clock at the last request.
    pub(crate) const fn clock(&self) -> LogMs {
        self.clock
    }

    fn claim(
        &mut self,
        edge: &Name,
        claim: &KeyClaim,
        boot: &impl Fn(&Name) -> Option<u64>,
    ) -> ClaimResponse {
        if self.released.contains_key(&claim.request) {
            return ClaimResponse::Concluded;
        }
        if self.taken.get(&claim.key).is_some_and(|taken| age(taken.since, self.clock) >= KEY_LIFETIME) {
            self.remove(&claim.key);
        }
        match self.taken.get(&claim.key) {
            None => {
                if let Some(first) = self.archive.as_ref().and_then(|archive| archive.find(claim)) {
                    return ClaimResponse::Archived(first);
                }
                self.archive_oldest(boot);
                self.insert(edge, claim, boot(edge))
            }
            Some(taken) if taken.holder.request == claim.request => ClaimResponse::Granted,
            Some(taken) => {
                let outcome = taken.outcome(self.clock, boot);
                ClaimResponse::Taken(ClaimHolder { outcome, ..taken.holder.clone() })
            }
        }
    }

    /// Moves a batch of finished claims to the archive, if the table is nearly full.
    fn archive_oldest(&mut self, boot: &impl Fn(&Name) -> Option<u64>) {
        let Some(archive) = self.archive.as_mut().filter(|_archive| self.taken.len() >= ALL - ALL / 5) else {
            return;
        };
        let finished = self.taken_by_age.keys().take(ARCHIVE_SCAN).filter_map(|(_since, key)| {
            let taken = self.taken.get(key)?;
            Some((key, taken, taken.outcome(self.clock, boot)?))
        });
        let mut moved = Vec::new();
        for (key, taken, outcome) in finished.take(SWEEP_BATCH) {
            archive.add(taken.since, key, taken.holder.fingerprint, outcome);
            moved.push(key.clone());
        }
        for key in &moved {
            self.remove(key);
        }
    }

    fn record_outcome(
        &mut self,
        edge: &Name,
        claim: &KeyClaim,
        outcome: Outcome,
        boot: &impl Fn(&Name) -> Option<u64>,
    ) {
        if self.claim(edge, claim, boot) == ClaimResponse::Granted
            && let Some(taken) = self.taken.get_mut(&claim.key)
        {
            taken.holder.outcome = Some(outcome);
        }
    }

    fn release(&mut self, claim: &KeyClaim) {
        if self.taken.get(&claim.key).is_some_and(|taken| taken.holder.request == claim.request) {
            self.remove(&claim.key);
        }
        if self.released.insert(claim.request, ()).is_none() {
            self.released_by_age.push_back((self.clock, claim.request));
            self.evict_releases(self.released_by_age.len().saturating_sub(MAX_RELEASES));
        }
    }

    fn insert(&mut self, edge: &Name, claim: &KeyClaim, boot: Option<u64>) -> ClaimResponse {
        let KeyClaim { key, fingerprint, request } = claim.clone();
        let of_tenant = self.per_tenant.get(&key.tenant).copied().unwrap_or(0);
        let fits = match &self.archive {
            Some(archive) => self.taken.len() < ALL && archive.has_room(&key.tenant),
            None => has_room(of_tenant, self.taken.len(), TENANT, ALL),
        };
        if !fits {
            return ClaimResponse::Full;
        }
        let holder = ClaimHolder { request, fingerprint, edge: edge.clone(), outcome: None };
        self.per_tenant.insert(key.tenant.clone(), of_tenant + 1);
        self.taken_by_age.insert((self.clock, key.clone()), ());
        self.taken.insert(key, ClaimEntry { holder, since: self.clock, boot });
        ClaimResponse::Granted
    }

    fn remove(&mut self, key: &IdempotencyKey) {
        let Some(taken) = self.taken.remove(key) else { return };
        self.taken_by_age.remove(&(taken.since, key.clone()));
        if let Some((tenant, count @ 2..)) = self.per_tenant.remove_entry(&key.tenant) {
            self.per_tenant.insert(tenant, count - 1);
        }
    }

    fn evict_releases(&mut self, oldest: usize) {
        for (_since, request) in std::iter::from_fn(|| self.released_by_age.pop_front()).take(oldest) {
            self.released.remove(&request);
        }
    }
}

/// Whether a tenant with `own` keys may add one to `all`. The last fifth is reserved for tenants with few keys, so that
/// large tenants cannot lock them out.
const fn has_room(own: usize, all: usize, max_own: usize, max_all: usize) -> bool {
    own < max_own && all < if own < max_own / 100 { max_all } else { max_all - max_all / 5 }
}

const fn age(since: LogMs, now: LogMs) -> Duration {
    Duration::from_millis(now.0.saturating_sub(since.0))
}

#[cfg(test)]
mod tests;
