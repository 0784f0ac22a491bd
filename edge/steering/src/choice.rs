//! Site selection: hard filters, then two random picks from the plan (power of two choices), then two challengers
//! picked by proximity, and a third if the best site so far has a queue.
//!
//! The globally best site is never chosen outright, because edges with the same stale reports would all pick it. A
//! challenger must win by a margin that grows with the age of its report, so selection falls back to the plan when
//! reports stop.

use std::time::Duration;

use base::{Mono, Priority};
use wire::regions::{Site, SiteSet};

use crate::load::REPORT_TTL;
use crate::target::{ScoredSite, SiteTarget};
use crate::{
    ChoiceReason, NoSiteError, PlanFreshness, PlanState, PoolRouter, SiteDecision, SiteStatus,
    SteeringRequest,
};

/// The margin by which a challenger must win, in seconds: per second of its report's age, at most, and once the report
/// has expired. Tuned in the planet simulation.
const MARGIN: f64 = 0.040;
const MAX_MARGIN: f64 = 0.080;
const EXPIRED_MARGIN: f64 = 0.500;

/// A call that would queue this long at the best site so far gets one more challenger.
const QUEUE_THRESHOLD: Duration = Duration::from_millis(50);

/// The shares of calls that may explore a region and a provider, respectively.
const EXPLORE_SHARE: f64 = 0.01;
const EXPLORE_SHARE_PROVIDER: f64 = 0.002;

/// The share of calls that the nearest site gets however slow it was, while it has no queue, so that its speed is learned again.
const RELEARN_SHARE: f64 = 0.05;

impl PoolRouter {
    /// Chooses the site for an attempt. `random` must be fresh for each attempt. Scores at most six sites and does not
    /// allocate.
    ///
    /// # Errors
    /// Fails if no site can take the call.
    pub fn decide(
        &self,
        call: &SteeringRequest,
        schedule: &PlanState,
        now: Mono,
        random: u128,
    ) -> Result<SiteDecision, NoSiteError> {
        let [sample, fade, explore, first, second, third, fourth, fifth] = fractions(random);
        let eligible = self.eligible(call)?;
        let open = self.available(call, eligible, schedule, sample, now)?;
        let weights = match schedule.freshness(now) {
            PlanFreshness::Fading(share) if fade < share => &[],
            PlanFreshness::Fresh | PlanFreshness::Held | PlanFreshness::Fading(_) => {
                weights(schedule, call, eligible - open)
            }
        };
        let planned = |fraction| {
            let weights = weights.iter().filter(|(site, _)| open.contains(*site));
            let site = pick(weights.map(|(site, weight)| (*site, f64::from(*weight))), fraction);
            site.and_then(|site| self.target(site))
                .or_else(|| self.pick_by_proximity(open, fraction))
                .ok_or(NoSiteError::Down)
        };
        let warm = call.cached.holder().filter(|site| open.contains(*site));
        let score = |target: &SiteTarget, reason| target.score(call, reason, now);
        let first = planned(first)?;
        let second = planned(second)?;
        let mut best = score(first, ChoiceReason::Drawn);
        if second.site != first.site {
            best = cheaper(best, score(second, ChoiceReason::Drawn));
        }
        if let Some(target) = warm.and_then(|site| self.target(site)) {
            best = cheaper(score(target, ChoiceReason::Affinity), best);
        }
        let mut rest = open - SiteSet::only(first.site) - SiteSet::only(second.site);
        for (fraction, from) in [(third, Duration::ZERO), (fourth, Duration::ZERO), (fifth, QUEUE_THRESHOLD)]
        {
            let Some(target) =
                (best.decision.queue() >= from).then(|| self.pick_by_proximity(rest, fraction)).flatten()
            else {
                break;
            };
            if warm.is_none() && should_explore(target, explore, now) {
                return Ok(score(target, ChoiceReason::Exploration).decision);
            }
            let mut challenger = score(target, ChoiceReason::Challenger);
            challenger.cost += margin(target, now);
            (best, rest) = (cheaper(best, challenger), rest - SiteSet::only(target.site));
        }
        Ok(best.decision)
    }

