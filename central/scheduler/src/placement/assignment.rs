//! Changes the published counts as little as the requirements allow.
//!
//! A new replica takes free GPUs if any allowed region has them, then those of less important replicas, and last those of
//! a failing node. A replica that no requirement needs stops once the others are ready.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use fleet::{GpuAllocator, start_order, stop_order};
use wire::regions::{FleetModel, GpuAllocation, PlacedReplica, ReplicaStage, SiteSet};

use super::demand::IDLE_TIMEOUT;
use super::requirements::{Priority, Requirement};
use super::{ModelPlacement, PlacementProblem, Shortage, ShortageCause};

/// The load of a model is known after its requests have been observed for this long.
const MEASURING_TIME: Duration = Duration::from_secs(75);

/// Decides the counts of every model, in the problem's order.
pub fn plan(problem: &PlacementProblem<'_>) -> Vec<ModelPlacement> {
    let mut assignment = Assignment::new(problem);
    let models = 0..problem.models.len();
    models.clone().for_each(|model| assignment.enforce_maximums(model));
    assignment.meet_requirements(|priority| priority >= Priority::Headroom);
    assignment.make_room_for_versions();
    assignment.meet_requirements(|priority| priority < Priority::Headroom);
    models.map(|model| assignment.finish(model)).collect()
}

/// The replicas of all models and their GPUs, while a plan is made.
struct Assignment<'a> {
    problem: &'a PlacementProblem<'a>,
    /// By region.
    gpus: Vec<GpuAllocator<'a>>,
    models: Vec<ModelAssignment>,
    /// The models and regions in which a replica of a new version is due to start.
    outdated: Vec<(usize, usize)>,
}

struct ModelAssignment {
    requirements: Vec<Requirement>,
    /// By region. The last replica is the one that the region would stop first.
    replicas: Vec<Vec<GpuAllocation>>,
    /// The ready replicas that each region has reported.
    ready: Vec<usize>,
    /// The regions that have yet to stop a replica. A higher count there would cancel that stop, and free no GPUs.
    stopping: SiteSet,
    shortage: Option<Shortage>,
}

impl ModelAssignment {
    fn is_starting(&self) -> bool {
        self.replicas.iter().zip(&self.ready).any(|(replicas, ready)| replicas.len() > *ready)
    }
}

/// The harm of stopping a replica: the priority that needs it, and then how recently its model was used.
type StopCost = (Option<Priority>, Reverse<Duration>);

impl<'a> Assignment<'a> {
    fn new(problem: &'a PlacementProblem<'a>) -> Self {
        let regions = &problem.regions;
        let models = problem.models.iter().map(|model| ModelAssignment {
            requirements: problem.requirements(model),
            replicas: vec![Vec::new(); regions.len()],
            ready: vec![0; regions.len()],
            stopping: SiteSet::NONE,
            shortage: None,
        });
        let gpus = regions.iter().map(|region| GpuAllocator::new(&region.fleet.inventory, region.fleet.mode));
        let mut assignment =
            Self { problem, gpus: gpus.collect(), models: models.collect(), outdated: Vec::new() };
        (0..regions.len()).for_each(|region| assignment.adopt_goal(region));
        assignment
    }

    /// Adds the replicas of a region's goal. Those that have not started and cannot start are left out.
    fn adopt_goal(&mut self, region: usize) {
        let problem = self.problem;
        let state = &problem.regions[region];
        let mut live = BTreeMap::<_, Vec<_>>::new();
        for replica in state.fleet.replicas.iter().filter(|replica| replica.stage != ReplicaStage::Draining) {
            live.entry(&replica.model).or_default().push(replica);
        }
        for allocation in state.fleet.failed_stops.iter().filter_map(|name| state.fleet.allocations.get(name))
        {
            self.gpus[region].take(allocation);
        }
        let mut pending = Vec::new();
        for (index, model) in problem.models.iter().enumerate() {
            let goal = usize::from(state.goal.get(model.name).copied().unwrap_or(0));
            let replicas = live.remove(model.name).unwrap_or_default();
            pending.extend((replicas.len() < goal).then_some((index, goal)));
            if !replicas.is_empty() {
                self.adopt_replicas(index, region, replicas, goal);
            }
        }
        pending.sort_by_key(|(model, _)| start_order(problem.models[*model].profile));
        for (model, goal) in pending {
            while self.models[model].replicas[region].len() < goal
                && !self.is_backing_off(model, region)
                && let Some(allocation) = self.find(model, region, false)
            {
                self.push(model, region, allocation);
            }
        }
    }

