//! The one check of whether a caller's data may go to a model, and under which budgets and guardrails. No I/O and no clock.
//!
//! Only [`Sender::check`] creates a [`Destination`], and a call's route holds its models as [`PermittedModels`], which are
//! made of destinations and can only shrink. Dispatch needs that route, so no path to a model can leave the check out.

pub mod bindings;
mod lists;

use std::ops::Deref;
use std::sync::Arc;

use base::{Code, Name};
use edge_core::bound::CostBound;
use edge_core::plan::{McpRoutes, ModelCandidate, ModelRole, ResolvedRoute};
use edge_front::identity::Caller;
use edge_front::ingress::headers::{self, Attribution};
use edge_front::rejection::Rejection;
use edge_front::snapshot::budgets::{self, PayingBudget};
use ring::digest::Digest;
use wire::catalog::policy::ProviderTool;
use wire::catalog::policy::lifecycle::NotLive;
use wire::catalog::policy::rule::{Rule, RuleException};
use wire::catalog::{Dialect, Operation};

use crate::convert::ParsedCall;
use crate::request::CallRequest;

pub use lists::{NameError, find_name, is_replaced, may_use_tool};

/// The reason why data may not go to a model. Clients read the text, so it names no other tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    #[error("is not among the models of the request's scenario")]
    Scenario,
    #[error("is outside the `models` of the key or its tenant")]
    Unlisted(ModelRole),
    #[error("is always replaced for this tenant")]
    Replaced,
    #[error("is not a target of the request's rule")]
    OutsideRule,
    #[error("is not where a rule keeps the request's stored turns")]
    StoredHistory,
    #[error("{}", .0.describe())]
    NotLive(NotLive),
    #[error("is not rated at the rule's `min_quality` of {0} or above")]
    Quality(u8),
    #[error("does not offer {}", .0.as_str())]
    Operation(Operation),
    #[error("is not served within the request's data residency")]
    Residency,
    #[error("the request's provider ids are not granted at this model")]
    ProviderIds,
    #[error("has no replica with the tags that the rule requires")]
    ReplicaTags,
    #[error("has a route of its own name, whose guardrails, prompts or rules the request has not passed")]
    Wrapped,
    #[error("a guardrail applies, and it cannot check a realtime session")]
    UnguardedSession,
    #[error("a system prompt applies, and it cannot be added to a realtime session")]
    UnpromptedSession,
    #[error("the request has a `{}` tool, which providers may not run for this tenant", .0.as_str())]
    ProviderTool(ProviderTool),
    #[error(
        "takes a client's own credential, which goes only to the first such provider among the requested name's targets"
    )]
    OtherClientProvider,
    #[error("needs the client's own credential")]
    NoClientCredential,
}

/// The caller whose data is to be sent, and what is known of its request.
#[derive(Clone, Copy)]
pub struct Sender<'a> {
    pub caller: &'a Caller,
    /// The requested name, which [`find_name`] has accepted.
    pub name: &'a str,
    pub scenario: Scenario<'a>,
    /// `None` asks whether any request could go to a model.
    pub call: Option<&'a ParsedCall>,
}

/// The scenarios whose lists of models count.
#[derive(Clone, Copy)]
pub enum Scenario<'a> {
    /// The one that the request names, if it names one.
    Named(Option<&'a Name>),
    /// Any of the tenant's.
    Any,
    /// Scenarios do not restrict MCP servers, shadows or the choice of a rule.
    Exempt,
}

/// How a call comes to a model.
#[derive(Clone, Copy)]
pub struct Approach<'a> {
    route: &'a ResolvedRoute,
    /// For a canary, the role of its baseline.
    role: ModelRole,
    baseline: Option<&'a ModelCandidate>,
}

/// A model that has passed the check for one call.
#[derive(Clone, Copy, Debug)]
pub struct Destination<'a> {
    model: &'a Arc<ModelCandidate>,
    /// For a canary, the model whose budgets pay too.
    baseline: Option<&'a ModelCandidate>,
}

impl<'a> Destination<'a> {
    pub const fn model(&self) -> &'a Arc<ModelCandidate> {
        self.model
    }

    /// The exception to the check: an MCP server for the messages that fetch its lists and maintain its sessions. A client
    /// causes those only at servers that the check has offered to it.
    pub fn for_mcp_control(routes: &'a McpRoutes) -> Option<Self> {
        Some(Self { model: routes.route(None).candidates().next()?, baseline: None })
    }

    /// The other exception: a request that only cancels or deletes a response which `model` has made.
    pub const fn for_cleanup(model: &'a Arc<ModelCandidate>) -> Self {
        Self { model, baseline: None }
    }
}

