//! Which edges belong in answers and how much each sheds, from what they say of themselves and from their silence.
//!
//! An edge leaves at once and returns slowly. A name server that hears no other region any more is more likely cut off
//! than alone in the world, and does not call everybody to itself.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Mono, RegionName};
use wire::health::Vitals;

use crate::config::Config;

/// An edge that said nothing for so long is down: five beats.
const SILENCE: Duration = Duration::from_millis(1_250);

/// Time for the links of a name server that starts.
const GRACE: Duration = Duration::from_secs(5);

/// An edge that was lost must be well for so long.
const PROBATION: Duration = Duration::from_secs(10);

/// For so long after a change another is likely; for so long load must stay lower before less is shed.
const CALM: Duration = Duration::from_secs(60);

/// Loads in thousandths at which an edge begins to shed, and sheds all.
const MARKS: (u16, u16) = (700, 900);

/// What is shed moves by so many thousandths in so much time at most, since answers take that long to act.
const STEP: (u16, Duration) = (100, Duration::from_secs(10));

/// Whether an edge belongs in answers; the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// It is ready.
    Up,
    /// It is silent, which may be the name server's fault: told, but with a second address.
    Doubted,
    /// It is ready again since a moment ago: told only when no other is.
    Returning,
    /// It is not ready, silent, or in a region that is out.
    Down,
}

/// What answers need to know of an edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// Whether it belongs in them.
    pub state: State,
    /// Of a thousand prefixes, how many go to a neighbour.
    pub shed_per_mille: u16,
    /// Whether that is likely to stay.
    pub is_settled: bool,
}

/// What a name server knows of the edges of its zone.
#[derive(Debug)]
pub struct Health {
    home: RegionName,
    begun: Mono,
    out: BTreeSet<RegionName>,
    edges: Vec<Watched>,
}

#[derive(Debug)]
struct Watched {
    region: RegionName,
    last: Option<(Mono, Vitals)>,
    state: State,
    changed: Mono,
    was_up: bool,
    shed: Shed,
}

#[derive(Debug, Default)]
struct Shed {
    per_mille: u16,
    next_step: Mono,
    /// When the load last asked for as much or more.
    needed: Mono,
}

impl Health {
    /// Of a name server in region `home` that has heard nothing yet.
    #[must_use]
    pub fn new(config: &Config, home: RegionName, now: Mono) -> Self {
        let edges = config.edges().map(|(_, region, _)| Watched {
            region: region.name.clone(),
            last: None,
            state: State::Doubted,
            changed: now,
            was_up: false,
            shed: Shed::default(),
        });
        Self { home, begun: now, out: BTreeSet::new(), edges: edges.collect() }
    }

    /// An edge, numbered as in [`Config::edges`], said how it is.
    pub fn heard(&mut self, edge: usize, vitals: Vitals, now: Mono) {
        if let Some(edge) = self.edges.get_mut(edge) {
            edge.last = Some((now, vitals));
        }
    }

    /// From now on these regions, and no others, are out whatever their edges say.
    pub fn rule_out(&mut self, regions: BTreeSet<RegionName>) {
        self.out = regions;
    }

    /// How each edge stands now, in the order of [`Config::edges`].
    pub fn judge(&mut self, now: Mono) -> Vec<Standing> {
        let doubts = now.since(self.begun) < GRACE || self.is_cut_off(now);
        let judge = |edge: &mut Watched| {
            let state = if self.out.contains(&edge.region) { State::Down } else { edge.next(doubts, now) };
            edge.enter(state, now)
        };
        self.edges.iter_mut().map(judge).collect()
    }

    /// No other region is heard, and at least two of them for no known reason.
    fn is_cut_off(&self, now: Mono) -> bool {
        let others = || self.edges.iter().filter(|edge| edge.region != self.home);
        let lost = others().filter(|edge| !edge.took_leave() && !self.out.contains(&edge.region));
        others().all(|edge| edge.fresh(now).is_none())
            && lost.map(|edge| &edge.region).collect::<BTreeSet<_>>().len() > 1
    }
}

impl Watched {
    fn fresh(&self, now: Mono) -> Option<Vitals> {
        self.last.filter(|(at, _)| now.since(*at) < SILENCE).map(|(_, vitals)| vitals)
    }

    fn took_leave(&self) -> bool {
        self.last.is_some_and(|(_, vitals)| !vitals.ready)
    }

    fn next(&self, doubts: bool, now: Mono) -> State {
        if self.took_leave() {
            return State::Down;
        }
        if self.fresh(now).is_none() {
            return if doubts { State::Doubted } else { State::Down };
        }
        match self.state {
            State::Down if self.was_up => State::Returning,
            State::Returning if now.since(self.changed) < PROBATION => State::Returning,
            State::Up | State::Doubted | State::Returning | State::Down => State::Up,
        }
    }

