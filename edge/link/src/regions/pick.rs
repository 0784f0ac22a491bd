//! Chooses one of a model's paths for a call.
//!
//! Operators' orders and latches always apply. A silent edge, or a region that reports no available replica, is used
//! last. The router chooses among the rest. If it trusts none, the nearest is tried, since it fails fastest.

use std::sync::Arc;
use std::time::Duration;

use base::{Priority, TenantName, Tokens};
use edge_core::bound::CostBound;
use edge_core::plan::{ModelCandidate, TargetAttempt, UpstreamPath, prefer_receivers};
use edge_front::identity::Caller;
use smallvec::SmallVec;
use steering::{CachedInput, NoSiteError, SiteDecision, SteeringPreferences, SteeringRequest};
use wire::call::CallHead;
use wire::catalog::{Operation, Residency, SpeedProfile};
use wire::prompt::PromptChain;
use wire::regions::{Site, SiteSet};

use super::routers::{ModelRouter, Routers};
use super::{RegionSteering, SkippedSite};

/// The inputs that steer one call, for all of its models.
#[derive(Debug)]
pub struct SteeringContext {
    pub residency: Residency,
    /// `None` if the call does not avoid silent targets.
    pub tenant: Option<TenantName>,
    /// Empty if the call has only one possible target.
    pub prompt: PromptChain,
    /// A message for the client about why a site with its model was excluded.
    pub unavailable_reason: Option<&'static str>,
    /// Whether the call is only explained, so that it adds nothing to a model's demand.
    pub is_dry_run: bool,
    /// The sites that were passed over; `None` unless the call is traced.
    pub skipped: Option<Vec<SkippedSite>>,
    /// The index of the first placed model that had no replica for the call. Only that one is started for it.
    pub missed: Option<usize>,
    /// Whether that model can start. Otherwise a later one takes its place.
    is_start_possible: bool,
    /// A hash of the caller's key, which stands for the conversation if `prompt` is empty.
    key_hash: u64,
    priority: Priority,
    preferences: SteeringPreferences,
    /// Models whose demand already includes this call.
    counted: SmallVec<usize, 2>,
}

/// An attempt, with the router decision that chose it.
#[derive(Clone, Debug)]
pub struct PlannedAttempt {
    pub attempt: TargetAttempt,
    pub(super) steered: Option<Box<RouterDecision>>,
}

/// A router's choice of site for one call, with the inputs that it was made from.
#[derive(Clone, Debug)]
pub(super) struct RouterDecision {
    pub(super) pool: Arc<ModelRouter>,
    pub(super) call: SteeringRequest,
    pub(super) decision: SiteDecision,
    /// The speed of the model's mean replica.
    pub(super) speed: SpeedProfile,
    /// Whether the model has several sites.
    pub(super) has_choice: bool,
    /// The paths that were considered, nearest first.
    paths: Vec<(Option<Site>, UpstreamPath)>,
}

impl SteeringContext {
    pub fn new(caller: &Caller, priority: Priority, prompt: PromptChain) -> Self {
        let principal = caller.principal();
        let defaults = SteeringPreferences::default();
        Self {
            residency: caller.residency().clone(),
            tenant: Some(principal.tenant.clone()),
            prompt,
            unavailable_reason: None,
            is_dry_run: false,
            skipped: None,
            missed: None,
            is_start_possible: false,
            key_hash: wire::prompt::chain_name(0, principal.key.as_str().as_bytes()),
            priority: principal.priority.max(priority),
            preferences: SteeringPreferences {
                money: principal.steering.second_worth.unwrap_or(defaults.money),
                ..defaults
            },
            counted: SmallVec::new(),
        }
    }

    /// The context of a call that has neither a conversation nor preferences.
    pub fn within(residency: Residency) -> Self {
        Self {
            residency,
            tenant: None,
            prompt: PromptChain::default(),
            unavailable_reason: None,
            is_dry_run: false,
            skipped: None,
            missed: None,
            is_start_possible: false,
            key_hash: 0,
            priority: Priority::Interactive,
            preferences: SteeringPreferences::default(),
            counted: SmallVec::new(),
        }
    }

    fn conversation(&self) -> u64 {
        self.prompt.key().unwrap_or(self.key_hash)
    }