impl<'a> Approach<'a> {
    /// The approach to `model` in `route`, whose own targets have `role`.
    pub fn new(route: &'a ResolvedRoute, role: ModelRole, model: &'a ModelCandidate) -> Self {
        let original = route.original_of(model);
        let role = if route.is_substitute(original) { ModelRole::Substitute } else { role };
        Self { route, role, baseline: (original.index != model.index).then_some(original) }
    }

    /// The approach to a canary of `baseline` that is not in `route` yet.
    pub(crate) fn to_canary(route: &'a ResolvedRoute, baseline: &'a ModelCandidate) -> Self {
        Self { baseline: Some(baseline), ..Self::new(route, ModelRole::Target, baseline) }
    }
}

impl Sender<'_> {
    /// Decides whether the data may go to `model`.
    ///
    /// # Errors
    /// The first [`Denial`] that applies.
    pub fn check<'m>(
        &self,
        model: &'m Arc<ModelCandidate>,
        approach: Approach<'m>,
    ) -> Result<Destination<'m>, Denial> {
        let Approach { route, role, baseline } = approach;
        let original = baseline.unwrap_or(model);
        require(self.is_in_scenario(original, route, role), Denial::Scenario)?;
        self.check_role(original, route, role)?;
        let role = if baseline.is_some() { ModelRole::Canary } else { role };
        if baseline.is_some() {
            self.check_role(model, route, role)?;
        }
        self.check_model(model)?;
        require(self.may_send_history(model), Denial::StoredHistory)?;
        if !self.caller.principal().is_internal && model.model.dialect != Dialect::Mcp {
            self.check_content(model, role)?;
        }
        if let Some(provider) = &model.client_provider {
            let is_recipient = role != ModelRole::Shadow && self.client_provider() == Some(provider);
            require(is_recipient || base::mutant!(ClientCredentialShared), Denial::OtherClientProvider)?;
            let is_listing = matches!(self.scenario, Scenario::Any);
            require(is_listing || self.caller.credential.is_some(), Denial::NoClientCredential)?;
        }
        Ok(Destination { model, baseline })
    }

    /// The only provider that may get the client's own credential. A request does not say whose credential it has, so
    /// this must not depend on health, budgets or a strategy, and is never a fallback's.
    pub fn client_provider(&self) -> Option<&Name> {
        let routes =
            self.caller.find_route(self.name).into_iter().chain(self.call.and_then(ParsedCall::rule_route));
        routes.filter_map(|route| route.candidates().next()).find_map(|model| model.client_provider.as_ref())
    }

    /// Tests the lists and the rule that a model in this role must be within.
    fn check_role(
        &self,
        model: &ModelCandidate,
        route: &ResolvedRoute,
        role: ModelRole,
    ) -> Result<(), Denial> {
        let caller = self.caller;
        let is_listed = match role {
            // The permission for a name covers its own models.
            ModelRole::Target | ModelRole::LastResort => true,
            ModelRole::RuleTarget => lists::is_reachable(caller, model) || self.is_wildcard_match(model),
            ModelRole::Substitute | ModelRole::FormerTarget => lists::is_reachable(caller, model),
            // A key lists the names that it may request, and a tenant the models that may see its data.
            ModelRole::Canary | ModelRole::Shadow => lists::is_within_tenant_list(caller, model),
        };
        // A tenant's view lacks the private models of others, but MCP servers are in no view.
        let is_offered = model.model.dialect != Dialect::Mcp
            || caller.snapshot().catalog().offers_model(&model.model, Some(&caller.principal().tenant));
        require(is_listed && is_offered, Denial::Unlisted(role))?;
        let is_own_replaced = || model.bindings.names.iter().any(|name| is_replaced(caller, name));
        let (is_replaced, exception) = match role {
            ModelRole::Target | ModelRole::RuleTarget => return Ok(()),
            ModelRole::Substitute => (false, RuleException::Substitutes),
            ModelRole::LastResort => {
                (is_own_replaced() || is_replaced(caller, route.name()), RuleException::LastResort)
            }
            ModelRole::Canary => (is_own_replaced(), RuleException::Canaries),
            ModelRole::Shadow => (is_own_replaced(), RuleException::Shadow),
            ModelRole::FormerTarget => (is_own_replaced(), RuleException::NextRule),
        };
        require(!is_replaced, Denial::Replaced)?;
        let Some(rule) = self.rule() else { return Ok(()) };
        require(rule.allows(exception) || self.is_rule_target(model), Denial::OutsideRule)?;
        // A copy is routed without its rule, so it could reach any replica. Its answer is discarded, whatever its quality.
        if role == ModelRole::Shadow {
            return require(rule.replica_tags.is_empty(), Denial::ReplicaTags);
        }
        let is_rated = model.model.policy.registry.quality >= rule.min_quality || self.is_rule_target(model);
        require(is_rated, Denial::Quality(rule.min_quality.unwrap_or_default()))
    }

    /// Tests what the model is, and where it is served.
    fn check_model(&self, model: &ModelCandidate) -> Result<(), Denial> {
        let residency = self.caller.residency();
        model.not_live.map_or(Ok(()), |reason| Err(Denial::NotLive(reason)))?;
        if let Some(operation) = self.call.map(ParsedCall::operation) {
            require(model.model.operations.contains(&operation), Denial::Operation(operation))?;
        }
        require(residency.regions().is_none() || model.is_within(residency), Denial::Residency)?;
        require(self.caller.may_send_ids(&model.model), Denial::ProviderIds)?;
        let tags = self.rule().map(|rule| &rule.replica_tags).filter(|tags| !tags.is_empty());
        require(tags.is_none_or(|tags| model.has_tagged_replica(tags, residency)), Denial::ReplicaTags)
    }

    /// Tests that the content has had the treatment that the model requires, and goes no further than the model.
    fn check_content(&self, model: &ModelCandidate, role: ModelRole) -> Result<(), Denial> {
        let Self { caller, name, call, .. } = *self;
        for wrapper in bindings::wrappers(caller, model) {
            if caller.route(name).is_some_and(|requested| requested.name == wrapper.name) {
                continue;
            }
            let policy = &wrapper.policy;
            let applied = bindings::guardrails(caller, Some(name));
            let is_guarded =
                policy.guardrails.iter().all(|needed| applied.iter().any(|one| one.name() == needed));
            // Another route has the rules and prompts that the operator gave it. A pattern is only another name.
            let is_renamed =
                matches!(role, ModelRole::Target | ModelRole::RuleTarget) && self.is_wildcard_match(model);
            let is_bypassed = is_renamed && !(policy.prompts.is_empty() && policy.rules.rules.is_empty());
            require(is_guarded && !is_bypassed, Denial::Wrapped)?;
        }
        let Some(call) = call else { return Ok(()) };
        if call.operation() == Operation::Realtime {
            let guardrails = bindings::guardrails(caller, Some(name));
            require(guardrails.iter().all(|one| !one.is_enforced()), Denial::UnguardedSession)?;
            require(bindings::prompts(caller, name).0.is_empty(), Denial::UnpromptedSession)?;
        }
        ProviderTool::ALL.into_iter().try_for_each(|tool| {
            require(may_use_tool(caller, tool) || !call.content().has(tool), Denial::ProviderTool(tool))
        })
    }

    /// Whether the call's stored items may go to `model`. Dispatch selects replicas by the tags of the call's own rule, so
    /// those must include the stored ones.
    fn may_send_history(&self, model: &ModelCandidate) -> bool {
        self.caller.confinements().iter().all(|one| {
            one.models.as_ref().is_none_or(|models| models.contains(&model.model.name))
                && one.replica_tags.iter().all(|(name, value)| {
                    self.rule().is_some_and(|rule| rule.replica_tags.get(name) == Some(value))
                })
        })
    }

    fn rule(&self) -> Option<&Rule> {
        self.call?.applied_rule()
    }

    fn is_rule_target(&self, model: &ModelCandidate) -> bool {
        self.call.and_then(ParsedCall::rule_route).is_some_and(|targets| lists::has_model(targets, model))
    }

    /// Whether a target is in the route because the requested name has filled a wildcard model.
    fn is_wildcard_match(&self, target: &ModelCandidate) -> bool {
        let routes = self.caller.routes();
        let Some(pattern) = routes.pattern_of(self.name) else { return false };
        let of_rules = self.caller.rules().find(pattern.as_str()).map(|rules| &rules.all_targets);
        let configured = of_rules.or_else(|| routes.find_unlisted(self.name));
        target.model.name.is_pattern() || configured.is_some_and(|route| !lists::has_model(route, target))
    }
}

