//! Which sites keep reporting more tokens than calls can have had, for models that are then to be latched there (RES-7). Told the time.
//!
//! One tenant can make a provider read more than was sent, by that provider's own tools. So it takes the calls of two,
//! unless the mesh has only one.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, TenantName, Tokens};
use edge_core::bound::Bound;
use edge_core::plan::{Attempt, Path};
use wire::catalog::{Alarm, Operation};
use wire::ledger::Receipt;
use wire::regions::{Latch, SiteName};

use super::Regions;

/// So many calls raise the alarm, each within [`LATELY`] of the last.
const ENOUGH: u8 = 3;
const LATELY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Audit(BTreeMap<Latch, Suspicion>);

/// Of calls that were overbilled.
#[derive(Debug)]
struct Suspicion {
    calls: u8,
    last: Mono,
    first_tenant: TenantName,
    has_others: bool,
}

impl Regions {
    /// Holds what an upstream reported of a call against what bounds that.
    pub(crate) fn audit(&self, (attempt, bound): &(Attempt, Bound), receipt: &Receipt) -> Option<()> {
        let model = Some(&attempt.candidate.model)
            .filter(|model| model.serving.latch_on.contains(&Alarm::Overbilling))?;
        let operation =
            receipt.operation.filter(|_| !receipt.estimated && receipt.usage.input > Tokens(0))?;
        // Servers count a few tokens of their own, and round.
        let exceeds = |billed: Tokens, most: Option<Tokens>| {
            most.is_some_and(|Tokens(most)| billed.0 > most.saturating_add(most / 10).saturating_add(16))
        };
        let is_over = (exceeds(receipt.usage.input, bound.input) && operation != Operation::Realtime)
            || (exceeds(receipt.usage.output, bound.output) && operation.is_capped());
        is_over.then_some(())?;
        let site = match &attempt.path {
            Path::Local => SiteName::Region(self.home.clone()),
            Path::Peer(link) => SiteName::Region(link.region.clone()),
            Path::Central(_) | Path::Direct => SiteName::Provider(model.provider.clone()?),
        };
        let latch = Latch { site, model: model.name.clone(), replica: None };
        self.audit.lock().note(latch, &receipt.tenant, self.host.now());
        Some(())
    }
}

impl Audit {
    fn note(&mut self, latch: Latch, tenant: &TenantName, now: Mono) {
        self.forget(now);
        let first = Suspicion { calls: 0, last: now, first_tenant: tenant.clone(), has_others: false };
        let suspicion = self.0.entry(latch).or_insert(first);
        (suspicion.calls, suspicion.last) = (suspicion.calls.saturating_add(1), now);
        suspicion.has_others |= suspicion.first_tenant != *tenant;
    }

    /// What is to be latched, in a mesh of so many tenants.
    pub(super) fn alarms(&mut self, tenants: usize, now: Mono) -> Vec<Latch> {
        self.forget(now);
        let raised = self.0.iter().filter(|(_, one)| one.calls >= ENOUGH && (one.has_others || tenants == 1));
        raised.map(|(latch, _)| latch.clone()).collect()
    }

    /// An operator has returned a site: what raised an alarm there before must not raise it again.
    pub(super) fn acquit(&mut self, site: &SiteName) {
        self.0.retain(|latch, _| latch.site != *site);
    }

    fn forget(&mut self, now: Mono) {
        self.0.retain(|_, suspicion| now < suspicion.last + LATELY);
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
            let (mut audit, mut now) = (Audit::default(), Mono::ZERO);
            for tenant in callers.split(' ') {
                now = now + Duration::from_secs(gap_s);
                audit.note(latch.clone(), &tenant.parse().unwrap(), now);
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
        let mut audit = Audit::default();
        for site in ["eu", "us"].repeat(ENOUGH.into()) {
            audit.note(at(site), &"a".parse().unwrap(), Mono::ZERO);
        }
        audit.acquit(&at("eu").site);
        assert_eq!(audit.alarms(1, Mono::ZERO), [at("us")]);
    }
}
