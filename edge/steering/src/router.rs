//! What an edge keeps of one pool, and how calls, reports and time change it.
//!
//! A call is told as [`PoolRouter::arrive`]; each of its attempts as [`PoolRouter::decide`], [`PoolRouter::begin`],
//! [`PoolRouter::record`] and [`PoolRouter::end`]. Whether to try again is not decided here.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use base::{Mono, Tokens};
use upstream::{AffinityTable, BreakerOptions, BreakerOutcome};
use wire::regions::{ClassId, EdgeReport, PoolLoadReport, Site, SiteSet};

use crate::failover::BreakerEvent;
use crate::hedge::HedgeBudget;
use crate::load::millis;
use crate::target::SiteTarget;
use crate::{PlanState, SiteDecision, SiteProfile, SiteStatus, SteeringRequest};

/// A longer input is too dear to be read twice.
const MAX_HEDGED_INPUT: Tokens = Tokens(8_000);

/// Longest time for which a site's `Retry-After` keeps calls away.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

/// Settings of one pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouterOptions {
    /// Between load reports; 250 ms. A site is suspect after two that did not come.
    pub report_period: Duration,
    /// Limit of the 99th percentile of first bytes; 3 s (RES-1).
    pub slow: Duration,
    /// Tokens of input that are as much work as one of output; 10.
    pub output_weight: u64,
    /// Size of the [`AffinityTable`] table; 4,096.
    pub sessions: usize,
}

impl Default for RouterOptions {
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
pub struct PoolRouter {
    options: RouterOptions,
    /// By rising site.
    targets: Vec<SiteTarget>,
    pub(crate) sessions: AffinityTable<Site>,
    hedges: HedgeBudget,
    work: BTreeMap<ClassId, u64>,
    reported: Mono,
    /// Central's verdicts, and the sites that were lost, at the last tick.
    reported_down: SiteSet,
    lost: SiteSet,
}

/// A call under way to a site. Hand it back with [`PoolRouter::end`], whatever happened.
#[derive(Debug)]
pub struct SiteAttempt {
    decision: SiteDecision,
    began: Mono,
    session: Option<(u64, Tokens)>,
    is_waiting: bool,
}

impl SiteAttempt {
    /// How long it lasts says nothing of its site: its answer comes whole, or it was refused.
    pub const fn ignore_time(&mut self) {
        self.is_waiting = false;
    }
}

/// What the edge is to do now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouterActions {
    /// Find out whether each answers, and tell [`PoolRouter::record_probe`].
    pub probe: SiteSet,
    /// These were just lost: move the calls that have no first byte from them.
    pub evacuate: SiteSet,
}

impl PoolRouter {
    /// A router without sites.
    #[must_use]
    pub fn new(options: RouterOptions, now: Mono) -> Self {
        Self {
            options,
            targets: Vec::new(),
            sessions: AffinityTable::new(options.sessions),
            hedges: HedgeBudget::default(),
            work: BTreeMap::new(),
            reported: now,
            reported_down: SiteSet::NONE,
            lost: SiteSet::NONE,
        }
    }

    /// Says which sites have the pool, and how far they are. What was learned of those that stay is kept.
    pub fn configure(&mut self, profiles: &BTreeMap<Site, SiteProfile>) {
        self.targets.retain(|target| profiles.contains_key(&target.site));
        for (index, (site, profile)) in profiles.iter().enumerate() {
            match self.target_mut(*site) {
                Some(target) => target.set_profile(*profile),
                None => self.targets.insert(index, SiteTarget::new(*site, *profile, self.options.slow)),
            }
        }
    }

    /// Takes a region's load report. `draw` is any random number, here and below.
    pub fn apply_load_report(&mut self, site: Site, load: PoolLoadReport, now: Mono, random: u64) {
        let silent_at = now + self.options.report_period.saturating_mul(5) / 2;
        if let Some(target) = self.target_mut(site)
            && target.load.update(load, target.profile.rtt, now)
        {
            (target.silent_at, target.is_silent) = (Some(silent_at), false);
            if load.replicas == 0 {
                target.breaker.handle(BreakerEvent::ReportedDown, now, random);
            }
        }
    }

