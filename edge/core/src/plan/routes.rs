//! Resolves the model names that clients can request. Compiled once per configuration.

mod arrange;
mod mcp;
mod placed;
mod private;
mod substitutes;
mod views;
mod wildcards;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use base::{LookupMap, ModelName, RegionName};
use wire::catalog::apis::OtherApis;
use wire::catalog::names::{ModelBindings, ModelNames};
use wire::catalog::policy::Selection;
use wire::catalog::policy::lifecycle::NotLive;
use wire::catalog::{
    Catalog, Dialect, GroupScoring, Model, ModelGroup, ModelRating, Provider, Residency, ResourceProfile,
    Route, RouteStrategy, RouteTarget,
};

use crate::strategy::needs_measurements;
pub use arrange::OrderRequest;
use arrange::{GroupOrder, TargetOrder};
pub use mcp::McpRoutes;
use private::{PrivateModels, withhold_model_fields};
use substitutes::RouteSubstitutes;
pub use substitutes::SubstituteGate;
pub use wildcards::InvalidName;
use wildcards::Wildcards;

/// A model and the places where it is served, as seen from this region.
#[derive(Clone, Debug)]
pub struct ModelCandidate {
    /// Identifies the model within one configuration.
    pub index: usize,
    /// The model, with the pricing that it inherits from its provider.
    pub model: Model,
    /// Whether this region has a replica.
    pub local: bool,
    /// Other regions that have a replica, sorted by name.
    pub regions: Vec<RegionName>,
    /// Whether a provider serves the model.
    pub relayed: bool,
    /// The region where the provider processes calls, if known.
    pub provider_region: Option<RegionName>,
    /// The provider, if clients call it with their own credentials. No budget pays for the model then.
    pub client_provider: Option<base::Name>,
    /// Whether the model is in a scored group, so that the outcomes of its attempts must be recorded.
    pub is_scored: bool,
    /// Whether a strategy needs the model's latency or its number of outstanding calls.
    pub is_measured: bool,
    /// The same model, with the same index, through each of its other APIs.
    pub other_apis: Vec<Arc<Self>>,
    /// The reason why the model takes no requests from clients.
    pub not_live: Option<NotLive>,
    /// The name in receipts, if it is not the model's: of a wildcard's model, its name with the prefix.
    pub matched: Option<ModelName>,
    /// Of a name that only routes, groups or tenants have: the configured model that serves it.
    origin: Option<ModelName>,
    pub bindings: Arc<ModelBindings>,
}

impl ModelCandidate {
    /// The model's name in responses and receipts: for a wildcard model, the name that matched.
    pub fn served_name(&self) -> &ModelName {
        self.matched.as_ref().unwrap_or(&self.model.name)
    }

    /// The model whose servers, queue and regional load the calls share: for an adapter, its base.
    pub fn pool_name(&self) -> &ModelName {
        self.origin
            .as_ref()
            .or_else(|| Some(&self.model.policy.lora.as_ref()?.base))
            .unwrap_or(&self.model.name)
    }

    /// The name that tells this model from others in its pool, whose failures must not open their circuit breaker.
    pub fn name_in_pool(&self) -> Option<&str> {
        self.wildcard_match().or_else(|| self.model.policy.lora.as_ref().map(|_| self.model.upstream_name()))
    }

    /// The part of the matched name that `*` stands for.
    pub fn wildcard_match(&self) -> Option<&str> {
        self.matched.as_ref()?.as_str().strip_prefix(self.pool_name().wildcard_prefix()?)
    }

    /// The model as routing would see it if it were live.
    pub fn as_live(self: &Arc<Self>) -> Arc<Self> {
        if self.not_live.is_none() {
            return Arc::clone(self);
        }
        let other_apis = self.other_apis.iter().map(Self::as_live).collect();
        Arc::new(Self { not_live: None, other_apis, ..Self::clone(self) })
    }

    /// Whether the model is served, or may be placed, within `residency`, which must include this region.
    pub fn is_within(&self, residency: &Residency) -> bool {
        let may_be_placed = |needs: &ResourceProfile| {
            needs.regions.intersect(residency).regions().is_none_or(|both| !both.is_empty())
        };
        self.local
            || self.regions.iter().any(|region| residency.allows(region))
            || (self.relayed && residency.allows(&self.provider_region))
            || (self.model.policy.registration.is_some() && self.model.replicas.is_empty())
            || self.model.serving.placement.as_ref().is_some_and(may_be_placed)
    }