    fn adopt_replicas(
        &mut self,
        model: usize,
        region: usize,
        mut replicas: Vec<&PlacedReplica>,
        goal: usize,
    ) {
        let problem = self.problem;
        let state = &problem.regions[region];
        let profile = problem.models[model].profile;
        replicas.sort_by_key(|replica| stop_order(replica, &profile.version));
        self.models[model].ready[region] =
            replicas.iter().filter(|replica| replica.stage == ReplicaStage::Ready).count();
        if replicas.len() == goal
            && replicas.iter().any(|replica| replica.version != profile.version)
            && self.starts(model, region).is_none_or(|starts| starts.failure.is_none())
        {
            self.outdated.push((model, region));
        }
        let observed = problem.at.since(state.observed_since);
        if observed < IDLE_TIMEOUT && profile.may_run_in(state.name) {
            let keep = replicas.iter().map(|replica| u32::from(replica.since < state.observed_since)).sum();
            let is_unmeasured = observed < MEASURING_TIME && !problem.models[model].loads.is_empty();
            let priority = if is_unmeasured { Priority::InUse } else { Priority::Expected };
            let sites = SiteSet::only(state.site);
            self.models[model].requirements.push(Requirement { priority, sites, start: 0, keep });
        }
        for (position, replica) in replicas.into_iter().rev().enumerate() {
            let reported = state.fleet.allocations.get(&replica.name).cloned();
            let allocation = reported.or_else(|| self.find(model, region, true)).unwrap_or_default();
            if position < goal {
                self.push(model, region, allocation);
            } else if goal > 0
                && position == goal
                && replica.version != profile.version
                && self.models[model].ready[region] <= goal
            {
                // This replica runs until its successor is ready.
                self.gpus[region].take(&allocation);
            } else {
                self.models[model].stopping.insert(state.site);
            }
        }
    }

    fn enforce_maximums(&mut self, model: usize) {
        for region in 0..self.gpus.len() {
            while self
                .regional_maximum(model, region)
                .is_some_and(|most| self.models[model].replicas[region].len() > most)
            {
                self.pop(model, region);
            }
        }
        while self.room_below_maximum(model).is_none()
            && let Some((_, region)) =
                self.least_needed(model, self.problem.allowed_sites(&self.problem.models[model]))
        {
            self.pop(model, region);
        }
    }

    /// Adds one replica at a time. Within a priority, the narrowest requirement with the fewest replicas is next.
    fn meet_requirements(&mut self, is_due: fn(Priority) -> bool) {
        let problem = self.problem;
        let turn = |assignment: &Self, model: usize, index: usize| {
            let Requirement { priority, sites, start, .. } = assignment.models[model].requirements[index];
            let count = assignment.count(model, sites);
            (is_due(priority) && count < start).then(|| {
                (
                    priority,
                    Reverse((sites.len(), count, start_order(problem.models[model].profile), model, index)),
                )
            })
        };
        let mut turns = BinaryHeap::new();
        for (model, state) in self.models.iter().enumerate() {
            turns.extend((0..state.requirements.len()).filter_map(|index| turn(self, model, index)));
        }
        while let Some((priority, Reverse((.., model, index)))) = turns.pop() {
            let requirement = self.models[model].requirements[index];
            let replicas = requirement.start.saturating_sub(self.count(model, requirement.sites));
            // Replicas move one at a time, and never at the cost of a start in progress.
            if replicas == 0 || (priority == Priority::Proximity && self.is_changing(model)) {
                continue;
            }
            match self.add_replica(model, requirement) {
                Ok(()) => turns.extend(turn(self, model, index)),
                Err(_) if matches!(priority, Priority::Proximity | Priority::Expected) => {}
                Err(cause) => {
                    let is_needed = priority > Priority::Headroom;
                    self.models[model].shortage.get_or_insert(Shortage { replicas, cause, is_needed });
                }
            }
        }
    }