    /// Counts a call as demand, once, whether it is served or not.
    pub fn arrive(&mut self, call: &SteeringRequest) {
        let work = self.work.entry(call.class).or_default();
        *work = work
            .saturating_add(call.input.0)
            .saturating_add(call.output.0.saturating_mul(self.options.output_weight));
        self.hedges.deposit();
    }

    /// A call is sent as decided.
    pub fn begin(&mut self, call: &SteeringRequest, decision: SiteDecision, now: Mono) -> SiteAttempt {
        if let Some(target) = self.target_mut(decision.site) {
            target.load.begin(decision.prefill, now);
        }
        SiteAttempt {
            decision,
            began: now,
            session: call.session.map(|key| (key, call.input)),
            is_waiting: true,
        }
    }

    /// Tells an attempt's first byte, or its failure.
    pub fn record(&mut self, attempt: &mut SiteAttempt, outcome: BreakerOutcome, now: Mono, random: u64) {
        let site = attempt.decision.site;
        let Some(target) = self.target_mut(site) else { return };
        target.record(outcome, attempt.began, now, random);
        let was_timed = attempt.is_waiting;
        attempt.is_waiting &= outcome == BreakerOutcome::TimedOut;
        let BreakerOutcome::Responded(after) = outcome else { return target.correction.record_failure(now) };
        target.correction.record_response(after.saturating_sub(target.profile.rtt), &attempt.decision, now);
        if was_timed {
            self.hedges.record_first_byte(after);
        }
        if let Some((key, input)) = attempt.session {
            self.sessions.insert(key, site, input, now);
        }
    }

    /// An attempt is over. One that was given up when it was late already teaches that much.
    pub fn end(&mut self, attempt: SiteAttempt, now: Mono) {
        let Some(target) = self.target_mut(attempt.decision.site) else { return };
        target.load.end();
        let waited = now.since(attempt.began);
        if attempt.is_waiting && waited > attempt.decision.first_byte {
            target.correction.record_response(
                waited.saturating_sub(target.profile.rtt),
                &attempt.decision,
                now,
            );
        }
    }

    /// Tells how a probe went that `began` then.
    pub fn record_probe(&mut self, site: Site, outcome: BreakerOutcome, began: Mono, now: Mono, random: u64) {
        if let Some(target) = self.target_mut(site) {
            target.record(outcome, began, now, random);
        }
    }

    /// No link to a site works.
    pub fn mark_unreachable(&mut self, site: Site, now: Mono, random: u64) {
        if let Some(target) = self.target_mut(site) {
            target.breaker.handle(BreakerEvent::ReportedDown, now, random);
        }
    }

    /// Whether a site's last report, if there was one, had a replica that takes calls.
    #[must_use]
    pub fn is_accepting(&self, site: Site) -> bool {
        self.target(site).is_none_or(|target| target.load.is_accepting())
    }

    /// What the edge thinks of each site.
    pub fn statuses(&self) -> impl Iterator<Item = (Site, SiteStatus)> {
        self.targets.iter().map(|target| (target.site, target.breaker.status()))
    }

    /// A site asked to `wait` (429), which is no failure. Meanwhile it gets only calls that have no other.
    pub fn pace(&mut self, site: Site, wait: Duration, now: Mono) {
        if let Some(target) = self.target_mut(site) {
            target.paced_until = target.paced_until.max(now + wait.min(MAX_RETRY_AFTER));
        }
    }

    /// A human latches a site, or releases it from its latch and its flap guard.
    pub fn set_latched(&mut self, site: Site, latched: bool, now: Mono) {
        if let Some(target) = self.target_mut(site) {
            target.breaker.handle(if latched { BreakerEvent::Latch } else { BreakerEvent::Release }, now, 0);
        }
    }

