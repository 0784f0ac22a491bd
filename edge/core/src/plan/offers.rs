//! What each name that callers may ask for stands for, compiled once for each configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, RegionName};
use wire::catalog::{Catalog, Model, Residency, Resources, Route, Scoring, Strategy};

/// A model as this region sees it.
#[derive(Debug)]
pub struct Candidate {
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

impl Candidate {
    /// Whether it is served, or may be placed, within a residency that has this region.
    #[must_use]
    pub fn is_within(&self, residency: &Residency) -> bool {
        let may_be_placed =
            |needs: &Resources| needs.regions.and(residency).regions().is_none_or(|both| !both.is_empty());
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
struct Target {
    weight: u64,
    candidates: Vec<Arc<Candidate>>,
    scoring: Option<Arc<Scoring>>,
}

/// What a name stands for.
#[derive(Clone, Debug)]
pub struct Offer {
    name: ModelName,
    strategy: Strategy,
    targets: Vec<Target>,
    stale_if_error: Option<Duration>,
    last_resort: Option<Arc<Self>>,
}

impl Offer {
    /// The name it is listed under; an alias leads to the offer of its route.
    #[must_use]
    pub const fn name(&self) -> &ModelName {
        &self.name
    }

    /// The models of its targets.
    pub fn candidates(&self) -> impl Iterator<Item = &Arc<Candidate>> {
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
    pub fn ranked(&self, mut rank: impl FnMut(&Scoring, &mut Vec<Arc<Candidate>>)) -> Option<Self> {
        let mut ranked = self.targets.iter().any(|target| target.scoring.is_some()).then(|| self.clone())?;
        for Target { candidates, scoring, .. } in &mut ranked.targets {
            if let Some(scoring) = scoring {
                rank(scoring, candidates);
            }
        }
        Some(ranked)
    }

    fn plain(name: &ModelName, target: Target) -> Self {
        Self {
            name: name.clone(),
            strategy: Strategy::Ordered,
            targets: vec![target],
            stale_if_error: None,
            last_resort: None,
        }
    }

    /// The models of its targets, best first, given a drawn number.
    pub(super) fn in_order(&self, drawn: u64) -> impl Iterator<Item = &Arc<Candidate>> {
        let mut order = Order { left: self.targets.iter().collect(), strategy: self.strategy, drawn };
        std::iter::from_fn(move || order.next()).flat_map(|target| &target.candidates)
    }
}

/// Takes targets one by one, without putting back.
struct Order<'a> {
    left: Vec<&'a Target>,
    strategy: Strategy,
    drawn: u64,
}

impl<'a> Order<'a> {
    fn next(&mut self) -> Option<&'a Target> {
        if self.left.is_empty() {
            return None;
        }
        let at = match self.strategy {
            Strategy::Ordered => 0,
            Strategy::Weighted => self.draw(),
        };
        Some(self.left.remove(at))
    }

    /// An index below the length of what is left, by weight; by order where all weights are zero.
    fn draw(&mut self) -> usize {
        let total: u64 = self.left.iter().map(|target| target.weight).sum();
        let mut point = self.drawn.checked_rem(total).unwrap_or(0);
        self.drawn = mix(self.drawn);
        self.left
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
const fn mix(drawn: u64) -> u64 {
    let a = drawn.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let b = (a ^ (a >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let c = (b ^ (b >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    c ^ (c >> 31)
}

/// Every name that callers may ask for.
#[derive(Debug, Default)]
pub struct Offers {
    by_name: BTreeMap<ModelName, Arc<Offer>>,
}

impl Offers {
    /// Compiles a consistent catalog for one region. A route's name hides a group's or a model's of the same name.
    #[must_use]
    pub fn compile(catalog: &Catalog, home: &RegionName) -> Self {
        let models: BTreeMap<_, _> = (0..)
            .zip(catalog.models.values())
            .map(|(index, model)| {
                (&model.name, Arc::new(Candidate::new(index, model.clone(), catalog, home)))
            })
            .collect();
        let expand = |name: &ModelName| {
            let group = catalog.groups.get(name);
            let named = group.map_or_else(|| std::slice::from_ref(name), |group| &group.models);
            let candidates = named.iter().filter_map(|model| models.get(model).cloned()).collect();
            Target { weight: 1, candidates, scoring: group.and_then(|group| group.scoring.clone()) }
        };
        let mut by_name = BTreeMap::new();
        for name in catalog.models.keys().chain(catalog.groups.keys()) {
            by_name.insert(name.clone(), Arc::new(Offer::plain(name, expand(name))));
        }
        for route in catalog.routes.values() {
            let offer = Arc::new(routed(route, expand));
            for name in std::iter::once(&route.name).chain(&route.aliases) {
                by_name.insert(name.clone(), Arc::clone(&offer));
            }
        }
        Self { by_name }
    }

    /// What a name stands for.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<&Arc<Offer>> {
        self.by_name.get(name)
    }

    /// The name under which `asked` is offered: itself, or, where it is not and ends in a date (`-20250101`, `-2025-01-01`), what
    /// stands before that.
    #[must_use]
    pub fn resolve<'a>(&self, asked: &'a str) -> &'a str {
        let undated = |pattern: &str| {
            let (base, date) = asked.split_at_checked(asked.len().checked_sub(pattern.len())?)?;
            let fits = |(byte, wanted): (u8, u8)| {
                if wanted == b'#' { byte.is_ascii_digit() } else { byte == wanted }
            };
            date.bytes().zip(pattern.bytes()).all(fits).then_some(base)
        };
        let base = ["-20######", "-20##-##-##"].into_iter().find_map(undated);
        base.filter(|base| self.find(asked).is_none() && self.find(base).is_some()).unwrap_or(asked)
    }

    /// Every name, in order.
    pub fn names(&self) -> impl Iterator<Item = &ModelName> {
        self.by_name.keys()
    }
}

fn routed(route: &Route, expand: impl Fn(&ModelName) -> Target) -> Offer {
    let targets = route
        .targets
        .iter()
        .map(|target| Target { weight: u64::from(target.weight), ..expand(&target.model) })
        .collect();
    Offer {
        name: route.name.clone(),
        strategy: route.strategy,
        targets,
        stale_if_error: route.stale_if_error_s.map(|seconds| Duration::from_secs(seconds.into())),
        last_resort: route.last_resort.as_ref().map(|name| Arc::new(Offer::plain(name, expand(name)))),
    }
}
