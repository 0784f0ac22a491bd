//! Tells edges which placed models are starting or cannot start, so that requests wait only if a replica can come.

use std::collections::BTreeMap;

use base::{ModelName, Mono, WallMs};
use central_api::{PlacedModelRow, PlacementReasonKind as Kind};
use central_core::regions::RegionsState;
use wire::catalog::policy::lifecycle::NotLive;
use wire::catalog::{Catalog, Residency};
use wire::regions::StartState;

use super::observations::MeshObservations;

pub(super) type StartStates = BTreeMap<ModelName, StartState>;
pub type PlacedModels = BTreeMap<ModelName, PlacedModelRow>;

impl MeshObservations {
    /// Also returns the rows that the states follow from, once every region has had the time to report.
    pub(super) fn start_states(
        &mut self,
        catalog: &Catalog,
        agreed: &RegionsState,
        now: Mono,
        at: WallMs,
    ) -> (StartStates, PlacedModels) {
        if self.demand.is_empty() {
            return Default::default();
        }
        self.update_fleets(catalog, agreed, now, at);
        let rows = self.placed_models(catalog, agreed, now, at);
        let mut states: StartStates = rows
            .iter()
            .filter_map(|(model, row)| self.start_state(model, row).map(|state| (model.clone(), state)))
            .collect();
        // A region that reports again counts as down for some more seconds, which a request can wait for.
        let mut returning = self.fleets(catalog, agreed);
        returning.retain(|region, _fleet| {
            agreed.ids.region(region).is_some_and(|site| agreed.plan.down.contains(site))
        });
        states.retain(|model, state| {
            let profile = catalog.models.get(model).and_then(|model| model.serving.placement.as_ref());
            *state != StartState::NoRegion
                || !profile.is_some_and(|profile| returning.keys().any(|region| profile.may_run_in(region)))
        });
        (states, if self.knows_regions(agreed, now) { rows } else { PlacedModels::new() })
    }

    /// Counts each placed model that awaits its verification as in demand, since no client can ask for it before.
    pub(super) fn demand_unverified(&mut self, catalog: &Catalog, agreed: &RegionsState, now: Mono) {
        let ids = &agreed.ids;
        let Some(origin) = self.known_fleets.keys().find_map(|region| ids.region(region)) else { return };
        for (name, pool) in ids.pools() {
            if let Some(tracker) = self.demand.get_mut(&pool)
                && catalog.models.get(name).is_some_and(|model| model.not_live() == Some(NotLive::Unverified))
            {
                tracker.record(origin, ids.class(pool, &Residency::default()), 0, now);
            }
        }
    }

    fn start_state(&self, model: &ModelName, row: &PlacedModelRow) -> Option<StartState> {
        let mut is_failing = false;
        for (region, known) in &self.known_fleets {
            let fails_here = known.fleet.models.get(model).is_some_and(|starts| starts.failing);
            if !fails_here && row.regions.get(region).is_some_and(|counts| counts.ready < counts.wanted) {
                return Some(StartState::Starting);
            }
            is_failing |= fails_here;
        }
        match row.reason.as_ref()?.kind {
            Kind::NotApplied => Some(StartState::NotApplied),
            Kind::NoRegion => Some(StartState::NoRegion),
            Kind::NoSuitableNode => Some(StartState::NoSuitableNode),
            Kind::StartFailed => is_failing.then_some(StartState::Failing),
            Kind::Idle
            | Kind::Starting
            | Kind::Stopping
            | Kind::Updating
            | Kind::AtMaximum
            | Kind::NoRoom => None,
        }
    }
}