    /// Chooses the first of `sites` that accepts the call, unless it has a queue or [`Self::decide`] finds a site that is
    /// far better. This suits learned speeds, which differ between equal sites by chance. A provider gets a new
    /// conversation only because of a queue.
    ///
    /// # Errors
    /// Fails if no site can take the call.
    pub fn decide_nearest_first(
        &self,
        sites: impl Iterator<Item = Site> + Clone,
        call: &SteeringRequest,
        schedule: &PlanState,
        now: Mono,
        random: u128,
    ) -> Result<SiteDecision, NoSiteError> {
        let [sample, _, explore, ..] = fractions(random);
        let eligible = self.eligible(call)?;
        let open = self.available(call, eligible, schedule, sample, now)?;
        let targets = || sites.clone().filter_map(|site| self.target(site));
        let regions = || targets().filter(|target| target.profile.rates.is_none());
        let is_open = |target: &&SiteTarget| open.contains(target.site);
        // A region that is suspect or recovering still comes before a provider, which costs money.
        let is_usable = |target: &&SiteTarget| {
            (eligible - call.tried).contains(target.site)
                && target.health.status() != SiteStatus::Latched
                && !schedule.has_active_order(target.site, now)
        };
        let target = regions().find(is_open).or_else(|| regions().find(is_usable));
        let target = target.or_else(|| targets().find(is_open)).ok_or(NoSiteError::Down)?;
        let holder = call.cached.holder().filter(|site| open.contains(*site));
        let reason = if holder == Some(target.site) { ChoiceReason::Affinity } else { ChoiceReason::Nearest };
        let mut nearest = target.score(call, reason, now);
        let is_free = nearest.decision.queue() < QUEUE_THRESHOLD;
        if is_free && holder.is_none() && explore < RELEARN_SHARE {
            return Ok(nearest.decision);
        }
        let chosen = self.decide(call, schedule, now, random)?;
        let other = self.target(chosen.site).ok_or(NoSiteError::Down)?;
        if is_free && other.profile.rates.is_some() && holder != Some(other.site) {
            return Ok(nearest.decision);
        } else if is_free {
            nearest.cost -= (nearest.decision.prefill / 2).saturating_add(QUEUE_THRESHOLD).as_secs_f64();
        } else if chosen.reason == ChoiceReason::Exploration && other.profile.rates.is_none() {
            return Ok(chosen);
        }
        Ok(cheaper(nearest, other.score(call, chosen.reason, now)).decision)
    }

    /// Applies the hard filters. Later steps only remove sites from the result.
    fn eligible(&self, call: &SteeringRequest) -> Result<SiteSet, NoSiteError> {
        self.among(call.allowed).next().ok_or(NoSiteError::NotAllowed)?;
        let eligible = self.sites_where(|target| call.input <= target.profile.context) & call.allowed;
        if eligible.is_empty() {
            Err(NoSiteError::TooLong)
        } else if (eligible - call.tried).is_empty() {
            Err(NoSiteError::Exhausted)
        } else {
            Ok(eligible)
        }
    }

