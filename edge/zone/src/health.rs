//! Decides from health reports and missed heartbeats which edges belong in DNS answers, and how much load each sheds.
//!
//! An edge is removed immediately and restored slowly. A name server that loses contact with all other regions is
//! probably partitioned itself, so it does not direct all clients to its own region.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, Name, RegionName};
use wire::health::HealthReport;

use crate::config::DnsConfig;

/// An edge that has not reported for this long (five heartbeats) is down.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1_250);

/// Time for a starting name server to establish its links.
const STARTUP_GRACE: Duration = Duration::from_secs(5);

/// An edge that was down must stay healthy for this long before it is restored.
const PROBATION: Duration = Duration::from_secs(10);

/// For this long after a change, another is likely. Load must also stay lower for this long before less is shed.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// The loads, in thousandths, at which an edge starts to shed and sheds everything.
const SHED_LOAD_RANGE: (u16, u16) = (700, 900);

/// Maximum change of the shed share, in thousandths per interval, because answers take that long to have an effect.
const MAX_SHED_STEP: (u16, Duration) = (100, Duration::from_secs(10));

/// Whether an edge belongs in answers, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EdgeDnsState {
    /// The edge is ready.
    Up,
    /// The edge is silent, which may be the name server's fault. It is returned together with a second address.
    Doubted,
    /// The edge has only just become ready again. It is returned only if there is no better one.
    Returning,
    /// The edge is not ready, is silent, or is in an excluded region.
    Down,
}

/// The status of an edge for DNS answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EdgeDnsStatus {
    /// Whether the edge belongs in answers.
    pub state: EdgeDnsState,
    /// Thousandths of client prefixes that are sent to a neighbouring edge.
    pub shed_per_mille: u16,
    /// Whether the status is unlikely to change soon.
    pub is_stable: bool,
}

/// Tracks the health of a zone's edges at one name server.
#[derive(Debug)]
pub struct EdgeHealthTracker {
    home: RegionName,
    started: Mono,
    excluded: BTreeSet<RegionName>,
    edges: Vec<TrackedEdge>,
}

/// An edge's last health report, and the DNS state and load shedding derived from its reports.
#[derive(Debug)]
struct TrackedEdge {
    name: Name,
    region: RegionName,
    last: Option<(Mono, HealthReport)>,
    state: EdgeDnsState,
    changed: Mono,
    was_up: bool,
    shed: LoadShedder,
}

/// The share of clients that DNS steers away from an edge, in thousandths, adjusted in steps.
#[derive(Debug, Default)]
struct LoadShedder {
    per_mille: u16,
    next_step: Mono,
    /// When the load last required at least the current share to be shed.
    needed: Mono,
}

impl EdgeHealthTracker {
    /// Creates the tracker for a name server in region `home`, with no reports yet.
    pub fn new(config: &DnsConfig, home: RegionName, now: Mono) -> Self {
        let mut tracker = Self { home, started: now, excluded: BTreeSet::new(), edges: Vec::new() };
        tracker.set_edges(config, now);
        tracker
    }

    /// Tracks the edges of a changed zone. Those that remain keep their history.
    pub fn set_edges(&mut self, config: &DnsConfig, now: Mono) {
        let mut known: BTreeMap<_, _> = self.edges.drain(..).map(|edge| (edge.name.clone(), edge)).collect();
        for (_, region, edge) in config.edges() {
            let kept = known.remove(&edge.name).filter(|kept| kept.region == region.name);
            self.edges.push(kept.unwrap_or_else(|| TrackedEdge {
                name: edge.name.clone(),
                region: region.name.clone(),
                last: None,
                state: EdgeDnsState::Doubted,
                changed: now,
                was_up: false,
                shed: LoadShedder::default(),
            }));
        }
    }

    /// Records a health report, unless its edge is not in the zone.
    pub fn record_health(&mut self, edge: &Name, report: HealthReport, now: Mono) {
        if let Some(edge) = self.edges.iter_mut().find(|tracked| tracked.name == *edge) {
            edge.last = Some((now, report));
        }
    }

