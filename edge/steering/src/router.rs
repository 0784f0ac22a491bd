//! What an edge keeps of one pool, and how calls, reports and time change it.
//!
//! A call is told as [`Router::arrive`]; each of its attempts as [`Router::decide`], [`Router::begin`],
//! [`Router::record`] and [`Router::end`]. Whether to try again is not decided here.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use base::{Mono, Tokens};
use upstream::{Affinity, BreakerOptions, Outcome};
use wire::regions::{ClassId, EdgeReport, Load, Site, Sites};

use crate::failover::Event;
use crate::hedge::Hedges;
use crate::load::millis;
use crate::target::Target;
use crate::{Call, Decision, Profile, Schedule, Status};

/// A longer input is too dear to be read twice.
const LONGEST_HEDGED: Tokens = Tokens(8_000);

/// Longest time for which a site's `Retry-After` keeps calls away.
const LONGEST_PACE: Duration = Duration::from_secs(300);

/// Settings of one pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Between load reports; 250 ms. A site is suspect after two that did not come.
    pub report_period: Duration,
    /// Limit of the 99th percentile of first bytes; 3 s (RES-1).
    pub slow: Duration,
    /// Tokens of input that are as much work as one of output; 10.
    pub output_weight: u64,
    /// Size of the [`Affinity`] table; 4,096.
    pub sessions: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            report_period: Duration::from_millis(250),
            slow: BreakerOptions::default().slow,
            output_weight: wire::regions::OUTPUT_WEIGHT,
            sessions: 4_096,
        }
    }
}

/// One edge's knowledge of one pool.
#[derive(Clone, Debug)]
pub struct Router {
    options: Options,
    /// By rising site.
    targets: Vec<Target>,
    pub(crate) sessions: Affinity<Site>,
    hedges: Hedges,
    work: BTreeMap<ClassId, u64>,
    reported: Mono,
    /// Central's verdicts, and the sites that were lost, at the last tick.
    condemned: Sites,
    lost: Sites,
}

/// A call under way to a site. Hand it back with [`Router::end`], whatever happened.
#[derive(Debug)]
pub struct Attempt {
    decision: Decision,
    began: Mono,
    session: Option<(u64, Tokens)>,
    is_waiting: bool,
}

impl Attempt {
    /// How long it lasts says nothing of its site: its answer comes whole, or it was refused.
    pub const fn ignore_time(&mut self) {
        self.is_waiting = false;
    }
}

/// What the edge is to do now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Actions {
    /// Find out whether each answers, and tell [`Router::probed`].
    pub probe: Sites,
    /// These were just lost: move the calls that have no first byte from them.
    pub evacuate: Sites,
}

impl Router {
    /// A router without sites.
    #[must_use]
    pub fn new(options: Options, now: Mono) -> Self {
        Self {
            options,
            targets: Vec::new(),
            sessions: Affinity::new(options.sessions),
            hedges: Hedges::default(),
            work: BTreeMap::new(),
            reported: now,
            condemned: Sites::NONE,
            lost: Sites::NONE,
        }
    }

    /// Says which sites have the pool, and how far they are. What was learned of those that stay is kept.
    pub fn configure(&mut self, profiles: &BTreeMap<Site, Profile>) {
        self.targets.retain(|target| profiles.contains_key(&target.site));
        for (index, (site, profile)) in profiles.iter().enumerate() {
            match self.target_mut(*site) {
                Some(target) => target.set_profile(*profile),
                None => self.targets.insert(index, Target::new(*site, *profile, self.options.slow)),
            }
        }
    }

    /// Takes a region's load report. `draw` is any random number, here and below.
    pub fn hear(&mut self, site: Site, load: Load, now: Mono, draw: u64) {
        let silent_at = now + self.options.report_period.saturating_mul(5) / 2;
        if let Some(target) = self.target_mut(site)
            && target.load.update(load, target.profile.rtt, now)
        {
            (target.silent_at, target.is_silent) = (Some(silent_at), false);
            if load.replicas == 0 {
                target.failover.handle(Event::Condemned, now, draw);
            }
        }
    }

    /// Counts a call as demand, once, whether it is served or not.
    pub fn arrive(&mut self, call: &Call) {
        let work = self.work.entry(call.class).or_default();
        *work = work
            .saturating_add(call.input.0)
            .saturating_add(call.output.0.saturating_mul(self.options.output_weight));
        self.hedges.call();
    }

    /// A call is sent as decided.
    pub fn begin(&mut self, call: &Call, decision: Decision, now: Mono) -> Attempt {
        if let Some(target) = self.target_mut(decision.site) {
            target.load.begin(decision.prefill, now);
        }
        Attempt { decision, began: now, session: call.session.map(|key| (key, call.input)), is_waiting: true }
    }

    /// Tells an attempt's first byte, or its failure.
    pub fn record(&mut self, attempt: &mut Attempt, outcome: Outcome, now: Mono, draw: u64) {
        let site = attempt.decision.site;
        let Some(target) = self.target_mut(site) else { return };
        target.record(outcome, attempt.began, now, draw);
        let was_timed = attempt.is_waiting;
        attempt.is_waiting &= outcome == Outcome::TimedOut;
        let Outcome::Answered(after) = outcome else { return target.correction.failed(now) };
        target.correction.answered(after.saturating_sub(target.profile.rtt), &attempt.decision, now);
        if was_timed {
            self.hedges.answered(after);
        }
        if let Some((key, input)) = attempt.session {
            self.sessions.insert(key, site, input, now);
        }
    }

    /// An attempt is over. One that was given up when it was late already teaches that much.
    pub fn end(&mut self, attempt: Attempt, now: Mono) {
        let Some(target) = self.target_mut(attempt.decision.site) else { return };
        target.load.end();
        let waited = now.since(attempt.began);
        if attempt.is_waiting && waited > attempt.decision.first_byte {
            target.correction.answered(waited.saturating_sub(target.profile.rtt), &attempt.decision, now);
        }
    }

