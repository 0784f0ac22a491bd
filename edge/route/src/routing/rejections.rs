//! Rejections for a call that has no route.

use base::{Code, ModelName};
use edge_core::bound::{COMPACTION, MissingBounds};
use edge_core::plan::{ModelRole, ResolvedRoute};
use edge_front::ingress::headers::SCENARIO;
use edge_front::rejection::Rejection;

use super::rules::RuleRefusal;
use super::{RouteError, RoutingContext};
use crate::destination::{Denial, NameError};

impl From<NameError> for RouteError {
    fn from(error: NameError) -> Self {
        match error {
            NameError::NotFound => Self::ModelNotFound,
            NameError::Forbidden => Self::Forbidden,
        }
    }
}

impl RouteError {
    /// The error of a call whose last model of `route` was denied.
    pub(super) fn of_denial(denial: Denial, route: &ResolvedRoute, context: &RoutingContext<'_>) -> Self {
        let refused = |code, message: &str| Self::Refused(code, message.to_owned());
        let by_rule =
            |refusal| context.call.rule().map_or(Self::Forbidden, |rule| Self::Rule(rule.clone(), refusal));
        match denial {
            Denial::Scenario => Self::Refused(Code::Forbidden, outside_scenario(context)),
            Denial::Unlisted(ModelRole::Substitute) => refused(
                Code::Forbidden,
                "Your tenant replaces this model with others that the API key may not use. Ask your operator to add them to the `models` of the key and of the tenant.",
            ),
            Denial::Unlisted(_) | Denial::Replaced => Self::Forbidden,
            Denial::StoredHistory => Self::Refused(Code::RuleDenied, confined_history(context)),
            Denial::OutsideRule => by_rule(RuleRefusal::NoTarget),
            Denial::Quality(least) => by_rule(RuleRefusal::Quality(least)),
            Denial::NotLive(_) => Self::Refused(Code::ModelNotFound, not_live(route)),
            Denial::Operation(operation) => Self::Unsupported(operation),
            Denial::Residency | Denial::ProviderIds => {
                Self::OutsideResidency(context.caller.residency().clone())
            }
            Denial::ReplicaTags => Self::NoTaggedReplica,
            Denial::Wrapped => refused(
                Code::Forbidden,
                "This name leads to a model that has a route with policies of its own. Request the model by the name that GET /v1/models lists.",
            ),
            Denial::UnguardedSession => refused(
                Code::GuardrailBlocked,
                "A guardrail now applies to this key, and it cannot check a realtime session.",
            ),
            Denial::UnpromptedSession => refused(
                Code::Unsupported,
                "A system prompt applies to this key, and it cannot be added to a realtime session. Ask your operator to move the prompt to the routes for chat.",
            ),
            Denial::ProviderTool(tool) => Self::ProviderTool(tool),
            Denial::OtherClientProvider => refused(
                Code::Forbidden,
                "This name leads to a provider that your own credential may not be meant for. Request that provider's model by its own name.",
            ),
            Denial::NoClientCredential => Self::NoClientCredential,
        }
    }
}

fn confined_history(context: &RoutingContext<'_>) -> String {
    let names: Vec<_> = context.caller.confinements().iter().map(|one| one.rule.as_str()).collect();
    format!(
        "This request uses stored turns that a routing rule ({}) keeps to other models or replicas. Send it with the model, headers and metadata of those turns, or start a new conversation.",
        names.join(", ")
    )
}

fn outside_scenario(RoutingContext { caller, arrival, .. }: &RoutingContext<'_>) -> String {
    let listed = &caller.principal().tenant_policy.scenarios.listed;
    match arrival.attribution.scenario.as_ref().filter(|name| listed.contains_key(*name)) {
        Some(name) => format!(
            "The scenario {name} may not use this model. Choose one of its models, or ask your operator."
        ),
        None => format!(
            "Your tenant allows this model only in certain scenarios. Name one in the header {SCENARIO}."
        ),
    }
}

fn not_live(route: &ResolvedRoute) -> String {
    let named = route.candidates().find(|candidate| candidate.model.name == *route.name());
    let cause = match named.and_then(|candidate| candidate.not_live) {
        Some(reason) => format!("The model {} {}.", route.name(), reason.describe()),
        None => format!("No model that could serve this request for {} is live.", route.name()),
    };
    format!("{cause} GET /v1/models lists the available names.")
}