    /// Records that central no longer lists a silent edge, which explains its silence.
    pub fn record_departure(&mut self, edge: &Name) {
        self.record_health(edge, HealthReport::new(false, 0), self.started);
    }

    /// Sets the regions that are excluded whatever their edges report.
    pub fn set_excluded_regions(&mut self, regions: BTreeSet<RegionName>) {
        self.excluded = regions;
    }

    /// Updates and returns each edge's status, in the order of [`DnsConfig::edges`].
    pub fn evaluate(&mut self, now: Mono) -> Vec<EdgeDnsStatus> {
        let is_uncertain = now.since(self.started) < STARTUP_GRACE || self.is_partitioned(now);
        let evaluate = |edge: &mut TrackedEdge| {
            let state = if self.excluded.contains(&edge.region) {
                EdgeDnsState::Down
            } else {
                edge.next(is_uncertain, now)
            };
            edge.enter(state, now)
        };
        self.edges.iter_mut().map(evaluate).collect()
    }

    /// Whether all other regions are silent, at least two of them for no known reason.
    fn is_partitioned(&self, now: Mono) -> bool {
        let others = || self.edges.iter().filter(|edge| edge.region != self.home);
        let lost =
            others().filter(|edge| !edge.reported_not_ready() && !self.excluded.contains(&edge.region));
        others().all(|edge| edge.fresh(now).is_none())
            && lost.map(|edge| &edge.region).collect::<BTreeSet<_>>().len() > 1
    }
}

impl TrackedEdge {
    fn fresh(&self, now: Mono) -> Option<HealthReport> {
        self.last.filter(|(at, _)| now.since(*at) < HEARTBEAT_TIMEOUT).map(|(_, report)| report)
    }

    fn reported_not_ready(&self) -> bool {
        self.last.is_some_and(|(_, report)| !report.ready)
    }

    fn next(&self, is_uncertain: bool, now: Mono) -> EdgeDnsState {
        if self.reported_not_ready() {
            return EdgeDnsState::Down;
        }
        if self.fresh(now).is_none() {
            return if is_uncertain { EdgeDnsState::Doubted } else { EdgeDnsState::Down };
        }
        match self.state {
            EdgeDnsState::Down if self.was_up => EdgeDnsState::Returning,
            EdgeDnsState::Returning if now.since(self.changed) < PROBATION => EdgeDnsState::Returning,
            EdgeDnsState::Up | EdgeDnsState::Doubted | EdgeDnsState::Returning | EdgeDnsState::Down => {
                EdgeDnsState::Up
            }
        }
    }

    fn enter(&mut self, state: EdgeDnsState, now: Mono) -> EdgeDnsStatus {
        if state != self.state {
            (self.state, self.changed) = (state, now);
        }
        self.was_up |= state == EdgeDnsState::Up;
        self.shed.update(self.fresh(now).map_or(0, |report| report.load_per_mille), now);
        let shed_per_mille = self.shed.per_mille;
        let is_stable =
            state != EdgeDnsState::Doubted && shed_per_mille == 0 && now.since(self.changed) >= STABLE_AFTER;
        EdgeDnsStatus { state, shed_per_mille, is_stable }
    }
}