    fn new(
        index: usize,
        mut model: Model,
        provider: Option<&Provider>,
        home: &RegionName,
        usage: ModelUse,
        names: &ModelNames,
    ) -> Self {
        let bindings = Arc::new(names.bindings(&model));
        // A provider's APIs say nothing about the model's own servers.
        let has_servers = !model.replicas.is_empty()
            || model.serving.placement.is_some()
            || model.policy.registration.is_some();
        let is_common =
            |dialect: &_| !has_servers || model.profile.apis.offers(*dialect) || model.detects_api(*dialect);
        let dialects: Vec<_> = OtherApis::DIALECTS.into_iter().filter(is_common).collect();
        if let Some(provider) = provider {
            model.inherit_pricing(provider);
            model.profile = model.profile_at(provider);
        } else {
            model.profile = model.own_profile();
        }
        // An engine knows which of its further paths suit the model.
        let extension = wire::catalog::Operation::Extension;
        if model.profile.traits.engine().is_some()
            && model.dialect.supports(extension)
            && !model.operations.contains(&extension)
        {
            model.operations.push(extension);
        }
        let provider_region = provider.and_then(|provider| provider.region.clone());
        let mut regions: Vec<_> = model.replicas.iter().map(|replica| replica.region.clone()).collect();
        regions.sort_unstable();
        regions.dedup();
        let everywhere = regions.len();
        regions.retain(|region| region != home);
        let local = regions.len() < everywhere;
        let ModelUse { is_scored, is_measured } = usage;
        let relayed = model.provider.is_some();
        let other_apis = Vec::new();
        let not_live = model.not_live();
        let matched = None;
        let main = Self {
            index,
            model,
            local,
            regions,
            relayed,
            provider_region,
            client_provider: provider.filter(|of| of.auth.is_client()).map(|of| of.name.clone()),
            is_scored,
            is_measured,
            other_apis,
            not_live,
            matched,
            origin: None,
            bindings,
        };
        let others = dialects.into_iter().filter_map(|dialect| main.model.through(dialect));
        let other_apis = others.map(|model| Arc::new(Self { model, ..main.clone() })).collect();
        Self { other_apis, ..main }
    }
}

/// The observations of a model that the groups and routes of a configuration need.
#[derive(Clone, Copy, Debug, Default)]
struct ModelUse {
    is_scored: bool,
    is_measured: bool,
}

impl ModelUse {
    fn of_all(catalog: &Catalog) -> BTreeMap<&ModelName, Self> {
        let mut uses: BTreeMap<_, Self> = BTreeMap::new();
        let measures = |selection: Selection| selection.strategy.is_some_and(needs_measurements);
        for group in catalog.groups.values() {
            for model in &group.models {
                let usage = uses.entry(model).or_default();
                usage.is_scored |= group.scoring.is_some();
                usage.is_measured |= measures(group.policy.selection);
            }
        }
        let measuring = catalog.routes.values().filter(|route| measures(route.policy.selection));
        for target in measuring.flat_map(|route| &route.targets) {
            let group = catalog.groups.get(&target.model);
            for model in group.map_or_else(|| std::slice::from_ref(&target.model), |group| &group.models) {
                uses.entry(model).or_default().is_measured = true;
            }
        }
        uses
    }
}

/// One target of a route: a model or a group.
#[derive(Clone, Debug)]
struct ResolvedTarget {
    /// The model or group.
    name: ModelName,
    weight: u64,
    candidates: Vec<Arc<ModelCandidate>>,
    scoring: Option<Arc<GroupScoring>>,
    /// `None` for a model.
    order: Option<Arc<GroupOrder>>,
}

impl ResolvedTarget {
    fn of_model(candidate: Arc<ModelCandidate>) -> Self {
        let name =
            if candidate.origin.is_some() { &candidate.model.name } else { candidate.served_name() }.clone();
        Self { name, weight: 1, candidates: vec![candidate], scoring: None, order: None }
    }

    fn of_group(group: &ModelGroup, mut candidates: Vec<Arc<ModelCandidate>>) -> Self {
        candidates.sort_by_key(|candidate| Reverse(candidate.model.policy.registry.priority));
        let mut scoring = group.scoring.clone();
        for model in candidates.iter().map(|candidate| &candidate.model) {
            if let Some((scoring, quality)) = scoring.as_mut().zip(model.policy.registry.quality) {
                let rating = Arc::make_mut(scoring).ratings.entry(model.name.clone()).or_default();
                if rating.quality == ModelRating::default().quality {
                    rating.quality = quality;
                }
            }
        }
        let order = Some(Arc::new(GroupOrder::new(group, &candidates)));
        Self { name: group.name.clone(), weight: 1, candidates, scoring, order }
    }
}

