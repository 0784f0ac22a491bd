//! Keeps one tenant's bad requests from tripping a circuit breaker for everyone.
//!
//! An input that makes a server return 500, disconnect or hang does so on every replica, and would take the model from
//! all tenants. So while other tenants are being served, one tenant's errors at a target count only once, until another
//! tenant or a probe also fails there.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, RequestId, TenantName};

const RECENT_WINDOW: Duration = Duration::from_secs(60);

/// Tracks the tenants that one model served recently, and the tenant that failed last at each target.
#[derive(Clone, Debug, Default)]
pub struct TenantFailureFilter {
    /// The last two distinct tenants served, most recent first.
    served: [Option<(TenantName, Mono)>; 2],
    failed: BTreeMap<usize, (TenantName, Mono)>,
    /// The request that failed last at each target.
    requests: BTreeMap<usize, RequestId>,
    /// For each target that has failed since it last served: the tenant of all those calls, if it is one.
    sole_witness: BTreeMap<usize, Option<TenantName>>,
}

impl TenantFailureFilter {
    /// Records a successful call of `tenant`.
    pub fn served(&mut self, tenant: &TenantName, now: Mono) {
        match &mut self.served[0] {
            Some((last, at)) if last == tenant => *at = now,
            last => self.served[1] = last.replace((tenant.clone(), now)),
        }
    }

    /// Records an error at `target`. Returns whether it counts against the target.
    pub fn record_failure(&mut self, target: usize, tenant: &TenantName, now: Mono) -> bool {
        let is_repeated = self
            .failed
            .insert(target, (tenant.clone(), now))
            .is_some_and(|(last, at)| last == *tenant && now < at + RECENT_WINDOW);
        !is_repeated || !self.serves_others(tenant, now)
    }

    /// Records that `request` failed at `target`. Returns whether it was also the last to fail there: the retries of a
    /// request are no further evidence.
    pub fn is_retry(&mut self, target: usize, request: RequestId) -> bool {
        self.requests.insert(target, request) == Some(request)
    }

    /// Records a failure at `target` that the request of `tenant` may have caused, or with `None` that no request did.
    pub fn record_witness(&mut self, target: usize, tenant: Option<&TenantName>) {
        let sole = self.sole_witness.entry(target).or_insert_with(|| tenant.cloned());
        sole.take_if(|sole| Some(&*sole) != tenant);
    }

    /// Records that `target` served a call.
    pub fn clear_witnesses(&mut self, target: usize) {
        self.sole_witness.remove(&target);
    }

    /// Whether one tenant other than `tenant` had all recent failures at `target`.
    pub fn failed_only_for_another(&self, target: usize, tenant: &TenantName) -> bool {
        self.sole_witness.get(&target).is_some_and(|sole| sole.as_ref().is_some_and(|sole| sole != tenant))
    }

    /// Whether a tenant other than `tenant` was served recently.
    pub fn serves_others(&self, tenant: &TenantName, now: Mono) -> bool {
        self.served.iter().flatten().any(|(other, at)| other != tenant && now < *at + RECENT_WINDOW)
    }
}
