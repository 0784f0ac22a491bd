//! Injects and heals faults. Tracks all machines by name, region and kind, their baseline links, and the active faults.
//!
//! Faults may overlap. The state of a link or disk is always derived from its baseline and all active faults. A process
//! restarts when the last fault that keeps it down has healed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use runtime::Lock;

use super::{Degrade, DiskFault, EdgeEnd, Fault, FaultTarget, PartitionMode};
use crate::actors::ModelServer;
use crate::backend::Backend;
use crate::engine::{CutMode, DiskFaults, Link, Reorder};
use crate::schedule::ScheduledFault;

/// How late an overtaken datagram is at most.
const OVERTAKEN_BY: Duration = Duration::from_millis(50);
/// What a link that a fault slows lets wait.
const QUEUE: Duration = Duration::from_millis(500);

/// The role of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MachineKind {
    /// A central node.
    Central,
    /// An edge.
    Edge,
    /// A model server.
    Model,
    /// Callers.
    Callers,
    /// Operators and others outside of all regions.
    Outside,
}

/// A machine's region and role.
#[derive(Clone, Debug)]
pub struct MachineInfo {
    /// Its region; empty outside of all.
    pub region: String,
    /// What it is.
    pub kind: MachineKind,
}

/// Injects faults into machines and links. Clones share state.
#[derive(Clone, Debug)]
pub struct FaultInjector(Arc<InjectorInner>);

#[derive(Debug)]
struct InjectorInner {
    ground: Arc<dyn Backend>,
    places: BTreeMap<String, MachineInfo>,
    servers: BTreeMap<String, ModelServer>,
    disk: DiskFaults,
    state: Lock<InjectorState>,
}

#[derive(Debug, Default)]
struct InjectorState {
    links: BTreeMap<LinkEnds, Link>,
    standing: BTreeMap<usize, ActiveFault>,
    leader: Option<String>,
    /// Machines that are to be a part of the mesh later.
    absent: BTreeSet<String>,
}

/// Source and destination machine of a directed link.
type LinkEnds = (String, String);

#[derive(Debug)]
struct ActiveFault {
    fault: Fault,
    machines: Vec<String>,
    /// Links from its machines, and to them.
    out: BTreeSet<LinkEnds>,
    back: BTreeSet<LinkEnds>,
    /// Bytes that disks held when it struck.
    used: BTreeMap<String, u64>,
    /// Whether a flapping link is cut just now.
    is_cut: bool,
}

impl FaultInjector {
    /// A field without a fault. `disk` is what disks of nodes are like.
    pub fn new(
        ground: &Arc<dyn Backend>,
        places: BTreeMap<String, MachineInfo>,
        servers: BTreeMap<String, ModelServer>,
        disk: DiskFaults,
    ) -> Self {
        let ground = Arc::clone(ground);
        let field = Self(Arc::new(InjectorInner { ground, places, servers, disk, state: Lock::default() }));
        for name in field.0.places.keys() {
            field.remake_disk(name);
        }
        field
    }

    /// What lies under it.
    pub fn ground(&self) -> &dyn Backend {
        &*self.0.ground
    }

    /// All machines by name.
    pub fn places(&self) -> &BTreeMap<String, MachineInfo> {
        &self.0.places
    }

    /// The names of all machines of a kind, without those that are absent.
    pub fn names(&self, kind: MachineKind) -> Vec<String> {
        let state = self.0.state.lock();
        let names = self.0.places.iter().filter(|(_, place)| place.kind == kind).map(|(name, _)| name);
        names.filter(|name| !state.absent.contains(*name)).cloned().collect()
    }

    /// Says that machines are to be a part of the mesh later, or, with none, not at all.
    pub fn set_absent(&self, names: BTreeSet<String>) {
        self.0.state.lock().absent = names;
    }

    /// Whether the machine is no part of the mesh yet.
    pub fn is_absent(&self, name: &str) -> bool {
        self.0.state.lock().absent.contains(name)
    }

    /// Starts a machine that was absent.
    pub fn appear(&self, name: &str) {
        let was_absent = self.0.state.lock().absent.remove(name);
        if was_absent && !self.is_down(name) {
            self.start(name);
        }
    }

