//! All values that one seed samples from a scenario, as data for replay and shrinking.
//!
//! Each purpose has its own random stream, so removing one fault does not change any other sampled value.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use simulation_hooks::Random;

use crate::deployment::NodeLocation;
use crate::faults::Fault;
use crate::scenario::{DurationRange, LinkSpec, Scenario, Topology};

/// One way inside a region, where the file says nothing.
const INSIDE: Duration = Duration::from_millis(1);
/// One way between regions, where the file says nothing.
const BETWEEN: DurationRange = DurationRange::ms(15, 35);

/// The values sampled from a scenario for one seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// The scenario's name.
    pub scenario: String,
    /// Decides what the network, the machines and the actors draw.
    pub seed: u64,
    /// Links between regions, and inside each.
    pub links: Vec<ScheduledLink>,
    /// Has no effect, and is accepted for the files of earlier releases.
    #[serde(default, skip_serializing)]
    pub round_trip: Option<u64>,
    /// How long a sync of a node's disk takes at least and at most, in microseconds.
    pub sync_us: (u64, u64),
    /// How long the parts of the run take, in milliseconds.
    pub settle: u64,
    /// Faults strike this long.
    pub chaos: u64,
    /// The healed mesh serves this long.
    pub serve: u64,
    /// The callers.
    pub callers: Vec<CallerPlan>,
    /// The faults, by time.
    pub faults: Vec<ScheduledFault>,
    /// Machines that a smaller run may leave out.
    #[serde(default)]
    pub optional: Vec<String>,
    /// Machines of the scenario that are left out.
    #[serde(default)]
    pub without: Vec<String>,
}

/// What the machine is called that takes the place of the central node called `name`.
pub fn successor(name: &str) -> String {
    format!("{name}-2")
}

/// A link within a region, or between two regions in both directions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScheduledLink {
    /// One region.
    pub one: String,
    /// The other.
    pub other: String,
    /// One way, in microseconds.
    pub delay_us: u64,
    /// Added at most.
    pub jitter_ms: u64,
    /// Packets lost, of a million.
    pub loss: u32,
}

/// The settings of one client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CallerPlan {
    /// Its name, which its draws follow from.
    pub name: String,
    /// Its region.
    pub region: String,
    /// Whether the strict budget pays.
    pub strict: bool,
    /// How many calls it makes at once, every so often; 0: one after the other.
    #[serde(default)]
    pub at_once: u64,
    /// The tenant whose crowd it is of.
    #[serde(default)]
    pub crowd: Option<String>,
}

/// A fault with its start and end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledFault {
    /// Its number.
    pub id: usize,
    /// When it strikes, in milliseconds since the chaos phase began.
    pub at: u64,
    /// When it heals.
    pub until: FaultEnd,
    /// Chooses among the machines that its target may mean.
    pub pick: u64,
    /// What it is.
    #[serde(flatten)]
    pub fault: Fault,
}

/// The time at which a fault heals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultEnd {
    /// So many milliseconds after the chaos phase began.
    At(u64),
    /// When the chaos phase ends.
    Healed,
    /// Never: the rest must go on without.
    Never,
}

impl Schedule {
    /// Whether a member of central is replaced, so that machines must stand ready.
    pub fn replaces(&self) -> bool {
        self.faults.iter().any(|dated| matches!(dated.fault, Fault::Replace { .. }))
    }

    /// The edges that its faults add, numbered after those of `topology`.
    pub fn added_edges(&self, topology: &Topology) -> Vec<NodeLocation> {
        let mut grown = topology.clone();
        for dated in &self.faults {
            if let Fault::AddEdge { region } = &dated.fault {
                *grown.edges.entry(region.clone()).or_default() += 1;
            }
        }
        let initial = topology.edge_spots();
        grown.edge_spots().into_iter().filter(|spot| !initial.contains(spot)).collect()
    }