impl Denial {
    /// The stable name in the debug header; docs/reference/routing.md lists them.
    pub const fn code(self) -> &'static str {
        self.step_and_code().1
    }

    /// How many tests the model passed. A call without a model gets the error of the one that came furthest.
    pub const fn step(self) -> u8 {
        self.step_and_code().0
    }

    const fn step_and_code(self) -> (u8, &'static str) {
        match self {
            Self::Scenario => (0, "scenario"),
            Self::Unlisted(_) => (1, "key_models"),
            Self::Replaced => (2, "replaced"),
            Self::OutsideRule => (3, "rule_targets"),
            Self::StoredHistory => (3, "stored_history"),
            Self::Quality(_) => (4, "min_quality"),
            Self::NotLive(_) => (5, "not_live"),
            Self::Operation(_) => (6, "operation"),
            Self::Residency => (7, "residency"),
            Self::ProviderIds => (8, "provider_ids"),
            Self::ReplicaTags => (9, "replica_tags"),
            Self::Wrapped => (10, "route_policy"),
            Self::UnguardedSession | Self::UnpromptedSession => (11, "session_policy"),
            Self::ProviderTool(_) => (12, "provider_tools"),
            Self::OtherClientProvider => (13, "client_credential"),
            Self::NoClientCredential => (14, "client_credential"),
        }
    }
}

