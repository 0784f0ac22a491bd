//! An edge's state for one pool at one site, and the cost of sending a call there, in seconds.

use std::time::Duration;

use base::{Mono, NanoUsd, Rates, Tokens, Usage};
use upstream::{BreakerOutcome, ModelSpeed};
use wire::regions::Site;

use crate::correction::LatencyCorrection;
use crate::failover::{SiteEvent, SiteHealth};
use crate::load::LoadEstimate;
use crate::{ChoiceReason, SiteDecision, SteeringRequest};

/// Round-trip time, in seconds, at which a site's proximity weight falls to 1/e.
const PROXIMITY_SCALE_S: f64 = 0.060;

/// Extra weight of the prefill time that a conversation saves at its site, because other calls would have queued behind it.
const CACHE_HIT_WEIGHT: f64 = 4.0;

/// The least prefill time that a cached token saves. The learned speed of a server that prefills in parallel is its
/// throughput, and one call takes longer than that suggests.
const MIN_SAVED_NS: u32 = 40_000;

/// Slot utilization from which a site has a congestion cost: another call slows its batches and takes capacity that the
/// next burst needs. At full utilization the cost is a fiftieth of a call's duration, and at most
/// [`MAX_CONGESTION_COST_S`]. Tuned in the planet simulation.
const CONGESTION_THRESHOLD: f64 = 0.7;
const MAX_CONGESTION_COST_S: f64 = 0.2;

/// A site becomes suspect when its slowdown exceeds this for [`SLOW_FOR`].
const MAX_SLOWDOWN: f64 = 3.0;
const SLOW_FOR: Duration = Duration::from_secs(2);

/// The prefill time that is saved if a site has `cached` tokens of an input instead of only `common`.
pub fn saved_prefill(speed: &ModelSpeed, common: Tokens, cached: Tokens) -> Duration {
    ModelSpeed { prefill_us: 0, token_ns: speed.token_ns.max(MIN_SAVED_NS), ..*speed }.prefill(cached, common)
}

/// The configured and measured properties of a pool at a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteProfile {
    /// The round-trip time from this edge.
    pub rtt: Duration,
    /// The number of replicas. For a provider, the number that would match its rate limit.
    pub replicas: u32,
    /// The speed of one replica.
    pub speed: ModelSpeed,
    /// The longest accepted input.
    pub context: Tokens,
    /// A provider's prices; `None` for a region of the mesh.
    pub rates: Option<Rates>,
    /// The network cost of a million tokens.
    pub egress: NanoUsd,
}

impl SiteProfile {
    /// The site is unreachable if it has not acknowledged a call or probe within this time.
    pub fn connect_timeout(&self) -> Duration {
        self.rtt.saturating_mul(3).max(Duration::from_millis(250))
    }

    /// The site's weight in a random pick by proximity; always positive.
    fn proximity_weight(&self, replicas: u32) -> f64 {
        f64::from(replicas.max(1)) * (-self.rtt.as_secs_f64().min(2.0) / PROXIMITY_SCALE_S).exp()
    }
}

/// An edge's load estimate, latency correction and circuit breaker for one pool at one site.
#[derive(Clone, Debug)]
pub(crate) struct SiteTarget {
    pub(crate) site: Site,
    pub(crate) profile: SiteProfile,
    pub(crate) proximity_weight: f64,
    pub(crate) load: LoadEstimate,
    pub(crate) correction: LatencyCorrection,
    pub(crate) health: SiteHealth,
    /// When the next report becomes overdue. Silence raises suspicion only once: a site that then responds can serve
    /// without reports.
    pub(crate) silent_at: Option<Mono>,
    /// Whether a report is overdue and the site has not responded since.
    pub(crate) is_silent: bool,
    /// The end of the site's `Retry-After`.
    pub(crate) paced_until: Mono,
    slow_since: Option<Mono>,
}

/// A candidate decision and its cost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScoredSite {
    pub(crate) decision: SiteDecision,
    pub(crate) cost: f64,
}