    /// Sets what the link from one machine to another is like without a fault.
    pub fn set_link(&self, from: &str, to: &str, link: Link) {
        let pair = (from.to_owned(), to.to_owned());
        self.0.state.lock().links.insert(pair.clone(), link);
        self.remake_link(&pair);
    }

    /// Says who leads central, as far as anybody outside knows.
    pub fn set_leader(&self, leader: Option<String>) {
        self.0.state.lock().leader = leader;
    }

    /// Whether a fault keeps the machine from running.
    pub fn is_down(&self, name: &str) -> bool {
        let state = self.0.state.lock();
        state.absent.contains(name) || state.standing.values().any(|standing| standing.keeps_down(name))
    }

    /// Strikes, and says which machines it struck.
    pub fn strike(&self, dated: &ScheduledFault) -> Vec<String> {
        let fault = dated.fault.clone();
        let targets = fault.targets();
        let mut machines = targets.first().map_or_else(Vec::new, |target| self.resolve(target, dated.pick));
        // Callers of a region that goes dark stay: they land elsewhere.
        if matches!(fault, Fault::Crash { .. } | Fault::PowerOff { .. } | Fault::LoseRegion { .. }) {
            machines.retain(|name| {
                self.0.places.get(name).is_some_and(|place| place.kind != MachineKind::Callers)
            });
        }
        if matches!(
            fault,
            Fault::Drain { .. } | Fault::Upgrade { .. } | Fault::EndEdge { how: EdgeEnd::RemoveEdge, .. }
        ) {
            machines.retain(|name| self.is_node(name) && !self.is_down(name));
        }
        let others = match (&fault, targets.get(1)) {
            (Fault::CutRegion { .. }, _) => self.resolve(&FaultTarget::Everybody, dated.pick),
            (_, Some(other)) => self.resolve(other, dated.pick.rotate_left(17)),
            (_, None) => Vec::new(),
        };
        let pairs = |swap: bool| {
            let others = others.iter().filter(|other| !machines.contains(other));
            let all = others.flat_map(|other| machines.iter().map(move |one| (one.clone(), other.clone())));
            all.map(|(one, other)| if swap { (other, one) } else { (one, other) })
                .collect::<BTreeSet<LinkEnds>>()
        };
        let used = |name: &String| (name.clone(), self.ground().disk_used(name));
        let standing = ActiveFault {
            out: pairs(false),
            back: pairs(true),
            used: machines.iter().map(used).collect(),
            machines: machines.clone(),
            is_cut: true,
            fault,
        };
        for name in &machines {
            self.strike_machine(name, &standing.fault);
        }
        let links = standing.links();
        self.0.state.lock().standing.insert(dated.id, standing);
        self.remake(&links, &machines);
        machines
    }

    /// Heals the fault numbered `id`.
    pub fn heal(&self, id: usize) {
        let Some(standing) = self.0.state.lock().standing.remove(&id) else { return };
        self.remake(&standing.links(), &standing.machines);
        for name in &standing.machines {
            self.heal_machine(name, &standing);
        }
    }

    /// Cuts a flapping link, or mends it, in turn.
    pub fn turn(&self, id: usize) {
        let links = {
            let mut state = self.0.state.lock();
            let Some(standing) = state.standing.get_mut(&id) else { return };
            standing.is_cut = !standing.is_cut;
            standing.links()
        };
        self.remake(&links, &[]);
    }

    /// Whether a fault that stands keeps the machine called `name` from being a part of the mesh.
    pub fn is_out(&self, name: &str) -> bool {
        let state = self.0.state.lock();
        state.absent.contains(name) || state.standing.values().any(|standing| standing.takes_out(name))
    }

    /// Starts the process of a node or a model server, after killing the one that runs.
    pub fn start(&self, name: &str) {
        match self.0.servers.get(name) {
            Some(server) => server.start(),
            None => self.ground().start(name),
        }
    }

