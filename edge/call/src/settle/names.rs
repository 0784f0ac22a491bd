//! Bounds the model names in receipts. Under a wildcard, clients choose the names and central keeps totals for each.
//! A receipt therefore has a name that the wildcard does not know only if an upstream answered, and only for a limited
//! number per tenant and hour.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{ModelName, Mono, Name, TenantName};
use runtime::Lock;
use wire::attributes::Attributes;

use super::OpenCall;

/// Distinct matched names reported per tenant and hour.
const MAX_PER_HOUR: usize = 256;
const HOUR: Duration = Duration::from_secs(3_600);

/// The start of the current hour, and the matched names that each tenant has used in it.
#[derive(Debug, Default)]
pub(crate) struct ModelNameLimiter(Lock<(Mono, BTreeMap<TenantName, BTreeSet<ModelName>>)>);

impl ModelNameLimiter {
    fn admits(&self, tenant: &TenantName, name: &ModelName, now: Mono) -> bool {
        let mut guard = self.0.lock();
        if now.since(guard.0) >= HOUR {
            *guard = (now, BTreeMap::new());
        }
        let names = guard.1.entry(tenant.clone()).or_default();
        if names.len() < MAX_PER_HOUR {
            names.insert(name.clone());
        }
        names.contains(name)
    }
}

impl OpenCall {
    /// The scenario name for receipts.
    pub(super) fn scenario(&self) -> Option<Name> {
        let services = &self.services;
        let requested = self.arrival.attribution.scenario.as_ref()?;
        services.admission.scenarios.receipt_name(
            &self.caller.principal().tenant,
            Some(requested),
            services.node.host.now(),
        )
    }

    /// The environment, labels and tags for receipts.
    pub(super) fn attributes(&self) -> Attributes {
        let tenant = &self.caller.principal().tenant;
        let sent = &self.arrival.attribution.tags;
        if sent.is_empty() {
            return self.caller.attributes();
        }
        Attributes {
            tags: self.services.tags.receipt_tags(tenant, sent, self.services.now()),
            ..self.caller.attributes()
        }
    }

    /// The receipt's `model` and `requested_model`.
    pub(super) fn receipt_names(&self) -> (Option<ModelName>, Option<ModelName>) {
        let candidate = self.attempts.last.as_ref().map(|(attempt, _bound)| &attempt.candidate);
        let overflow = self.details.requested_model.as_ref().and_then(|name| {
            let routes = self.caller.routes();
            let pattern =
                routes.pattern_of(name.as_str()).filter(|_pattern| !routes.is_known_name(name.as_str()))?;
            let tenant = &self.caller.principal().tenant;
            let now = self.services.now();
            (self.times.head.is_none() || !self.services.model_names.admits(tenant, name, now))
                .then_some(pattern)
        });
        let requested = overflow.or(self.details.requested_model.as_ref());
        let served =
            candidate.map(|one| if overflow.is_some() { &one.model.name } else { one.served_name() });
        (served.or(requested).cloned(), requested.cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_has_a_limited_number_of_names_in_each_hour() {
        let limiter = ModelNameLimiter::default();
        let start = Mono::ZERO + HOUR;
        let admits = |tenant: &str, number: usize, now| {
            limiter.admits(&tenant.parse().unwrap(), &format!("p/m{number}").parse().unwrap(), now)
        };
        assert_eq!((0..1_000).filter(|number| admits("acme", *number, start)).count(), MAX_PER_HOUR);
        assert!(
            admits("acme", 7, start) && admits("globex", 999, start) && admits("acme", 999, start + HOUR)
        );
    }
}
