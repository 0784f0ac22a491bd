//! The choice of a site: hard filters, two draws from the plan, and two challengers drawn by proximity; a third where
//! the best of those has a queue.
//!
//! It is never the best of all sites, since edges that share old reports would all pick the same. A challenger must win
//! by a margin that grows with its report's age, so the choice falls back on the plan as reports stop.

use std::time::Duration;

use base::{Mono, Priority, Tokens};
use wire::regions::{Site, Sites};

use crate::load::EXPIRED;
use crate::target::{Bid, Target};
use crate::{Call, Decision, Freshness, Reason, Refusal, Router, Schedule, Status};

/// What a challenger must gain, in seconds: for each second of its report's age, at most, and once the report has
/// expired. Found in the planet simulation.
const MARGIN: f64 = 0.040;
const WIDEST_MARGIN: f64 = 0.080;
const BLIND_MARGIN: f64 = 0.500;

/// A call that would wait so long at the best site so far gets one more challenger.
const QUEUED: Duration = Duration::from_millis(50);

/// Shares of calls that may explore a region, and a provider.
const EXPLORE: f64 = 0.01;
const EXPLORE_PRICED: f64 = 0.002;

impl Router {
    /// Where a call goes. `drawn` is a random number, a new one for each attempt. Scores at most six sites and
    /// allocates nothing.
    ///
    /// # Errors
    /// [`Refusal`] says why it may go nowhere.
    pub fn decide(
        &self,
        call: &Call,
        schedule: &Schedule,
        now: Mono,
        drawn: u128,
    ) -> Result<Decision, Refusal> {
        let [gate, fade, explore, first, second, third, fourth, fifth] = fractions(drawn);
        let fit = self.fit(call)?;
        let open = self.open(call, fit, schedule, gate, now)?;
        let weights = match schedule.freshness(now) {
            Freshness::Fading(share) if fade < share => &[],
            Freshness::Fresh | Freshness::Held | Freshness::Fading(_) => weights(schedule, call, fit - open),
        };
        let planned = |fraction| {
            let weights = weights.iter().filter(|(site, _)| open.contains(*site));
            let site = pick(weights.map(|(site, weight)| (*site, f64::from(*weight))), fraction);
            site.and_then(|site| self.target(site)).or_else(|| self.near(open, fraction)).ok_or(Refusal::Down)
        };
        let warm =
            call.session.and_then(|key| self.sessions.get(key, now)).filter(|(site, _)| open.contains(*site));
        let bid = |target: &Target, reason| {
            let cached =
                warm.filter(|(site, _)| *site == target.site).map_or(Tokens(0), |(_, tokens)| tokens);
            target.bid(call, cached.min(call.input), reason, now)
        };
        let (first, second) = (planned(first)?, planned(second)?);
        let mut best = bid(first, Reason::Drawn);
        if second.site != first.site {
            best = cheaper(best, bid(second, Reason::Drawn));
        }
        if let Some(target) = warm.and_then(|(site, _)| self.target(site)) {
            best = cheaper(bid(target, Reason::Affinity), best);
        }
        let mut rest = open - Sites::only(first.site) - Sites::only(second.site);
        for (fraction, from) in [(third, Duration::ZERO), (fourth, Duration::ZERO), (fifth, QUEUED)] {
            let Some(target) = (best.decision.queue() >= from).then(|| self.near(rest, fraction)).flatten()
            else {
                break;
            };
            if warm.is_none() && explores(target, explore, now) {
                return Ok(bid(target, Reason::Exploration).decision);
            }
            let mut challenger = bid(target, Reason::Challenger);
            challenger.cost += margin(target, now);
            (best, rest) = (cheaper(best, challenger), rest - Sites::only(target.site));
        }
        Ok(best.decision)
    }

    /// The first of `sites` that takes a call: for a pool whose speed is not known, so that nothing can be predicted.
    ///
    /// # Errors
    /// [`Refusal`] says why it may go nowhere.
    pub fn first_of(
        &self,
        mut sites: impl Iterator<Item = Site>,
        call: &Call,
        schedule: &Schedule,
        now: Mono,
        drawn: u128,
    ) -> Result<Decision, Refusal> {
        let [gate, ..] = fractions(drawn);
        let open = self.open(call, self.fit(call)?, schedule, gate, now)?;
        let target = sites
            .find(|site| open.contains(*site))
            .and_then(|site| self.target(site))
            .ok_or(Refusal::Down)?;
        Ok(target.bid(call, Tokens(0), Reason::Nearest, now).decision)
    }