impl From<RouteError> for Rejection {
    fn from(error: RouteError) -> Self {
        match error {
            RouteError::ModelNotFound => Self::new(
                Code::ModelNotFound,
                "There is no model, alias, route or group of that name. GET /v1/models lists the available names.",
            ).with_param("model"),
            RouteError::OutsideResidency(residency) => Self::new(Code::ResidencyDenied, format!("The model is not served within your data residency ({residency}). Ask for another model.")).with_param("model"),
            RouteError::Forbidden => Self::new(
                Code::Forbidden,
                "The API key may not use this model. GET /v1/models lists what it may use.",
            ).with_param("model"),
            RouteError::Rule(rule, refusal) => refusal.into_rejection(&rule),
            RouteError::PinOutsideResidency(pin, residency) => Self::new(
                Code::ResidencyDenied,
                format!(
                    "The header `x-portolan-region` pins {pin}, which is outside your data residency ({residency}). Pin one of those regions or leave the header out."
                ),
            ),
            RouteError::NotInPinnedRegion(pin) => Self::new(
                Code::InvalidRequest,
                format!(
                    "The header `x-portolan-region` pins {pin}, where the model is not served. Pin another region or leave the header out."
                ),
            ),
            RouteError::ProviderTool(tool) => Self::new(
                Code::Forbidden,
                format!(
                    "The request has a tool with which the provider would call another server. Remove it, or ask your operator to add `{}` to the tenant's `provider_tools`.",
                    tool.as_str()
                ),
            ).with_param("tools"),
            RouteError::NoClientCredential => Self::new(
                Code::InvalidClientCredential,
                "This model needs your own credential for its provider. Send that as the API key, and your key for the gateway in the header `x-portolan-api-key`. Batches cannot use this model.",
            ),
            RouteError::NoTaggedReplica => Self::new(
                Code::NoTarget,
                "No server for this model has the tags that a routing rule requires. Retry later, or ask the operator.",
            ),
            RouteError::Refused(code, message) => Self::new(code, message).with_param("model"),
            RouteError::Unsupported(operation) => Self::new(
                Code::Unsupported,
                format!("The model does not offer {}. Choose another model, or ask your operator to add that to the model's `operations`.", operation.as_str()),
            ).with_param("model"),
            RouteError::ContextTooLong { input, context } => Self::new(
                Code::ContextTooLong,
                format!(
                    "The input has at least {} tokens, but the model's maximum context length is {} tokens. Shorten it, or choose a larger model.",
                    input.0, context.0
                ),
            ),
            RouteError::Unbounded { budget, model, lacks } => Self::new(
                Code::UnboundedCost,
                format!(
                    "The budget {budget} pays for this request, but its cost has no upper bound: {}",
                    unbounded(&model, lacks)
                ),
            ),
        }
    }
}

/// Describes what is missing and the fix: the client can bound a call's size, but only the operator can price a model.
fn unbounded(model: &ModelName, lacks: MissingBounds) -> String {
    if model.is_pattern() && lacks.price {
        return format!(
            "the name only matches {model}, which has no `price` for it. Check the name, or ask your operator to add the model under its own name, with its price."
        );
    }
    let chosen = |given: [Option<String>; 3]| given.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    let price = || lacks.price.then(|| "`price`".to_owned());
    let output = |text: &str| lacks.output.then(|| text.to_owned());
    let missing = chosen([
        lacks.price.then(|| "no `price`".to_owned()),
        lacks.input.map(|part| format!("no {} (which bounds `{part}`)", bounding_setting(part))),
        output("no `output_cap`, while the request has no `max_tokens`"),
    ]);
    let text_only = lacks.input.map(|_part| "text only".to_owned());
    let caller = chosen([None, text_only, output("`max_tokens`")]);
    let operator =
        chosen([price(), lacks.input.map(|part| bounding_setting(part).to_owned()), output("`output_cap`")]);
    let needs_operator = lacks.price || lacks.input == Some(COMPACTION);
    let hint = if needs_operator { "Ask".to_owned() } else { format!("Send {caller}, or ask") };
    format!("model {model} has {missing}. {hint} your operator to give the model {operator}.")
}

/// The model settings that bound a part of a call.
fn bounding_setting(part: &str) -> &'static str {
    match part {
        "input_audio" => "`audio` or `context`",
        "file" => "`file_tokens` or `context`",
        _other => "`context`",
    }
}
