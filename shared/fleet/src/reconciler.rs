//! Brings each model of a region to its desired count, independently of the others.
//!
//! All starts that fit begin together. A ready replica stops only when enough others are listed. A new version replaces
//! one replica at a time: it starts first if there is room, and otherwise takes the GPUs of an old replica, whose version
//! returns if the new one fails.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{ModelName, Mono, Name, WallMs};
use wire::catalog::{Catalog, ResourceProfile};
use wire::regions::{AllocationMode, Fleet, FleetModel, GpuAllocation, GpuNode, PlacedReplica, ReplicaStage};

use crate::allocator::gpus_on;
use crate::history::{ModelHistory, NodeHistory, StartFailures};
use crate::{GpuAllocator, ReplicaRoster, RosterEntry};

/// Before a replica stops for its own successor, central has this long to displace an idle model instead.
const ROOM_WAIT: Duration = Duration::from_secs(5);
/// The longest wait for other regions to replace their replicas first.
const TURN_WAIT: Duration = Duration::from_secs(1_800);

/// The desired state of one placed model in a region.
#[derive(Clone, Debug)]
pub struct ModelGoal<'a> {
    pub profile: &'a ResourceProfile,
    pub count: u16,
    /// The placed replicas of all regions to which edges send requests, oldest first.
    pub listed: Vec<&'a Name>,
}

/// The goal of every placed model of `catalog`.
pub fn goals<'a>(
    catalog: &'a Catalog,
    desired: &BTreeMap<ModelName, u16>,
) -> BTreeMap<&'a ModelName, ModelGoal<'a>> {
    let goals = catalog.models.values().filter_map(|model| {
        let goal = ModelGoal {
            profile: model.serving.placement.as_ref()?,
            count: desired.get(&model.name).copied().unwrap_or(0),
            listed: model
                .replicas
                .iter()
                .filter(|replica| replica.is_placed())
                .map(|replica| &replica.name)
                .collect(),
        };
        Some((&model.name, goal))
    });
    goals.collect()
}

/// The key by which models get GPUs: those bound to a GPU type first, and then the largest.
pub fn start_order(profile: &ResourceProfile) -> impl Ord + use<> {
    let controls = &profile.controls;
    let memory_gb = profile.weights_gb.saturating_add(profile.cache_gb);
    (controls.gpu_types.is_empty(), Reverse((controls.gpus.unwrap_or(1), memory_gb)))
}

/// The key by which a model's surplus replicas stop: other versions first, then unfinished starts, then the newest.
pub fn stop_order(replica: &PlacedReplica, version: &Name) -> impl Ord + use<> {
    (replica.version == *version, replica.stage == ReplicaStage::Ready, Reverse(replica.since))
}

/// Decides which replicas of a region start and stop.
///
/// The caller starts the entries that [`Self::reconcile`] returns, and reports each outcome. It stops every entry whose
/// stage becomes `Draining`, and then removes it from the roster.
#[derive(Debug)]
pub struct Reconciler {
    /// The caller saves this before it starts or stops a server.
    pub roster: ReplicaRoster,
    nodes: Vec<GpuNode>,
    mode: AllocationMode,
    first_port: u16,
    /// At most one entry for each placed model, and one for each node.
    model_history: BTreeMap<ModelName, ModelHistory>,
    node_history: BTreeMap<String, NodeHistory>,
    /// The entries of the roster whose stop has failed.
    failed_stops: BTreeSet<Name>,
}

/// The state of one call of [`Reconciler::reconcile`].
struct Round<'a> {
    /// The GPUs as they are, and as they will be when the draining replicas have stopped.
    current: GpuAllocator<'a>,
    drained: GpuAllocator<'a>,
    now: Mono,
    starts: Vec<(ModelName, Name, GpuAllocation)>,
}

