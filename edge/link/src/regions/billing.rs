//! Detects sites that repeatedly report more tokens than calls can have used, so that the model can be latched there.
//!
//! One tenant can make a provider read more than was sent, through that provider's own tools. An alarm therefore needs
//! calls of two tenants, unless the mesh has only one.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, TenantName, Tokens};
use edge_core::bound::CostBound;
use edge_core::plan::{TargetAttempt, UpstreamPath};
use wire::catalog::{LatchAlarm, Operation};
use wire::ledger::Receipt;
use wire::regions::{Latch, SiteName};

use super::RegionSteering;

/// Overbilled calls that raise the alarm, each within [`ALARM_WINDOW`] of the previous one.
const ALARM_THRESHOLD: u8 = 3;
const ALARM_WINDOW: Duration = Duration::from_secs(60);

/// Counts recent overbilled calls per model and site.
#[derive(Debug, Default)]
pub(super) struct OverbillingAudit(BTreeMap<Latch, OverbillingCount>);

/// Recent overbilled calls of one model at one site.
#[derive(Debug)]
struct OverbillingCount {
    calls: u8,
    last: Mono,
    first_tenant: TenantName,
    has_others: bool,
}

impl RegionSteering {
    /// Checks an upstream's reported usage against the call's bound.
    pub fn audit(&self, (attempt, bound): &(TargetAttempt, CostBound), receipt: &Receipt) -> Option<()> {
        let model = Some(&attempt.candidate.model)
            .filter(|model| model.serving.latch_on.contains(&LatchAlarm::Overbilling))?;
        let operation =
            receipt.operation.filter(|_| !receipt.estimated && receipt.usage.input > Tokens(0))?;
        // Allow a margin, because servers add a few tokens of their own and round their counts.
        let exceeds = |billed: Tokens, most: Option<Tokens>| {
            most.is_some_and(|Tokens(most)| billed.0 > most.saturating_add(most / 10).saturating_add(16))
        };
        let is_over = (exceeds(receipt.usage.input, bound.input) && operation != Operation::Realtime)
            || (exceeds(receipt.usage.output, bound.output) && operation.is_capped());
        is_over.then_some(())?;
        let site = match &attempt.path {
            UpstreamPath::Local => SiteName::Region(self.home.clone()),
            UpstreamPath::Peer(link) => SiteName::Region(link.region.clone()),
            UpstreamPath::Central(_) | UpstreamPath::Direct => SiteName::Provider(model.provider.clone()?),
        };
        let latch = Latch { site, model: attempt.candidate.pool_name().clone(), replica: None };
        self.audit.lock().record(latch, &receipt.tenant, self.host.now());
        Some(())
    }
}

impl OverbillingAudit {
    fn record(&mut self, latch: Latch, tenant: &TenantName, now: Mono) {
        self.expire(now);
        let first = OverbillingCount { calls: 0, last: now, first_tenant: tenant.clone(), has_others: false };
        let count = self.0.entry(latch).or_insert(first);
        (count.calls, count.last) = (count.calls.saturating_add(1), now);
        count.has_others |= count.first_tenant != *tenant;
    }

    /// The latches to request, in a mesh with this many tenants.
    pub(super) fn alarms(&mut self, tenants: usize, now: Mono) -> Vec<Latch> {
        self.expire(now);
        let raised =
            self.0.iter().filter(|(_, one)| one.calls >= ALARM_THRESHOLD && (one.has_others || tenants == 1));
        raised.map(|(latch, _)| latch.clone()).collect()
    }

    /// Clears a site that an operator has returned to service, so that old evidence does not raise the alarm again.
    pub(super) fn reset_site(&mut self, site: &SiteName) {
        self.0.retain(|latch, _| latch.site != *site);
    }

    fn expire(&mut self, now: Mono) {
        self.0.retain(|_, count| now < count.last + ALARM_WINDOW);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// REQ RES-7
    #[test]
    fn three_overbilled_calls_raise_the_alarm_unless_they_are_far_apart_or_one_tenants_among_others() {
        let latch = Latch { site: "eu".parse().unwrap(), model: "m".parse().unwrap(), replica: None };
        let raises = |(callers, gap_s, tenants): (&str, u64, usize)| {
            let mut audit = OverbillingAudit::default();
            let mut now = Mono::ZERO;
            for tenant in callers.split(' ') {
                now = now + Duration::from_secs(gap_s);
                audit.record(latch.clone(), &tenant.parse().unwrap(), now);
            }
            !audit.alarms(tenants, now).is_empty()
        };
        assert_eq!([("a b a", 59, 9), ("a a a", 1, 1)].map(raises), [true; 2]);
        assert_eq!([("a b", 1, 9), ("a b a", 60, 9), ("a a a a", 1, 2)].map(raises), [false; 3]);
    }

    #[test]
    fn the_return_of_one_site_clears_no_other() {
        let at =
            |site: &str| Latch { site: site.parse().unwrap(), model: "m".parse().unwrap(), replica: None };
        let mut audit = OverbillingAudit::default();
        for site in ["eu", "us"].repeat(ALARM_THRESHOLD.into()) {
            audit.record(at(site), &"a".parse().unwrap(), Mono::ZERO);
        }
        audit.reset_site(&at("eu").site);
        assert_eq!(audit.alarms(1, Mono::ZERO), [at("us")]);
    }
}
