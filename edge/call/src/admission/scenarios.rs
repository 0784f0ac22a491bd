//! Bounds the number of scenario names in receipts. Clients choose the names and central keeps hourly totals for each,
//! so an edge reports a limited number per tenant and hour, and groups the rest under one name.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, Name, TenantName};
use runtime::Lock;

/// Distinct scenarios reported per tenant and hour.
const MAX_PER_HOUR: usize = 1_000;
/// Replaces all scenario names beyond the limit.
const OVERFLOW_NAME: &str = "_more";
const HOUR: Duration = Duration::from_secs(3_600);

/// The scenarios reported in the current hour.
#[derive(Debug, Default)]
pub struct ScenarioLimiter(Lock<HourlyScenarios>);

/// The scenario names that each tenant has used in the current hour.
#[derive(Debug, Default)]
struct HourlyScenarios {
    began: Mono,
    by_tenant: BTreeMap<TenantName, BTreeSet<Name>>,
}

impl ScenarioLimiter {
    /// The scenario name for the receipt of a call that named `requested`.
    pub(crate) fn receipt_name(
        &self,
        tenant: &TenantName,
        requested: Option<&Name>,
        now: Mono,
    ) -> Option<Name> {
        let requested = requested?;
        let mut seen = self.0.lock();
        if now.since(seen.began) >= HOUR {
            *seen = HourlyScenarios { began: now, by_tenant: BTreeMap::new() };
        }
        let of_tenant = seen.by_tenant.entry(tenant.clone()).or_default();
        if of_tenant.contains(requested) {
            return Some(requested.clone());
        }
        if of_tenant.len() < MAX_PER_HOUR {
            of_tenant.insert(requested.clone());
            if of_tenant.len() == MAX_PER_HOUR {
                tracing::warn!(%tenant, most = MAX_PER_HOUR, "a tenant reached the hourly limit of scenario names; further ones are reported as `_more`");
            }
            return Some(requested.clone());
        }
        OVERFLOW_NAME.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_that_names_ever_new_scenarios_fills_neither_memory_nor_another_tenants_share() {
        let scenarios = ScenarioLimiter::default();
        let tell = |tenant: &str, requested: &str, now: Mono| {
            let told =
                scenarios.receipt_name(&tenant.parse().unwrap(), Some(&requested.parse().unwrap()), now);
            told.unwrap().to_string()
        };
        let start = Mono::default() + HOUR;
        for n in 0..2 * MAX_PER_HOUR {
            let requested = format!("s-{n}");
            assert_eq!(
                tell("acme", &requested, start),
                if n < MAX_PER_HOUR { requested.as_str() } else { OVERFLOW_NAME }
            );
        }
        assert_eq!(tell("acme", "s-7", start), "s-7");
        assert_eq!(tell("globex", "support", start), "support");
        assert_eq!(tell("acme", "late", start + HOUR), "late");
        assert_eq!(scenarios.receipt_name(&"acme".parse().unwrap(), None, start), None);
    }
}