impl Reconciler {
    /// Continues with the replicas of `roster`. Each new one gets the lowest unused port from `first_port` up.
    pub const fn new(
        roster: ReplicaRoster,
        nodes: Vec<GpuNode>,
        mode: AllocationMode,
        first_port: u16,
    ) -> Self {
        Self {
            roster,
            nodes,
            mode,
            first_port,
            model_history: BTreeMap::new(),
            node_history: BTreeMap::new(),
            failed_stops: BTreeSet::new(),
        }
    }

    /// Marks surplus replicas as draining, adds the replicas to start, and returns those. `new_name` makes a unique name.
    pub fn reconcile(
        &mut self,
        goals: &BTreeMap<&ModelName, ModelGoal<'_>>,
        now: Mono,
        at: WallMs,
        mut new_name: impl FnMut() -> Option<Name>,
    ) -> Vec<RosterEntry> {
        self.failed_stops.retain(|name| self.roster.get(name).is_some());
        self.update_history(goals);
        let live = self.retire_surplus(goals);
        let live_of = |model: &ModelName| live.get(model).map(Vec::as_slice).unwrap_or_default();
        let nodes = self.inventory(now);
        let mut round = self.begin_round(&nodes, now);
        let mut lacking: Vec<_> =
            goals.iter().filter(|(model, goal)| live_of(model).len() < goal.count.into()).collect();
        lacking.sort_by_key(|(model, goal)| {
            (self.failures(model).is_some_and(StartFailures::is_model_at_fault), start_order(goal.profile))
        });
        for (model, goal) in lacking {
            self.scale_up(model, goal, live_of(model), &mut round);
        }
        for (model, replicas) in &live {
            if let Some(goal) = goals.get(model) {
                self.replace_old_version(model, goal, replicas, &mut round);
            }
        }
        let entries = round.starts.into_iter().filter_map(|(model, version, allocation)| {
            let name = new_name()?;
            let stage = ReplicaStage::Starting;
            self.add(PlacedReplica { model, version, name, url: String::new(), stage, since: at }, allocation)
        });
        entries.collect()
    }

    /// Marks a starting replica as ready at `url`, after a start that took `load_time`.
    pub fn record_ready(&mut self, name: &Name, url: String, load_time: Duration, now: Mono) {
        let Some(entry) = self.roster.get(name).filter(|entry| entry.placed.stage == ReplicaStage::Starting)
        else {
            return;
        };
        entry.placed.stage = ReplicaStage::Ready;
        entry.placed.url = url;
        if let Some(history) = self.model_history.get_mut(&entry.placed.model)
            && history.profile.version == entry.placed.version
        {
            history.load_time = Some(load_time);
            history.previous_version = None;
            history.replacement_wait = None;
            let blames_nodes =
                history.failures.as_ref().is_some_and(|failures| !failures.is_model_at_fault());
            for node in history.failures.take().into_iter().flat_map(|failures| failures.nodes) {
                let node = self.node_history.entry(node).or_default();
                if blames_nodes {
                    node.is_at_fault = true;
                    node.back_off(now);
                } else {
                    node.rank_last();
                }
            }
        }
        self.node_history.remove(&entry.node);
    }

    /// Records that a replica did not start, has died or did not stop, and marks it as draining.
    pub fn record_failure(&mut self, name: &Name, message: String, now: Mono) {
        let Some(entry) = self.roster.get(name) else { return };
        match std::mem::replace(&mut entry.placed.stage, ReplicaStage::Draining) {
            ReplicaStage::Starting => match self.model_history.get_mut(&entry.placed.model) {
                Some(history) if history.profile.version == entry.placed.version => {
                    let suitable = self.nodes.iter().filter_map(|node| gpus_on(node, &history.profile));
                    let node_count = if self.mode == AllocationMode::Totals { 1 } else { suitable.count() };
                    let failures = history.record_failure(&entry.node, node_count, message, now);
                    if failures.is_model_at_fault() {
                        self.node_history
                            .retain(|name, node| node.is_at_fault || !failures.nodes.contains(name));
                    } else {
                        self.node_history.entry(entry.node.clone()).or_default().back_off(now);
                    }
                }
                Some(history) => history.previous_version = None,
                None => {}
            },
            ReplicaStage::Ready => self.node_history.entry(entry.node.clone()).or_default().rank_last(),
            ReplicaStage::Draining => {
                self.failed_stops.insert(name.clone());
                self.node_history.entry(entry.node.clone()).or_default().back_off(now);
            }
        }
    }