impl LoadShedder {
    fn update(&mut self, load: u16, now: Mono) {
        let wanted = (load.clamp(SHED_LOAD_RANGE.0, SHED_LOAD_RANGE.1) - SHED_LOAD_RANGE.0)
            * (1_000 / (SHED_LOAD_RANGE.1 - SHED_LOAD_RANGE.0));
        if wanted >= self.per_mille {
            self.needed = now;
        }
        if now >= self.next_step && (wanted > self.per_mille || now.since(self.needed) >= STABLE_AFTER) {
            self.per_mille = wanted
                .clamp(self.per_mille.saturating_sub(MAX_SHED_STEP.0), self.per_mille + MAX_SHED_STEP.0);
            self.next_step = now + MAX_SHED_STEP.1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::EdgeDnsState::{Doubted, Down, Returning, Up};
    use super::*;

    const WELL: Option<HealthReport> = Some(HealthReport::new(true, 0));
    const LEAVING: Option<HealthReport> = Some(HealthReport::new(false, 0));

    #[test]
    fn a_silent_edge_leaves_at_once_and_returns_after_ten_good_seconds() {
        let mut story = HealthScenario::new();
        assert_eq!(story.states(1_000, [WELL, WELL, None]), [Up; 3]);
        assert_eq!(story.states(250, [WELL, WELL, None]), [Up, Up, Down]);
        assert_eq!(story.states(9_000, [WELL; 3])[2], Returning);
        assert_eq!(story.states(250, [WELL, WELL, LEAVING])[2], Down);
        assert_eq!(story.states(10_000, [WELL; 3])[2], Returning);
        assert_eq!(story.states(250, [WELL; 3])[2], Up);
        assert!(!story.pass(59_750, [WELL; 3])[2].is_stable);
        assert!(story.pass(250, [WELL; 3])[2].is_stable);
    }

    #[test]
    fn a_name_server_that_loses_all_other_regions_doubts_itself_unless_they_took_leave() {
        let mut story = HealthScenario::new();
        assert_eq!(story.states(2_000, [WELL, None, None]), [Up, Doubted, Doubted]);
        assert_eq!(story.states(250, [WELL, WELL, LEAVING]), [Up, Up, Down]);
        assert_eq!(story.states(2_000, [WELL, None, None]), [Up, Down, Down]);
    }

    #[test]
    fn a_region_that_is_ruled_out_is_down_whatever_it_says() {
        let mut story = HealthScenario::new();
        story.health.set_excluded_regions(["us".parse().unwrap()].into());
        assert_eq!(story.states(250, [WELL; 3]), [Up, Down, Up]);
        story.health.set_excluded_regions(BTreeSet::new());
        assert_eq!(story.states(10_250, [WELL; 3]), [Up; 3]);
    }

    #[test]
    fn an_edge_keeps_its_state_when_the_zone_changes() {
        let mut story = HealthScenario::new();
        story.states(250, [WELL, LEAVING, WELL]);
        let mut config = crate::testing::config("");
        config.regions.remove(0);
        story.health.set_edges(&config, story.now);
        assert_eq!(story.states(250, [WELL; 3]), [Returning, Up]);
    }

    #[test]
    fn shedding_rises_in_steps_and_falls_after_a_calm_minute() {
        let mut story = HealthScenario::new();
        let mut shed = |ms, load_per_mille| {
            story.pass(ms, [Some(HealthReport::new(true, load_per_mille)); 3])[0].shed_per_mille
        };
        assert_eq!(
            [shed(1_000, 700), shed(10_000, 800), shed(10_000, 800), shed(90_000, 800)],
            [0, 100, 200, 500]
        );
        assert_eq!(
            [shed(59_750, 0), shed(250, 0), shed(40_000, 0), shed(200_000, u16::MAX)],
            [500, 400, 0, 1_000]
        );
    }

    struct HealthScenario {
        health: EdgeHealthTracker,
        now: Mono,
    }

    impl HealthScenario {
        fn new() -> Self {
            let now = Mono::default();
            let mut story = Self {
                health: EdgeHealthTracker::new(&crate::testing::config(""), "eu".parse().unwrap(), now),
                now,
            };
            assert_eq!(story.states(250, [LEAVING, WELL, None]), [Down, Up, Doubted]);
            assert_eq!(story.states(5_000, [WELL; 3]), [Up; 3], "who starts is on no probation");
            story
        }

        fn pass(&mut self, ms: u32, said: [Option<HealthReport>; 3]) -> Vec<EdgeDnsStatus> {
            for _beat in 0..ms / 250 {
                self.now = self.now + Duration::from_millis(250);
                for (edge, report) in (0..3).filter_map(|edge| Some((edge, said[edge]?))) {
                    let name = ["edge-eu", "edge-us", "edge-ap"][edge].parse().unwrap();
                    self.health.record_health(&name, report, self.now);
                }
                self.health.evaluate(self.now);
            }
            self.health.evaluate(self.now)
        }

        fn states(&mut self, ms: u32, said: [Option<HealthReport>; 3]) -> Vec<EdgeDnsState> {
            self.pass(ms, said).iter().map(|standing| standing.state).collect()
        }
    }
}