    /// Keeps GPUs free for one replica of each new version, so that it starts before an old one stops.
    fn make_room_for_versions(&mut self) {
        for (model, region) in std::mem::take(&mut self.outdated) {
            let Some(need) = self.need(model, region) else { continue };
            let room = self
                .find(model, region, false)
                .or_else(|| Some(self.displace(model, &[region], need.min(Priority::Headroom), false)?.1));
            if let Some(allocation) = room {
                self.gpus[region].take(&allocation);
            }
        }
    }

    /// Whether the models with several replicas have more than half of a region's allocated GPUs.
    fn is_dominated(&self, region: usize) -> bool {
        let gpus = |model: usize| {
            self.models[model].replicas[region].iter().map(|replica| replica.gpus.len()).sum::<usize>()
        };
        let models = 0..self.models.len();
        let scaled: usize =
            models.clone().filter(|model| self.count(*model, SiteSet::ALL) > 1).map(gpus).sum();
        2 * scaled > models.map(gpus).sum()
    }

    /// Whether a model has a replica that is starting or about to stop.
    fn is_changing(&self, model: usize) -> bool {
        self.models[model].is_starting() || matches!(self.least_needed(model, SiteSet::ALL), Some((None, _)))
    }

    fn add_replica(&mut self, model: usize, requirement: Requirement) -> Result<(), ShortageCause> {
        let mut regions = self.candidate_regions(model, requirement.sites)?;
        let is_at_maximum = self.room_below_maximum(model) == Some(0);
        if is_at_maximum {
            regions.retain(|region| self.can_move(model, *region, requirement));
            if regions.is_empty() {
                return Err(ShortageCause::AtMaximum);
            }
        }
        let find = |assignment: &Self, is_last_resort: bool| {
            regions
                .iter()
                .find_map(|region| Some((*region, assignment.find(model, *region, is_last_resort)?)))
        };
        let (region, allocation) = find(self, false)
            .or_else(|| self.displace(model, &regions, requirement.priority, false))
            .or_else(|| find(self, true))
            .or_else(|| self.displace(model, &regions, requirement.priority, true))
            .ok_or(ShortageCause::NoRoom)?;
        self.push(model, region, allocation);
        self.enforce_maximums(model);
        Ok(())
    }

    /// The regions among `sites` where a model may get another replica, best first.
    fn candidate_regions(&self, model: usize, sites: SiteSet) -> Result<Vec<usize>, ShortageCause> {
        let mut cause = ShortageCause::NoRegion;
        let mut ranked = Vec::new();
        for region in
            self.regions_in(sites).filter(|region| !self.problem.regions[*region].fleet.inventory.is_empty())
        {
            if self.gpus[region].gpus_needed(self.problem.models[model].profile).is_none() {
                cause = cause.max(ShortageCause::NoSuitableNode);
            } else if self.models[model].replicas[region].len()
                >= self.regional_maximum(model, region).unwrap_or(usize::MAX)
            {
                cause = cause.max(ShortageCause::AtMaximum);
            } else if self.is_backing_off(model, region) {
                cause = cause.max(ShortageCause::StartFailed);
            } else if self.models[model].stopping.contains(self.problem.regions[region].site) {
                cause = ShortageCause::NoRoom;
            } else {
                let is_failing = self.starts(model, region).is_some_and(|starts| starts.failing);
                let cost_percent = self.problem.regions[region].fleet.cost_percent;
                ranked.push((is_failing, self.distance(model, region), cost_percent, region));
            }
        }
        ranked.sort_unstable();
        if ranked.is_empty() {
            Err(cause)
        } else {
            Ok(ranked.into_iter().map(|(.., region)| region).collect())
        }
    }

    /// The mean cost of serving a model's demand from a region. Origins that have their own replicas count less.
    fn distance(&self, model: usize, region: usize) -> Duration {
        let mut cost = 0.0;
        let mut weights = 0.0;
        for class in &self.problem.models[model].loads {
            for (origin, share) in &class.origins {
                let local = f64::from(self.count(model, SiteSet::only(*origin)));
                let weight = (class.current * share - local).max(0.01 * share);
                cost +=
                    weight * self.problem.serving_cost(*origin, class.current, &self.problem.regions[region]);
                weights += weight;
            }
        }
        Duration::try_from_secs_f64(cost / weights).unwrap_or_default()
    }