    /// The scenario without what the schedule leaves out.
    pub fn fit(&self, scenario: &Scenario) -> Scenario {
        let mut scenario = scenario.clone();
        scenario.topology.server.retain(|server| !self.without.contains(&server.name));
        scenario.topology.without.clone_from(&self.without);
        scenario
    }

    /// What `seed` draws of `scenario`.
    pub fn draw(scenario: &Scenario, seed: u64) -> Self {
        let stream = |purpose: &str| Random::for_purpose(seed, &format!("schedule: {purpose}"));
        let links = links(scenario, &mut stream("links"));
        let mut random = stream("phases");
        let [settle, chaos, serve] = [scenario.phases.settle, scenario.phases.chaos, scenario.phases.serve]
            .map(|time| time.draw(&mut random));
        let sync = scenario.topology.sync;
        let mut faults = Vec::new();
        for (id, spec) in scenario.fault.iter().enumerate() {
            // A fault that cannot be drawn was refused when the file was read.
            faults.extend(spec.get_ref().draw(id, &mut stream(&format!("fault {id}")), chaos));
        }
        if let Some(swarm) = &scenario.swarm {
            faults.extend(swarm.draw(faults.len(), &mut stream("swarm"), chaos));
        }
        if let Some(autoscaler) = &scenario.autoscaler {
            faults.extend(autoscaler.draw(
                &scenario.topology,
                faults.len(),
                &mut stream("autoscaler"),
                chaos,
            ));
        }
        faults.sort_by_key(|dated| (dated.at, dated.id));
        Self {
            scenario: scenario.name.clone(),
            seed,
            links,
            round_trip: None,
            sync_us: (micros(sync.least), micros(sync.most)),
            settle: millis(settle),
            chaos: millis(chaos),
            serve: millis(serve),
            callers: [callers(scenario, &mut stream("callers")), crowds(scenario, &mut stream("crowds"))]
                .concat(),
            faults,
            optional: optional(scenario),
            without: Vec::new(),
        }
    }
}

/// All edges but the first, and all model servers but the first of each model.
fn optional(scenario: &Scenario) -> Vec<String> {
    let edges = scenario.topology.edge_spots().into_iter().skip(1).map(|spot| spot.name);
    let mut served = std::collections::BTreeSet::new();
    let servers = scenario.topology.server.iter().filter(|server| {
        let is_first = server.serves.iter().any(|model| !served.contains(model));
        served.extend(&server.serves);
        !is_first
    });
    edges.chain(servers.map(|server| server.name.clone())).collect()
}

fn links(scenario: &Scenario, random: &mut Random) -> Vec<ScheduledLink> {
    let regions = scenario.regions();
    let usual = |delay| LinkSpec { delay, jitter_ms: 1, loss: crate::scenario::Probability(0) };
    let mut links = Vec::new();
    for (at, one) in regions.iter().enumerate() {
        for other in regions.iter().skip(at) {
            let spec = if one == other {
                scenario.links.get("inside").copied().unwrap_or_else(|| usual(DurationRange::exactly(INSIDE)))
            } else {
                let named = [format!("{one}-{other}"), format!("{other}-{one}"), "between".to_owned()];
                let named = named.iter().find_map(|name| scenario.links.get(name));
                named.copied().unwrap_or_else(|| usual(BETWEEN))
            };
            links.push(ScheduledLink {
                one: one.clone(),
                other: other.clone(),
                delay_us: micros(spec.delay.draw(random)),
                jitter_ms: spec.jitter_ms,
                loss: spec.loss.0,
            });
        }
    }
    links
}

fn callers(scenario: &Scenario, random: &mut Random) -> Vec<CallerPlan> {
    let mut callers = Vec::new();
    for region in scenario.topology.edges.keys() {
        for number in 1..=scenario.load.callers.draw(random) {
            let strict = scenario.load.strict.draw(random);
            callers.push(CallerPlan {
                name: format!("caller-{region}-{number}"),
                region: region.clone(),
                strict,
                at_once: 0,
                crowd: None,
            });
        }
        let at_once = scenario.load.burst;
        if at_once.most > 0 {
            callers.push(CallerPlan {
                name: format!("burst-{region}"),
                region: region.clone(),
                strict: scenario.load.strict.draw(random),
                at_once: at_once.draw(random),
                crowd: None,
            });
        }
    }
    callers
}