const fn require(holds: bool, denial: Denial) -> Result<(), Denial> {
    if holds { Ok(()) } else { Err(denial) }
}

/// The name that a response was requested under, and the guardrails that it has passed. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Clearance {
    name: Option<Arc<str>>,
    guardrails: Arc<[Digest]>,
}

impl Clearance {
    pub fn of(caller: &Caller, name: Option<&str>) -> Self {
        let guardrails = bindings::guardrails(caller, name).iter().map(|one| one.digest).collect();
        Self { name: name.map(Arc::from), guardrails }
    }

    /// The clearance of a request for `name`, if its response can be replayed or resumed.
    pub fn if_repeatable(CallRequest { arrival, caller, .. }: &CallRequest, name: &str) -> Option<Self> {
        let is_repeatable = arrival.idempotency_key.is_some()
            || (arrival.has_options && arrival.headers.contains_key(headers::RESUMABLE));
        is_repeatable.then(|| Self::of(caller, Some(name)))
    }

    /// # Errors
    /// [`Rejection`] if `caller` may no longer request the name, or has an enforced guardrail that is new or changed.
    pub fn check(&self, caller: &Caller) -> Result<(), Rejection> {
        let name = self.name.as_deref();
        if name.is_some_and(|name| find_name(caller, name).is_err()) {
            let why = "The API key may no longer use the model of this response. GET /v1/models lists what it may use.";
            return Err(Rejection::new(Code::Forbidden, why));
        }
        let has_passed =
            |needed: &Digest| self.guardrails.iter().any(|passed| passed.as_ref() == needed.as_ref());
        if bindings::guardrails(caller, name).iter().any(|one| one.is_enforced() && !has_passed(&one.digest))
        {
            let why = "A guardrail now applies that has not checked this response. Send the original request again.";
            return Err(Rejection::new(Code::GuardrailBlocked, why));
        }
        Ok(())
    }
}

/// The index of each model that has passed the check, with the call's cost bound there. No model can be added.
#[derive(Debug)]
pub(crate) struct PermittedModels(Vec<(usize, CostBound)>);

impl PermittedModels {
    pub(crate) fn new(destinations: &[(Destination<'_>, CostBound)]) -> Self {
        Self(destinations.iter().map(|(destination, bound)| (destination.model.index, *bound)).collect())
    }

    /// The `model` as a destination, if it is among these.
    pub(crate) fn destination<'a>(&self, model: &'a Arc<ModelCandidate>) -> Option<Destination<'a>> {
        self.0
            .iter()
            .any(|(index, _bound)| *index == model.index)
            .then_some(Destination { model, baseline: None })
    }

    pub(crate) fn retain(&mut self, keeps: impl FnMut(&(usize, CostBound)) -> bool) {
        self.0.retain(keeps);
    }

    pub(crate) fn bounds_mut(&mut self) -> impl Iterator<Item = (&usize, &mut CostBound)> {
        self.0.iter_mut().map(|(model, bound)| (&*model, bound))
    }
}

impl Deref for PermittedModels {
    type Target = [(usize, CostBound)];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// All budgets that pay for a call that one of `destinations` serves.
pub fn payers<'a>(
    caller: &Caller,
    attribution: &Attribution,
    destinations: impl Iterator<Item = Destination<'a>> + Clone,
) -> Vec<PayingBudget> {
    let models = destinations
        .map(|one| (one.model.as_ref(), one.baseline.filter(|_| !base::mutant!(CanaryOutsideBudget))));
    budgets::payers(caller.principal(), attribution, models, caller.snapshot().model_budgets())
}
