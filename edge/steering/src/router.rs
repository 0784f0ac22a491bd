//! An edge's routing state for one pool, updated by calls, load reports and time.
//!
//! Report each call with [`PoolRouter::arrive`], and each of its attempts with [`PoolRouter::decide`],
//! [`PoolRouter::begin`], [`PoolRouter::record`] and [`PoolRouter::end`]. Retries are decided elsewhere.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use base::{Mono, Tokens};
use upstream::{BreakerOptions, BreakerOutcome};
use wire::regions::{ClassId, EdgeReport, PoolLoadReport, Site, SiteSet};

use crate::failover::SiteEvent;
use crate::hedge::HedgeBudget;
use crate::load::millis;
use crate::target::SiteTarget;
use crate::{PlanState, SiteDecision, SiteProfile, SiteStatus, SteeringRequest};

/// Longer inputs are too expensive to process twice.
const MAX_HEDGED_INPUT: Tokens = Tokens(8_000);

/// Maximum time for which a site's `Retry-After` diverts calls.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

/// Routing settings of one pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouterOptions {
    /// Interval between load reports; default 250 ms. A site is suspect after two missed reports.
    pub report_period: Duration,
    /// Limit on the 99th percentile of the time to first byte; default 3 s.
    pub slow: Duration,
    /// Input tokens that are as much work as one output token; default 10.
    pub output_weight: u64,
    /// Whether the sites' speeds are learned from their responses. They then include any slowness, and are not corrected.
    pub learns_speed: bool,
}

impl Default for RouterOptions {
    fn default() -> Self {
        Self {
            report_period: Duration::from_millis(250),
            slow: BreakerOptions::default().slow,
            output_weight: wire::regions::OUTPUT_WEIGHT,
            learns_speed: false,
        }
    }
}

/// Chooses among the sites of one pool, and tracks their load and health.
#[derive(Clone, Debug)]
pub struct PoolRouter {
    options: RouterOptions,
    /// Sorted by site.
    targets: Vec<SiteTarget>,
    hedges: HedgeBudget,
    /// The number of calls since the last report, and their work.
    work: BTreeMap<ClassId, (u32, u64)>,
    reported: Mono,
    /// The sites that central reported as down, and those that were lost, at the last tick.
    reported_down: SiteSet,
    lost: SiteSet,
}

/// An attempt in flight to a site. It must be passed to [`PoolRouter::end`], whatever its outcome.
#[derive(Debug)]
pub struct SiteAttempt {
    decision: SiteDecision,
    began: Mono,
    is_waiting: bool,
}

impl SiteAttempt {
    /// Excludes the attempt's duration from the site's latency, as for a non-streaming or rejected call.
    pub const fn ignore_time(&mut self) {
        self.is_waiting = false;
    }
}

/// The actions that the edge must take after a tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouterActions {
    /// Probe these sites and report the results to [`PoolRouter::record_probe`].
    pub probe: SiteSet,
    /// These sites were just lost: move away the calls that have no first byte yet.
    pub evacuate: SiteSet,
}

impl PoolRouter {
    /// Creates a router without sites.
    pub fn new(options: RouterOptions, now: Mono) -> Self {
        Self {
            options,
            targets: Vec::new(),
            hedges: HedgeBudget::default(),
            work: BTreeMap::new(),
            reported: now,
            reported_down: SiteSet::NONE,
            lost: SiteSet::NONE,
        }
    }

    /// Sets the pool's sites and their profiles. Sites that remain keep their learned state.
    pub fn configure(&mut self, profiles: &BTreeMap<Site, SiteProfile>) {
        self.targets.retain(|target| profiles.contains_key(&target.site));
        for (index, (site, profile)) in profiles.iter().enumerate() {
            match self.target_mut(*site) {
                Some(target) => target.set_profile(*profile),
                None => self.targets.insert(index, SiteTarget::new(*site, *profile, self.options.slow)),
            }
        }
    }

    /// Applies a region's load report. `random`, here and in other methods, is any random number.
    pub fn apply_load_report(&mut self, site: Site, load: PoolLoadReport, now: Mono, random: u64) {
        let silent_at = now + self.options.report_period.saturating_mul(5) / 2;
        if let Some(target) = self.target_mut(site)
            && target.load.update(load, target.profile.rtt, now)
        {
            (target.silent_at, target.is_silent) = (Some(silent_at), false);
            target.update_proximity_weight();
            let event = if load.replicas == 0 { SiteEvent::ReportedDown } else { SiteEvent::ReportedUp };
            target.health.handle(event, now, random);
        }
    }

    /// Counts a call's uncached `input` and its `output` as demand. Call this once per call, whether or not it is served.
    pub fn arrive(&mut self, class: ClassId, input: Tokens, output: Tokens) {
        let (calls, work) = self.work.entry(class).or_default();
        *calls = calls.saturating_add(1);
        *work =
            work.saturating_add(input.0).saturating_add(output.0.saturating_mul(self.options.output_weight));
        self.hedges.deposit();
    }

    /// Records that an attempt is being sent as decided.
    pub fn begin(&mut self, decision: SiteDecision, now: Mono) -> SiteAttempt {
        if let Some(target) = self.target_mut(decision.site) {
            target.load.begin(decision.prefill, now);
        }
        SiteAttempt { decision, began: now, is_waiting: !self.options.learns_speed }
    }

