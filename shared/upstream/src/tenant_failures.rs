//! Whether an error speaks against a server, or only against what one tenant sends it.
//!
//! An input that makes a server answer 500, hang up or hang does so at every replica, and would take a model from all its tenants. So while others are
//! being answered, one tenant's errors at a place count once until somebody else, or a probe, fails there too.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, TenantName};

const RECENT_WINDOW: Duration = Duration::from_secs(60);

/// Who was answered by one model, and who failed last at each of its places.
#[derive(Clone, Debug, Default)]
pub struct TenantFailureFilter {
    /// Two different tenants, the later first.
    served: [Option<(TenantName, Mono)>; 2],
    failed: BTreeMap<usize, (TenantName, Mono)>,
}

impl TenantFailureFilter {
    /// A tenant's call was answered.
    pub fn served(&mut self, tenant: &TenantName, now: Mono) {
        match &mut self.served[0] {
            Some((last, at)) if last == tenant => *at = now,
            last => self.served[1] = last.replace((tenant.clone(), now)),
        }
    }

    /// Notes an error at a place, and says whether it counts.
    pub fn record_failure(&mut self, target: usize, tenant: &TenantName, now: Mono) -> bool {
        let is_repeated = self
            .failed
            .insert(target, (tenant.clone(), now))
            .is_some_and(|(last, at)| last == *tenant && now < at + RECENT_WINDOW);
        !is_repeated || !self.serves_others(tenant, now)
    }

    /// Whether another tenant than this one was answered lately.
    #[must_use]
    pub fn serves_others(&self, tenant: &TenantName, now: Mono) -> bool {
        self.served.iter().flatten().any(|(other, at)| other != tenant && now < *at + RECENT_WINDOW)
    }
}
