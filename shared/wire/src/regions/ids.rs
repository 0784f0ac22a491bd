//! Numeric IDs of sites, pools and classes.
//!
//! An existing entry keeps its ID, and a freed ID is reused as late as possible, so nodes whose maps differ briefly do
//! not misinterpret each other. Anything that gets no ID is served without a plan, nearest site first.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use base::{Feature, IdError, ModelName, Name, RegionName};
use serde::{Deserialize, Serialize};
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};

use super::{ClassId, PoolId, Site};
use crate::catalog::{Catalog, Residency};

/// A site as operators write it: `eu`, or `provider:acme`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum SiteName {
    /// A region of the mesh.
    Region(RegionName),
    /// A provider.
    Provider(Name),
}

impl utoipa::PartialSchema for SiteName {
    fn schema() -> RefOr<Schema> {
        let pattern = "^([A-Za-z0-9._-]{1,31}|provider:[A-Za-z0-9._-]{1,63})$";
        ObjectBuilder::new().schema_type(Type::String).pattern(Some(pattern)).into()
    }
}

impl utoipa::ToSchema for SiteName {}

impl fmt::Display for SiteName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Region(region) => write!(f, "{region}"),
            Self::Provider(provider) => write!(f, "provider:{provider}"),
        }
    }
}

impl FromStr for SiteName {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        text.strip_prefix("provider:")
            .map_or_else(|| text.parse().map(Self::Region), |name| name.parse().map(Self::Provider))
    }
}

impl TryFrom<String> for SiteName {
    type Error = IdError;

    fn try_from(text: String) -> Result<Self, IdError> {
        text.parse()
    }
}

impl From<SiteName> for String {
    fn from(name: SiteName) -> Self {
        name.to_string()
    }
}

/// The current IDs of sites, pools and classes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdMap {
    sites: IdAllocator<SiteName>,
    pools: IdAllocator<ModelName>,
    classes: IdAllocator<(PoolId, Residency)>,
}

impl IdMap {
    /// Assigns IDs to the sites, pools and classes of `catalog` and to the regions of `edges`, and frees all others.
    /// Below `level` 3, only models with a configured speed are planned, and so have a class for each residency.
    pub fn reassign<'a>(
        &mut self,
        catalog: &'a Catalog,
        edges: impl Iterator<Item = &'a RegionName>,
        level: u16,
    ) {
        let models = || {
            catalog
                .models
                .values()
                .filter(|model| !model.replicas.is_empty() || model.serving.placement.is_some())
        };
        let regions = edges.chain(models().flat_map(|model| &model.replicas).map(|replica| &replica.region));
        let providers = catalog.providers.keys().cloned().map(SiteName::Provider);
        self.sites.reassign(regions.cloned().map(SiteName::Region).chain(providers).collect(), Site::COUNT);
        self.pools.reassign(models().map(|model| model.name.clone()).collect(), u16::MAX.into());

        let residencies = catalog.residencies();
        let mut classes = BTreeSet::new();
        for (model, pool) in models().filter_map(|model| Some((model, self.pool(&model.name)?))) {
            let planned = residencies
                .iter()
                .filter(|_| Feature::LearnedSpeed.exists_at(level) || model.serving.speed.is_some())
                .cloned();
            classes.extend(planned.chain([Residency::default()]).map(|residency| (pool, residency)));
        }
        self.classes.reassign(classes, u16::MAX.into());
    }

    /// Passes a region's ID to its new name.
    pub fn rename_region(&mut self, from: &RegionName, to: &RegionName) {
        if let Some(id) = self.sites.given.remove(&SiteName::Region(from.clone())) {
            self.sites.given.insert(SiteName::Region(to.clone()), id);
        }
    }

    /// A site's ID.
    pub fn site(&self, name: &SiteName) -> Option<Site> {
        Site::new((*self.sites.given.get(name)?).into())
    }

    /// A region's ID.
    pub fn region(&self, name: &RegionName) -> Option<Site> {
        self.site(&SiteName::Region(name.clone()))
    }

    /// A provider's ID.
    pub fn provider(&self, name: &Name) -> Option<Site> {
        self.site(&SiteName::Provider(name.clone()))
    }

    /// A site's name.
    pub fn name(&self, site: Site) -> Option<&SiteName> {
        self.sites().find_map(|(name, other)| (other == site).then_some(name))
    }

    /// Every site, regions first.
    pub fn sites(&self) -> impl Iterator<Item = (&SiteName, Site)> {
        self.sites.given.iter().filter_map(|(name, number)| Some((name, Site::new((*number).into())?)))
    }

    /// Every region.
    pub fn regions(&self) -> impl Iterator<Item = (&RegionName, Site)> {
        self.sites().filter_map(|(name, site)| match name {
            SiteName::Region(region) => Some((region, site)),
            SiteName::Provider(_) => None,
        })
    }

    /// The pool of a model that has replicas or uses placement.
    pub fn pool(&self, model: &ModelName) -> Option<PoolId> {
        self.pools.given.get(model).copied().map(PoolId)
    }

    /// Every pool.
    pub fn pools(&self) -> impl Iterator<Item = (&ModelName, PoolId)> {
        self.pools.given.iter().map(|(model, number)| (model, PoolId(*number)))
    }

    /// The class of a pool's calls with this residency. If there is none, an ID that no plan contains.
    pub fn class(&self, pool: PoolId, residency: &Residency) -> ClassId {
        ClassId(self.classes.given.get(&(pool, residency.clone())).copied().unwrap_or(u16::MAX))
    }

    /// The classes of a pool.
    pub fn classes(&self, pool: PoolId) -> impl Iterator<Item = (&Residency, ClassId)> {
        let from = self.classes.given.range((pool, Residency::default())..);
        from.take_while(move |((of, _), _)| *of == pool)
            .map(|((_, residency), number)| (residency, ClassId(*number)))
    }
}

/// Assigns 16-bit IDs to keys; a key retains its ID for as long as it is in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct IdAllocator<K: Ord> {
    given: BTreeMap<K, u16>,
    next: u16,
}

impl<K: Ord> Default for IdAllocator<K> {
    fn default() -> Self {
        Self { given: BTreeMap::new(), next: 0 }
    }
}

impl<K: Ord> IdAllocator<K> {
    fn reassign(&mut self, mut wanted: BTreeSet<K>, count: usize) {
        let taken: BTreeSet<_> = self.given.values().copied().collect();
        self.given.retain(|key, _| wanted.remove(key));
        let ahead = (self.next..u16::MAX).take_while(|number| usize::from(*number) < count);
        let free = ahead.chain(0..self.next).filter(|number| !taken.contains(number));
        for (key, number) in wanted.into_iter().zip(free) {
            self.given.insert(key, number);
            self.next = number + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_stay_and_free_ones_are_given_last() {
        let mut numbers = IdAllocator::default();
        let mut reassign = |keys: &str| {
            numbers.reassign(keys.chars().collect(), 3);
            numbers.given.iter().map(|(key, number)| format!("{key}{number}")).collect::<String>()
        };
        assert_eq!(["bc", "c", "ac", "acde"].map(&mut reassign), ["b0c1", "c1", "a2c1", "a2c1d0"]);
    }
}