/// The targets and fallbacks that a model name resolves to.
#[derive(Clone, Debug)]
pub struct ResolvedRoute {
    name: ModelName,
    strategy: RouteStrategy,
    /// Takes precedence over `strategy`.
    selection: Selection,
    /// Calls so far, for round robin.
    turn: Arc<AtomicU64>,
    targets: Vec<ResolvedTarget>,
    stale_if_error: Option<Duration>,
    last_resort: Option<Arc<Self>>,
    /// Models that are tried just before the model of the given index, wherever a strategy puts that one.
    inserted: Vec<(Arc<ModelCandidate>, usize)>,
    substitutes: RouteSubstitutes,
}

impl ResolvedRoute {
    /// A route to one model.
    pub fn of_model(candidate: Arc<ModelCandidate>) -> Self {
        let name = candidate.served_name().clone();
        Self::single(&name, ResolvedTarget::of_model(candidate))
    }

    /// A copy in which `model` is tried just before `baseline`; `None` if `baseline` is not in the route.
    pub fn with_model_before(&self, model: &Arc<ModelCandidate>, baseline: &ModelName) -> Option<Self> {
        let baseline = self.listed().find(|candidate| candidate.model.name == *baseline)?.index;
        let mut copy = self.clone();
        copy.inserted.push((Arc::clone(model), baseline));
        Some(copy)
    }

    /// The model whose permissions apply to `model`: its baseline, if it is in the route only as an inserted one.
    pub fn original_of<'a>(&'a self, model: &'a ModelCandidate) -> &'a ModelCandidate {
        let listed = |index: usize| self.listed().find(|candidate| candidate.index == index);
        let inserted = self.inserted.iter().find(|(inserted, _baseline)| inserted.index == model.index);
        let baseline = inserted.and_then(|(_, baseline)| listed(model.index).or_else(|| listed(*baseline)));
        baseline.map_or(model, Arc::as_ref)
    }

    /// The models of the targets and the substitutes, without the inserted ones.
    fn listed(&self) -> impl Iterator<Item = &Arc<ModelCandidate>> {
        self.targets.iter().flat_map(|target| &target.candidates).chain(self.substitutes.models())
    }

    /// A copy with only the models that `keeps` accepts. A target without a model is removed.
    pub fn retaining(&self, keeps: impl Fn(&Arc<ModelCandidate>) -> bool) -> Self {
        let mut copy = self.clone();
        copy.targets.iter_mut().for_each(|target| target.candidates.retain(&keeps));
        copy.targets.retain(|target| !target.candidates.is_empty());
        copy
    }

    /// The route without its fallback.
    #[must_use]
    pub fn without_last_resort(self) -> Self {
        Self { last_resort: None, ..self }
    }

    /// The route with another fallback.
    #[must_use]
    pub fn with_last_resort(self, fallback: Self) -> Self {
        Self { last_resort: Some(Arc::new(fallback)), ..self }
    }

    /// The canonical name. An alias resolves to its route's name.
    pub const fn name(&self) -> &ModelName {
        &self.name
    }

    /// The models of all targets.
    pub fn candidates(&self) -> impl Iterator<Item = &Arc<ModelCandidate>> {
        let inserted = self.inserted.iter().map(|(model, _baseline)| model);
        self.targets
            .iter()
            .flat_map(|target| &target.candidates)
            .chain(inserted)
            .chain(self.substitutes.models())
    }

    fn candidates_mut(&mut self) -> impl Iterator<Item = &mut Arc<ModelCandidate>> {
        let inserted = self.inserted.iter_mut().map(|(model, _baseline)| model);
        let listed = self.targets.iter_mut().flat_map(|target| &mut target.candidates);
        listed.chain(inserted).chain(self.substitutes.models_mut())
    }

    /// Maximum age of a cached response that may be served when every target fails.
    pub const fn stale_if_error(&self) -> Option<Duration> {
        self.stale_if_error
    }

    /// The fallback, used only after every target has failed.
    pub const fn last_resort(&self) -> Option<&Arc<Self>> {
        self.last_resort.as_ref()
    }

    /// A copy for one call in which each model is replaced by what `other` returns; `None` if none is.
    pub fn replacing(&self, other: impl Fn(&ModelCandidate) -> Option<&Arc<ModelCandidate>>) -> Option<Self> {
        let mut copy = self.candidates().any(|candidate| other(candidate).is_some()).then(|| self.clone())?;
        for candidate in copy.candidates_mut() {
            if let Some(replacement) = other(candidate).cloned() {
                *candidate = replacement;
            }
        }
        Some(copy)
    }

