//! The leader latches targets until an operator returns them, if the model's configuration requests it:
//! replicas that edges have given up on, sites that overbill, and regions that are down.

use std::collections::BTreeMap;

use central_core::Command;
use central_core::regions::{LatchCause, RegionsState, SteerCommand, is_served};
use wire::catalog::{Catalog, LatchAlarm, PLACED_PREFIX};
use wire::regions::{Latch, SiteName};

use super::RegionScheduler;
use super::observations::MeshObservations;

impl RegionScheduler {
    pub(super) async fn commit_latches(&self) {
        let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
        let due = self.observations.lock().due_latches(&catalog, &agreed);
        for (latch, cause) in due {
            if self.propose(Command::Steer(SteerCommand::Latch(latch.clone(), cause))).await {
                tracing::warn!(what = %latch, why = cause.as_str(), "latched until an operator returns it");
            }
        }
    }
}

impl MeshObservations {
    /// The latches that are due but not committed yet, each with its cause.
    fn due_latches(&self, catalog: &Catalog, agreed: &RegionsState) -> BTreeMap<Latch, LatchCause> {
        let mut alarms = Vec::new();
        for (region, _) in agreed.ids.regions().filter(|(_, site)| agreed.plan.down.contains(*site)) {
            let latch = |model| Latch { site: SiteName::Region(region.clone()), model, replica: None };
            alarms.extend(catalog.models.keys().cloned().map(|model| (latch(model), LatchAlarm::RegionDown)));
        }
        let mut due = BTreeMap::new();
        // An edge with an older plan may not know that an operator released the latch.
        for observed in self.edges.values().filter(|observed| observed.digest.plan >= agreed.stamp) {
            alarms.extend(
                observed.digest.overbilling.iter().map(|latch| (latch.clone(), LatchAlarm::Overbilling)),
            );
            // A placed replica is replaced instead of latched.
            let outages = observed.digest.outages.iter();
            for outage in
                outages.filter(|one| one.reason.is_none() && !one.replica.as_str().starts_with(PLACED_PREFIX))
            {
                let site = SiteName::Region(observed.region.clone());
                let latch =
                    Latch { site, model: outage.model.clone(), replica: Some(outage.replica.clone()) };
                due.insert(latch, LatchCause::Failing);
            }
        }
        let is_wanted = |(latch, alarm): &(Latch, LatchAlarm)| {
            catalog.models.get(&latch.model).is_some_and(|model| model.serving.latch_on.contains(alarm))
        };
        due.extend(
            alarms.into_iter().filter(is_wanted).map(|(latch, alarm)| (latch, LatchCause::Alarm(alarm))),
        );
        due.retain(|latch, _| is_served(catalog, latch) && !agreed.latches.contains_key(latch));
        due
    }
}