    fn strike_machine(&self, name: &str, fault: &Fault) {
        let ground = self.ground();
        match fault {
            Fault::Crash { .. } if !self.is_down(name) => ground.crash(name),
            Fault::PowerOff { torn, .. } | Fault::LoseRegion { torn, .. } => {
                ground.power_off(name, *torn);
            }
            Fault::Replace { .. } => ground.power_off(name, false),
            Fault::Drain { .. } | Fault::EndEdge { how: EdgeEnd::RemoveEdge, .. } => ground.stop(name),
            Fault::EndEdge { .. } => {
                ground.power_off(name, false);
                ground.erase_data(name);
            }
            Fault::Upgrade { ahead, .. } => {
                ground.stop(name);
                ground.set_build(name, *ahead);
            }
            Fault::Pause { .. } => ground.pause(name),
            Fault::ClockStep { by_ms, .. } => ground.step_clock(name, *by_ms),
            Fault::ClockSkew { by_ms, drift_ppm, .. } => {
                ground.step_clock(name, *by_ms);
                ground.speed_clock(name, *drift_ppm);
            }
            Fault::Crash { .. }
            | Fault::Partition { .. }
            | Fault::Degrade { .. }
            | Fault::CutRegion { .. }
            | Fault::Disk { .. }
            | Fault::Slow { .. }
            | Fault::Hang { .. }
            | Fault::Alter { .. }
            | Fault::RaiseLevel { .. }
            | Fault::AddEdge { .. }
            | Fault::Transfer { .. }
            | Fault::Flap { .. } => {}
        }
    }

    fn heal_machine(&self, name: &str, standing: &ActiveFault) {
        let ground = self.ground();
        match &standing.fault {
            Fault::Crash { .. }
            | Fault::PowerOff { .. }
            | Fault::LoseRegion { .. }
            | Fault::Drain { .. }
            | Fault::Upgrade { .. }
            | Fault::EndEdge { .. }
                if !self.is_down(name) =>
            {
                self.start(name);
            }
            Fault::Pause { .. } => {
                let state = self.0.state.lock();
                let others =
                    state.standing.values().filter(|other| matches!(other.fault, Fault::Pause { .. }));
                if !others.into_iter().any(|other| other.machines.iter().any(|paused| paused == name)) {
                    drop(state);
                    ground.resume(name);
                }
            }
            Fault::ClockStep { by_ms, .. } => ground.step_clock(name, by_ms.saturating_neg()),
            Fault::ClockSkew { by_ms, drift_ppm, .. } => {
                ground.step_clock(name, by_ms.saturating_neg());
                ground.speed_clock(name, drift_ppm.saturating_neg());
            }
            Fault::Disk { how: DiskFault::Reverts, .. } => {
                ground.power_off(name, false);
                if !self.is_down(name) {
                    self.start(name);
                }
            }
            // A node whose disk failed may have ended, as it should; what supervises it starts it again.
            Fault::Disk { .. } if !ground.is_running(name) && !self.is_down(name) => self.start(name),
            Fault::Crash { .. }
            | Fault::PowerOff { .. }
            | Fault::LoseRegion { .. }
            | Fault::Partition { .. }
            | Fault::Degrade { .. }
            | Fault::CutRegion { .. }
            | Fault::Disk { .. }
            | Fault::Slow { .. }
            | Fault::Hang { .. }
            | Fault::Alter { .. }
            | Fault::Drain { .. }
            | Fault::Upgrade { .. }
            | Fault::RaiseLevel { .. }
            | Fault::AddEdge { .. }
            | Fault::EndEdge { .. }
            | Fault::Transfer { .. }
            | Fault::Replace { .. }
            | Fault::Flap { .. } => {}
        }
    }

    fn remake(&self, links: &BTreeSet<LinkEnds>, machines: &[String]) {
        for pair in links {
            self.remake_link(pair);
        }
        for name in machines {
            self.remake_disk(name);
            self.remake_speed(name);
            self.remake_server(name);
        }
    }

    fn is_node(&self, name: &str) -> bool {
        matches!(
            self.0.places.get(name),
            Some(MachineInfo { kind: MachineKind::Central | MachineKind::Edge, .. })
        )
    }

    /// A machine is as slow as the worst that stands makes it.
    fn remake_speed(&self, name: &str) {
        let times = self
            .0
            .state
            .lock()
            .standing
            .values()
            .filter_map(|standing| match standing.fault {
                Fault::Slow { times, .. } if standing.machines.iter().any(|slow| slow == name) => Some(times),
                _ => None,
            })
            .max();
        self.ground().slow(name, times.unwrap_or(0));
    }