    /// Whether a model at its maximum may give up a replica elsewhere for one in `region`.
    fn can_move(&mut self, model: usize, region: usize, requirement: Requirement) -> bool {
        let others = self.problem.allowed_sites(&self.problem.models[model]) - requirement.sites;
        self.push(model, region, GpuAllocation::default());
        let spare = self.least_needed(model, others);
        self.pop(model, region);
        requirement.priority >= Priority::InUse
            && spare.is_some_and(|(need, _)| need < Some(requirement.priority))
    }

    /// Stops replicas below `priority` in the region where that does the least harm, and returns the room that results.
    fn displace(
        &mut self,
        model: usize,
        regions: &[usize],
        priority: Priority,
        is_last_resort: bool,
    ) -> Option<(usize, GpuAllocation)> {
        if priority == Priority::Standby || (is_last_resort && priority < Priority::InUse) {
            return None;
        }
        let options = regions
            .iter()
            .filter_map(|region| Some((self.victims(model, *region, priority, is_last_resort)?, *region)));
        let (victims, region) =
            options.min_by_key(|(victims, _)| victims.iter().map(|(cost, _)| *cost).max())?;
        for (_, victim) in victims {
            self.pop(victim, region);
            self.models[victim].stopping.insert(self.problem.regions[region].site);
        }
        Some((region, self.find(model, region, is_last_resort)?))
    }

    /// The models that must each lose a replica so that one of `model` fits a region. Nothing is changed.
    fn victims(
        &mut self,
        model: usize,
        region: usize,
        priority: Priority,
        is_last_resort: bool,
    ) -> Option<Vec<(StopCost, usize)>> {
        // Busy models cannot keep others from running at all, nor can many rare models take all their GPUs.
        let is_limited = priority == Priority::FirstReplica && !self.is_dominated(region);
        let priority = if is_limited { Priority::InUse } else { priority };
        let candidate = |assignment: &Self, other: usize| {
            let state = &assignment.models[other];
            state.replicas[region].last().filter(|_| other != model)?;
            let need = assignment.need_now(other, region);
            (need < Some(priority))
                .then_some(Reverse(((need, Reverse(assignment.problem.models[other].idle)), other)))
        };
        let mut candidates: BinaryHeap<_> =
            (0..self.models.len()).filter_map(|other| candidate(self, other)).collect();
        let fits = |assignment: &Self| assignment.find(model, region, is_last_resort).is_some();
        let mut removed = Vec::new();
        while !fits(self)
            && let Some(Reverse((cost, other))) = candidates.pop()
        {
            removed.push((cost, other, self.pop(other, region)));
            candidates.extend(candidate(self, other));
        }
        let has_room = fits(self);
        // Replicas whose GPUs are not needed after all stay, unless their region would stop them before a victim.
        let mut victims: Vec<(StopCost, usize, GpuAllocation)> = Vec::new();
        for (cost, other, allocation) in removed.into_iter().rev() {
            self.push(other, region, allocation);
            if has_room && (victims.iter().any(|victim| victim.1 == other) || !fits(self)) {
                victims.push((cost, other, self.pop(other, region)));
            }
        }
        let chosen = victims.iter().map(|(cost, other, _)| (*cost, *other)).collect();
        victims.into_iter().for_each(|(_, other, allocation)| self.push(other, region, allocation));
        has_room.then_some(chosen)
    }

    /// Removes the replicas that nothing needs, and returns the result.
    fn finish(&mut self, model: usize) -> ModelPlacement {
        let counts_of = |state: &ModelAssignment| -> Vec<u16> {
            state.replicas.iter().map(|replicas| u16::try_from(replicas.len()).unwrap_or(u16::MAX)).collect()
        };
        let mut counts = counts_of(&self.models[model]);
        while let Some((None, region)) = self.least_needed(model, SiteSet::ALL) {
            self.pop(model, region);
        }
        let state = &self.models[model];
        let settled = counts_of(state);
        for ((count, settled), ready) in counts.iter_mut().zip(&settled).zip(&state.ready) {
            let serving = if state.is_starting() { u16::try_from(*ready).unwrap_or(u16::MAX) } else { 0 };
            *count = serving.min(*count).max(*settled);
        }
        ModelPlacement { counts, settled, shortage: state.shortage }
    }