    /// The hard filters. All that follows only takes sites away from these.
    fn fit(&self, call: &Call) -> Result<Sites, Refusal> {
        self.among(call.allowed).next().ok_or(Refusal::NotAllowed)?;
        let fit = self.those(|target| call.input <= target.profile.context) & call.allowed;
        if fit.is_empty() {
            Err(Refusal::TooLong)
        } else if (fit - call.tried).is_empty() {
            Err(Refusal::Exhausted)
        } else {
            Ok(fit)
        }
    }

    /// The sites that take this call. One that gets a share of its calls is open when `gate` is below that.
    ///
    /// With less than half of the capacity trusted there is *panic*: doubts are ignored, and only what cannot be reached
    /// stays out. Those too are a last resort for an edge that suspects itself. Orders and latches always hold.
    fn open(
        &self,
        call: &Call,
        fit: Sites,
        schedule: &Schedule,
        gate: f64,
        now: Mono,
    ) -> Result<Sites, Refusal> {
        let [mut permitted, mut reachable, mut ordered, mut trusted, mut live] = [Sites::NONE; 5];
        let (mut all, mut healthy, mut down) = (0.0, 0.0, 0.0);
        for target in self.among(fit) {
            let (order, share) = (schedule.share(target.site, now), target.failover.share(now));
            if order <= 0.0 || target.failover.status() == Status::Latched {
                continue;
            }
            let replicas = f64::from(target.profile.replicas);
            all += replicas;
            healthy += replicas * share;
            down += if share > 0.0 { 0.0 } else { replicas };
            let add = |sites: &mut Sites, holds: bool| {
                *sites = *sites | if holds { Sites::only(target.site) } else { Sites::NONE }
            };
            add(&mut permitted, true);
            add(&mut live, share > 0.0);
            add(&mut reachable, share > 0.0 || target.failover.is_reachable());
            add(&mut ordered, gate < order && now >= target.paced_until);
            add(&mut trusted, gate < share);
        }
        if down * 2.0 > all && call.priority == Priority::Batch && !live.is_empty() {
            return Err(Refusal::Shed);
        }
        let usual = if healthy * 2.0 < all { reachable } else { trusted };
        let untried = |sites: Sites| Some(sites - call.tried).filter(|left| !left.is_empty());
        let open = [usual & ordered, live & ordered, live, reachable].into_iter().find_map(untried);
        open.or_else(|| untried(permitted).filter(|_| self.suspects_itself())).ok_or(Refusal::Down)
    }

    fn near(&self, sites: Sites, fraction: f64) -> Option<&Target> {
        pick(self.among(sites).map(|target| (target, target.pull)), fraction)
    }
}

/// The call's weights; where sites are `closed`, the backup for the one that matters most.
fn weights<'a>(schedule: &'a Schedule, call: &Call, closed: Sites) -> &'a [(Site, u16)] {
    let Some(row) = schedule.table().rows.get(&call.class) else { return &[] };
    let weight = |site| row.weights.iter().find(|(other, _)| *other == site).map(|(_, weight)| *weight);
    let backups = closed.iter().filter_map(|site| Some((weight(site), row.backups.get(&site)?)));
    backups.max_by_key(|(weight, _)| *weight).map_or(&row.weights, |(_, backup)| backup)
}

fn explores(target: &Target, fraction: f64, now: Mono) -> bool {
    let share = if target.profile.rates.is_some() { EXPLORE_PRICED } else { EXPLORE };
    fraction < share && target.failover.status() == Status::Up && !target.correction.is_recent(now)
}

fn margin(challenger: &Target, now: Mono) -> f64 {
    let age = challenger.load.age(now).unwrap_or_default();

    if age >= EXPIRED { BLIND_MARGIN } else { (MARGIN * age.as_secs_f64()).min(WIDEST_MARGIN) }
}

fn cheaper(first: Bid, second: Bid) -> Bid {
    if second.cost < first.cost { second } else { first }
}

/// The item at `fraction` of the sum of all weights.
fn pick<T>(mut weighted: impl Iterator<Item = (T, f64)> + Clone, fraction: f64) -> Option<T> {
    let mut left = fraction * weighted.clone().map(|(_, weight)| weight).sum::<f64>();
    weighted.find_map(|(item, weight)| {
        left -= weight;
        (left < 0.0).then_some(item)
    })
}

/// Eight numbers from 0 to below 1, of 16 bits each.
fn fractions(drawn: u128) -> [f64; 8] {
    std::array::from_fn(|index| f64::from(((drawn >> (16 * index)) & 0xFFFF) as u32) / f64::from(1 << 16))
}
