//! Which sites keep reporting more tokens than calls can have had, for models that are then to be latched there (RES-7). Told the time.
//!
//! One tenant can make a provider read more than was sent, by that provider's own tools. So while others are billed rightly,
//! its calls count once.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, TenantName, Tokens};
use edge_core::bound::Bound;
use edge_core::plan::{Attempt, Path};
use upstream::Witnesses;
use wire::catalog::{Alarm, Operation};
use wire::ledger::Receipt;
use wire::regions::{Latch, SiteName};

use super::Regions;

/// So many calls raise the alarm, each within [`LATELY`] of the last.
const ENOUGH: u8 = 3;
const LATELY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Audit(BTreeMap<Latch, Suspicion>);

#[derive(Debug, Default)]
struct Suspicion {
    witnesses: Witnesses,
    calls: u8,
    raised: Mono,
    heard: Mono,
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
        let site = match &attempt.path {
            Path::Local => SiteName::Region(self.home.clone()),
            Path::Peer(link) => SiteName::Region(link.region.clone()),
            Path::Central(_) => SiteName::Provider(model.provider.clone()?),
        };
        let latch = Latch { site, model: model.name.clone(), replica: None };
        self.audit.lock().note(latch, &receipt.tenant, is_over, self.host.now());
        Some(())
    }
}

impl Audit {
    fn note(&mut self, latch: Latch, tenant: &TenantName, is_over: bool, now: Mono) {
        let suspicion = self.0.entry(latch).or_default();
        suspicion.heard = now;
        if !is_over {
            suspicion.witnesses.answered(tenant, now);
        } else if suspicion.witnesses.accuses(0, tenant, now) {
            (suspicion.calls, suspicion.raised) = (suspicion.lately(now).saturating_add(1), now);
        }
    }

    /// What is to be latched.
    pub(super) fn alarms(&mut self, now: Mono) -> Vec<Latch> {
        self.0.retain(|_, suspicion| now < suspicion.heard + LATELY);
        self.0
            .iter()
            .filter(|(_, suspicion)| suspicion.lately(now) >= ENOUGH)
            .map(|(latch, _)| latch.clone())
            .collect()
    }
}

impl Suspicion {
    fn lately(&self, now: Mono) -> u8 {
        if now < self.raised + LATELY { self.calls } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// REQ RES-7
    #[test]
    fn three_overbilled_calls_raise_the_alarm_unless_they_are_far_apart_or_one_tenants_among_others() {
        let latch = Latch { site: "eu".parse().unwrap(), model: "m".parse().unwrap(), replica: None };
        let raises = |calls: &str, gap_s: u32| {
            let (mut audit, mut now) = (Audit::default(), Mono::ZERO);
            for call in calls.chars() {
                now = now + Duration::from_secs(gap_s.into());
                audit.note(
                    latch.clone(),
                    &call.to_lowercase().to_string().parse().unwrap(),
                    call.is_uppercase(),
                    now,
                );
            }
            !audit.alarms(now).is_empty()
        };
        assert_eq!(["AAA", "AaAaA", "cABA"].map(|calls| raises(calls, 1)), [true; 3]);
        assert_eq!([raises("AA", 1), raises("AAA", 61), raises("bAAAAA", 1)], [false; 3]);
    }
}
