//! What calls are steered by: central's plan, and a router for each model with replicas. Swapped by pointer; routers live on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, NanoUsd, Tokens, WallMs};
use runtime::Lock;
use steering::{Options, Profile, Router, Schedule};
use upstream::{Speed, Witnesses};
use wire::catalog::{Catalog, Model, Serving};
use wire::regions::{Legend, Notice, PoolId, Site, Sites, Status};

use super::Guidance;

/// The round trip to a site until one is measured.
const FAR: Duration = Duration::from_millis(150);

#[derive(Debug, Default)]
pub(super) struct Chart {
    pub(super) schedule: Schedule,
    pub(super) notice: Arc<Notice>,
    pub(super) pools: BTreeMap<ModelName, Arc<Pool>>,
    /// Where each model is latched, of those that are.
    pub(super) latched: BTreeMap<ModelName, Sites>,
}

#[derive(Debug)]
pub(super) struct Pool {
    pub(super) id: PoolId,
    pub(super) serving: Arc<Serving>,
    pub(super) router: Lock<Router>,
    pub(super) witnesses: Lock<Witnesses>,
}

impl Chart {
    /// The chart after this one.
    pub(super) fn next(
        &self,
        catalog: &Catalog,
        guidance: Guidance,
        rtts: &BTreeMap<Site, Duration>,
        now: Mono,
        at: WallMs,
    ) -> Self {
        let Guidance { schedule, notice, .. } = guidance;
        let (mut pools, mut latched) = (BTreeMap::new(), BTreeMap::<_, Sites>::new());
        for latch in notice.latches.iter().filter(|latch| latch.closes_site(&notice.latches.iter(), catalog))
        {
            if let Some(site) = notice.legend.site(&latch.site) {
                latched.entry(latch.model.clone()).or_default().insert(site);
            }
        }
        for (model, id) in
            notice.legend.pools().filter_map(|(name, id)| Some((catalog.models.get(name)?, id)))
        {
            let kept =
                self.pools.get(&model.name).filter(|pool| pool.id == id && pool.serving == model.serving);
            let pool = kept.cloned().unwrap_or_else(|| {
                Arc::new(Pool {
                    id,
                    serving: Arc::clone(&model.serving),
                    witnesses: Lock::default(),
                    router: Lock::new(Router::new(options(&model.serving), now)),
                })
            });
            let (profiles, mut router) = (profiles(model, &notice.legend, rtts, at), pool.router.lock());
            router.configure(&profiles);
            for site in profiles.into_keys() {
                let is_latched = latched.get(&model.name).is_some_and(|sites| sites.contains(site));
                let is_returned = notice.returns.get(&site) != self.notice.returns.get(&site);
                if is_latched || is_returned || router.status(site) == Some(Status::Latched) {
                    router.set_latched(site, is_latched, now);
                }
            }
            drop(router);
            pools.insert(model.name.clone(), pool);
        }
        Self { schedule, notice, pools, latched }
    }
}

fn options(serving: &Serving) -> Options {
    let usual = Options::default();
    Options {
        slow: Duration::from_millis(serving.slow_ms.into()),
        sessions: serving.speed.map_or(0, |_| usual.sessions),
        ..usual
    }
}

/// A provider is weighed against regions only where both can be predicted; else it stays the last resort.
fn profiles(
    model: &Model,
    legend: &Legend,
    rtts: &BTreeMap<Site, Duration>,
    at: WallMs,
) -> BTreeMap<Site, Profile> {
    let speed = Speed::of(model.serving.speed);
    let empty = |site| Profile {
        rtt: rtts.get(&site).copied().unwrap_or(FAR),
        replicas: 0,
        speed,
        context: Tokens(u64::MAX),
        rates: None,
        egress: NanoUsd(0),
    };
    let mut profiles = BTreeMap::new();
    for site in model.replicas.iter().filter_map(|replica| legend.region(&replica.region)) {
        profiles.entry(site).or_insert_with(|| empty(site)).replicas += 1;
    }
    if let Some((site, rates)) =
        model.overflow(at).and_then(|(provider, rates)| Some((legend.provider(provider)?, rates)))
    {
        profiles.insert(site, Profile { replicas: 1, rates: Some(rates), ..empty(site) });
    }
    profiles
}
