//! The state that steers calls: central's plan, and a router for each model with replicas. It is swapped atomically;
//! routers carry over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{LookupMap, ModelName, Mono, NanoUsd, Tokens, WallMs};
use prometheus_client::metrics::counter::Counter;
use runtime::Lock;
use steering::{PlanState, PoolRouter, RouterOptions, SiteProfile, SteeringRequest};
use telemetry::metrics::SteeringMetrics;
use upstream::{AffinityId, ModelSpeed, RegionalSpeeds, TenantFailureFilter};
use wire::catalog::{Catalog, Model, ServingPolicy, SpeedProfile};
use wire::regions::{IdMap, PlanMetadata, PoolId, Site, SiteSet, SiteStatus};

use super::CurrentPlan;

/// The assumed round-trip time to a site until one is measured.
const DEFAULT_RTT: Duration = Duration::from_millis(150);

/// The current plan and the router of each model.
#[derive(Debug, Default)]
pub(super) struct Routers {
    pub(super) schedule: PlanState,
    pub(super) notice: Arc<PlanMetadata>,
    pub(super) pools: LookupMap<ModelName, Arc<ModelRouter>>,
    /// The sites that are regions.
    pub(super) regions: SiteSet,
    pub(super) speeds: RegionalSpeeds,
    /// The sites at which each model is latched.
    pub(super) latched: BTreeMap<ModelName, SiteSet>,
    /// The counters of attempts that have been used with this plan, by site and reason.
    attempts: Lock<Vec<(Site, &'static str, Counter)>>,
}

/// The router of one model.
#[derive(Debug)]
pub(super) struct ModelRouter {
    pub(super) id: PoolId,
    /// Its choice of site in the prefix index.
    pub(super) scope: AffinityId,
    pub(super) serving: Arc<ServingPolicy>,
    pub(super) router: Lock<PoolRouter>,
    pub(super) witnesses: Lock<TenantFailureFilter>,
}

impl Routers {
    pub(super) fn count_attempt(&self, site: Site, reason: &'static str, metrics: &SteeringMetrics) {
        let mut known = self.attempts.lock();
        if let Some((.., counter)) = known.iter().find(|(at, why, _counter)| *at == site && *why == reason) {
            counter.inc();
        } else if let Some(name) = self.notice.ids.name(site) {
            let counter = metrics.attempts(name.to_string(), reason);
            counter.inc();
            known.push((site, reason, counter));
        }
    }

    /// The speed of a pool's mean replica.
    pub(super) fn speed(&self, pool: &ModelRouter) -> SpeedProfile {
        SpeedProfile::effective(pool.serving.speed, self.speeds.mean(pool.id))
            .unwrap_or(SpeedProfile::ASSUMED)
    }

    /// The uncached input and the output that a call adds to demand. They are known only once it is served, so it counts
    /// as a mean call of `site`, which is also the unit of that site's capacity.
    pub(super) fn work(
        &self,
        pool: &ModelRouter,
        call: &SteeringRequest,
        site: Option<Site>,
    ) -> (Tokens, Tokens) {
        match site.map_or_else(|| self.speeds.mean(pool.id), |site| self.speeds.at(pool.id, site)) {
            Some(mean) => (Tokens(mean.input_tokens.into()), Tokens(mean.output_tokens.into())),
            None if pool.serving.speed.is_none() => (Tokens(0), Tokens(0)),
            None => (
                Tokens(call.input.0.saturating_sub(site.map_or(0, |site| call.cached.at(site).0))),
                call.output,
            ),
        }
    }

    /// Builds the successor, reusing routers whose model is unchanged.
    pub(super) fn next(
        &self,
        catalog: &Catalog,
        plan: CurrentPlan,
        (rtts, speeds): (&BTreeMap<Site, Duration>, RegionalSpeeds),
        now: Mono,
        at: WallMs,
    ) -> Self {
        let CurrentPlan { schedule, notice, .. } = plan;
        let mut pools = LookupMap::default();
        let mut latched = BTreeMap::<_, SiteSet>::new();
        for latch in notice.latches.iter().filter(|latch| latch.closes_site(&notice.latches.iter(), catalog))
        {
            if let Some(site) = notice.ids.site(&latch.site) {
                latched.entry(latch.model.clone()).or_default().insert(site);
            }
        }
        for (model, id) in notice.ids.pools().filter_map(|(name, id)| Some((catalog.models.get(name)?, id))) {
            let existing =
                self.pools.get(&model.name).filter(|pool| pool.id == id && pool.serving == model.serving);
            let pool = existing.cloned().unwrap_or_else(|| {
                Arc::new(ModelRouter {
                    id,
                    scope: AffinityId::of(&["sites", model.name.as_str()]),
                    serving: Arc::clone(&model.serving),
                    witnesses: Lock::default(),
                    router: Lock::new(PoolRouter::new(options(&model.serving), now)),
                })
            });
            let speed = |site| SpeedProfile::effective(model.serving.speed, speeds.at(id, site));
            let profiles = profiles(model, &notice.ids, rtts, speed, at);
            let mut router = pool.router.lock();
            router.configure(&profiles);
            for site in profiles.into_keys() {
                let is_latched = latched.get(&model.name).is_some_and(|sites| sites.contains(site));
                let is_returned = notice.returns.get(&site) != self.notice.returns.get(&site);
                if is_latched || is_returned || router.status(site) == Some(SiteStatus::Latched) {
                    router.set_latched(site, is_latched, now);
                }
            }
            drop(router);
            pools.insert(model.name.clone(), pool);
        }
        let regions = notice.ids.regions().map(|(_name, site)| site).collect();
        Self { schedule, notice, pools, regions, speeds, latched, attempts: Lock::default() }
    }
}

fn options(serving: &ServingPolicy) -> RouterOptions {
    RouterOptions {
        slow: Duration::from_millis(serving.slow_ms.into()),
        learns_speed: serving.speed.is_none(),
        ..RouterOptions::default()
    }
}

/// A provider competes with regions once their speed is known; until then it is used last.
fn profiles(
    model: &Model,
    ids: &IdMap,
    rtts: &BTreeMap<Site, Duration>,
    speed: impl Fn(Site) -> Option<SpeedProfile>,
    at: WallMs,
) -> BTreeMap<Site, SiteProfile> {
    let empty = |site| SiteProfile {
        rtt: rtts.get(&site).copied().unwrap_or(DEFAULT_RTT),
        replicas: 0,
        speed: ModelSpeed::from_measured(speed(site).or(Some(SpeedProfile::ASSUMED))),
        context: Tokens(u64::MAX),
        rates: None,
        egress: NanoUsd(0),
    };
    let mut profiles = BTreeMap::new();
    for site in upstream::planned_replicas(model).filter_map(|replica| ids.region(&replica.region)) {
        profiles.entry(site).or_insert_with(|| empty(site)).replicas += 1;
    }
    if let Some((site, rates)) =
        model.overflow(at).and_then(|(provider, rates)| Some((ids.provider(provider)?, rates)))
        && speed(site).is_some()
    {
        profiles.insert(site, SiteProfile { replicas: 1, rates: Some(rates), ..empty(site) });
    }
    profiles
}