    /// The version of a model that is known to work, while another replaces it. The caller stores it in each new entry.
    pub fn previous_version(&self, model: &ModelName) -> Option<Name> {
        self.model_history.get(model)?.previous_version.clone()
    }

    /// The report for central. The caller may add further `problems`, each as `MODEL: text`.
    pub fn report(&self, cost_percent: u16, now: Mono) -> Fleet {
        let mut problems = Vec::new();
        let mut models = BTreeMap::new();
        for (model, history) in &self.model_history {
            let failures = history
                .failures
                .as_ref()
                .filter(|failures| history.is_wanted || failures.is_model_at_fault());
            let state = FleetModel {
                load_s: history.load_time.and_then(|time| u32::try_from(time.as_secs()).ok()),
                failure: failures.map(|failures| failures.message.clone()),
                failing: history.previous_version.is_none()
                    && failures.is_some_and(StartFailures::is_model_at_fault),
                backing_off: failures.is_some_and(|failures| now < failures.retry_at),
                lacks_room: history.lacks_room,
            };
            let no_room = history.lacks_room.then_some("no node has enough free GPUs for one more replica");
            problems.extend(
                state
                    .failure
                    .as_deref()
                    .filter(|_| history.is_wanted || state.backing_off)
                    .or(no_room)
                    .map(|why| format!("{model}: {why}")),
            );
            if state != FleetModel::default() {
                models.insert(model.clone(), state);
            }
        }
        let allocations = self.roster.entries().map(|entry| (entry.placed.name.clone(), entry.allocation()));
        Fleet {
            nodes: self.nodes.iter().map(|node| node.gpus).collect(),
            gpu_gb: self.nodes.iter().map(|node| node.gpu_gb).min().unwrap_or(0),
            cost_percent,
            replicas: self.roster.entries().map(|entry| entry.placed.clone()).collect(),
            problems,
            inventory: self.inventory(now),
            mode: self.mode,
            allocations: allocations.collect(),
            models,
            failed_stops: self.failed_stops.iter().cloned().collect(),
        }
    }

    /// Forgets removed models, and the failures of models whose settings have changed. Notes the versions that work.
    fn update_history(&mut self, goals: &BTreeMap<&ModelName, ModelGoal<'_>>) {
        self.model_history.retain(|model, _| goals.contains_key(model));
        for (model, goal) in goals {
            let history = self.model_history.entry((*model).clone()).or_insert_with(|| ModelHistory {
                previous_version: self.roster.previous_version(model),
                ..ModelHistory::new(goal.profile)
            });
            let previous_version = history.previous_version.take();
            if history.profile != *goal.profile {
                *history = ModelHistory::new(goal.profile);
            }
            history.previous_version = previous_version.filter(|version| *version != goal.profile.version);
            history.lacks_room = false;
            history.is_wanted = goal.count > 0;
        }
        for RosterEntry { placed, .. } in self.roster.entries() {
            if let Some(history) = self.model_history.get_mut(&placed.model)
                && placed.stage == ReplicaStage::Ready
                && placed.version != history.profile.version
                && history.load_time.is_none()
            {
                history.previous_version = Some(placed.version.clone());
            }
        }
    }

    /// Marks the replicas beyond each goal as draining, and returns the others.
    fn retire_surplus(
        &mut self,
        goals: &BTreeMap<&ModelName, ModelGoal<'_>>,
    ) -> BTreeMap<ModelName, Vec<RosterEntry>> {
        let mut live: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in self.roster.entries().filter(|entry| entry.placed.stage != ReplicaStage::Draining) {
            live.entry(entry.placed.model.clone()).or_default().push(entry.clone());
        }
        for (model, replicas) in &mut live {
            let previous = self.previous_version(model);
            while let Some(position) = next_surplus(replicas, goals.get(model), previous.as_ref()) {
                self.retire(&replicas.remove(position).placed.name);
            }
        }
        live
    }