    fn call(
        &self,
        pool: &ModelRouter,
        routers: &Routers,
        bound: &CostBound,
        offered: SiteSet,
    ) -> SteeringRequest {
        let ids = &routers.notice.ids;
        let within: SiteSet = if self.residency.regions().is_none() {
            routers.regions
        } else {
            ids.regions().filter(|(region, _)| self.residency.allows(*region)).map(|(_, site)| site).collect()
        };
        let defaults = Tokens(routers.speed(pool).output_tokens.into());
        SteeringRequest {
            class: ids.class(pool.id, &self.residency),
            allowed: within | offered,
            tried: within - offered,
            input: bound.likely,
            output: bound.output.map_or(defaults, |most| most.min(defaults)),
            cached: CachedInput::default(),
            // Only a model with a configured speed sheds batch calls.
            priority: pool.serving.speed.map_or(Priority::Interactive, |_| self.priority),
            preferences: self.preferences,
        }
    }
}

impl RegionSteering {
    /// Chooses one of `paths`, which are nearest first; `None` means that the next model should be tried.
    pub fn pick(
        &self,
        steering_context: &mut SteeringContext,
        candidate: &Arc<ModelCandidate>,
        bound: &CostBound,
        mut paths: Vec<UpstreamPath>,
        last_resort: bool,
    ) -> Option<PlannedAttempt> {
        prefer_receivers(&mut paths, steering_context.conversation(), bound.likely);
        let routers = self.routers.load();
        let now = self.host.now();
        let model = &candidate.model;
        let ids = &routers.notice.ids;
        let latched = routers.latched.get(candidate.pool_name()).copied().unwrap_or_default();
        let site = |path: &UpstreamPath| match path {
            UpstreamPath::Local => ids.region(&self.home),
            UpstreamPath::Peer(link) => ids.region(&link.region),
            UpstreamPath::Central(_) | UpstreamPath::Direct => ids.provider(model.provider.as_ref()?),
        };
        let mut paths: Vec<_> = paths.into_iter().map(|path| (site(&path), path)).collect();
        let is_barred = |site| latched.contains(site) || routers.schedule.share(site, now) <= 0.0;
        for (_, path) in paths.extract_if(.., |(site, _)| site.is_some_and(is_barred)) {
            steering_context.skip(model, (&path, &self.home), "drained or latched");
            steering_context.unavailable_reason =
                Some("The model's servers are out of service until an operator returns them. Retry later.");
        }
        paths.retain(|(_, path)| {
            let is_heard = || path.node().is_none_or(|link| !self.silent.borrow().contains(link.first_hop()));
            last_resort
                || is_heard()
                || steering_context.skip(model, (path, &self.home), "a node does not respond")
        });
        let mut is_demand = !steering_context.is_dry_run;
        if model.serving.placement.is_some() && paths.iter().all(|(_, path)| path.is_provider()) {
            self.record_miss(steering_context, candidate);
            // An arrival would also start the later models of the route.
            is_demand &= steering_context.missed == Some(candidate.index);
        }

        if let Some(pool) = routers.pools.get(candidate.pool_name()) {
            let mut router = pool.router.lock();
            paths.retain(|(site, path)| {
                last_resort
                    || site.is_none_or(|site| router.is_accepting(site))
                    || steering_context.skip(model, (path, &self.home), "reports no replica in service")
            });
            let sites = || paths.iter().filter_map(|(site, _)| *site);
            let has_choice = router.has_choice();
            let offered = sites().collect();
            let mut call = steering_context.call(pool, &routers, bound, offered);
            if has_choice && !steering_context.prompt.is_empty() {
                let matches = self.prefixes.lookup(pool.scope, &steering_context.prompt, now);
                call.cached = CachedInput::new(&steering_context.prompt, &matches, offered, call.input);
            }
            let decided = if pool.serving.speed.is_some() {
                Some(router.decide(&call, &routers.schedule, now, self.rng.next_u128()))
            } else {
                has_choice.then(|| {
                    router.decide_nearest_first(sites(), &call, &routers.schedule, now, self.rng.next_u128())
                })
            };
            if is_demand && !steering_context.counted.contains(&candidate.index) {
                steering_context.counted.push(candidate.index);
                let site =
                    decided.and_then(Result::ok).map(|decision| decision.site).or_else(|| sites().next());
                let (input, output) = routers.work(pool, &call, site);
                router.arrive(call.class, input, output);
            }
            match decided {
                Some(Ok(decision)) => {
                    return RouterDecision {
                        pool: Arc::clone(pool),
                        call,
                        decision,
                        speed: routers.speed(pool),
                        has_choice,
                        paths,
                    }
                    .into_attempt(candidate);
                }
                Some(Err(NoSiteError::Shed)) => {
                    steering_context.unavailable_reason = Some(
                        "Most of the model's servers are down, so batch-priority requests are rejected. Retry later.",
                    );
                    return None;
                }
                Some(Err(_)) | None => {}
            }
        }
        let (_, path) = paths.into_iter().next()?;
        Some(PlannedAttempt {
            attempt: TargetAttempt { candidate: Arc::clone(candidate), path },
            steered: None,
        })
    }