    /// After how long without a first byte to ask [`PoolRouter::hedge`]; `None`: never. A suspect site gets less time.
    #[must_use]
    pub fn hedge_after(&self, call: &SteeringRequest, decision: &SiteDecision) -> Option<Duration> {
        let target = self.target(decision.site).filter(|target| target.profile.rates.is_none())?;
        let usual = self.hedges.delay().filter(|_| call.input < MAX_HEDGED_INPUT)?;
        let late = decision.first_byte.saturating_add(decision.first_byte / 2);
        Some(if target.breaker.status() == SiteStatus::Suspect { late.min(usual) } else { late.max(usual) })
    }

    /// Where a second copy goes, if the budget allows one: to a region that is up and not tried, never to a provider.
    pub fn hedge(
        &mut self,
        call: &SteeringRequest,
        schedule: &PlanState,
        now: Mono,
        random: u128,
    ) -> Option<SiteDecision> {
        let spare = self.sites_where(|target| {
            target.profile.rates.is_none() && target.breaker.status() == SiteStatus::Up
        });
        let call = SteeringRequest { allowed: call.allowed & spare, ..*call };
        self.decide(&call, schedule, now, random).ok().filter(|_| self.hedges.try_withdraw())
    }

    /// Lets time pass; call it every 100 ms. A verdict of central's counts once, when it is new: an edge that then
    /// loses central finds the site's return by its own probes.
    pub fn tick(&mut self, schedule: &PlanState, now: Mono, random: u64) -> RouterActions {
        let verdicts = schedule.table().down;
        let reported_down = verdicts - mem::replace(&mut self.reported_down, verdicts);
        let mut probe = SiteSet::NONE;
        for target in &mut self.targets {
            if reported_down.contains(target.site) {
                target.breaker.handle(BreakerEvent::ReportedDown, now, random);
            }
            target.tick(now, random);
            if target.breaker.take_probe(now) {
                probe.insert(target.site);
            }
        }
        self.hedges.tick(now);
        let lost = self.sites_where(|target| target.breaker.is_down() && !target.breaker.is_reachable());
        RouterActions { probe, evacuate: lost - mem::replace(&mut self.lost, lost) }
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
                SiteSet::NONE
            } else {
                self.sites_where(|target| target.breaker.is_down())
            },
            span_ms: millis(now.since(mem::replace(&mut self.reported, now))),
            work: mem::take(&mut self.work),
        }
    }

    /// What the edge thinks of a site.
    #[must_use]
    pub fn status(&self, site: Site) -> Option<SiteStatus> {
        self.target(site).map(|target| target.breaker.status())
    }

    /// Whether half of the sites, and at least two, seem down: the fault is then likely this edge's own, and it should
    /// leave the answers of DNS.
    #[must_use]
    pub fn suspects_itself(&self) -> bool {
        let down = self.sites_where(|target| target.breaker.is_down()).len();
        down >= 2 && down * 2 >= self.targets.len()
    }

    pub(crate) fn among(&self, sites: SiteSet) -> impl Iterator<Item = &SiteTarget> + Clone {
        self.targets.iter().filter(move |target| sites.contains(target.site))
    }

    pub(crate) fn sites_where(&self, wanted: impl Fn(&SiteTarget) -> bool) -> SiteSet {
        self.targets.iter().filter(|target| wanted(target)).map(|target| target.site).collect()
    }

    pub(crate) fn target(&self, site: Site) -> Option<&SiteTarget> {
        self.targets.get(self.targets.binary_search_by_key(&site, |target| target.site).ok()?)
    }

    fn target_mut(&mut self, site: Site) -> Option<&mut SiteTarget> {
        let index = self.targets.binary_search_by_key(&site, |target| target.site).ok()?;
        self.targets.get_mut(index)
    }
}