    /// A model server hangs, or is altered, until the last such fault has healed, also across its restarts.
    fn remake_server(&self, name: &str) {
        let Some(server) = self.0.servers.get(name) else { return };
        let state = self.0.state.lock();
        let own = state.standing.values().filter(|standing| standing.machines.iter().any(|own| own == name));
        server.set_hung(own.clone().any(|standing| matches!(standing.fault, Fault::Hang { .. })));
        server.set_altered(own.clone().any(|standing| matches!(standing.fault, Fault::Alter { .. })));
    }

    fn remake_link(&self, pair: &LinkEnds) {
        let link = {
            let state = self.0.state.lock();
            let mut link = state.links.get(pair).cloned().unwrap_or_default();
            for standing in state.standing.values() {
                standing.bend(pair, &mut link);
            }
            link
        };
        self.ground().set_link(&pair.0, &pair.1, link);
    }

    fn remake_disk(&self, name: &str) {
        if !self.is_node(name) {
            return;
        }
        let mut faults = self.0.disk.clone();
        for standing in self.0.state.lock().standing.values() {
            let Fault::Disk { how, .. } = &standing.fault else { continue };
            let Some(used) = standing.used.get(name) else { continue };
            match how {
                DiskFault::Slow => {
                    faults.sync_takes = Duration::from_millis(50);
                    faults.sync_jitter = Duration::from_millis(350);
                }
                DiskFault::Full => faults.capacity = Some(*used),
                DiskFault::Fails => faults.fails_syncs = true,
                DiskFault::Lies => faults.lies = true,
                DiskFault::Reverts => faults.reverts = true,
                DiskFault::Hangs => faults.hangs = true,
            }
        }
        self.ground().set_disk(name, faults);
    }

    /// The machines that `target` means now. Of several that it may mean, `pick` chooses.
    pub fn resolve(&self, target: &FaultTarget, pick: u64) -> Vec<String> {
        let leader = || {
            let known = self.0.state.lock().leader.clone();
            known.or_else(|| self.names(MachineKind::Central).first().cloned()).unwrap_or_default()
        };
        let followers = || {
            let leader = leader();
            self.names(MachineKind::Central).into_iter().filter(|name| *name != leader).collect::<Vec<_>>()
        };
        let region = |region: &str| {
            let there = self.0.places.iter().filter(|(_, place)| place.region == region);
            there.map(|(name, _)| name.clone()).collect::<Vec<_>>()
        };
        match target {
            FaultTarget::Machine(name) => vec![name.clone()],
            FaultTarget::Leader => vec![leader()],
            FaultTarget::Follower => self.one_of(followers(), pick),
            FaultTarget::Followers => followers(),
            FaultTarget::AnyCentral => self.one_of(self.names(MachineKind::Central), pick),
            FaultTarget::AnyEdge => self.one_of(self.names(MachineKind::Edge), pick),
            FaultTarget::AnyEdgeOf(name) => {
                self.one_of(self.resolve(&FaultTarget::Edges(name.clone()), pick), pick)
            }
            FaultTarget::AnyModel => self.one_of(self.names(MachineKind::Model), pick),
            FaultTarget::AllCentrals => self.names(MachineKind::Central),
            FaultTarget::AllEdges => self.names(MachineKind::Edge),
            FaultTarget::AllModels => self.names(MachineKind::Model),
            FaultTarget::Region(name) => region(name),
            FaultTarget::Edges(name) => {
                let mut edges = self.names(MachineKind::Edge);
                edges.retain(|edge| self.0.places.get(edge).is_some_and(|place| place.region == *name));
                edges
            }
            FaultTarget::LeaderRegion => {
                self.0.places.get(&leader()).map_or_else(Vec::new, |place| region(&place.region))
            }
            FaultTarget::Everybody => self.0.places.keys().cloned().collect(),
        }
    }

    /// One of those that run; of all when none does.
    fn one_of(&self, mut names: Vec<String>, pick: u64) -> Vec<String> {
        if names.iter().any(|name| !self.is_down(name)) {
            names.retain(|name| !self.is_down(name));
        }
        let at = usize::try_from(pick % (names.len() as u64).max(1)).unwrap_or(0);
        names.get(at).cloned().into_iter().collect()
    }
}