    fn retire(&mut self, name: &Name) {
        if let Some(entry) = self.roster.get(name) {
            entry.placed.stage = ReplicaStage::Draining;
        }
    }

    fn begin_round<'a>(&self, nodes: &'a [GpuNode], now: Mono) -> Round<'a> {
        let mut current = GpuAllocator::new(nodes, self.mode);
        let mut drained = current.clone();
        for entry in self.roster.entries() {
            let allocation = entry.allocation();
            current.take(&allocation);
            if entry.placed.stage != ReplicaStage::Draining || self.failed_stops.contains(&entry.placed.name)
            {
                drained.take(&allocation);
            }
        }
        Round { current, drained, now, starts: Vec::new() }
    }

    fn scale_up(
        &mut self,
        model: &ModelName,
        goal: &ModelGoal<'_>,
        live: &[RosterEntry],
        round: &mut Round<'_>,
    ) {
        let Some(history) = self.model_history.get(model) else { return };
        let (version, failures) = match (&history.previous_version, &history.failures) {
            (Some(previous), Some(_)) if !history.is_replacing => (previous, None),
            (_, failures) => (&goal.profile.version, failures.as_ref()),
        };
        // A failing model gets one start at a time.
        let missing = if failures.is_some_and(StartFailures::is_model_at_fault) {
            usize::from(live.iter().all(|entry| entry.placed.stage == ReplicaStage::Ready))
        } else {
            usize::from(goal.count).saturating_sub(live.len())
        };
        if !(0..missing).all(|_| self.allocate(model, version, goal.profile, failures, round)) {
            self.record_no_room(model);
        }
    }

    fn replace_old_version(
        &mut self,
        model: &ModelName,
        goal: &ModelGoal<'_>,
        live: &[RosterEntry],
        round: &mut Round<'_>,
    ) {
        let profile = goal.profile;
        let mut old = live.iter().filter(|entry| entry.placed.version != profile.version).peekable();
        let failures = self.failures(model);
        if old.peek().is_none()
            || live.len() != usize::from(goal.count)
            || !live.iter().all(|entry| goal.is_served_by(entry))
        {
            return;
        }
        let is_worth_trying = |node: &str| failures.is_none_or(|failures| failures.is_worth_trying(node));
        let has_room = |gpus: &GpuAllocator<'_>| {
            gpus.find(profile, |node| is_worth_trying(&node.name).then_some(())).is_some()
        };
        let makes_room = |entry: &&RosterEntry| {
            let mut without = round.drained.clone();
            without.release(&entry.allocation());
            has_room(&without)
        };
        // A failure on the free GPUs may be their node's fault, but the only replica is risked only if that is proven.
        let is_sound =
            |node: &GpuNode| self.node_history.get(&node.name).is_none_or(|history| !history.is_at_fault);
        let is_spared =
            live.len() == 1 && round.drained.find(profile, |node| is_sound(node).then_some(())).is_some();
        if !is_spared
            && !has_room(&round.drained)
            && let Some(entry) = old.find(makes_room)
        {
            let Some(history) = self.model_history.get_mut(model) else { return };
            let (since, listed) = *history.replacement_wait.get_or_insert((round.now, goal.listed.len()));
            // Regions with one replica take turns in the order of the list, each after the previous one is back.
            let has_turn = live.len() > 1
                || (goal.listed.first() == Some(&&entry.placed.name) && goal.listed.len() >= listed);
            if round.now >= since + if has_turn { ROOM_WAIT } else { TURN_WAIT } {
                history.is_replacing = true;
                history.replacement_wait = None;
                self.retire(&entry.placed.name);
            }
        } else if !self.allocate(model, &profile.version, profile, failures, round) {
            self.record_no_room(model);
        }
    }

    /// Starts a replica, or reserves the GPUs of draining replicas for it. Returns whether there is room.
    fn allocate(
        &self,
        model: &ModelName,
        version: &Name,
        profile: &ResourceProfile,
        failures: Option<&StartFailures>,
        round: &mut Round<'_>,
    ) -> bool {
        let now = round.now;
        let rank = |node: &GpuNode, is_last_resort: bool| {
            let has_failed = failures.is_some_and(|failures| failures.nodes.contains(&node.name));
            let is_due = failures.is_none_or(|failures| {
                now >= failures.retry_at
                    || (self.mode != AllocationMode::Totals && failures.is_worth_trying(&node.name))
            });
            let node_failures = self.node_history.get(&node.name).map_or(0, |history| history.failures);
            (is_due && (is_last_resort || !(node.failing || has_failed)))
                .then_some((has_failed, node_failures))
        };
        let found = [false, true].into_iter().find_map(|is_last_resort| {
            let find = |gpus: &GpuAllocator<'_>| gpus.find(profile, |node| rank(node, is_last_resort));
            find(&round.current).map(|free| (free, true)).or_else(|| Some((find(&round.drained)?, false)))
        });
        let Some((allocation, is_free)) = found else { return false };
        round.current.take(&allocation);
        round.drained.take(&allocation);
        if is_free {
            round.starts.push((model.clone(), version.clone(), allocation));
        }
        true
    }

    fn add(&mut self, placed: PlacedReplica, allocation: GpuAllocation) -> Option<RosterEntry> {
        let GpuAllocation { node, gpus, shared_gb } = allocation;
        let mut used: Vec<_> = self.roster.entries().map(|entry| entry.port).collect();
        used.sort_unstable();
        let port = (self.first_port..=u16::MAX).find(|port| used.binary_search(port).is_err())?;
        let entry = RosterEntry {
            placed,
            node,
            gpus,
            port,
            pod: None,
            is_scaled: false,
            shared_gb,
            previous_version: None,
            upstream_model: None,
        };
        self.roster.0.push(entry.clone());
        Some(entry)
    }

    fn record_no_room(&mut self, model: &ModelName) {
        if let Some(history) = self.model_history.get_mut(model) {
            history.lacks_room = history.failures.is_none();
        }
    }

    fn failures(&self, model: &ModelName) -> Option<&StartFailures> {
        self.model_history.get(model)?.failures.as_ref()
    }

    /// The nodes, each with whether it is failing.
    fn inventory(&self, now: Mono) -> Vec<GpuNode> {
        let mut nodes = self.nodes.clone();
        for node in nodes.iter_mut().filter(|_| self.mode != AllocationMode::Totals) {
            node.failing =
                self.node_history.get(&node.name).is_some_and(|history| history.is_backing_off(now));
        }
        nodes
    }
}

