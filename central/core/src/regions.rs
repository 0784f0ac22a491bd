//! The replicated state of regions: the traffic plan, operators' orders and latches, and replica placement.
//!
//! The leader alone runs `scheduler`, and log entries carry the results. Each result names the state that it was
//! computed from, so that a former leader's result cannot replace a newer one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Name, RegionName, Stamp, WallMs};
use scheduler::{RoutingPlan, SiteOrders};
use serde::{Deserialize, Serialize};
use wire::catalog::{Catalog, LatchAlarm};
use wire::regions::{IdMap, Latch, OrderKind, PlanMetadata, Site, SiteName, SiteSet, TrafficTable};

use crate::catalog::rename::RegionRename;

/// The replicated steering and placement state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionsState {
    /// Log position of the last change.
    pub stamp: Stamp,
    /// Time of the last change.
    pub at: WallMs,
    /// The IDs of sites, pools and classes.
    pub ids: IdMap,
    /// Traffic weights, and the regions that are down.
    pub plan: Arc<RoutingPlan>,
    /// Drains and shifts.
    pub orders: SiteOrders,
    /// Targets that are out of service until an operator returns them, with the first cause and its time.
    pub latches: BTreeMap<Latch, (LatchCause, WallMs)>,
    pub(crate) returns: BTreeMap<Site, Stamp>,
    pub placement: PlacementState,
}

/// The reason for a latch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LatchCause {
    /// An operator set it.
    Operator,
    /// A replica kept failing for its model's `latch_after_s`.
    Failing,
    /// An alarm listed in the model's `latch_on`.
    Alarm(LatchAlarm),
}

impl LatchCause {
    /// The name in the API and logs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Failing => "latch_after_s",
            Self::Alarm(alarm) => alarm.as_str(),
        }
    }
}

/// The desired placement of replicas and the rollout towards it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementState {
    /// Incremented with each change of the goals.
    pub revision: u64,
    /// Whether the leader applies worthwhile placements automatically.
    pub auto: bool,
    /// The current goals of the drivers.
    pub goals: BTreeMap<RegionName, PlacementGoal>,
    /// The regions that the last rollout covers.
    pub regions: BTreeSet<RegionName>,
    /// The remaining waves. Each starts when the current goals are met.
    pub waves: VecDeque<Vec<RolloutMove>>,
}

/// The replicas that one region should run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PlacementGoal {
    /// The edge whose driver runs them.
    pub edge: Name,
    /// Replica counts by model, without zeros.
    pub replicas: BTreeMap<ModelName, u16>,
}

/// The start or stop of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RolloutMove {
    /// `true` starts a replica, `false` stops one.
    pub starts: bool,
    pub model: ModelName,
    pub region: RegionName,
}

/// The steps from the running replicas to a target placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Rollout {
    /// The [`PlacementState::revision`] that it was planned against.
    pub base: u64,
    /// The replicas that were running then, in the regions that it covers.
    pub from: BTreeMap<RegionName, PlacementGoal>,
    /// Groups of moves, executed in order.
    pub waves: Vec<Vec<RolloutMove>>,
}

/// A change of steering or placement. New variants go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SteerCommand {
    /// Sets a traffic plan that was computed from the state at this stamp.
    Plan(Stamp, Arc<RoutingPlan>),
    /// Moves traffic away from a site.
    Order {
        site: SiteName,
        kind: OrderKind,
        /// Duration of the order; one hour by default.
        span: Option<Duration>,
        /// Applies the order even if some calls then have no site left.
        force: bool,
    },
    /// Lifts a site's order and latches, or only the latches of one model there.
    Return(SiteName, Option<ModelName>),
    /// Takes a target out of service until it is returned.
    Latch(Latch, LatchCause),
    /// Starts a rollout, replacing any in progress.
    Place(Rollout),
    /// The goals of this revision are met.
    NextWave(u64),
    /// Turns automatic placement on or off.
    Auto(bool),
}

impl RegionsState {
    /// The plan for the edges of a region.
    pub fn table(&self, region: &RegionName) -> TrafficTable {
        let rows =
            self.ids.region(region).and_then(|site| self.plan.rows.get(&site)).cloned().unwrap_or_default();
        TrafficTable {
            stamp: self.stamp,
            at: self.at,
            rows,
            down: self.plan.down,
            orders: self.orders.in_force(self.at),
        }
    }