    /// Tells how a probe went that `began` then.
    pub fn probed(&mut self, site: Site, outcome: Outcome, began: Mono, now: Mono, draw: u64) {
        if let Some(target) = self.target_mut(site) {
            target.record(outcome, began, now, draw);
        }
    }

    /// No link to a site works.
    pub fn cut_off(&mut self, site: Site, now: Mono, draw: u64) {
        if let Some(target) = self.target_mut(site) {
            target.failover.handle(Event::Condemned, now, draw);
        }
    }

    /// Whether a site's last report, if there was one, had a replica that takes calls.
    #[must_use]
    pub fn is_accepting(&self, site: Site) -> bool {
        self.target(site).is_none_or(|target| target.load.is_accepting())
    }

    /// What the edge thinks of each site.
    pub fn statuses(&self) -> impl Iterator<Item = (Site, Status)> {
        self.targets.iter().map(|target| (target.site, target.failover.status()))
    }

    /// A site asked to `wait` (429), which is no failure. Meanwhile it gets only calls that have no other.
    pub fn pace(&mut self, site: Site, wait: Duration, now: Mono) {
        if let Some(target) = self.target_mut(site) {
            target.paced_until = target.paced_until.max(now + wait.min(LONGEST_PACE));
        }
    }

    /// A human latches a site, or releases it from its latch and its flap guard.
    pub fn set_latched(&mut self, site: Site, latched: bool, now: Mono) {
        if let Some(target) = self.target_mut(site) {
            target.failover.handle(if latched { Event::Latch } else { Event::Release }, now, 0);
        }
    }

    /// After how long without a first byte to ask [`Router::hedge`]; `None`: never. A suspect site gets less time.
    #[must_use]
    pub fn hedge_after(&self, call: &Call, decision: &Decision) -> Option<Duration> {
        let target = self.target(decision.site).filter(|target| target.profile.rates.is_none())?;
        let usual = self.hedges.delay().filter(|_| call.input < LONGEST_HEDGED)?;
        let late = decision.first_byte.saturating_add(decision.first_byte / 2);
        Some(if target.failover.status() == Status::Suspect { late.min(usual) } else { late.max(usual) })
    }

    /// Where a second copy goes, if the budget allows one: to a region that is up and not tried, never to a provider.
    pub fn hedge(&mut self, call: &Call, schedule: &Schedule, now: Mono, drawn: u128) -> Option<Decision> {
        let spare =
            self.those(|target| target.profile.rates.is_none() && target.failover.status() == Status::Up);
        let call = Call { allowed: call.allowed & spare, ..*call };
        self.decide(&call, schedule, now, drawn).ok().filter(|_| self.hedges.take())
    }

    /// Lets time pass; call it every 100 ms. A verdict of central's counts once, when it is new: an edge that then
    /// loses central finds the site's return by its own probes.
    pub fn tick(&mut self, schedule: &Schedule, now: Mono, draw: u64) -> Actions {
        let verdicts = schedule.table().down;
        let condemned = verdicts - mem::replace(&mut self.condemned, verdicts);
        let mut probe = Sites::NONE;
        for target in &mut self.targets {
            if condemned.contains(target.site) {
                target.failover.handle(Event::Condemned, now, draw);
            }
            target.tick(now, draw);
            if target.failover.take_probe(now) {
                probe.insert(target.site);
            }
        }
        self.hedges.tick(now);
        let lost = self.those(|target| target.failover.is_down() && !target.failover.is_reachable());
        Actions { probe, evacuate: lost - mem::replace(&mut self.lost, lost) }
    }

    /// What central is told, once a second. An edge that suspects itself accuses nobody.
    pub fn report(&mut self, now: Mono) -> EdgeReport {
        let thousandths = |factor: f64| Duration::try_from_secs_f64(factor).map_or(0, millis);
        let sampled = self.targets.iter().filter(|target| target.correction.is_recent(now));
        EdgeReport {
            slowdown: sampled
                .map(|target| (target.site, thousandths(target.correction.slowdown(now))))
                .collect(),
            down: if self.suspects_itself() {
                Sites::NONE
            } else {
                self.those(|target| target.failover.is_down())
            },
            span_ms: millis(now.since(mem::replace(&mut self.reported, now))),
            work: mem::take(&mut self.work),
        }
    }

    /// What the edge thinks of a site.
    #[must_use]
    pub fn status(&self, site: Site) -> Option<Status> {
        self.target(site).map(|target| target.failover.status())
    }

    /// Whether half of the sites, and at least two, seem down: the fault is then likely this edge's own, and it should
    /// leave the answers of DNS.
    #[must_use]
    pub fn suspects_itself(&self) -> bool {
        let down = self.those(|target| target.failover.is_down()).len();
        down >= 2 && down * 2 >= self.targets.len()
    }

    pub(crate) fn among(&self, sites: Sites) -> impl Iterator<Item = &Target> + Clone {
        self.targets.iter().filter(move |target| sites.contains(target.site))
    }

    pub(crate) fn those(&self, wanted: impl Fn(&Target) -> bool) -> Sites {
        self.targets.iter().filter(|target| wanted(target)).map(|target| target.site).collect()
    }

    pub(crate) fn target(&self, site: Site) -> Option<&Target> {
        self.targets.get(self.targets.binary_search_by_key(&site, |target| target.site).ok()?)
    }

    fn target_mut(&mut self, site: Site) -> Option<&mut Target> {
        let index = self.targets.binary_search_by_key(&site, |target| target.site).ok()?;
        self.targets.get_mut(index)
    }
}
