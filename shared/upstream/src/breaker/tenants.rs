//! Decides whether the failures at a target concern one tenant or all.
//!
//! A tenant's input can cause a refusal, an error or an empty answer. So its failures open only its own breaker. The
//! breaker of all tenants opens once a second tenant fails too, with no success in between.

use std::time::Duration;

use base::{Mono, TenantName};

use super::{CircuitBreaker, TripReason};

/// How long one tenant's failure can confirm another's.
const EVIDENCE_TTL: Duration = Duration::from_secs(60);
/// The tenants that have a breaker. Those that failed last stay.
const MAX_TENANTS: usize = 64;
/// The time between two calls that test a half-open breaker, unless the first has ended.
const TEST_INTERVAL: Duration = Duration::from_secs(10);

/// The breakers of one target: that of all tenants, and one for each tenant whose last call failed.
#[derive(Clone, Debug, Default)]
pub struct TenantBreakers {
    pub all: CircuitBreaker,
    /// With each tenant's consecutive failures, the latest last.
    own: Vec<(TenantName, u32, CircuitBreaker)>,
    /// The failures since any tenant's last success.
    failures: u32,
    /// The first of them that has not opened `all`, with the time of that tenant's latest.
    witness: Option<(TenantName, Mono)>,
}

impl TenantBreakers {
    /// Until when the calls of `tenant` should avoid the target.
    pub fn blocks_until(&self, tenant: &TenantName, now: Mono) -> Option<Mono> {
        let own = self.own.iter().find(|(known, ..)| known == tenant);
        self.all.blocks_until(now).max(own.and_then(|(.., breaker)| breaker.blocks_until(now)))
    }

    /// Records that a call is sent. It is the one test of the breaker of all tenants, if that is half-open.
    pub fn begin(&mut self, now: Mono) {
        self.all.take_probe(TEST_INTERVAL, now);
    }

    /// Records the success of a call that `began` then.
    pub fn record_success(&mut self, tenant: &TenantName, began: Mono) {
        self.own.retain(|(known, ..)| known != tenant);
        (self.failures, self.witness) = (0, None);
        if self.all.is_current(began) {
            self.all = CircuitBreaker::default();
        }
    }

    /// Records a failure, of which `limit` in a row open a breaker. Returns whether that of all tenants opened.
    pub fn record_failure(
        &mut self,
        tenant: &TenantName,
        (reason, limit): (TripReason, u32),
        began: Mono,
        now: Mono,
        random: u64,
    ) -> bool {
        let known = self.own.iter().position(|(known, ..)| known == tenant);
        let (_tenant, count, mut breaker) =
            known.map_or_else(|| (tenant.clone(), 0, CircuitBreaker::default()), |at| self.own.remove(at));
        let count = count.saturating_add(1);
        if count >= limit && breaker.blocks_until(now).is_none() {
            breaker.open(reason, now, random);
        }
        self.own.drain(..self.own.len().saturating_sub(MAX_TENANTS - 1));
        self.own.push((tenant.clone(), count, breaker));
        if !self.all.is_current(began) {
            return false;
        }
        // One tenant does not renew the verdict of all either.
        self.all.close(now);
        self.failures = self.failures.saturating_add(1);
        let other = self.witness.take().filter(|(other, at)| other != tenant && now < *at + EVIDENCE_TTL);
        let opens = other.is_some() && self.failures >= limit;
        if opens {
            self.all.open(reason, now, random);
        } else {
            self.witness = other.or_else(|| Some((tenant.clone(), now)));
        }
        opens
    }

    /// Whether anything here would affect a call.
    pub(crate) fn has_evidence(&self, now: Mono) -> bool {
        !self.all.is_closed()
            || self.witness.as_ref().is_some_and(|(_tenant, at)| now < *at + EVIDENCE_TTL)
            || self.own.iter().any(|(.., breaker)| breaker.blocks_until(now).is_some())
    }
}