    /// The metadata that an edge receives with its plan.
    pub fn notice(&self, edge: &Name, region: &RegionName) -> PlanMetadata {
        let goal = self.placement.goals.get(region).filter(|goal| goal.edge == *edge);
        PlanMetadata {
            ids: self.ids.clone(),
            latches: self.latches.keys().cloned().collect(),
            returns: self.returns.clone(),
            contexts: Default::default(),
            starts: Default::default(),
            desired_replicas: goal.map(|goal| goal.replicas.clone()).unwrap_or_default(),
        }
    }

    /// Describes some calls for which `site` is the last one that is not down, latched or under an order.
    fn stranded_calls(&self, catalog: &Catalog, site: Site, at: WallMs) -> Option<String> {
        let ordered: SiteSet = self
            .orders
            .in_force(at)
            .iter()
            .filter(|(_, order)| at < order.end())
            .map(|(site, _)| *site)
            .collect();
        let residencies = catalog.residencies();
        let (model, residency) = catalog
            .models
            .values()
            .flat_map(|model| residencies.iter().map(move |residency| (model, residency)))
            .find(|(model, residency)| {
                let regions = model
                    .replicas
                    .iter()
                    .filter(|replica| residency.allows(&replica.region))
                    .filter(|replica| {
                        !self.is_latched(
                            &model.name,
                            &SiteName::Region(replica.region.clone()),
                            Some(&replica.name),
                        )
                    })
                    .filter_map(|replica| self.ids.region(&replica.region));
                let provider = model
                    .provider
                    .as_ref()
                    .and_then(|name| catalog.providers.get(name))
                    .filter(|provider| residency.allows(&provider.region))
                    .filter(|provider| {
                        !self.is_latched(&model.name, &SiteName::Provider(provider.name.clone()), None)
                    });
                regions
                    .chain(provider.and_then(|provider| self.ids.provider(&provider.name)))
                    .collect::<SiteSet>()
                    - ordered
                    - self.plan.down
                    == SiteSet::only(site)
            })?;
        let bound =
            residency.regions().map(|_| format!(" that are bound to {residency}")).unwrap_or_default();
        Some(format!("calls for {}{bound}", model.name))
    }

    fn site(&self, name: &SiteName) -> Result<Site, String> {
        self.ids.site(name).ok_or_else(|| {
            let known: Vec<_> = self.ids.sites().map(|(name, _)| name.to_string()).collect();
            format!("there is no {name}; the known sites are {}", known.join(", "))
        })
    }