    /// A copy for one call in which `rank` orders the models of each scored group; `None` if there is no such group.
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
            selection: Selection::default(),
            turn: Arc::default(),
            targets: vec![target],
            substitutes: RouteSubstitutes::default(),
            stale_if_error: None,
            last_resort: None,
            inserted: Vec::new(),
        }
    }

    /// The name of the first target that has the model.
    pub fn target_of(&self, model: &ModelCandidate) -> Option<&ModelName> {
        let has_model =
            |target: &&ResolvedTarget| target.candidates.iter().any(|one| one.index == model.index);
        self.targets.iter().find(has_model).map(|target| &target.name)
    }

    /// The models of all targets in the order to try them, some more than once. `random` orders weighted targets.
    pub fn in_order(&self, random: u64) -> impl Iterator<Item = &Arc<ModelCandidate>> {
        let mut order =
            TargetOrder { remaining: self.targets.iter().collect(), strategy: self.strategy, random };
        let listed = std::iter::from_fn(move || order.next()).flat_map(|target| &target.candidates);
        // An inserted model remains a candidate when ranking has removed its baseline.
        let of_targets = self
            .inserted
            .iter()
            .filter(move |(_model, baseline)| !self.substitutes.is_conditional(*baseline));
        listed
            .flat_map(move |candidate| self.after_inserted(candidate))
            .chain(of_targets.map(|(model, _baseline)| model))
            .chain(self.substitutes.models().flat_map(move |candidate| self.after_inserted(candidate)))
    }

    /// The models that are inserted before `candidate`, and then that one.
    fn after_inserted<'a>(
        &'a self,
        candidate: &'a Arc<ModelCandidate>,
    ) -> impl Iterator<Item = &'a Arc<ModelCandidate>> {
        let before = self.inserted.iter().filter(move |(_model, baseline)| *baseline == candidate.index);
        before.map(|(model, _baseline)| model).chain([candidate])
    }
}

/// A copy of `model` that, if it is an adapter, has the replicas and serving settings of its base.
fn with_base_servers(model: &Model, catalog: &Catalog) -> Model {
    match model.policy.lora.as_ref().and_then(|lora| catalog.models.get(&lora.base)) {
        Some(base) => {
            Model { replicas: base.replicas.clone(), serving: Arc::clone(&base.serving), ..model.clone() }
        }
        None => model.clone(),
    }
}

/// The model names that clients can request: all of them, or those in one tenant's view.
#[derive(Debug, Default)]
pub struct RouteTable {
    by_name: LookupMap<ModelName, Arc<ResolvedRoute>>,
    /// Models and groups, also those that a route shadows.
    targets: BTreeMap<ModelName, ResolvedTarget>,
    models: BTreeMap<ModelName, Arc<ModelCandidate>>,
    /// The routes in `by_name`, without their aliases.
    routes: BTreeSet<ModelName>,
    wildcards: Arc<Wildcards>,
    /// MCP servers, which no model name resolves to. Views lack them.
    mcp: BTreeMap<ModelName, McpRoutes>,
    /// Of a tenant's view: the public table, which has every name that is not in this one.
    public: Option<Arc<Self>>,
    /// Of a tenant's view: the names and patterns that it may request; empty for all.
    listed: Vec<ModelName>,
}

impl RouteTable {
    /// Compiles a validated catalog for one region. A route shadows a group or model of the same name.
    pub fn compile(catalog: &Catalog, home: &RegionName) -> Self {
        let mut table = Self::default();
        let uses = ModelUse::of_all(catalog);
        let private = PrivateModels::of(catalog);
        let names = ModelNames::of(catalog);
        for (index, model) in catalog.models.values().enumerate() {
            let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
            let usage = uses.get(&model.name).copied().unwrap_or_default();
            let mut candidate =
                ModelCandidate::new(index, with_base_servers(model, catalog), provider, home, usage, &names);
            if model.dialect == Dialect::Mcp {
                table.mcp.insert(model.name.clone(), McpRoutes::compile(&candidate));
                continue;
            }
            if private.are_exposed_by(&candidate.model) {
                withhold_model_fields(&mut candidate);
            }
            let candidate = Arc::new(candidate);
            table.targets.insert(model.name.clone(), ResolvedTarget::of_model(Arc::clone(&candidate)));
            table.models.insert(model.name.clone(), candidate);
        }
        table.wildcards = Arc::new(Wildcards::compile(&table, catalog, names, home));
        table.add_wildcard_targets(catalog, &uses);
        table.add_groups(catalog.groups.values());
        table.add_routes(catalog.routes.values());
        table
    }