    /// Records an attempt's first byte or failure.
    pub fn record(&mut self, attempt: &mut SiteAttempt, outcome: BreakerOutcome, now: Mono, random: u64) {
        let site = attempt.decision.site;
        let learns_speed = self.options.learns_speed;
        let Some(target) = self.target_mut(site) else { return };
        target.record(outcome, attempt.began, now, random);
        let was_timed = attempt.is_waiting;
        attempt.is_waiting &= outcome == BreakerOutcome::TimedOut;
        let BreakerOutcome::Responded(after) = outcome else { return target.correction.record_failure(now) };
        let observed = if learns_speed { Duration::ZERO } else { after.saturating_sub(target.profile.rtt) };
        target.correction.record_response(observed, &attempt.decision, now);
        if was_timed {
            self.hedges.record_first_byte(after);
        }
    }

    /// Ends an attempt. If it was abandoned after its predicted first byte, the time waited counts as a latency sample.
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

    /// Records the outcome of a probe that started at `began`.
    pub fn record_probe(&mut self, site: Site, outcome: BreakerOutcome, began: Mono, now: Mono, random: u64) {
        if let Some(target) = self.target_mut(site) {
            target.record(outcome, began, now, random);
        }
    }

    /// Marks a site as down because no link to it works.
    pub fn mark_unreachable(&mut self, site: Site, now: Mono, random: u64) {
        if let Some(target) = self.target_mut(site) {
            target.health.handle(SiteEvent::LinkLost, now, random);
        }
    }

    /// Whether the site's last report, if any, had a replica that accepts calls.
    pub fn is_accepting(&self, site: Site) -> bool {
        self.target(site).is_none_or(|target| target.load.is_accepting())
    }

    /// Whether the pool has more than one site.
    pub const fn has_choice(&self) -> bool {
        self.targets.len() > 1
    }

    /// This edge's status for each site.
    pub fn statuses(&self) -> impl Iterator<Item = (Site, SiteStatus)> {
        self.targets.iter().map(|target| (target.site, target.health.status()))
    }

    /// Honours a site's `Retry-After` (429), which is not a failure. For `wait`, the site gets only calls that have no
    /// alternative.
    pub fn pace(&mut self, site: Site, wait: Duration, now: Mono) {
        if let Some(target) = self.target_mut(site) {
            target.paced_until = target.paced_until.max(now + wait.min(MAX_RETRY_AFTER));
        }
    }

    /// Applies an operator's latch, or releases a site from its latch and its flap guard.
    pub fn set_latched(&mut self, site: Site, latched: bool, now: Mono) {
        if let Some(target) = self.target_mut(site) {
            target.health.handle(if latched { SiteEvent::Latch } else { SiteEvent::Release }, now, 0);
        }
    }

    /// How long to wait for the first byte before calling [`PoolRouter::hedge`]; `None` means never. A suspect site
    /// gets less time.
    pub fn hedge_after(&self, call: &SteeringRequest, decision: &SiteDecision) -> Option<Duration> {
        let target = self.target(decision.site).filter(|target| target.profile.rates.is_none())?;
        let usual = self.hedges.delay().filter(|_| call.input < MAX_HEDGED_INPUT)?;
        let late = decision.first_byte.saturating_add(decision.first_byte / 2);
        Some(if target.health.status() == SiteStatus::Suspect { late.min(usual) } else { late.max(usual) })
    }

    /// Chooses the site for a hedged copy, if the budget allows one: an untried region that is up, never a provider.
    pub fn hedge(
        &mut self,
        call: &SteeringRequest,
        schedule: &PlanState,
        now: Mono,
        random: u128,
    ) -> Option<SiteDecision> {
        let spare = self
            .sites_where(|target| target.profile.rates.is_none() && target.health.status() == SiteStatus::Up);
        let call = SteeringRequest { allowed: call.allowed & spare, ..*call };
        self.decide(&call, schedule, now, random).ok().filter(|_| self.hedges.try_withdraw())
    }

    /// Advances time; call this every 100 ms. A verdict from central applies only once, when it is new, so an edge that
    /// then loses central can detect the site's recovery with its own probes. It does not apply to the edge's `home`, whose
    /// replicas the edge sees itself.
    pub fn tick(
        &mut self,
        schedule: &PlanState,
        home: Option<Site>,
        now: Mono,
        random: u64,
    ) -> RouterActions {
        let verdicts = schedule.table().down;
        let reported_down = verdicts - mem::replace(&mut self.reported_down, verdicts);
        let mut probe = SiteSet::NONE;
        for target in &mut self.targets {
            if reported_down.contains(target.site) && home != Some(target.site) {
                target.health.handle(SiteEvent::ReportedDown, now, random);
            }
            target.tick(now, random);
            if target.health.take_probe(now) {
                probe.insert(target.site);
            }
        }
        self.hedges.tick(now);
        let lost = self.sites_where(|target| target.health.is_down() && !target.health.is_reachable());
        RouterActions { probe, evacuate: lost - mem::replace(&mut self.lost, lost) }
    }

    /// The number of calls that have arrived since the last [`PoolRouter::report`].
    pub fn arrivals(&self) -> BTreeMap<ClassId, u32> {
        self.work.iter().map(|(class, (calls, _))| (*class, *calls)).collect()
    }

    /// Builds the report for central, once per second. An edge that suspects its own connectivity reports no site as
    /// down.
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
                self.sites_where(|target| target.health.is_reportable(now))
            },
            span_ms: millis(now.since(mem::replace(&mut self.reported, now))),
            work: mem::take(&mut self.work).into_iter().map(|(class, (_, work))| (class, work)).collect(),
        }
    }

    /// This edge's status for a site.
    pub fn status(&self, site: Site) -> Option<SiteStatus> {
        self.target(site).map(|target| target.health.status())
    }

    /// Whether at least half of the sites, and at least two, appear down. The fault is then probably this edge's own,
    /// and it should be removed from DNS answers.
    pub fn suspects_itself(&self) -> bool {
        let down = self.sites_where(|target| target.health.is_down()).len();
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