impl SiteTarget {
    pub(crate) fn new(site: Site, profile: SiteProfile, slow: Duration) -> Self {
        Self {
            site,
            profile,
            proximity_weight: profile.proximity_weight(profile.replicas),
            load: LoadEstimate::default(),
            correction: LatencyCorrection::default(),
            health: SiteHealth::new(slow),
            silent_at: None,
            is_silent: false,
            paced_until: Mono::ZERO,
            slow_since: None,
        }
    }

    pub(crate) fn set_profile(&mut self, profile: SiteProfile) {
        self.profile = profile;
        self.update_proximity_weight();
    }

    pub(crate) fn update_proximity_weight(&mut self) {
        self.proximity_weight = self.profile.proximity_weight(self.replicas());
    }

    /// A region reports more replicas than are configured if it finds them in DNS.
    pub(crate) fn replicas(&self) -> u32 {
        self.profile.replicas.max(self.load.replicas())
    }

    pub(crate) fn score(&self, call: &SteeringRequest, reason: ChoiceReason, now: Mono) -> ScoredSite {
        let SiteProfile { rtt, speed, rates, egress, .. } = &self.profile;
        let factor = self.correction.factor(now);
        let cached = call.cached.at(self.site).min(call.input);
        let prefill = speed.prefill(call.input, cached);
        let nominal = self.load.wait(speed, self.replicas(), now).saturating_add(prefill);
        let first_byte = rtt.as_secs_f64() + factor * nominal.as_secs_f64();
        let decode = call.output.0 as f64 * f64::from(speed.decode_us) / 1e6;
        let usage = Usage { cached_input: cached, ..Usage::of_text(call.input, call.output) };
        let price = rates.as_ref().map_or(0.0, |rates| rates.cost(&usage).0 as f64);
        let traffic = call.input.saturating_add(call.output).0 as f64 * egress.0 as f64 / 1e6;
        let common =
            if call.cached.holder() == Some(self.site) { call.cached.shared().min(cached) } else { cached };
        let saved = saved_prefill(speed, common, cached).as_secs_f64();
        let congestion = (self.load.utilization(speed, now) - CONGESTION_THRESHOLD).max(0.0)
            / (1.0 - CONGESTION_THRESHOLD);
        let cost = first_byte - CACHE_HIT_WEIGHT * saved
            + congestion * (f64::from(speed.call_ms) / 50e3).min(MAX_CONGESTION_COST_S)
            + self.correction.penalty(now)
            + decode / call.preferences.decode.as_secs_f64().max(1e-3)
            + (price + traffic) / call.preferences.money.0.max(1) as f64;
        let first_byte = Duration::try_from_secs_f64(first_byte).unwrap_or(Duration::MAX);
        ScoredSite { decision: SiteDecision { site: self.site, reason, first_byte, nominal, prefill }, cost }
    }

    /// For a site whose reports have stopped, one transport failure is enough to mark it down.
    pub(crate) fn record(&mut self, outcome: BreakerOutcome, began: Mono, now: Mono, random: u64) {
        self.health.handle(SiteEvent::Outcome(outcome, began), now, random);
        self.is_silent &= outcome == BreakerOutcome::Unreachable;
        if self.is_silent {
            self.health.handle(SiteEvent::LinkLost, now, random);
        }
    }

    pub(crate) fn tick(&mut self, now: Mono, random: u64) {
        self.slow_since =
            (self.correction.slowdown(now) > MAX_SLOWDOWN).then(|| self.slow_since.unwrap_or(now));
        let is_silent = self.silent_at.take_if(|at| now >= *at).is_some();
        self.is_silent |= is_silent;
        if is_silent || self.slow_since.is_some_and(|since| now >= since + SLOW_FOR) {
            self.health.handle(SiteEvent::Suspected, now, random);
        }
        self.health.handle(SiteEvent::Tick, now, random);
    }
}
