//! The learned speed of each pool in each region, which edges and central derive alike from edges' reports.

use std::collections::BTreeMap;

use wire::catalog::SpeedProfile;
use wire::regions::{IdMap, PoolId, Site, SiteSet};

/// The last known speeds. They outlast the reports, so that the restart of an edge changes no plan.
#[derive(Clone, Debug, Default)]
pub struct RegionalSpeeds {
    by_site: BTreeMap<PoolId, BTreeMap<Site, SpeedProfile>>,
    means: BTreeMap<PoolId, SpeedProfile>,
}

impl RegionalSpeeds {
    /// Takes the mean of each region's current `reports`, and forgets the pools and regions that have no id.
    pub fn update(&mut self, ids: &IdMap, reports: impl IntoIterator<Item = (PoolId, Site, SpeedProfile)>) {
        let mut current = BTreeMap::<_, Vec<_>>::new();
        for (pool, site, speed) in reports {
            current.entry((pool, site)).or_default().push(speed);
        }
        for ((pool, site), speeds) in current {
            self.by_site
                .entry(pool)
                .or_default()
                .extend(SpeedProfile::mean(speeds.iter().copied()).map(|mean| (site, mean)));
        }
        let regions: SiteSet = ids.regions().map(|(_, site)| site).collect();
        self.by_site = ids.pools().filter_map(|(_, pool)| self.by_site.remove_entry(&pool)).collect();
        self.by_site.values_mut().for_each(|sites| sites.retain(|site, _| regions.contains(*site)));
        self.means = self
            .by_site
            .iter()
            .filter_map(|(pool, sites)| Some((*pool, SpeedProfile::mean(sites.values().copied())?)))
            .collect();
    }

    /// The speed of a replica at `site`. A site that has served nothing is assumed to be like the others.
    pub fn at(&self, pool: PoolId, site: Site) -> Option<SpeedProfile> {
        self.by_site.get(&pool)?.get(&site).copied().or_else(|| self.mean(pool))
    }

    /// The mean over the pool's regions.
    pub fn mean(&self, pool: PoolId) -> Option<SpeedProfile> {
        self.means.get(&pool).copied()
    }
}