    fn enter(&mut self, state: State, now: Mono) -> Standing {
        if state != self.state {
            (self.state, self.changed) = (state, now);
        }
        self.was_up |= state == State::Up;
        self.shed.follow(self.fresh(now).map_or(0, |vitals| vitals.load_per_mille), now);
        let shed_per_mille = self.shed.per_mille;
        let is_settled = state != State::Doubted && shed_per_mille == 0 && now.since(self.changed) >= CALM;
        Standing { state, shed_per_mille, is_settled }
    }
}

impl Shed {
    fn follow(&mut self, load: u16, now: Mono) {
        let wanted = (load.clamp(MARKS.0, MARKS.1) - MARKS.0) * (1_000 / (MARKS.1 - MARKS.0));
        if wanted >= self.per_mille {
            self.needed = now;
        }
        if now >= self.next_step && (wanted > self.per_mille || now.since(self.needed) >= CALM) {
            self.per_mille = wanted.clamp(self.per_mille.saturating_sub(STEP.0), self.per_mille + STEP.0);
            self.next_step = now + STEP.1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::State::{Doubted, Down, Returning, Up};
    use super::*;

    const WELL: Option<Vitals> = Some(Vitals { ready: true, load_per_mille: 0 });
    const LEAVING: Option<Vitals> = Some(Vitals { ready: false, load_per_mille: 0 });

    #[test]
    fn a_silent_edge_leaves_at_once_and_returns_after_ten_good_seconds() {
        let mut story = Story::new();
        assert_eq!(story.states(1_000, [WELL, WELL, None]), [Up; 3]);
        assert_eq!(story.states(250, [WELL, WELL, None]), [Up, Up, Down]);
        assert_eq!(story.states(9_000, [WELL; 3])[2], Returning);
        assert_eq!(story.states(250, [WELL, WELL, LEAVING])[2], Down);
        assert_eq!(story.states(10_000, [WELL; 3])[2], Returning);
        assert_eq!(story.states(250, [WELL; 3])[2], Up);
        assert!(!story.pass(59_750, [WELL; 3])[2].is_settled);
        assert!(story.pass(250, [WELL; 3])[2].is_settled);
    }

    #[test]
    fn a_name_server_that_loses_all_other_regions_doubts_itself_unless_they_took_leave() {
        let mut story = Story::new();
        assert_eq!(story.states(2_000, [WELL, None, None]), [Up, Doubted, Doubted]);
        assert_eq!(story.states(250, [WELL, WELL, LEAVING]), [Up, Up, Down]);
        assert_eq!(story.states(2_000, [WELL, None, None]), [Up, Down, Down]);
    }

    #[test]
    fn a_region_that_is_ruled_out_is_down_whatever_it_says() {
        let mut story = Story::new();
        story.health.rule_out(["us".parse().unwrap()].into());
        assert_eq!(story.states(250, [WELL; 3]), [Up, Down, Up]);
        story.health.rule_out(BTreeSet::new());
        assert_eq!(story.states(10_250, [WELL; 3]), [Up; 3]);
    }

    #[test]
    fn shedding_rises_in_steps_and_falls_after_a_calm_minute() {
        let mut story = Story::new();
        let mut shed = |ms, load_per_mille| {
            story.pass(ms, [Some(Vitals { ready: true, load_per_mille }); 3])[0].shed_per_mille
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

    struct Story {
        health: Health,
        now: Mono,
    }

    impl Story {
        fn new() -> Self {
            let now = Mono::default();
            let mut story =
                Self { health: Health::new(&crate::testing::config(""), "eu".parse().unwrap(), now), now };
            assert_eq!(story.states(250, [LEAVING, WELL, None]), [Down, Up, Doubted]);
            assert_eq!(story.states(5_000, [WELL; 3]), [Up; 3], "who starts is on no probation");
            story
        }

        fn pass(&mut self, ms: u32, said: [Option<Vitals>; 3]) -> Vec<Standing> {
            for _beat in 0..ms / 250 {
                self.now = self.now + Duration::from_millis(250);
                for (edge, vitals) in (0..3).filter_map(|edge| Some((edge, said[edge]?))) {
                    self.health.heard(edge, vitals, self.now);
                }
                self.health.judge(self.now);
            }
            self.health.judge(self.now)
        }

        fn states(&mut self, ms: u32, said: [Option<Vitals>; 3]) -> Vec<State> {
            self.pass(ms, said).iter().map(|standing| standing.state).collect()
        }
    }
}
