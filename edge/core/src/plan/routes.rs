//! What each name that callers may ask for stands for, compiled once for each configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, RegionName};
use wire::catalog::{Catalog, GroupScoring, Model, Residency, ResourceProfile, Route, RouteStrategy};

/// A model as this region sees it.
#[derive(Debug)]
pub struct ModelCandidate {
    /// Tells models of one configuration apart.
    pub index: usize,
    /// The model.
    pub model: Model,
    /// Whether this region has a replica.
    pub local: bool,
    /// Other regions that have one, in order of their names.
    pub regions: Vec<RegionName>,
    /// Whether a provider serves it through central.
    pub relayed: bool,
    /// Where that provider processes calls, if that is known.
    pub provider_region: Option<RegionName>,
    /// Whether it is in a group that scores its models, so that its attempts are to be watched.
    pub is_scored: bool,
}

impl ModelCandidate {
    /// Whether it is served, or may be placed, within a residency that has this region.
    #[must_use]
    pub fn is_within(&self, residency: &Residency) -> bool {
        let may_be_placed = |needs: &ResourceProfile| {
            needs.regions.intersect(residency).regions().is_none_or(|both| !both.is_empty())
        };
        self.local
            || self.regions.iter().any(|region| residency.allows(region))
            || (self.relayed && residency.allows(&self.provider_region))
            || self.model.serving.placement.as_ref().is_some_and(may_be_placed)
    }

    fn new(index: usize, mut model: Model, catalog: &Catalog, home: &RegionName) -> Self {
        if let Some(provider) = model.provider.as_ref().and_then(|name| catalog.providers.get(name)) {
            model.inherit_pricing(provider);
        }
        let provider_region =
            model.provider.as_ref().and_then(|name| catalog.providers.get(name)?.region.clone());
        let mut regions: Vec<_> = model.replicas.iter().map(|replica| replica.region.clone()).collect();
        regions.sort_unstable();
        regions.dedup();
        let everywhere = regions.len();
        regions.retain(|region| region != home);
        let local = regions.len() < everywhere;
        let is_scored = catalog
            .groups
            .values()
            .any(|group| group.scoring.is_some() && group.models.contains(&model.name));
        Self { index, local, regions, relayed: model.provider.is_some(), provider_region, is_scored, model }
    }
}

/// One of an offer's targets.
#[derive(Clone, Debug)]
struct ResolvedTarget {
    weight: u64,
    candidates: Vec<Arc<ModelCandidate>>,
    scoring: Option<Arc<GroupScoring>>,
}

/// What a name stands for.
#[derive(Clone, Debug)]
pub struct ResolvedRoute {
    name: ModelName,
    strategy: RouteStrategy,
    targets: Vec<ResolvedTarget>,
    stale_if_error: Option<Duration>,
    last_resort: Option<Arc<Self>>,
}

impl ResolvedRoute {
    /// The name it is listed under; an alias leads to the offer of its route.
    #[must_use]
    pub const fn name(&self) -> &ModelName {
        &self.name
    }

    /// The models of its targets.
    pub fn candidates(&self) -> impl Iterator<Item = &Arc<ModelCandidate>> {
        self.targets.iter().flat_map(|target| &target.candidates)
    }

    /// For how long an answer may be given again when every target fails.
    #[must_use]
    pub const fn stale_if_error(&self) -> Option<Duration> {
        self.stale_if_error
    }

    /// What a call may go on to when every target has failed. It has no part in the call until then.
    #[must_use]
    pub const fn last_resort(&self) -> Option<&Arc<Self>> {
        self.last_resort.as_ref()
    }

    /// The same for one call, for which `rank` orders the models of each group that scores them; `None` without such a group.
    pub fn ranked(&self, mut rank: impl FnMut(&GroupScoring, &mut Vec<Arc<ModelCandidate>>)) -> Option<Self> {
        let mut ranked = self.targets.iter().any(|target| target.scoring.is_some()).then(|| self.clone())?;
        for ResolvedTarget { candidates, scoring, .. } in &mut ranked.targets {
            if let Some(scoring) = scoring {
                rank(scoring, candidates);
            }
        }
        Some(ranked)
    }

    fn single(name: &ModelName, target: ResolvedTarget) -> Self {
        Self {
            name: name.clone(),
            strategy: RouteStrategy::Ordered,
            targets: vec![target],
            stale_if_error: None,
            last_resort: None,
        }
    }

    /// The models of its targets, best first, given a drawn number.
    pub(super) fn in_order(&self, random: u64) -> impl Iterator<Item = &Arc<ModelCandidate>> {
        let mut order =
            TargetOrder { remaining: self.targets.iter().collect(), strategy: self.strategy, random };
        std::iter::from_fn(move || order.next()).flat_map(|target| &target.candidates)
    }
}

