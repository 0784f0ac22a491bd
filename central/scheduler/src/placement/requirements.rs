//! Expresses a model's settings and demand as numbers of replicas within sets of regions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wire::regions::{Site, SiteSet};

use super::{ClassLoad, ModelState, PlacementProblem, REPLICA_COST, RegionState};
use crate::conditions::round;

/// Replicas are added until they are used no more than this.
pub(super) const TARGET_UTILIZATION: f64 = 0.8;
/// Other models may take a model's spare replicas until the rest are used this much.
const MAX_UTILIZATION: f64 = 0.9;
/// A model counts as in use for its load time after a request, and at least this long. Otherwise two models could
/// spend most of their time replacing each other.
const MIN_IN_USE: Duration = Duration::from_secs(30);
/// A smaller load neither moves a replica nor starts one ahead of time.
const LIGHT_LOAD: f64 = 0.05;
/// A region with this share of a model's demand gets a replica, even if that is the only one.
const MAIN_SHARE: f64 = 0.8;
/// The round trip between regions for which none was measured.
const ASSUMED_RTT: Duration = Duration::from_millis(150);

/// The purpose of replicas, least important first. A start displaces only replicas of a lower priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// The one replica of an unused model without `min_replicas`.
    Standby,
    /// Shorter round trips.
    Proximity,
    /// Recent and predicted demand.
    Expected,
    /// The margin above the current load.
    Headroom,
    /// The capacity of a critical model after the loss of a region.
    Redundancy,
    /// The current load.
    InUse,
    /// The first replica of a model in use.
    FirstReplica,
    Minimum,
}

/// A number of replicas that a model should have within some regions. One replica counts towards every requirement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Requirement {
    pub(super) priority: Priority,
    pub(super) sites: SiteSet,
    /// Replicas start until there are this many.
    pub(super) start: u32,
    /// Replicas stop only while there are more than this many.
    pub(super) keep: u32,
}

impl Requirement {
    const fn exactly(priority: Priority, sites: SiteSet, count: u32) -> Self {
        Self { priority, sites, start: count, keep: count }
    }
}