    /// Adds groups with those of their models that the table has, and makes its configured targets requestable.
    fn add_groups<'a>(&mut self, groups: impl Iterator<Item = &'a ModelGroup>) {
        for group in groups {
            let members =
                group.models.iter().filter_map(|model| self.model(model.as_str()).cloned()).collect();
            self.targets.insert(group.name.clone(), ResolvedTarget::of_group(group, members));
        }
        for (name, target) in &self.targets {
            if self.models.get(name).is_none_or(|model| model.origin.is_none()) {
                self.by_name.insert(name.clone(), Arc::new(ResolvedRoute::single(name, target.clone())));
            }
        }
    }

    fn add_routes<'a>(&mut self, routes: impl Iterator<Item = &'a Route>) {
        for route in routes {
            let resolved = Arc::new(self.resolve_route(route));
            self.routes.insert(route.name.clone());
            for name in std::iter::once(&route.name).chain(&route.aliases) {
                self.by_name.insert(name.clone(), Arc::clone(&resolved));
            }
        }
        self.by_name.sort_unstable_keys();
    }

    fn resolve_route(&self, route: &Route) -> ResolvedRoute {
        let single = |name| Some(Arc::new(ResolvedRoute::single(name, self.target(name)?.clone())));
        ResolvedRoute {
            name: route.name.clone(),
            strategy: route.strategy,
            selection: route.policy.selection,
            turn: Arc::default(),
            targets: self.resolve_targets(&route.targets),
            stale_if_error: route.stale_if_error_s.map(|seconds| Duration::from_secs(seconds.into())),
            last_resort: route.last_resort.as_ref().and_then(single),
            inserted: Vec::new(),
            substitutes: RouteSubstitutes::default(),
        }
    }

    fn resolve_targets(&self, targets: &[RouteTarget]) -> Vec<ResolvedTarget> {
        let resolve = |target: &RouteTarget| {
            Some(ResolvedTarget { weight: u64::from(target.weight), ..self.target(&target.model)?.clone() })
        };
        targets.iter().filter_map(resolve).collect()
    }

    /// The model of this name, live or not, even if a route shadows it.
    pub fn model(&self, name: &str) -> Option<&Arc<ModelCandidate>> {
        self.models.get(name).or_else(|| self.public.as_ref()?.models.get(name))
    }

    /// A copy of `route` with other targets, which are models or groups. It keeps its name, cache and last resort.
    pub fn retargeted(
        &self,
        route: &ResolvedRoute,
        strategy: RouteStrategy,
        targets: &[RouteTarget],
    ) -> ResolvedRoute {
        let selection = Selection::default();
        let targets = self.resolve_targets(targets);
        ResolvedRoute { strategy, selection, targets, ..route.clone() }
    }

    /// Looks up a name: exactly, or else by the longest pattern that matches. Wildcard models in the result cannot be
    /// called yet; see [`Self::filled`].
    pub fn find(&self, name: &str) -> Option<&Arc<ResolvedRoute>> {
        self.find_unlisted(name).filter(|_route| self.is_listed(name))
    }

    /// Like [`Self::find`], for a name that the configuration gives. The tenant's `models` need not list it.
    pub fn find_unlisted(&self, name: &str) -> Option<&Arc<ResolvedRoute>> {
        self.exact(name).or_else(|| self.exact(self.matching_pattern(name)?.as_str()))
    }

    /// Returns `requested` itself, unless no wildcard keeps it and it is a configured name followed by a date (`-20250101`,
    /// `-2025-01-01`); then returns that name. Text that is no valid name leads to its [`base::spelling`].
    pub fn resolve<'a>(&'a self, requested: &'a str) -> &'a str {
        if let Cow::Owned(spelled) = base::spelling::model_name(requested) {
            let name = self.exact(&spelled).map(|route| route.name.as_str());
            return name.filter(|name| *name == spelled).unwrap_or(requested);
        }
        let is_known = |name: &str| self.exact(name).is_some() && self.is_listed(name);
        let base = base::wildcard::undated(requested).filter(|base| !is_known(requested) && is_known(base));
        base.filter(|base| !self.is_pinned(requested, base)).unwrap_or(requested)
    }

    /// All names except patterns, sorted.
    pub fn names(&self) -> impl Iterator<Item = &ModelName> {
        let public = self.public.iter().flat_map(|public| public.by_name.keys());
        let names: BTreeSet<_> = self.by_name.keys().chain(public).collect();
        names.into_iter().filter(|name| !name.is_pattern() && self.is_listed(name.as_str()))
    }
}

#[cfg(test)]
mod tests;
