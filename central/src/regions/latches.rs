//! What the leader latches for a human, where a model asks for it (RES-7): replicas that edges have given up, sites that overbill,
//! and regions that are down.

use std::collections::BTreeMap;

use central_core::Command;
use central_core::regions::{Cause, Regions as Agreed, Steer, is_served};
use wire::catalog::{Alarm, Catalog, PLACED};
use wire::regions::{Latch, SiteName};

use super::Regions;
use super::survey::Survey;

impl Regions {
    pub(super) async fn latch(&self) {
        let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
        let due = self.survey.lock().latches(&catalog, &agreed);
        for (latch, cause) in due {
            if self.propose(Command::Steer(Steer::Latch(latch.clone(), cause))).await {
                tracing::warn!(what = %latch, why = cause.as_str(), "latched until an operator returns it");
            }
        }
    }
}

impl Survey {
    /// Those that the log lacks, each with its reason.
    fn latches(&self, catalog: &Catalog, agreed: &Agreed) -> BTreeMap<Latch, Cause> {
        let mut alarms = Vec::new();
        for (region, _) in agreed.legend.regions().filter(|(_, site)| agreed.plan.down.contains(*site)) {
            let latch = |model| Latch { site: SiteName::Region(region.clone()), model, replica: None };
            alarms.extend(catalog.models.keys().cloned().map(|model| (latch(model), Alarm::RegionDown)));
        }
        let mut due = BTreeMap::new();
        // An edge with an older plan may not know of a return.
        for heard in self.edges.values().filter(|heard| heard.digest.plan >= agreed.stamp) {
            alarms.extend(heard.digest.overbilling.iter().map(|latch| (latch.clone(), Alarm::Overbilling)));
            // A placed one is replaced instead.
            let outages = heard.digest.outages.iter();
            for outage in outages.filter(|one| one.why.is_none() && !one.replica.as_str().starts_with(PLACED))
            {
                let site = SiteName::Region(heard.region.clone());
                let latch =
                    Latch { site, model: outage.model.clone(), replica: Some(outage.replica.clone()) };
                due.insert(latch, Cause::Failing);
            }
        }
        let is_wanted = |(latch, alarm): &(Latch, Alarm)| {
            catalog.models.get(&latch.model).is_some_and(|model| model.serving.latch_on.contains(alarm))
        };
        due.extend(alarms.into_iter().filter(is_wanted).map(|(latch, alarm)| (latch, Cause::Alarm(alarm))));
        due.retain(|latch, _| is_served(catalog, latch) && !agreed.latches.contains_key(latch));
        due
    }
}