impl ModelGoal<'_> {
    fn is_served_by(&self, entry: &RosterEntry) -> bool {
        entry.placed.stage == ReplicaStage::Ready && self.listed.contains(&&entry.placed.name)
    }
}

/// The position of the next of a model's replicas to stop. A start of the `previous` version may continue.
fn next_surplus(
    live: &[RosterEntry],
    goal: Option<&ModelGoal<'_>>,
    previous: Option<&Name>,
) -> Option<usize> {
    let Some(goal) = goal else { return live.len().checked_sub(1) };
    let version = &goal.profile.version;
    let count = usize::from(goal.count);
    let serving = live.iter().filter(|entry| goal.is_served_by(entry)).count();
    let current = live.iter().filter(|entry| entry.placed.version == *version).count();
    let is_surplus = |entry: &RosterEntry| {
        if entry.placed.version == *version {
            current > count && (serving > count || !goal.is_served_by(entry))
        } else if goal.is_served_by(entry) {
            serving > count
        } else {
            live.len() > count
                || (entry.placed.stage == ReplicaStage::Starting && Some(&entry.placed.version) != previous)
        }
    };
    let surplus = live.iter().enumerate().filter(|(_, entry)| is_surplus(entry));
    surplus.min_by_key(|(_, entry)| stop_order(&entry.placed, version)).map(|(position, _)| position)
}