impl ActiveFault {
    /// Whether the machine called `name` is no part of the mesh: without a process that runs, or cut from central or
    /// from everybody.
    fn takes_out(&self, name: &str) -> bool {
        let cuts_off = match &self.fault {
            Fault::Pause { .. } | Fault::CutRegion { .. } => true,
            Fault::Partition { other, .. } | Fault::Flap { other, .. } => {
                matches!(other, FaultTarget::Everybody | FaultTarget::AllCentrals)
            }
            Fault::Crash { .. }
            | Fault::PowerOff { .. }
            | Fault::LoseRegion { .. }
            | Fault::Degrade { .. }
            | Fault::ClockStep { .. }
            | Fault::Slow { .. }
            | Fault::Hang { .. }
            | Fault::Alter { .. }
            | Fault::ClockSkew { .. }
            | Fault::Drain { .. }
            | Fault::Upgrade { .. }
            | Fault::RaiseLevel { .. }
            | Fault::AddEdge { .. }
            | Fault::EndEdge { .. }
            | Fault::Transfer { .. }
            | Fault::Replace { .. }
            | Fault::Disk { .. } => false,
        };
        (cuts_off && self.machines.iter().any(|machine| machine == name)) || self.keeps_down(name)
    }

    fn keeps_down(&self, name: &str) -> bool {
        let takes_down = matches!(
            self.fault,
            Fault::Crash { .. }
                | Fault::PowerOff { .. }
                | Fault::LoseRegion { .. }
                | Fault::Drain { .. }
                | Fault::Upgrade { .. }
                | Fault::Replace { .. }
                | Fault::EndEdge { .. }
        );
        takes_down && self.machines.iter().any(|machine| machine == name)
    }

    fn links(&self) -> BTreeSet<LinkEnds> {
        self.out.union(&self.back).cloned().collect()
    }

    fn bend(&self, pair: &LinkEnds, link: &mut Link) {
        let is_out = self.out.contains(pair);
        let is_back = self.back.contains(pair);
        if !is_out && !is_back {
            return;
        }
        match &self.fault {
            Fault::Partition { mode, .. } | Fault::CutRegion { mode, .. } => {
                let cut = match mode {
                    PartitionMode::Drop => Some(CutMode::Drop),
                    PartitionMode::Hold => Some(CutMode::Hold),
                    PartitionMode::In => is_back.then_some(CutMode::Drop),
                    PartitionMode::Out => is_out.then_some(CutMode::Drop),
                };
                link.cut = if link.cut == Some(CutMode::Drop) { link.cut } else { cut.or(link.cut) };
            }
            Fault::Flap { .. } => {
                if self.is_cut {
                    link.cut = Some(CutMode::Drop);
                }
            }
            Fault::Degrade { how, .. } => how.bend(link),
            Fault::Crash { .. }
            | Fault::PowerOff { .. }
            | Fault::Pause { .. }
            | Fault::LoseRegion { .. }
            | Fault::ClockStep { .. }
            | Fault::Slow { .. }
            | Fault::Hang { .. }
            | Fault::Alter { .. }
            | Fault::ClockSkew { .. }
            | Fault::Drain { .. }
            | Fault::Upgrade { .. }
            | Fault::RaiseLevel { .. }
            | Fault::AddEdge { .. }
            | Fault::EndEdge { .. }
            | Fault::Transfer { .. }
            | Fault::Replace { .. }
            | Fault::Disk { .. } => {}
        }
    }
}

impl Degrade {
    fn bend(&self, link: &mut Link) {
        link.delay += Duration::from_millis(self.delay_ms);
        link.jitter += Duration::from_millis(self.jitter_ms);
        link.loss = link.loss.saturating_add(self.loss).min(1_000_000);
        link.duplicate = link.duplicate.saturating_add(self.duplicate).min(1_000_000);
        if self.reorder > 0 {
            link.reorder = Some(Reorder { chance: self.reorder, late: OVERTAKEN_BY });
        }
        if let Some(rate) = self.rate {
            link.rate = Some(link.rate.map_or(rate, |old| old.min(rate)));
            link.queue = QUEUE;
        }
    }
}