impl PlacementProblem<'_> {
    /// The reason why a model could not start even if every GPU were free.
    pub fn lasting_obstacle(&self, model: &ModelState<'_>) -> Option<super::ShortageCause> {
        let mut cause = super::ShortageCause::NoRegion;
        for region in self.regions.iter().filter(|region| model.profile.may_run_in(region.name)) {
            let gpus = fleet::GpuAllocator::new(&region.fleet.inventory, region.fleet.mode);
            if gpus.gpus_needed(model.profile).is_some() {
                return None;
            }
            cause = super::ShortageCause::NoSuitableNode;
        }
        Some(cause)
    }

    pub(super) fn allowed_sites(&self, model: &ModelState<'_>) -> SiteSet {
        self.regions
            .iter()
            .filter(|region| model.profile.may_run_in(region.name))
            .map(|region| region.site)
            .collect()
    }

    pub(super) fn requirements(&self, model: &ModelState<'_>) -> Vec<Requirement> {
        let allowed = self.allowed_sites(model);
        let controls = &model.profile.controls;
        let mut all = vec![match controls.min_replicas {
            Some(count) => Requirement::exactly(Priority::Minimum, allowed, count.into()),
            None => Requirement::exactly(Priority::Standby, allowed, 1),
        }];
        for (name, bounds) in &controls.per_region {
            let site: SiteSet =
                self.regions.iter().filter(|region| region.name == name).map(|region| region.site).collect();
            all.push(Requirement::exactly(Priority::Minimum, site & allowed, bounds.min_replicas.into()));
        }
        if model.profile.critical && controls.min_replicas != Some(0) {
            all.extend(redundancy(allowed, 1));
        }
        let classes = model
            .loads
            .iter()
            .map(|class| class.allowed)
            .chain(model.forecasts.iter().map(|demand| demand.allowed));
        let mut groups: BTreeSet<_> = classes.map(|sites| sites & allowed).collect();
        // Residencies that overlap also need enough replicas together.
        groups.extend(groups.iter().copied().reduce(|union, sites| union | sites));
        for sites in groups {
            self.require_capacity(model, sites, allowed, &mut all);
        }
        self.require_proximity(model, allowed, &mut all);
        all.retain(|requirement| requirement.keep > 0);
        all
    }

    /// The cost of serving `load` from `origin` with a replica in `region`, as a delay in seconds.
    pub(super) fn serving_cost(&self, origin: Site, load: f64, region: &RegionState<'_>) -> f64 {
        let assumed = if origin == region.site { Duration::ZERO } else { ASSUMED_RTT };
        let rtt = self.rtts.get(&(origin, region.site)).unwrap_or(&assumed);
        rtt.as_secs_f64() * load.clamp(LIGHT_LOAD, 1.0)
            + REPLICA_COST.as_secs_f64() * f64::from(region.fleet.cost_percent) / 100.0
    }

    /// Adds the requirements of the demand that only `sites` may serve.
    fn require_capacity(
        &self,
        model: &ModelState<'_>,
        sites: SiteSet,
        allowed: SiteSet,
        all: &mut Vec<Requirement>,
    ) {
        let is_confined = |class: SiteSet| {
            let usable = class & allowed;
            (usable - sites).is_empty() && usable.is_empty() == sites.is_empty()
        };
        let classes = || model.loads.iter().filter(|class| is_confined(class.allowed));
        let forecasts = model.forecasts.iter().filter(|demand| is_confined(demand.allowed));
        let predicted =
            forecasts.map(|demand| f64::from(demand.rate)).sum::<f64>() / f64::from(model.peak.max(1));
        if predicted >= LIGHT_LOAD {
            all.push(Requirement::exactly(
                Priority::Expected,
                sites,
                replicas_for(predicted / MAX_UTILIZATION),
            ));
        }
        let Some(idle) = classes().map(|class| class.idle).min() else { return };
        let current: f64 = classes().map(|class| class.current).sum();
        let recent: f64 = classes().map(|class| class.recent).sum();
        let keep = replicas_for(recent / TARGET_UTILIZATION);
        all.push(Requirement { priority: Priority::Expected, sites, start: 0, keep });
        if idle < MIN_IN_USE || idle < self.load_time(model) {
            all.push(Requirement::exactly(Priority::FirstReplica, sites, 1));
            all.push(Requirement::exactly(Priority::InUse, sites, replicas_for(current / MAX_UTILIZATION)));
            all.push(Requirement::exactly(
                Priority::Headroom,
                sites,
                replicas_for(current / TARGET_UTILIZATION),
            ));
        }
        if model.profile.critical {
            all.extend(redundancy(sites, replicas_for(recent)));
        }
    }

    /// Adds replicas in the best region of each origin whose load fills half of one. Lighter demand is served remotely.
    fn require_proximity(&self, model: &ModelState<'_>, allowed: SiteSet, all: &mut Vec<Requirement>) {
        let total: f64 = model.loads.iter().map(|class| class.current).sum();
        if total < LIGHT_LOAD {
            return;
        }
        let mut homes = BTreeMap::<Site, (f64, f64)>::new();
        for ClassLoad { allowed: sites, current, recent, origins, .. } in &model.loads {
            for (origin, share) in origins {
                let regions = self.regions.iter().filter(|region| (*sites & allowed).contains(region.site));
                let costs =
                    regions.map(|region| (self.serving_cost(*origin, recent * share, region), region.site));
                let Some((_, home)) = costs.min_by(|a, b| a.0.total_cmp(&b.0)) else { continue };
                let loads = homes.entry(home).or_default();
                loads.0 += current * share;
                loads.1 += recent * share;
            }
        }
        for (home, (current, recent)) in homes {
            let start = round(current).max((current >= MAIN_SHARE * total).into());
            let keep = round(recent + 0.2).max(start);
            all.push(Requirement { priority: Priority::Proximity, sites: SiteSet::only(home), start, keep });
        }
    }

    /// The longest load time that a region has measured, or else the configured one.
    fn load_time(&self, model: &ModelState<'_>) -> Duration {
        let measured = self.regions.iter().filter_map(|region| region.fleet.models.get(model.name)?.load_s);
        Duration::from_secs(measured.max().unwrap_or(model.profile.load_s).into())
    }
}

/// Requires `count` replicas within `sites`, also after the loss of any one of several.
fn redundancy(sites: SiteSet, count: u32) -> impl Iterator<Item = Requirement> {
    let remaining =
        sites.iter().map(move |lost| if sites.len() > 1 { sites - SiteSet::only(lost) } else { sites });
    remaining.map(move |sites| Requirement::exactly(Priority::Redundancy, sites, count))
}

fn replicas_for(load: f64) -> u32 {
    round(load.ceil()).max(1)
}