/// The callers of each crowd in each region.
fn crowds(scenario: &Scenario, random: &mut Random) -> Vec<CallerPlan> {
    let mut callers = Vec::new();
    for crowd in &scenario.crowd {
        for region in scenario.topology.edges.keys() {
            for number in 1..=crowd.callers.draw(random) {
                callers.push(CallerPlan {
                    name: format!("{}-{region}-{number}", crowd.tenant),
                    region: region.clone(),
                    strict: false,
                    at_once: crowd.burst.draw(random).max(1),
                    crowd: Some(crowd.tenant.clone()),
                });
            }
        }
    }
    callers
}

/// Whole milliseconds.
pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"
        name = "x"
        about = "x"
        [topology]
        central = ["eu", "us", "ap"]
        edges = {eu = 2, us = 1}
        [links]
        "eu-us" = {delay = "38ms..45ms", loss = 0.001}
        [[fault]]
        at = "1s..2s"
        for = "3s..5s"
        do = "degrade"
        target = "leader"
        delay = "10ms..100ms"
        [[fault]]
        at = "1s..2s"
        do = "lose_region"
        region = "eu"
        [swarm]
        classes = ["crash", "power", "pause", "partition", "degrade", "flap", "clock", "disk", "slow", "skew", "operations", "hang", "disk_hang"]
        per_minute = 60
    "#;

    #[test]
    fn a_schedule_survives_json() {
        let scenario = Scenario::parse("x.toml", TEXT).unwrap();
        let mut kinds = std::collections::BTreeSet::new();
        for seed in 0..50 {
            let schedule = Schedule::draw(&scenario, seed);
            let json = serde_json::to_string(&schedule).unwrap();
            assert_eq!(serde_json::from_str::<Schedule>(&json).unwrap(), schedule, "{json}");
            kinds.extend(schedule.faults.iter().map(|dated| dated.fault.kind()));
        }
        assert_eq!(kinds.len(), 15, "{kinds:?}");
    }

    #[test]
    fn a_seed_draws_the_same_again_and_another_one_something_else() {
        let scenario = Scenario::parse("x.toml", TEXT).unwrap();
        assert_eq!(Schedule::draw(&scenario, 7), Schedule::draw(&scenario, 7));
        assert_ne!(Schedule::draw(&scenario, 7).links, Schedule::draw(&scenario, 8).links);
        let wire = |seed| {
            Schedule::draw(&scenario, seed)
                .links
                .into_iter()
                .find(|wire| wire.one == "eu" && wire.other == "us")
        };
        assert!((38_000..=45_000).contains(&wire(1).unwrap().delay_us));
    }

    #[test]
    fn a_round_trip_in_the_file_is_accepted_and_changes_nothing() {
        let draw = |text: &str| Schedule::draw(&Scenario::parse("x.toml", text).unwrap(), 1);
        assert_eq!(draw(&TEXT.replace("[links]", "round_trip = \"measured\"\n[links]")), draw(TEXT));
    }

    #[test]
    fn dropping_a_fault_from_the_file_leaves_the_other_draws() {
        let scenario = Scenario::parse("x.toml", TEXT).unwrap();
        let mut fewer = scenario.clone();
        fewer.fault.truncate(1);
        let all = Schedule::draw(&scenario, 3);
        let fewer = Schedule::draw(&fewer, 3);
        assert_eq!((&all.links, &all.callers), (&fewer.links, &fewer.callers));
        let first = |schedule: &Schedule| schedule.faults.iter().find(|dated| dated.id == 0).cloned();
        assert_eq!(first(&all), first(&fewer));
    }
}