    /// Counts a call as demand for a placed model, unless its own failed attempts are why no replica is left.
    #[cold]
    fn record_miss(&self, context: &mut SteeringContext, candidate: &ModelCandidate) {
        if context.is_start_possible
            || context.missed == Some(candidate.index)
            || context.counted.contains(&candidate.index)
        {
            return;
        }
        context.missed = Some(candidate.index);
        let state = self.plan.borrow().notice.starts.get(candidate.pool_name()).copied();
        context.is_start_possible = state.is_none_or(|state| state == wire::regions::StartState::Starting);
        if !context.is_dry_run {
            self.cold_starts.record_miss(candidate.pool_name(), &context.residency);
        }
    }

    /// The target for a hedge of `first`, if the hedge budget allows one.
    pub fn hedge(&self, first: &PlannedAttempt) -> Option<PlannedAttempt> {
        first.second_attempt(|pool, call| {
            pool.router.lock().hedge(
                call,
                &self.routers.load().schedule,
                self.host.now(),
                self.rng.next_u128(),
            )
        })
    }

    /// Another region whose predicted time to first byte is less than `first` has `waited`.
    pub fn faster_region(&self, first: &PlannedAttempt, waited: Duration) -> Option<PlannedAttempt> {
        first.second_attempt(|pool, call| {
            let decided = pool.router.lock().decide(
                call,
                &self.routers.load().schedule,
                self.host.now(),
                self.rng.next_u128(),
            );
            decided.ok().filter(|decision| decision.first_byte < waited)
        })
    }
}

impl RouterDecision {
    fn into_attempt(self, candidate: &Arc<ModelCandidate>) -> Option<PlannedAttempt> {
        let (_, path) = self.paths.iter().find(|(site, _)| *site == Some(self.decision.site))?;
        Some(PlannedAttempt {
            attempt: TargetAttempt { candidate: Arc::clone(candidate), path: path.clone() },
            steered: Some(Box::new(self)),
        })
    }
}

impl PlannedAttempt {
    /// Whether the call may fail over or be hedged before this attempt ends.
    pub fn may_fail_over(&self) -> bool {
        self.attempt.path.node().is_some() || self.is_hedged()
    }

    /// Whether lateness is observable and a duplicate is harmless.
    pub fn can_hedge(&self, head: &CallHead) -> bool {
        self.is_hedged()
            && head.responds_early()
            && head.queue_timeout_ms == 0
            && !matches!(head.operation, Operation::Realtime | Operation::Infer)
    }

    /// The delay after which the attempt may be hedged, and that after which it is overdue.
    pub fn delays(&self) -> Option<(Option<Duration>, Duration)> {
        let RouterDecision { pool, call, decision, .. } = self.steered.as_deref()?;
        Some((pool.router.lock().hedge_after(call, decision), decision.first_byte_timeout()))
    }

    fn is_hedged(&self) -> bool {
        let serving = &self.attempt.candidate.model.serving;
        serving.hedge && serving.speed.is_some() && !self.attempt.path.is_provider()
    }

    fn second_attempt(
        &self,
        decide: impl FnOnce(&ModelRouter, &SteeringRequest) -> Option<SiteDecision>,
    ) -> Option<Self> {
        let first = self.steered.as_deref()?;
        let regions: SiteSet = first
            .paths
            .iter()
            .filter(|(_, path)| !path.is_provider())
            .filter_map(|(site, _)| *site)
            .collect();
        let call = SteeringRequest {
            tried: (SiteSet::ALL - regions) | SiteSet::only(first.decision.site),
            ..first.call
        };
        RouterDecision { decision: decide(&first.pool, &call)?, ..first.clone() }
            .into_attempt(&self.attempt.candidate)
    }
}