    /// The region among `sites` whose next replica to stop matters least, with the priority that needs that replica.
    fn least_needed(&self, model: usize, sites: SiteSet) -> Option<(Option<Priority>, usize)> {
        let state = &self.models[model];
        let needs = self
            .regions_in(sites)
            .filter(|region| !state.replicas[*region].is_empty())
            .map(|region| (self.need(model, region), region));
        let tiebreak = |region: usize| {
            let is_ready = state.replicas[region].len() <= state.ready[region];
            (
                is_ready,
                Reverse((self.distance(model, region), self.problem.regions[region].fleet.cost_percent)),
            )
        };
        needs.min_by(|a, b| a.0.cmp(&b.0).then_with(|| tiebreak(a.1).cmp(&tiebreak(b.1))))
    }

    /// The highest priority that needs the next replica that a model would stop in a region.
    fn need(&self, model: usize, region: usize) -> Option<Priority> {
        self.need_among(model, region, |sites| self.count(model, sites))
    }

    /// As [`Self::need`], but a ready replica is not replaced by one that is still starting.
    fn need_now(&self, model: usize, region: usize) -> Option<Priority> {
        let state = &self.models[model];
        if state.replicas[region].len() > state.ready[region] {
            return self.need(model, region);
        }
        self.need_among(model, region, |sites| {
            let ready: usize =
                self.regions_in(sites).map(|other| state.replicas[other].len().min(state.ready[other])).sum();
            u32::try_from(ready).unwrap_or(u32::MAX)
        })
    }

    fn need_among(&self, model: usize, region: usize, count: impl Fn(SiteSet) -> u32) -> Option<Priority> {
        let state = &self.problem.regions[region];
        let is_allowed = self.problem.models[model].profile.may_run_in(state.name);
        let needing = self.models[model].requirements.iter().filter(|requirement| {
            if is_allowed {
                requirement.sites.contains(state.site) && count(requirement.sites) <= requirement.keep
            } else {
                // A model that fits in none of its regions stays where it is.
                requirement.start > 0 && count(self.problem.allowed_sites(&self.problem.models[model])) == 0
            }
        });
        needing.map(|requirement| requirement.priority).max()
    }

    /// The replicas that `max_replicas` still allows; `None` if the model has too many.
    fn room_below_maximum(&self, model: usize) -> Option<u32> {
        let state = &self.problem.models[model];
        let Some(most) = state.profile.controls.max_replicas else { return Some(u32::MAX) };
        u32::from(most).checked_sub(self.count(model, self.problem.allowed_sites(state)))
    }

    fn regional_maximum(&self, model: usize, region: usize) -> Option<usize> {
        let bounds =
            self.problem.models[model].profile.controls.per_region.get(self.problem.regions[region].name)?;
        bounds.max_replicas.map(usize::from)
    }

    /// Whether a failing model must wait. It gets the GPUs for one start at a time, and none during its backoff.
    fn is_backing_off(&self, model: usize, region: usize) -> bool {
        let state = &self.models[model];
        let is_starting = state.replicas[region].len() > state.ready[region];
        self.starts(model, region).is_some_and(|starts| starts.failing && (starts.backing_off || is_starting))
    }

    fn starts(&self, model: usize, region: usize) -> Option<&FleetModel> {
        self.problem.regions[region].fleet.models.get(self.problem.models[model].name)
    }

    fn regions_in(&self, sites: SiteSet) -> impl Iterator<Item = usize> {
        (0..self.gpus.len()).filter(move |region| sites.contains(self.problem.regions[*region].site))
    }

    fn count(&self, model: usize, sites: SiteSet) -> u32 {
        let count: usize =
            self.regions_in(sites).map(|region| self.models[model].replicas[region].len()).sum();
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// Finds free GPUs. Only a last resort uses failing nodes.
    fn find(&self, model: usize, region: usize, is_last_resort: bool) -> Option<GpuAllocation> {
        self.gpus[region]
            .find(self.problem.models[model].profile, |node| (is_last_resort || !node.failing).then_some(()))
    }

    fn push(&mut self, model: usize, region: usize, allocation: GpuAllocation) {
        self.gpus[region].take(&allocation);
        self.models[model].replicas[region].push(allocation);
    }

    fn pop(&mut self, model: usize, region: usize) -> GpuAllocation {
        let allocation = self.models[model].replicas[region].pop().unwrap_or_default();
        self.gpus[region].release(&allocation);
        allocation
    }
}