/// Takes targets one by one, without putting back.
struct TargetOrder<'a> {
    remaining: Vec<&'a ResolvedTarget>,
    strategy: RouteStrategy,
    random: u64,
}

impl<'a> TargetOrder<'a> {
    fn next(&mut self) -> Option<&'a ResolvedTarget> {
        if self.remaining.is_empty() {
            return None;
        }
        let at = match self.strategy {
            RouteStrategy::Ordered => 0,
            RouteStrategy::Weighted => self.pick_weighted(),
        };
        Some(self.remaining.remove(at))
    }

    /// An index below the length of what is left, by weight; by order where all weights are zero.
    fn pick_weighted(&mut self) -> usize {
        let total: u64 = self.remaining.iter().map(|target| target.weight).sum();
        let mut point = self.random.checked_rem(total).unwrap_or(0);
        self.random = mix(self.random);
        self.remaining
            .iter()
            .position(|target| match point.checked_sub(target.weight) {
                Some(rest) => {
                    point = rest;
                    false
                }
                None => true,
            })
            .unwrap_or(0)
    }
}

/// The next number of a drawn one (the finaliser of `splitmix64`), so that one draw orders all targets.
const fn mix(random: u64) -> u64 {
    let a = random.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let b = (a ^ (a >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let c = (b ^ (b >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    c ^ (c >> 31)
}

/// Every name that callers may ask for.
#[derive(Debug, Default)]
pub struct RouteTable {
    by_name: BTreeMap<ModelName, Arc<ResolvedRoute>>,
}

impl RouteTable {
    /// Compiles a consistent catalog for one region. A route's name hides a group's or a model's of the same name.
    #[must_use]
    pub fn compile(catalog: &Catalog, home: &RegionName) -> Self {
        let models: BTreeMap<_, _> = (0..)
            .zip(catalog.models.values())
            .map(|(index, model)| {
                (&model.name, Arc::new(ModelCandidate::new(index, model.clone(), catalog, home)))
            })
            .collect();
        let expand = |name: &ModelName| {
            let group = catalog.groups.get(name);
            let named = group.map_or_else(|| std::slice::from_ref(name), |group| &group.models);
            let candidates = named.iter().filter_map(|model| models.get(model).cloned()).collect();
            ResolvedTarget { weight: 1, candidates, scoring: group.and_then(|group| group.scoring.clone()) }
        };
        let mut by_name = BTreeMap::new();
        for name in catalog.models.keys().chain(catalog.groups.keys()) {
            by_name.insert(name.clone(), Arc::new(ResolvedRoute::single(name, expand(name))));
        }
        for route in catalog.routes.values() {
            let resolved = Arc::new(resolve_route(route, expand));
            for name in std::iter::once(&route.name).chain(&route.aliases) {
                by_name.insert(name.clone(), Arc::clone(&resolved));
            }
        }
        Self { by_name }
    }

    /// What a name stands for.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<&Arc<ResolvedRoute>> {
        self.by_name.get(name)
    }

    /// The name under which `asked` is offered: itself, or, where it is not and ends in a date (`-20250101`, `-2025-01-01`), what
    /// stands before that.
    #[must_use]
    pub fn resolve<'a>(&self, requested: &'a str) -> &'a str {
        let undated = |pattern: &str| {
            let (base, date) = requested.split_at_checked(requested.len().checked_sub(pattern.len())?)?;
            let fits = |(byte, wanted): (u8, u8)| {
                if wanted == b'#' { byte.is_ascii_digit() } else { byte == wanted }
            };
            date.bytes().zip(pattern.bytes()).all(fits).then_some(base)
        };
        let base = ["-20######", "-20##-##-##"].into_iter().find_map(undated);
        base.filter(|base| self.find(requested).is_none() && self.find(base).is_some()).unwrap_or(requested)
    }

    /// Every name, in order.
    pub fn names(&self) -> impl Iterator<Item = &ModelName> {
        self.by_name.keys()
    }
}

fn resolve_route(route: &Route, expand: impl Fn(&ModelName) -> ResolvedTarget) -> ResolvedRoute {
    let targets = route
        .targets
        .iter()
        .map(|target| ResolvedTarget { weight: u64::from(target.weight), ..expand(&target.model) })
        .collect();
    ResolvedRoute {
        name: route.name.clone(),
        strategy: route.strategy,
        targets,
        stale_if_error: route.stale_if_error_s.map(|seconds| Duration::from_secs(seconds.into())),
        last_resort: route
            .last_resort
            .as_ref()
            .map(|name| Arc::new(ResolvedRoute::single(name, expand(name)))),
    }
}
