//! The chaos phase of a run: injects and heals faults and performs operator actions according to the schedule.

use std::time::Duration;

use runtime::StopToken;

use super::RunEnvironment;
use crate::deployment::NodeLocation;
use crate::faults::{EdgeEnd, Fault, MachineKind};
use crate::history::InjectedFault;
use crate::schedule::{FaultEnd, Schedule, ScheduledFault};

/// A scheduled change to a fault's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FaultAction {
    Heal,
    Turn,
    Strike,
}

impl RunEnvironment {
    /// Strikes and heals at the scheduled times, then heals everything that does not stay for ever.
    pub(super) async fn chaos(&self, schedule: &Schedule, stop: &StopToken) {
        let ground = self.field.ground();
        let began = ground.now();
        for (at, act, dated) in script(schedule) {
            let due = began + Duration::from_millis(at.min(schedule.chaos));
            ground.sleep(due.since(ground.now())).await;
            match act {
                FaultAction::Strike => self.strike(dated, stop),
                FaultAction::Turn => self.field.turn(dated.id),
                FaultAction::Heal => self.heal(dated.id),
            }
        }
        ground.sleep((began + Duration::from_millis(schedule.chaos)).since(ground.now())).await;
        for dated in schedule.faults.iter().filter(|dated| dated.until != FaultEnd::Never) {
            self.heal(dated.id);
        }
    }

    fn strike(&self, dated: &ScheduledFault, stop: &StopToken) {
        if let Fault::AddEdge { region } = &dated.fault {
            return self.add_edge(region, stop);
        }
        let id = dated.id;
        let at = self.field.ground().now();
        let what = dated.fault.effect();
        let machines = self.field.strike(dated);
        tracing::info!(?at, ?machines, fault = dated.fault.kind(), "struck");
        for name in &machines {
            match dated.fault {
                Fault::Transfer { .. } => self.operations.start_transfer(name.clone()),
                Fault::RaiseLevel { .. } => self.operations.start_raising(name.clone(), stop.clone()),
                Fault::Replace { .. } => {
                    self.operations.start_replacing(&self.field, name.clone(), stop.clone());
                }
                Fault::EndEdge { how, .. } => self.record_end(name, how),
                _ => {}
            }
        }
        self.recorder
            .write(|history| history.struck.push(InjectedFault { id, at, healed: None, what, machines }));
    }

    /// Starts the next edge of a region, and tells the load balancer.
    fn add_edge(&self, region: &str, stop: &StopToken) {
        let next = self.field.places().iter().find(|(name, place)| {
            place.kind == MachineKind::Edge && place.region == region && self.field.is_absent(name)
        });
        let Some((name, _place)) = next else { return };
        let at = self.field.ground().now();
        self.field.appear(name);
        let edge = NodeLocation { name: name.clone(), region: region.to_owned() };
        self.dns.watch(edge, self.operations.operator.host(), stop);
        self.recorder.write(|history| history.fleet.added.insert(name.clone(), at));
    }

    fn record_end(&self, edge: &str, how: EdgeEnd) {
        let ended = (edge.to_owned(), self.field.ground().now());
        if how != EdgeEnd::LoseDisk {
            self.dns.retire(edge);
        }
        self.recorder.write(|history| match how {
            EdgeEnd::RemoveEdge => history.fleet.removed.extend([ended]),
            EdgeEnd::DestroyEdge | EdgeEnd::LoseDisk => history.fleet.lost_disks.push(ended),
        });
    }

    fn heal(&self, id: usize) {
        self.field.heal(id);
        let now = self.field.ground().now();
        self.recorder.write(|history| {
            let struck = history.struck.iter_mut();
            for struck in struck.filter(|struck| struck.id == id && struck.healed.is_none()) {
                struck.healed = Some(now);
            }
        });
    }
}

fn script(schedule: &Schedule) -> Vec<(u64, FaultAction, &ScheduledFault)> {
    let mut script = Vec::new();
    for dated in &schedule.faults {
        script.push((dated.at, FaultAction::Strike, dated));
        let until = match dated.until {
            FaultEnd::At(until) => {
                script.push((until, FaultAction::Heal, dated));
                until
            }
            FaultEnd::Healed | FaultEnd::Never => schedule.chaos,
        };
        if let Fault::Flap { period_ms, .. } = dated.fault {
            let step = usize::try_from(period_ms).unwrap_or(usize::MAX).max(1);
            script.extend((dated.at..until).step_by(step).skip(1).map(|at| (at, FaultAction::Turn, dated)));
        }
    }
    script.sort_by_key(|(at, act, dated)| (*at, *act, dated.id));
    script
}