    /// The sites that accept this call. A site that gets only a share of its traffic accepts it if `sample` is below
    /// that share. A drain moves whole conversations, new ones first. A slow or returning site keeps its own, whose
    /// cache misses would overload the next site.
    ///
    /// Panic threshold: when less than half of the capacity is healthy, the suspect state is ignored and only
    /// unreachable sites are excluded. An edge that suspects its own connectivity tries even those as a last resort.
    /// Operator orders and latches always apply.
    fn available(
        &self,
        call: &SteeringRequest,
        eligible: SiteSet,
        schedule: &PlanState,
        sample: f64,
        now: Mono,
    ) -> Result<SiteSet, NoSiteError> {
        let [mut permitted, mut reachable, mut ordered, mut trusted, mut live] = [SiteSet::NONE; 5];
        let mut all = 0.0;
        let mut healthy = 0.0;
        let mut down = 0.0;
        for target in self.among(eligible) {
            let order = schedule.share(target.site, now);
            let share = target.health.share(now);
            if order <= 0.0 || target.health.status() == SiteStatus::Latched {
                continue;
            }
            let replicas = f64::from(target.replicas());
            all += replicas;
            healthy += replicas * share;
            down += if share > 0.0 { 0.0 } else { replicas };
            let add = |sites: &mut SiteSet, holds: bool| {
                *sites = *sites | if holds { SiteSet::only(target.site) } else { SiteSet::NONE }
            };
            add(&mut permitted, true);
            add(&mut live, share > 0.0);
            add(&mut reachable, share > 0.0 || target.health.is_reachable());
            let holds = call.cached.holder() == Some(target.site);
            let stays = if schedule.has_active_order(target.site, now) {
                call.cached.leaves_at(target.site).unwrap_or(sample) < order
            } else {
                holds || sample < order
            };
            add(&mut ordered, stays && now >= target.paced_until);
            add(
                &mut trusted,
                sample < share || (holds && target.health.is_responding() && !target.is_silent),
            );
        }
        if down * 2.0 > all && call.priority == Priority::Batch && !live.is_empty() {
            return Err(NoSiteError::Shed);
        }
        let usual = if healthy * 2.0 < all { reachable } else { trusted };
        let untried = |sites: SiteSet| Some(sites - call.tried).filter(|left| !left.is_empty());
        let open = [usual & ordered, live & ordered, live, reachable].into_iter().find_map(untried);
        open.or_else(|| untried(permitted).filter(|_| self.suspects_itself())).ok_or(NoSiteError::Down)
    }

    fn pick_by_proximity(&self, sites: SiteSet, fraction: f64) -> Option<&SiteTarget> {
        pick(self.among(sites).map(|target| (target, target.proximity_weight)), fraction)
    }
}

/// The plan's weights for the call. If sites are `closed`, uses the backup weights for the one with the highest weight.
fn weights<'a>(schedule: &'a PlanState, call: &SteeringRequest, closed: SiteSet) -> &'a [(Site, u16)] {
    let Some(row) = schedule.table().rows.get(&call.class) else { return &[] };
    let weight = |site| row.weights.iter().find(|(other, _)| *other == site).map(|(_, weight)| *weight);
    let backups = closed.iter().filter_map(|site| Some((weight(site), row.backups.get(&site)?)));
    backups.max_by_key(|(weight, _)| *weight).map_or(&row.weights, |(_, backup)| backup)
}

fn should_explore(target: &SiteTarget, fraction: f64, now: Mono) -> bool {
    let share = if target.profile.rates.is_some() { EXPLORE_SHARE_PROVIDER } else { EXPLORE_SHARE };
    fraction < share && target.health.status() == SiteStatus::Up && !target.correction.is_recent(now)
}

fn margin(challenger: &SiteTarget, now: Mono) -> f64 {
    let age = challenger.load.age(now).unwrap_or_default();

    if age >= REPORT_TTL { EXPIRED_MARGIN } else { (MARGIN * age.as_secs_f64()).min(MAX_MARGIN) }
}

fn cheaper(first: ScoredSite, second: ScoredSite) -> ScoredSite {
    if second.cost < first.cost { second } else { first }
}

/// Picks the item at `fraction` of the total weight.
fn pick<T>(mut weighted: impl Iterator<Item = (T, f64)> + Clone, fraction: f64) -> Option<T> {
    let mut left = fraction * weighted.clone().map(|(_, weight)| weight).sum::<f64>();
    weighted.find_map(|(item, weight)| {
        left -= weight;
        (left < 0.0).then_some(item)
    })
}

/// Splits a random number into eight 16-bit fractions in `0..1`.
fn fractions(random: u128) -> [f64; 8] {
    std::array::from_fn(|index| f64::from(((random >> (16 * index)) & 0xFFFF) as u32) / f64::from(1 << 16))
}