    /// A copy with IDs assigned to new sites, pools and classes, and without entries for removed ones.
    pub(crate) fn renumbered<'a>(
        &self,
        catalog: &'a Catalog,
        edges: impl Iterator<Item = &'a RegionName>,
        level: u16,
    ) -> Self {
        let mut next = self.clone();
        next.ids.reassign(catalog, edges, level);
        next.orders.retain(|site| next.ids.name(site).is_some());
        // A latch of a whole site outlasts its replicas.
        next.latches.retain(|latch, _| match latch.replica {
            Some(_) => is_served(catalog, latch),
            None => catalog.models.contains_key(&latch.model) && next.ids.site(&latch.site).is_some(),
        });
        next.placement
            .goals
            .values_mut()
            .for_each(|goal| goal.replicas.retain(|model, _| catalog.is_placed(model)));
        next.placement.waves.iter_mut().for_each(|wave| wave.retain(|one| catalog.is_placed(&one.model)));
        next
    }

    /// The region keeps its ID, its orders, its latches and its placement.
    pub(crate) fn rename(&mut self, rename: &RegionRename, stamp: Stamp) {
        self.stamp = stamp;
        self.ids.rename_region(&rename.from, &rename.to);
        for (mut latch, cause) in std::mem::take(&mut self.latches) {
            if let SiteName::Region(region) = &mut latch.site {
                rename.rewrite_name(region);
            }
            self.latches.insert(latch, cause);
        }
        let PlacementState { goals, regions, waves, .. } = &mut self.placement;
        if let Some(goal) = goals.remove(&rename.from) {
            goals.insert(rename.to.clone(), goal);
        }
        if regions.remove(&rename.from) {
            regions.insert(rename.to.clone());
        }
        waves.iter_mut().flatten().for_each(|one| rename.rewrite_name(&mut one.region));
    }

    fn is_latched(&self, model: &ModelName, site: &SiteName, replica: Option<&Name>) -> bool {
        self.latches.keys().any(|latch| {
            (&latch.model, &latch.site) == (model, site)
                && (latch.replica.is_none() || latch.replica.as_ref() == replica)
        })
    }

    pub(crate) fn steer(
        &mut self,
        steer: &SteerCommand,
        catalog: &Catalog,
        at: WallMs,
        stamp: Stamp,
    ) -> Result<(), String> {
        match steer {
            SteerCommand::Plan(base, _) if *base != self.stamp => {
                return Err("another change came first".to_owned());
            }
            SteerCommand::Plan(_, plan) => self.plan = Arc::clone(plan),
            SteerCommand::Order { site: name, kind, span, force } => {
                let site = self.site(name)?;
                if let Some(calls) = self.stranded_calls(catalog, site, at).filter(|_| !force) {
                    return Err(format!(
                        "without {name}, {calls} would have nowhere to go; nothing was changed (use --force to do it anyway)"
                    ));
                }
                self.orders.issue(site, *kind, *span, at).map_err(|long| long.to_string())?;
            }
            SteerCommand::Return(name, Some(model))
                if !self.latches.keys().any(|latch| (&latch.site, &latch.model) == (name, model)) =>
            {
                return Err(format!("nothing of {model} is latched at {name}"));
            }
            SteerCommand::Latch(latch, _) if !is_served(catalog, latch) => {
                self.site(&latch.site)?;
                return Err(format!("there is no {latch}"));
            }
            SteerCommand::Return(name, model) => {
                let site = self.site(name)?;
                self.latches.retain(|latch, _| {
                    latch.site != *name || model.as_ref().is_some_and(|model| *model != latch.model)
                });
                self.returns.insert(site, stamp);
                if model.is_none() {
                    self.orders.lift(site, at);
                }
            }
            SteerCommand::Latch(latch, cause) => {
                self.latches.entry(latch.clone()).or_insert((*cause, at));
            }
            SteerCommand::Place(Rollout { base, .. }) | SteerCommand::NextWave(base)
                if *base != self.placement.revision =>
            {
                return Err("the placement has changed since this was planned; plan again".to_owned());
            }
            SteerCommand::Place(rollout) => {
                if let Some(RolloutMove { model, region, .. }) = rollout
                    .waves
                    .iter()
                    .flatten()
                    .find(|one| !catalog.is_placed(&one.model) || !rollout.from.contains_key(&one.region))
                {
                    return Err(format!("{model} is not placed, or {region} has no driver; plan again"));
                }
                self.placement.goals.extend(rollout.from.clone());
                self.placement.regions = rollout.from.keys().cloned().collect();
                self.placement.waves = rollout.waves.clone().into();
                self.placement.advance();
            }
            SteerCommand::NextWave(_) => self.placement.advance(),
            SteerCommand::Auto(auto) => self.placement.auto = *auto,
        }
        (self.at, self.stamp) = (at, stamp);
        Ok(())
    }
}

impl PlacementState {
    fn advance(&mut self) {
        self.revision += 1;
        for RolloutMove { starts, model, region } in self.waves.pop_front().unwrap_or_default() {
            let Some(goal) = self.goals.get_mut(&region) else { continue };
            let count = goal.replicas.entry(model).or_default();
            *count = count.saturating_add_signed(if starts { 1 } else { -1 });
            goal.replicas.retain(|_, count| *count > 0);
        }
    }
}

/// Whether the target of a latch exists in `catalog`.
pub fn is_served(catalog: &Catalog, latch: &Latch) -> bool {
    catalog.models.get(&latch.model).is_some_and(|model| match &latch.site {
        SiteName::Provider(provider) => model.provider.as_ref() == Some(provider) && latch.replica.is_none(),
        SiteName::Region(region) => model.replicas.iter().any(|replica| {
            replica.region == *region && latch.replica.as_ref().is_none_or(|name| replica.includes(name))
        }),
    })
}
